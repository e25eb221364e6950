"""The calls of a typed map that queue for their keys, except `update`. Both clients share this code."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Generic, TypeVar

from . import _calls as calls
from ._arguments import MISSING
from ._coding import Coding, K, V
from ._core import Core, pinned
from ._errors import NotApplied
from ._functions import Running, check_function, check_not_escaping, check_not_nested, check_result, is_late, is_nested
from ._key_queues import Ticket
from ._named_values import NamedValues
from ._rewrite import Rewrite, noting_outages
from ._transaction_calls import DELETE, Found, Place, Write
from ._types import Entry

T = TypeVar("T")

#: The calls of `pop_first` queue for this key, which no map has.
_FIRST_KEY = b""


class Update(Generic[K, V]):
    """One call. `core` returns the current one, or raises `ClientClosed`."""

    def __init__(self, core: Callable[[], Core], coding: Coding[K, V]) -> None:
        self._core, self._coding = pinned(core), coding
        first = core()
        self._io, self._queues, self._timeout = first.io, first.key_queues, first.timeout
        self._ticket = Ticket()

    async def transact(self, keys: Iterable[K], function: Callable[[dict[K, V]], T], ttl_ms: int) -> T:
        named = {self._coding.key(key): key for key in several(keys)}
        check_function(function)
        check_not_nested(self._queues, self._coding, named)
        check_not_escaping(self._core, "transact")
        rewrite = Rewrite(self._core, self._coding, named)
        try:
            timeout = await self._queue_for(named)
            deadline = self._io.now() + self._timeout
            while True:
                found, began = await rewrite.read(timeout), self._io.now()
                result, writes = self._apply(named, found, function, ttl_ms)
                if is_late(began, self._io.now(), deadline, self._timeout):
                    raise rewrite.gave_up()
                if not writes or await rewrite.commit(writes):
                    return result
                if self._io.now() >= deadline:
                    raise rewrite.gave_up()
                timeout = rewrite.turn.time_for_read(deadline)
        finally:
            self._queues.leave(self._ticket)
            await rewrite.end()

    async def pop(self, key: bytes) -> V:
        """`MISSING` if the key does not exist."""
        check_not_nested(self._queues, self._coding, [key])
        check_not_escaping(self._core, "pop")
        try:
            timeout = await self._queue_for([key])
            return await self._remove(key, None, timeout, self._io.now() + self._timeout)
        finally:
            self._queues.leave(self._ticket)

    async def pop_first(self) -> tuple[K, V]:
        check_not_escaping(self._core, "pop")
        try:
            timeout = await self._queue_for([_FIRST_KEY])
            deadline = self._io.now() + self._timeout
            while first := await noting_outages(self._queues, self._core().call(calls.FIRST_ENTRY, timeout)):
                key = self._coding.read_key(first.key)
                check_not_nested(self._queues, self._coding, [first.key])
                if (value := await self._remove(first.key, first, timeout, deadline)) is not MISSING:
                    return key, value
                if self._io.now() >= deadline:
                    raise NotApplied(f"others kept removing the first key of the map {self._coding.name!r}")
            raise KeyError(f"the map {self._coding.name!r} is empty")
        finally:
            self._queues.leave(self._ticket)

    async def _remove(self, key: bytes, known: Entry | None, timeout: float, deadline: float) -> V:
        """Deletes only a value that it has decoded, and returns that; `MISSING` if the key does not exist."""
        place, rewrite = (self._coding.name, key), Rewrite(self._core, self._coding, [key])
        if known:
            rewrite.start_with({place: known})
        try:
            while entry := (await rewrite.read(timeout))[place]:
                if rewrite.conflicts and self._io.now() >= deadline:
                    raise rewrite.gave_up()
                value = self._coding.read(entry)
                if await rewrite.commit({place: DELETE}):
                    return value
                timeout = rewrite.turn.time_for_read(deadline)
        finally:
            await rewrite.end()
        missing: V = MISSING
        return missing

    async def _queue_for(self, keys: Iterable[bytes]) -> float:
        """Returns the timeout of the first request."""
        came = self._io.now()
        if not is_nested():
            places = [(self._coding.name, key) for key in keys]
            self._ticket = Ticket(read=places, written=places)
            await self._queues.wait(self._ticket, self._timeout)
        return self._queues.time_left(came, self._timeout)

    def _apply(
        self, named: dict[bytes, K], found: Found, function: Callable[[dict[K, V]], T], ttl_ms: int
    ) -> tuple[T, dict[Place, Write]]:
        """Runs the function. Returns its result, and what it has changed."""
        given = NamedValues(self._coding, named, found)
        self._ticket.running_since = self._io.now()
        try:
            with Running(self._queues, found):
                result = check_result(function, function(given.values))
        finally:
            self._ticket.running_since = None
        return result, given.writes(ttl_ms)


def several(keys: Iterable[K]) -> list[K]:
    if isinstance(keys, (str, bytes, bytearray, int)) or calls.is_function(keys):
        raise TypeError(f"several keys are a list, not {type(keys).__name__}")
    return list(keys)
