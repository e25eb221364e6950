"""A session, which makes it safe to send a write again (Raft dissertation, section 6.3)."""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from .._runtime.io import Gate, Io


class Session:
    """The writes of a session. The servers store their results from the lowest write that is not finished, so the
    limit is not how many run at once, but how far they are apart."""

    def __init__(self, session_id: str, room: int) -> None:
        self._id, self._room = json.dumps(session_id).encode(), max(1, room)
        self._next = 1
        self._unfinished: set[int] = set()
        self._lock = threading.Lock()

    def _lowest(self) -> int:
        return min(self._unfinished, default=self._next)

    def begin(self) -> int | None:
        """The sequence of a new write; `None` if the session is full."""
        with self._lock:
            if self._next - self._lowest() >= self._room:
                return None
            sequence = self._next
            self._next += 1
            self._unfinished.add(sequence)
            return sequence

    def tag(self, sequence: int) -> bytes:
        """The field that an attempt carries, in JSON. Between two attempts, only the acknowledgement changes."""
        with self._lock:
            lowest = self._lowest()
        return b'"session":{"sessionId":%s,"sequence":"%d","acknowledgedBelow":"%d"}' % (self._id, sequence, lowest)

    def end(self, sequence: int) -> None:
        """The result, whatever it was, is not needed any more."""
        with self._lock:
            self._unfinished.discard(sequence)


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
    """Sessions for transactions that wait, each for one at a time: other writes of its session would wait for it."""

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
