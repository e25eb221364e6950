"""A call's turn at the leader, during which other writes to its keys wait. So a slow function does not starve.

The invariant: each turn that may have begun is ended, by a commit or by a release. The client chooses the ID, so it can
end a turn whose response it has never seen. For example, the response to the request for turn 17 is lost. The client
releases 17 in the background, and asks for turn 42. Its commit names 42, and so ends that one.
"""

import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from contextlib import contextmanager, suppress

from .._core.core import Core
from .._errors import ClientClosed, NotApplied, RaftmapError
from .._protocol import transaction_calls as calls
from .._protocol.calls import Call
from .._protocol.listing import Span
from .._protocol.retry import Failed
from .._protocol.transaction_calls import Found, Place, RangeCondition, Snapshot, Write

#: After so many conflicts, a call asks for a turn.
CONFLICTS_BEFORE_TURN = 2
#: Seconds to end a turn that has no commit. If nobody can be reached, it ends by itself.
RELEASE_TIMEOUT = 1.0
#: Seconds that a read has even if its call has waited for almost all of its time.
READ_TIMEOUT_MIN = 0.5


def waited_in_vain(error: NotApplied) -> bool:
    """Whether `take` has failed because others had the turn all the time."""
    return error.code == "DEADLINE" or error.field == "turn"


class Turn:
    """The requests of a call that may have a turn. Call `release` in any case."""

    def __init__(self, core: Callable[[], Core], first: Core) -> None:
        """`core` returns the current one, or raises `ClientClosed`. The call has begun with `first`."""
        self._core, self._first = core, first
        self.io = first.io
        self.id = 0

    def time_for_read(self, deadline: float) -> float:
        return max(round(deadline - self.io.now(), 3), min(self._core().timeout, READ_TIMEOUT_MIN))

    async def take(
        self, read: Set[Place], written: Set[Place], timeout: float | None, spans: Sequence[Span] = ()
    ) -> Snapshot:
        """Waits for a turn, and reads. With the keys that will be `written`, it waits for the turns that read those."""
        try:
            snapshot = await self._core().read_anew(lambda: self._attempt(read, written, spans), timeout)
        except NotApplied as error:
            # The written keys count against the limits of the request, and the turn also works without them.
            if not written or error.code != "TOO_LARGE":
                raise
            return await self.take(read, set(), timeout, spans)
        self.id = snapshot.turn
        return snapshot

    @contextmanager
    def _attempt(self, read: Set[Place], written: Set[Place], spans: Sequence[Span]) -> Iterator[Call[Snapshot]]:
        """Each attempt has its own ID, because the release of a failed one may arrive after the next attempt."""
        # Not from `random`, which several processes may have seeded alike.
        turn = secrets.randbits(64) or 1
        try:
            yield calls.take(turn, read, written, spans)
        except Failed as failed:
            if failed.is_connected:
                self._abandon(turn)
            raise
        except BaseException as error:
            # The call was cancelled, and `release` follows. A task of a closed event loop can send nothing.
            if not isinstance(error, GeneratorExit):
                self.id = turn
            raise

    def _abandon(self, turn: int) -> None:
        """Ends a turn that may have begun. The caller does not wait for that: its time may be over."""
        with suppress(RuntimeError):
            self.io.spawn(self._release(turn))

    async def read[T](self, core: Core, call: Call[T], timeout: float | None) -> T:
        """In a turn, a read needs no admission: the writes that wait for the turn may occupy all places."""
        return await (core.call_at_once if self.id and call.response is None else core.call)(call, timeout)

    async def commit(self, found: Found, writes: Mapping[Place, Write], ranges: Sequence[RangeCondition] = ()) -> bool:
        call, core = calls.commit(found, writes, self.id, ranges), self._core()
        succeeded = await (core.call_apart(call) if self.id else core.call(call, None))
        self.id = 0
        return succeeded

    async def release(self) -> None:
        if self.id:
            turn, self.id = self.id, 0
            await self.io.clean_up(self._release(turn))

    async def _release(self, turn: int) -> None:
        try:
            core = self._core()
        except ClientClosed, NotApplied:
            # The connection stays open for the client's other requests, which may be waiting for this turn.
            core = self._first
        with suppress(RaftmapError, ClientClosed):
            await core.call_at_once(calls.release(turn), RELEASE_TIMEOUT)
