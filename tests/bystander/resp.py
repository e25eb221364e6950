"""The protocol of Redis."""

import re
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from typing import Any

from .wire import Outcome, Reply, Wire, halves

Command = Sequence[str | bytes | int]

#: A command can have any number of replies. The error for this unknown one marks their end, in every mode.
_END = "end-of-requests"
_UNKNOWN = re.compile(r"unknown (sub)?command|is not supported with these|Unknown Redis command", re.IGNORECASE)
_MALFORMED = re.compile(r"syntax error|wrong number|not an? (integer|valid|float)|invalid|WRONGTYPE", re.IGNORECASE)


@dataclass(frozen=True)
class Error:
    text: str


def as_bytes(word: str | bytes | int) -> bytes:
    return word if isinstance(word, bytes) else str(word).encode()


def encoded(command: Command) -> bytes:
    words = [as_bytes(word) for word in command]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)


def _outcome(content: object) -> Outcome:
    if not isinstance(content, Error):
        return Outcome.OK
    if _UNKNOWN.search(content.text):
        return Outcome.UNKNOWN_CALL
    return Outcome.MALFORMED if _MALFORMED.search(content.text) else Outcome.REFUSED


class RespWire(Wire[Sequence[Command]]):
    """A request is some commands that belong together."""

    def encode(self, requests: Sequence[Sequence[Command]]) -> list[bytes]:
        *parts, last = [encoded(command) for request in requests for command in request]
        first_half, second_half = halves(last)
        return [*parts, first_half, second_half + encoded([_END])]

    async def replies(self) -> AsyncIterator[Reply]:
        while not (isinstance(content := await self.read(), Error) and _END in content.text):
            yield Reply(_outcome(content), content)

    async def commands(self, *commands: Command) -> list[Any]:
        """For commands with one reply each."""
        self.send(*map(encoded, commands))
        return [await self.read() for _ in commands]

    async def read(self) -> Any:
        line = await self._line()
        kind, rest = line[:1], line[1:]
        if kind == b"-":
            return Error(rest.decode(errors="replace"))
        if kind in b"+,#(":
            return rest
        if kind == b":":
            return int(rest)
        if kind == b"_" or rest == b"-1":
            return None
        if kind in b"$=":
            return (await self._exactly(int(rest) + 2))[:-2]
        if kind in b"*~>%":
            return [await self.read() for _ in range(int(rest) * (2 if kind == b"%" else 1))]
        raise ValueError(f"the server has sent the line {line[:80]!r}, which is not RESP")
