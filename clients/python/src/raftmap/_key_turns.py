"""The updates of one client take turns for each key, in order of arrival, so that they do not conflict."""

from __future__ import annotations

import math
import threading
from collections import OrderedDict
from collections.abc import Iterable
from typing import TYPE_CHECKING

from ._errors import NotApplied, RaftmapError
from ._io import Flag, Io
from ._transaction_calls import Place

if TYPE_CHECKING:
    from ._shared_updates import Batch


class Turn:
    """The claim of one call on its keys."""

    def __init__(self) -> None:
        self.places: dict[Place, None] = {}
        self.flag: Flag | None = None
        #: Since when the caller's function runs, if it does.
        self.running_since: float | None = None


class KeyTurns:
    """Threads can share it."""

    def __init__(self, io: Io) -> None:
        self._io, self.now = io, io.now
        #: Reentrant: a task of a closed loop ends its turn when it is destroyed.
        self.lock = threading.RLock()
        #: The first in a queue has the turn. No queue is empty.
        self._queues: dict[Place, OrderedDict[Turn, None]] = {}
        #: The batches of updates that still take callers.
        self.open_batches: dict[Place, Batch] = {}
        #: Since when requests time out, and the last error.
        self._outage: tuple[float, RaftmapError] | None = None

    async def take(self, turn: Turn, places: Iterable[Place], timeout: float, until: float = math.inf) -> bool:
        """Waits for all places, and returns whether it got them by `until`. Call `end` in any case."""
        with self.lock:
            # All at once, so that a call waits only for earlier ones. One after the other, the waits would multiply.
            for place in places:
                turn.places[place] = self._queues.setdefault(place, OrderedDict())[turn] = None
        for place in turn.places:
            if not await self._wait_for(turn, place, timeout, until):
                return False
        return True

    def has_queue(self, places: Iterable[Place]) -> bool:
        return any(place in self._queues for place in places)

    def time_left(self, came: float, timeout: float) -> float:
        """The timeout of the first request of a call that has queued since `came`."""
        if not (outage := self._outage):
            return timeout
        # The calls ahead have found the cluster down, so the time in the queue counts.
        left = round(max(came, outage[0]) + timeout - self._io.now(), 3)
        if left <= 0:
            raise self.timeout_error("its keys", timeout)
        return left

    def timeout_error(self, keys: str, timeout: float) -> NotApplied:
        reason = f"waited for {timeout:g} s behind other updates of {keys}"
        if not (outage := self._outage):
            return NotApplied(reason)
        error = outage[1]
        return NotApplied(f"{reason}, which failed: {error.reason}", code=error.code, server=error.server)

    async def _wait_for(self, turn: Turn, place: Place, timeout: float, until: float) -> bool:
        while True:
            with self.lock:
                queue = self._queues.setdefault(place, OrderedDict())
                queue[turn] = None
                first, now = next(iter(queue)), self._io.now()
                if first is turn:
                    return True
                hangs_at = (now if first.running_since is None else first.running_since) + timeout
                if first.running_since is not None and now >= hangs_at:
                    # A function that hangs loses its turn. Its conditions still protect the key.
                    self._leave(first, place)
                    continue
                if now >= until:
                    return False
                flag = turn.flag = self._io.flag()
            # The lower limit keeps a timeout of 0 from spinning.
            await flag.wait(max(min(hangs_at, until) - now, 0.01))

    def end(self, turn: Turn) -> None:
        with self.lock:
            for place in turn.places:
                self._leave(turn, place)

    def _leave(self, turn: Turn, place: Place) -> None:
        queue = self._queues.get(place)
        if not queue or turn not in queue:
            return
        had_turn = next(iter(queue)) is turn
        del queue[turn]
        if not queue:
            del self._queues[place]
        elif had_turn and (flag := next(iter(queue)).flag):
            flag.set()

    def responded(self) -> None:
        self._outage = None

    def timed_out(self, began: float, error: RaftmapError) -> None:
        """No server has completed a request that began then."""
        outage = self._outage
        self._outage = (min(began, outage[0]) if outage else began, error)
