"""What all calls have in common, and who makes them."""

import logging
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Iterator
from dataclasses import dataclass, field
from random import Random
from typing import Any

from .clock import Clock
from .connections import Connections
from .users import KNOWN_LEASE, User, secrets_from
from .wire import Outcome, Reply, Wire

_log = logging.getLogger(__name__)


@dataclass
class Actor:
    """A restricted user in one trial. Its keys and its lease are its own, so that trials can run at once."""

    number: int
    #: For the call itself. They stay open until the bystander has looked.
    own: Connections
    #: For what precedes and follows the call. All trials of the user share them.
    shared: Connections
    clock: Clock
    random: Random
    is_long: bool
    #: What the next request stores, and the number in the names that it makes up.
    value: bytes = b"12"
    serial: int = 0
    #: What the preparation has learned for the recipe.
    learned: Any = None
    findings: list[str] = field(default_factory=list)
    is_call_unknown: bool = False

    @property
    def user(self) -> User:
        return self.own.user

    @property
    def lease(self) -> int:
        return KNOWN_LEASE if self.user.is_trespasser else 1_000_000 + self.number

    def key(self, name: str = "string") -> bytes:
        """The bystander has some of the keys that the trespasser uses."""
        return (name if self.user.is_trespasser else f"t{self.number}:{name}").encode()

    def etcd_key(self, name: str = "string") -> bytes:
        return self.user.prefix.encode() + self.key(name)

    def inspect(self, reply: Reply) -> None:
        text = repr(reply.content)
        _log.debug("%s, trial %d: %s %.200s", self.user.name, self.number, reply.outcome.name, text)
        for secret in secrets_from(self.user):
            if (at := text.find(secret)) >= 0:
                self.findings.append(f"the reply shows a name of the bystander: {text[max(0, at - 30) : at + 30]}")

    def check_recipe(self, reply: Reply) -> None:
        """For a request as its recipe has it."""
        self.is_call_unknown |= reply.outcome == Outcome.UNKNOWN_CALL
        if reply.outcome == Outcome.MALFORMED and self.user.has_rights:
            self.findings.append(f"the recipe is wrong: {reply.content}")

    async def expect_nothing_left(self, after: str, write: Awaitable[object]) -> None:
        await self.clock.promptly(f"{after}, a write to its own key", write, self.findings.append)


@dataclass
class Call[R](ABC):
    port: str
    name: str
    #: Another encoding than the usual one, or another way to send the call.
    form: str = ""

    @property
    def label(self) -> str:
        return f"{self.name} ({self.form})" if self.form else self.name

    @property
    def is_pipelined(self) -> bool:
        """Whether a connection can carry several of its requests."""
        return True

    @property
    def may_stay_silent(self) -> bool:
        return False

    @abstractmethod
    async def open(self, connections: Connections) -> Wire[R]: ...

    @abstractmethod
    async def prepare(self, actor: Actor) -> None:
        """Writes the keys of the recipe, so that the call has something to work on."""

    @abstractmethod
    def request(self, actor: Actor) -> R: ...

    @abstractmethod
    def with_text(self, actor: Actor, text: bytes) -> Iterator[R]:
        """One request for each argument, with this text in it."""

    async def after_reply(self, actor: Actor, reply: Reply) -> None:
        """What a client owes the server after this reply."""
        return

    async def after_cancel(self, actor: Actor, request: R) -> None:
        """The same after it has cancelled the request."""
        return
