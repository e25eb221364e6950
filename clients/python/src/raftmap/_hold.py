"""A call's turn at the leader, during which other writes to its keys wait. So a slow function does not starve."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import TypeVar

from . import _transaction_calls as calls
from ._calls import Call
from ._core import Core
from ._errors import ClientClosed, NotApplied, RaftmapError
from ._home import Home
from ._transaction_calls import Found, Place, Snapshot, Write

T = TypeVar("T")

#: After so many conflicts, a call asks for a turn.
CONFLICTS_BEFORE_HOLD = 2
#: Seconds to end a turn that has no commit. If nobody can be reached, it ends by itself.
RELEASE_TIMEOUT = 1.0
#: Seconds that a read has even if its call has waited for almost all of its time.
READ_TIMEOUT_MIN = 0.5


def waited_in_vain(error: NotApplied) -> bool:
    """Whether `take` has failed because others had the turn all the time."""
    return error.code == "DEADLINE" or error.field == "turn"


class Hold:
    """The requests of a call that may have a turn. Call `release` in any case."""

    def __init__(self, core: Callable[[], Core]) -> None:
        """`core` returns the current one, or raises `ClientClosed`."""
        self._core, self._io = core, core().io
        self.turn = 0

    def time_for_read(self, deadline: float) -> float:
        return max(round(deadline - self._io.now(), 3), min(self._core().timeout, READ_TIMEOUT_MIN))

    async def take(self, places: Iterable[Place], home: Home, timeout: float | None) -> Snapshot:
        snapshot = await self._core().call(calls.get(places, holds=True).only_in(home), timeout)
        self.turn = snapshot.turn
        return snapshot

    async def read(self, core: Core, call: Call[T], timeout: float | None) -> T:
        """Writes that wait for this turn may occupy all places of the client, so its requests need none."""
        return await (core.call_at_once if self.turn and call.response is None else core.call)(call, timeout)

    async def commit(self, found: Found, writes: Mapping[Place, Write], home: Home) -> bool:
        call, core = calls.commit(found, writes, self.turn).only_in(home), self._core()
        succeeded = await (core.call_apart(call) if self.turn else core.call(call, None))
        self.turn = 0
        return succeeded

    async def release(self, home: Home) -> None:
        if self.turn:
            turn, self.turn = self.turn, 0
            await self._io.clean_up(self._release(turn, home))

    async def _release(self, turn: int, home: Home) -> None:
        with suppress(RaftmapError, ClientClosed):
            await self._core().call_at_once(calls.release(turn).only_in(home), RELEASE_TIMEOUT)
