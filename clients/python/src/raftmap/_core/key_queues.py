"""The calls of one client queue for their keys, in order of arrival, so that they do not conflict with each other.

Two calls collide on a key only if one writes it and the other reads it. A call runs once no earlier one collides with
it. If A and B only read a key, C writes it and D reads it, then A and B run together, then C, and then D.
"""

import math
import threading
from collections import OrderedDict
from collections.abc import Awaitable, Collection, Iterable
from typing import Any, NamedTuple

from .._errors import NotApplied, RaftmapError
from .._protocol.transaction_calls import Place
from .._runtime.io import Flag, Io


class Use(NamedTuple):
    """What a call does with a key."""

    reads: bool
    writes: bool

    def collides_with(self, other: Use) -> bool:
        return (self.reads and other.writes) or (self.writes and other.reads)


#: By `reads` and `writes`. Each update would otherwise create one.
_USES = [[Use(reads, writes) for writes in (False, True)] for reads in (False, True)]


class Ticket:
    """The position of one call in the queues of its keys."""

    def __init__(self, read: Iterable[Place] = (), written: Iterable[Place] = ()) -> None:
        self.read, self.written = frozenset(read), frozenset(written)
        self.places = self.read | self.written
        self.flag: Flag | None = None
        #: Since when the caller's function runs, if it does.
        self.running_since: float | None = None


class _Queue:
    """The calls for one key."""

    def __init__(self, first: Ticket, use: Use) -> None:
        #: No two of these collide, so they all use the key in the same way.
        self.admitted: OrderedDict[Ticket, Use] = OrderedDict()
        self.admitted[first] = use
        #: The first of these collides with the admitted ones.
        self.waiting: OrderedDict[Ticket, Use] = OrderedDict()
        self.readers = {first} if use.reads else set()

    def add(self, ticket: Ticket, use: Use) -> None:
        if ticket in self.admitted:
            return
        self.waiting[ticket] = use
        if use.reads:
            self.readers.add(ticket)
        self._admit()

    def remove(self, ticket: Ticket) -> None:
        self.admitted.pop(ticket, None)
        self.waiting.pop(ticket, None)
        self.readers.discard(ticket)
        self._admit()

    def _admit(self) -> None:
        while self.waiting:
            ticket, use = next(iter(self.waiting.items()))
            if self.admitted and use.collides_with(next(iter(self.admitted.values()))):
                return
            self.admitted[ticket] = use
            self.waiting.pop(ticket, None)
            if ticket.flag:
                ticket.flag.set()


class KeyQueues:
    """Threads can share it."""

    def __init__(self, io: Io) -> None:
        self._io = io
        #: Reentrant: a task of a closed loop leaves its queues when it is destroyed.
        self.lock = threading.RLock()
        #: No queue is empty.
        self._queues: dict[Place, _Queue] = {}
        #: The batches of updates that still take callers. Only `shared_updates` uses them.
        self.open_batches: dict[Place, Any] = {}
        #: Since when requests time out, and the last error.
        self._outage: tuple[float, RaftmapError] | None = None

    async def wait(self, ticket: Ticket, timeout: float, until: float = math.inf) -> bool:
        """Joins the queues, or stays in them. Returns whether the call may run by `until`. Call `leave` in any case."""
        shared = []
        with self.lock:
            # All at once, so that a call waits only for earlier ones. One after the other, the waits would multiply.
            for place in ticket.places:
                use = _USES[place in ticket.read][place in ticket.written]
                if place in self._queues:
                    self._queues[place].add(ticket, use)
                    shared.append(place)
                else:
                    self._queues[place] = _Queue(ticket, use)
        for place in shared:
            if not await self._wait_for(ticket, place, timeout, until):
                return False
        return True

    def must_yield(self, ticket: Ticket, written: Collection[Place]) -> bool:
        """Whether a commit would change a key that another queued call reads, without having queued to write it."""
        if ticket.written.issuperset(written):
            return False
        with self.lock:
            queues = (self._queues.get(place) for place in written if place not in ticket.written)
            return any(queue and len(queue.readers) > (ticket in queue.readers) for queue in queues)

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

    async def _wait_for(self, ticket: Ticket, place: Place, timeout: float, until: float) -> bool:
        while True:
            with self.lock:
                queue = self._queues.get(place)
                if not queue or ticket not in queue.waiting:
                    return True
                first, now = next(iter(queue.admitted)), self._io.now()
                since = first.running_since
                hangs_at = (now if since is None else since) + timeout
                if since is not None and now >= hangs_at:
                    # A function that hangs loses its position. Its conditions still protect the key.
                    self._leave(first, place)
                    continue
                if now >= until:
                    return False
                flag = ticket.flag = self._io.flag()
            # The lower limit keeps a timeout of 0 from spinning.
            await flag.wait(max(min(hangs_at, until) - now, 0.01))

    def leave(self, ticket: Ticket) -> None:
        with self.lock:
            for place in ticket.places:
                self._leave(ticket, place)

    def _leave(self, ticket: Ticket, place: Place) -> None:
        if queue := self._queues.get(place):
            if queue.waiting or len(queue.admitted) > 1:
                queue.remove(ticket)
            elif ticket in queue.admitted:
                self._queues.pop(place, None)

    async def noting_outages[T](self, request: Awaitable[T]) -> T:
        """Awaits a request, and notes for the queued calls whether the servers respond."""
        began = self._io.now()
        try:
            result = await request
        except RaftmapError as error:
            if not error.is_final:
                outage = self._outage
                self._outage = (min(began, outage[0]) if outage else began, error)
            raise
        self._outage = None
        return result
