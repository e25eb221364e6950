"""`pop` and `popitem` of a typed map. Both clients share this code."""

from collections.abc import Callable

from .._arguments import MISSING
from .._coding.coding import Coding
from .._coding.keys import Key
from .._core.core import Core, pinned
from .._core.functions import check_not_escaping, check_not_nested, is_nested
from .._core.key_queues import Ticket
from .._errors import NotApplied
from .._protocol import calls
from .._protocol.transaction_calls import DELETE
from .._types import Entry
from .rewrite import Rewrite

#: The calls of `pop_first` queue for this key, which no map has.
_FIRST_KEY = b""


class Pop[K: Key, V]:
    """One call. `core` returns the current one, or raises `ClientClosed`."""

    def __init__(self, core: Callable[[], Core], coding: Coding[K, V]) -> None:
        first = core()
        self._core, self._coding = pinned(core, first), coding
        self._io, self._queues, self._timeout = first.io, first.key_queues, first.timeout
        self._ticket = Ticket()

    async def pop(self, key: bytes) -> V:
        """`MISSING` if the key does not exist."""
        check_not_nested(self._queues, self._coding, [key])
        check_not_escaping(self._core, "pop")
        try:
            timeout = await self._queue_for(key)
            return await self._remove(key, None, timeout, self._io.now() + self._timeout)
        finally:
            self._queues.leave(self._ticket)

    async def pop_first(self) -> tuple[K, V]:
        check_not_escaping(self._core, "pop")
        try:
            timeout = await self._queue_for(_FIRST_KEY)
            deadline = self._io.now() + self._timeout
            while first := await self._queues.noting_outages(self._core().call(calls.FIRST_ENTRY, timeout)):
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
        rewrite = Rewrite(self._core, self._coding, key, known)
        try:
            while entry := await rewrite.read(timeout):
                if rewrite.conflicts and self._io.now() >= deadline:
                    raise rewrite.gave_up()
                value = self._coding.read(entry)
                if await rewrite.commit(DELETE):
                    return value
                timeout = rewrite.turn.time_for_read(deadline)
        finally:
            await rewrite.turn.release()
        missing: V = MISSING
        return missing

    async def _queue_for(self, key: bytes) -> float:
        """Returns the timeout of the first request."""
        came = self._io.now()
        if not is_nested():
            places = [(self._coding.name, key)]
            self._ticket = Ticket(read=places, written=places)
            await self._queues.wait(self._ticket, self._timeout)
        return self._queues.time_left(came, self._timeout)
