"""`client.transact(function)`: runs the function until its writes are committed. Both clients share this code.

The first attempt is optimistic. After a conflict, the call queues behind the client's other calls for the same keys.
After further ones, it asks the leader for a turn.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TypeVar

from . import _transaction_calls as calls
from ._arguments import check_seconds
from ._attempt import Attempt, Conflict, explained
from ._core import Core
from ._errors import NotApplied
from ._functions import Running, is_nested
from ._hold import CONFLICTS_BEFORE_HOLD, Hold, waited_in_vain
from ._key_turns import Turn
from ._transaction_calls import Place, Snapshot, Write

T = TypeVar("T")


class Transact:
    """One call. `core` returns the current one, or raises `ClientClosed`."""

    def __init__(self, core: Callable[[], Core], timeout: float | None) -> None:
        check_seconds("timeout", timeout)
        first = core()
        self._core, self._io, self._turns, self._home = core, first.io, first.key_turns, first.home
        self._timeout = first.timeout if timeout is None else timeout
        self._deadline = self._io.now() + self._timeout
        self._hold, self._turn, self._queues = Hold(core), Turn(), not is_nested()
        self._attempts = self._conflicts = 0
        #: The keys of earlier attempts: those that were read, and the others that the last one has set.
        self._read: set[Place] = set()
        self._set: set[Place] = set()
        #: For messages.
        self._names: dict[Place, object] = {}

    async def run(self, function: Callable[[Attempt], Awaitable[T]]) -> T:
        ahead: Snapshot | None = None
        try:
            while True:
                attempt = Attempt(self._core, self._hold, self._home, self._deadline, ahead)
                try:
                    result, writes = await self._run_function(function, attempt)
                    if not writes or await self._commit(attempt, writes):
                        return result
                except Conflict:
                    if not isinstance(attempt.doom, Conflict):
                        # It is that of a transaction around this one.
                        raise
                    self._conflicts += 1
                await self._hold.release(self._home)
                ahead = await self._prepare_again(attempt)
        finally:
            self._turns.end(self._turn)
            await self._hold.release(self._home)

    async def _run_function(
        self, function: Callable[[Attempt], Awaitable[T]], attempt: Attempt
    ) -> tuple[T, dict[Place, Write]]:
        self._attempts += 1
        self._turn.running_since = self._io.now()
        try:
            with Running(self._turns, attempt.found):
                result = await function(attempt)
        except Exception:
            if not isinstance(attempt.doom, Conflict):
                raise
        finally:
            attempt.is_over, self._turn.running_since = True, None
        if attempt.doom:
            raise attempt.doom
        return result, attempt.writes()

    async def _commit(self, attempt: Attempt, writes: dict[Place, Write]) -> bool:
        if self._attempts == 1 and self._queues and self._turns.has_queue(attempt.found):
            # This commit would make the calls in the queue conflict.
            return False
        try:
            succeeded = await self._hold.commit(attempt.found, writes, self._home)
        except NotApplied as error:
            if not self._home.is_left:
                raise explained(error) from None
            return False
        self._conflicts += not succeeded
        return succeeded

    async def _prepare_again(self, failed: Attempt) -> Snapshot | None:
        """Waits for the keys of the attempt, and reads them."""
        self._read |= {*failed.found, *failed.missed}
        self._set = {place for place, slot in failed.slots.items() if slot.is_set}
        self._names |= {place: slot.key for place, slot in failed.slots.items()}
        # A key that is only set cannot conflict, and may differ in each attempt, so it is no reason to queue again.
        if self._queues and not self._read <= self._turn.places.keys():
            self._turns.end(self._turn)
            self._turn = Turn()
            await self._turns.take(self._turn, self._read | self._set, self._timeout, self._deadline)
        if self._io.now() >= self._deadline:
            raise self._gave_up()
        if self._home.is_left:
            self._home = self._core().home
        try:
            return await self._read_ahead()
        except NotApplied as error:
            if waited_in_vain(error):
                raise self._gave_up() from None
            # The function may need other keys this time, so only its own reads can fail it for good.
            if self._home.is_left or (error.is_final and error.code != "UNSUPPORTED"):
                return None
            raise explained(error) from None

    async def _read_ahead(self) -> Snapshot:
        timeout = self._hold.time_for_read(self._deadline)
        if self._conflicts < CONFLICTS_BEFORE_HOLD:
            return await self._core().call(calls.get(self._read).only_in(self._home), timeout)
        try:
            return await self._hold.take(self._read | self._set, self._home, timeout)
        except NotApplied as error:
            # The user may have no right to read a key that it sets, or the values there may be large.
            if error.code not in ("DENIED", "TOO_LARGE"):
                raise
        return await self._hold.take(self._read, self._home, timeout)

    def _gave_up(self) -> NotApplied:
        places = sorted(self._read)
        names = [f"{self._names.get(place, place[1])!r} of the map {place[0]!r}" for place in places[:10]]
        keys = ", ".join(names) + (", ..." if len(places) > len(names) else "")
        reason = f"other writers kept changing the keys {keys}; gave up after {self._timeout:g} s"
        return NotApplied(reason, attempts=self._attempts)
