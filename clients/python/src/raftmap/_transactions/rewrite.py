"""The conflict loop of `update` and `pop`: reads one key, and writes it if it is still unchanged.

A write is applied only if the key still has the revision that was read. For example, an update reads 5 at revision 10,
and sends 6. Another client has meanwhile written 7, so the write fails, and its response has the 7. The update sends 8
without another read. After a second conflict, it reads in a turn, so that no other writer can come between.
"""

from collections.abc import Callable
from typing import Any

from .._coding.coding import Coding
from .._core.core import Core, pinned
from .._errors import NotApplied
from .._protocol import transaction_calls as calls
from .._protocol.transaction_calls import Found, Write
from .._types import Entry
from .revisions import Revisions, gave_up
from .turn import CONFLICTS_BEFORE_TURN, Turn, waited_in_vain


class Rewrite:
    """Alternate `read` and `commit` until the commit succeeds, and release `turn` in any case."""

    def __init__(
        self, core: Callable[[], Core], coding: Coding[Any, Any], key: bytes, known: Entry | None = None
    ) -> None:
        """`core` returns the current one of the map, or raises `ClientClosed`. A `known` entry saves the first read."""
        first = core()
        self._core, self._coding, self._key, self._place = pinned(core, first), coding, key, (coding.name, key)
        self._queues, self._timeout = first.key_queues, first.timeout
        self.turn, self._revisions = Turn(self._core, first), Revisions()
        self.conflicts = 0
        #: Empty if the key has to be read.
        self._found: Found = {self._place: known} if known else {}
        self.needs_read = True

    @property
    def entry(self) -> Entry | None:
        """The result of the last `read`."""
        return self._found[self._place]

    async def read(self, timeout: float | None) -> Entry | None:
        """After a conflict, this may need no request."""
        if self.conflicts >= CONFLICTS_BEFORE_TURN:
            self._found = await self._get_in_turn(timeout)
        elif not self._found:
            self._found = await self._get(timeout)
        if self.conflicts:
            self._revisions.note(self._found)
        self.needs_read = False
        return self.entry

    async def commit(self, write: Write) -> bool:
        """Returns whether the key was still as `read` has returned it."""
        found, writes = self._found, {self._place: write}
        self._found, self.needs_read = {}, True
        if self.turn.id:
            succeeded = await self._queues.noting_outages(self.turn.commit(found, writes))
        else:
            current = await self._queues.noting_outages(self._core().call(calls.replace(found, writes), None))
            self._found, succeeded = current or {}, current is None
        if not succeeded:
            self._revisions.note(found)
            self._revisions.note(self._found)
            self.conflicts += 1
        return succeeded

    async def confirm(self) -> bool:
        """Like `commit`, without a write."""
        before, self._found, self.needs_read = self._found, {}, True
        self._found = await self._get(None)
        return self._found == before

    def gave_up(self, *, has_waited: bool = False) -> NotApplied:
        key = f"the keys {self._coding.describe(self._key)} of the map {self._coding.name!r}"
        changed = key if self._revisions.changed else ""
        return gave_up(changed, self._timeout, attempts=self.conflicts, has_waited=has_waited)

    async def _get(self, timeout: float | None) -> Found:
        call = calls.entries_in_map(self._coding.name, [self._key])
        return await self._queues.noting_outages(self._core().call(call, timeout))

    async def _get_in_turn(self, timeout: float | None) -> Found:
        await self.turn.release()
        try:
            return (await self.turn.take({self._place}, {self._place}, timeout)).found
        except NotApplied as error:
            if waited_in_vain(error):
                raise self.gave_up(has_waited=True) from None
            raise
