"""The updates of one client take turns for each key, in order of arrival, so that they do not conflict."""

from __future__ import annotations

import threading
from collections import OrderedDict
from collections.abc import Iterable

from ._errors import NotApplied, RaftmapError
from ._io import Flag, Io

#: The name of a map, and a key in it.
Place = tuple[str, bytes]


class Turn:
    """The claim of one call on its keys."""

    def __init__(self) -> None:
        self.places: list[Place] = []
        self.flag: Flag | None = None
        #: Since when the caller's function runs, if it does.
        self.running_since: float | None = None


class KeyTurns:
    """Threads can share it."""

    def __init__(self, io: Io) -> None:
        self._io = io
        #: Reentrant: a task of a closed loop ends its turn when it is destroyed.
        self._lock = threading.RLock()
        #: The first in a queue has the turn. No queue is empty.
        self._queues: dict[Place, OrderedDict[Turn, None]] = {}
        #: Since when requests time out, and the last error.
        self._outage: tuple[float, RaftmapError] | None = None

    async def take(self, turn: Turn, places: Iterable[Place], timeout: float) -> float:
        """Waits for all places, and returns the timeout of the call's first request. Call `end` in any case."""
        came = self._io.now()
        for place in sorted(places):
            await self._take_one(turn, place, timeout)
        if not (outage := self._outage):
            return timeout
        # The calls ahead have found the cluster down, so the time in the queue counts.
        since, error = outage
        left = round(max(came, since) + timeout - self._io.now(), 3)
        if left <= 0:
            reason = f"waited for {timeout:g} s behind other updates of its keys, which failed: {error.reason}"
            raise NotApplied(reason, code=error.code, server=error.server)
        return left

    async def _take_one(self, turn: Turn, place: Place, timeout: float) -> None:
        with self._lock:
            queue = self._queues.setdefault(place, OrderedDict())
            turn.places.append(place)
            queue[turn] = None
            if len(queue) == 1:
                return
            flag = turn.flag = self._io.flag()
        while True:
            # The lower limit keeps a timeout of 0 from spinning.
            await flag.wait(max(timeout, 0.01))
            with self._lock:
                first = next(iter(queue))
                if first is turn:
                    return
                since = first.running_since
                if since is not None and self._io.now() >= since + timeout:
                    # A function that hangs loses its turn. Its conditions still protect the key.
                    self._leave(first, place)

    def end(self, turn: Turn) -> None:
        with self._lock:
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
