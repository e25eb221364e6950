"""Reads keys of one map and writes them back if they are unchanged, again and again."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import Any, TypeVar

from . import _transaction_calls as calls
from ._coding import Coding
from ._core import Core, pinned
from ._errors import NotApplied, RaftmapError
from ._key_queues import KeyQueues
from ._revisions import Revisions, gave_up
from ._transaction_calls import Found, Place, Write
from ._turn import CONFLICTS_BEFORE_TURN, Turn, waited_in_vain

T = TypeVar("T")


class Rewrite:
    """Alternate `read` and `commit` until the commit succeeds, and call `end` in any case."""

    def __init__(self, core: Callable[[], Core], coding: Coding[Any, Any], keys: Collection[bytes]) -> None:
        """`core` returns the current one of the map, or raises `ClientClosed`."""
        first = core()
        self._core, self._coding, self._keys = pinned(core), coding, keys
        self._queues, self._timeout = first.key_queues, first.timeout
        self.turn = Turn(self._core)
        self.conflicts = 0
        self._revisions = Revisions()
        #: The entries, unless they have to be read.
        self._found: Found | None = None
        self.needs_read = True

    @property
    def found(self) -> Found:
        assert self._found is not None
        return self._found

    async def read(self, timeout: float | None) -> Found:
        """After a conflict, this may need no request."""
        if self.turn.id:
            await self.end()
        if self.conflicts >= CONFLICTS_BEFORE_TURN:
            await self._take_turn(timeout)
        if self._found is None:
            self._found = await self._get(timeout)
        if self.conflicts:
            self._revisions.note(self._found)
        self.needs_read = False
        return self._found

    def start_with(self, found: Found) -> None:
        """Saves the first `read` its request."""
        self._found = found

    async def _take_turn(self, timeout: float | None) -> None:
        places = {(self._coding.name, key) for key in self._keys}
        try:
            self._found = (await self.turn.take(places, places, timeout)).found
        except NotApplied as error:
            if waited_in_vain(error):
                raise self.gave_up(has_waited=True) from None
            raise

    async def commit(self, writes: Mapping[Place, Write]) -> bool:
        """Returns whether the keys were still as `read` has returned them."""
        found = self.found
        self._found, self.needs_read = None, True
        if self.turn.id:
            succeeded = await noting_outages(self._queues, self.turn.commit(found, writes))
        else:
            self._found = await noting_outages(self._queues, self._core().call(calls.replace(found, writes), None))
            succeeded = self._found is None
        if not succeeded:
            self._revisions.note(found)
            self._revisions.note(self._found or {})
            self.conflicts += 1
        return succeeded

    async def confirm(self) -> bool:
        """The same without writes."""
        before, self._found, self.needs_read = self._found, None, True
        self._found = await self._get(None)
        return self._found == before

    def end(self) -> Awaitable[None]:
        return self.turn.release()

    def gave_up(self, *, has_waited: bool = False) -> NotApplied:
        changed = sorted(self._revisions.changed)
        keys = [self._coding.describe(key) for _, key in changed[:10]]
        names = ", ".join(keys) + (", ..." if len(changed) > len(keys) else "")
        described = f"the keys {names} of the map {self._coding.name!r}" if changed else ""
        return gave_up(described, self._timeout, attempts=self.conflicts, has_waited=has_waited)

    async def _get(self, timeout: float | None) -> Found:
        if not self._keys:
            return {}
        call = calls.entries_in_map(self._coding.name, self._keys)
        return await noting_outages(self._queues, self._core().call(call, timeout))


async def noting_outages(queues: KeyQueues, call: Awaitable[T]) -> T:
    """Tells the calls that queue whether the servers respond."""
    began = queues.now()
    try:
        result = await call
    except RaftmapError as error:
        if not error.is_final:
            queues.timed_out(began, error)
        raise
    queues.responded()
    return result
