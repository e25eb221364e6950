"""Reads keys of one map and writes them back if they are unchanged, again and again. Works with all servers."""

from __future__ import annotations

import math
import random
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import Any, TypeVar

from . import _transaction_calls as calls
from ._coding import Coding
from ._core import Core, pinned
from ._errors import NotApplied, RaftmapError
from ._hold import CONFLICTS_BEFORE_HOLD, Hold, waited_in_vain
from ._key_queues import KeyQueues
from ._revisions import Revisions, gave_up
from ._transaction_calls import Found, Place, Write

T = TypeVar("T")

#: The longest pause after conflicts: in round trips, and as a share of the timeout.
PAUSE_ROUND_TRIPS, PAUSE_SHARE = 64, 0.1


class Conflicts:
    """When a call pauses if the servers give no turns. It makes 2 attempts in a row, then 3, then 4, with a
    random pause after each series.

    An attempt that follows a conflict at once needs no read, so it beats new calls, and a longer series beats shorter
    ones. Pauses are measured in round trips, so that slow servers and distant clients do not drown in failed attempts.
    """

    def __init__(self, timeout: float) -> None:
        self.count = 0
        self._series = self._pause_at = 2
        self._round_trip, self._pause_max = math.inf, timeout * PAUSE_SHARE

    def record(self, seconds: float) -> float | None:
        """Takes in a conflict whose transaction took so long. Returns the longest pause, if one is due."""
        self.count += 1
        # The shortest one, because others may include an election.
        self._round_trip = min(self._round_trip, seconds)
        if self.count < self._pause_at:
            return None
        self._series += 1
        self._pause_at += self._series
        return min(PAUSE_ROUND_TRIPS * self._round_trip, self._pause_max)


class Rewrite:
    """Alternate `read` and `commit` until the commit succeeds, and call `end` in any case."""

    def __init__(self, core: Callable[[], Core], coding: Coding[Any, Any], keys: Collection[bytes]) -> None:
        """`core` returns the current one of the map, or raises `ClientClosed`."""
        first = core()
        self._core, self._coding, self._keys = pinned(core), coding, keys
        self._io, self._queues, self._timeout = first.io, first.key_queues, first.timeout
        self.hold, self._can_hold = Hold(self._core), True
        self.conflicts, self._pause = Conflicts(self._timeout), 0.0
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
        if self.hold.turn:
            await self.end()
        if self._can_hold and self.conflicts.count >= CONFLICTS_BEFORE_HOLD:
            await self._take_hold(timeout)
        if self._pause:
            await self._io.sleep(random.random() * self._pause)
            self._found, self._pause = None, 0.0
        if self._found is None:
            self._found = await self._get(timeout)
        if self.conflicts.count:
            self._revisions.note(self._found)
        self.needs_read = False
        return self._found

    def start_with(self, found: Found) -> None:
        """Saves the first `read` its request."""
        self._found = found

    async def _take_hold(self, timeout: float | None) -> None:
        places = {(self._coding.name, key) for key in self._keys}
        try:
            self._found, self._pause = (await self.hold.take(places, places, timeout)).found, 0.0
        except NotApplied as error:
            if waited_in_vain(error):
                raise self.gave_up(has_waited=True) from None
            if not error.is_final:
                raise
            # The servers are older.
            self._can_hold = False

    async def commit(self, writes: Mapping[Place, Write]) -> bool:
        """Returns whether the keys were still as `read` has returned them."""
        found, sent = self.found, self._io.now()
        self._found, self.needs_read = None, True
        if self.hold.turn:
            succeeded = await noting_outages(self._queues, self.hold.commit(found, writes))
        else:
            self._found = await self._replace(found, writes)
            succeeded = self._found is None
        if not succeeded:
            self._revisions.note(found)
            self._revisions.note(self._found or {})
            self._pause = self.conflicts.record(self._io.now() - sent) or 0.0
        return succeeded

    async def confirm(self) -> bool:
        """The same without writes."""
        before, self._found, self.needs_read = self._found, None, True
        self._found = await self._get(None)
        return self._found == before

    def end(self) -> Awaitable[None]:
        return self.hold.release()

    def gave_up(self, *, has_waited: bool = False) -> NotApplied:
        changed = sorted(self._revisions.changed)
        keys = [self._coding.describe(key) for _, key in changed[:10]]
        names = ", ".join(keys) + (", ..." if len(changed) > len(keys) else "")
        described = f"the keys {names} of the map {self._coding.name!r}" if changed else ""
        return gave_up(described, self._timeout, attempts=self.conflicts.count, has_waited=has_waited)

    async def _get(self, timeout: float | None) -> Found:
        if not self._keys:
            return {}
        call = calls.entries_in_map(self._coding.name, self._keys)
        return await noting_outages(self._queues, self._core().call(call, timeout))

    async def _replace(self, found: Found, writes: Mapping[Place, Write]) -> Found | None:
        def send(checks_expiry: bool) -> Awaitable[Found | None]:
            call = calls.replace(found, writes, checks_expiry=checks_expiry)
            return noting_outages(self._queues, self._core().call(call, None))

        try:
            return await send(checks_expiry=True)
        except NotApplied as error:
            # The first release has no conditions on expiry.
            is_old = error.code == "UNSUPPORTED" or (error.code == "INVALID" and error.field.startswith("conditions"))
            if not is_old or any(entry and entry.expires_at_ms for entry in found.values()):
                raise
        return await send(checks_expiry=False)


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
