"""A session, which makes it safe to send a write again (Raft dissertation, section 6.3).

The invariant: all attempts of a write carry the same sequence number, and the servers keep the result of each write
that is not finished. For example, a session has room for 3 results. Writes 1, 2 and 3 begin, and 2 and 3 finish. The
servers still keep all three, so the next write needs another session. If 1 finishes first, the next write is 4, and
tells the servers to discard the results below 4.
"""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from .._runtime.io import Gate, Io


class Session:
    """Numbers the writes of one session. `room` limits how far apart they are, not how many run at once."""

    def __init__(self, session_id: str, room: int) -> None:
        self._id, self._room = json.dumps(session_id).encode(), max(1, room)
        self._next = 1
        #: In rising order.
        self._unfinished: dict[int, None] = {}
        self._lock = threading.Lock()

    def _lowest(self) -> int:
        return next(iter(self._unfinished), self._next)

    def begin(self) -> int | None:
        """The sequence of a new write; `None` if the session is full."""
        with self._lock:
            if self._next - self._lowest() >= self._room:
                return None
            sequence = self._next
            self._next += 1
            self._unfinished[sequence] = None
            return sequence

    def tag(self, sequence: int) -> bytes:
        """The field that an attempt carries, in JSON. Between two attempts, only the acknowledgement changes."""
        with self._lock:
            lowest = self._lowest()
        return b'"session":{"sessionId":%s,"sequence":"%d","acknowledgedBelow":"%d"}' % (self._id, sequence, lowest)

    def end(self, sequence: int) -> None:
        """The result, whatever it was, is not needed any more."""
        with self._lock:
            self._unfinished.pop(sequence, None)


class Sessions:
    """The session that some writes share, and after it the next one."""

    def __init__(self, opening: Gate) -> None:
        self.current: Session | None = None
        #: One write opens a session, and the others wait.
        self.opening = opening

    def forget(self, session: Session) -> None:
        if self.current is session:
            self.current = None


class WaitingSessions:
    """Gives each waiting transaction a session of its own, because the later writes of a session would wait for it."""

    def __init__(self, io: Io) -> None:
        self._io = io
        self._free: list[Sessions] = []

    @contextmanager
    def one(self) -> Iterator[Sessions]:
        try:
            sessions = self._free.pop()
        except IndexError:
            sessions = Sessions(self._io.gate(1))
        try:
            yield sessions
        finally:
            self._free.append(sessions)
