"""`client.transact(function)`: runs the function until its writes are committed. Both clients share this code.

The invariant: the writes of one run are committed only if all that this run has read is still unchanged. For example, a
function adds 1 to a busy key:

1. It reads the key at revision 10. Another client writes it at 11, so the commit fails.
2. The call queues behind those calls of its own client that collide with it, and reads revision 11. Another client
   writes at 12, so the commit fails again.
3. The call asks the leader for a turn, and reads revision 12. Other writes now wait, so the commit succeeds.

A call also queues, instead of committing, if it would change a key that a queued call reads. A call that only reads the
key does not: calls that all read one key would keep each other in its queue forever. Additions read nothing, so they
neither yield nor queue.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Protocol

from .._arguments import check_seconds
from .._core.core import Core, pinned
from .._core.functions import Running, check_not_escaping, is_nested
from .._core.key_queues import Ticket
from .._errors import NotApplied
from .._protocol import transaction_calls as calls
from .._protocol.listing import Span
from .._protocol.transaction_calls import Found, Place, Snapshot, Write
from .attempt import Attempt
from .reads import RANGES_MAX, Conflict, Deadline, Reads
from .revisions import Revisions, gave_up
from .turn import CONFLICTS_BEFORE_TURN, Turn, waited_in_vain


class Fence(Protocol):
    """The lock under which a transaction commits."""

    place: Place

    def added_to(self, found: Found) -> Found: ...

    def check(self) -> None: ...

    async def confirm(self, turn: Turn, deadline: float) -> None: ...


class Transact:
    """One call. `core` returns the current one, or raises `ClientClosed`."""

    def __init__(self, core: Callable[[], Core], timeout: float | None, fence: Fence | None = None) -> None:
        check_seconds("timeout", timeout)
        check_not_escaping(core, "transact")
        first = core()
        self._core, self._io, self._queues = pinned(core, first), first.io, first.key_queues
        self._timeout, self._fence = first.timeout if timeout is None else timeout, fence
        self._deadline = self._io.now() + self._timeout
        self._turn, self._ticket, self._may_queue = Turn(self._core, first), Ticket(), not is_nested()
        self._attempts = self._conflicts = 0
        #: The keys and ranges of earlier attempts.
        self._read: set[Place] = set()
        self._written: set[Place] = set()
        self._added: set[Place] = set()
        self._asked: dict[Span, None] = {}
        #: The keys as the program wrote them, for error messages.
        self._names: dict[Place, object] = {}
        self._revisions = Revisions()

    async def run[T](self, function: Callable[[Attempt], Awaitable[T]]) -> T:
        try:
            ahead = await self._begin()
            while True:
                reads = Reads(self._core, self._turn, self._function_deadline(), ahead)
                attempt, yields = Attempt(reads, self._queues), False
                writes: dict[Place, Write] = {}
                try:
                    result, writes = await self._run_function(function, attempt)
                    if not writes:
                        await self._confirm_lock()
                        return result
                    replaced = [place for place, write in writes.items() if write.amount is None]
                    yields = self._may_queue and self._queues.must_yield(self._ticket, replaced)
                    if not yields and await self._commit(attempt, writes):
                        return result
                except Conflict:
                    if not isinstance(reads.doom, Conflict):
                        # The conflict belongs to a transaction around this one.
                        raise
                    self._conflicts += 1
                    # The function was interrupted, so a value may be half changed and impossible to encode.
                    with suppress(Exception):
                        writes = attempt.writes()
                await self._turn.release()
                await self._confirm_lock()
                self._remember(attempt, writes)
                await self._queue(yields)
                ahead = await self._prepare_again()
        finally:
            self._queues.leave(self._ticket)
            await self._turn.release()

    async def _begin(self) -> Snapshot | None:
        """Returns the keys that are read before the first run. Here, none are known yet."""
        return None

    def _function_deadline(self) -> Deadline:
        return Deadline(self._deadline, self._gave_up)

    async def _run_function[T](
        self, function: Callable[[Attempt], Awaitable[T]], attempt: Attempt
    ) -> tuple[T, dict[Place, Write]]:
        if self._fence:
            self._fence.check()
        reads = attempt.reads
        self._attempts += 1
        self._ticket.running_since = self._io.now()
        try:
            with Running(self._queues, attempt):
                result = await function(attempt)
            reads.check()
        except Exception:
            if not isinstance(reads.doom, Conflict):
                raise
            raise reads.doom from None
        finally:
            reads.is_over, self._ticket.running_since = True, None
        attempt.slots.finish()
        writes = attempt.writes()
        attempt.slots.release()
        return result, writes

    async def _confirm_lock(self) -> None:
        if self._fence:
            await self._fence.confirm(self._turn, self._deadline)

    async def _commit(self, attempt: Attempt, writes: dict[Place, Write]) -> bool:
        found = attempt.named_by(writes)
        if self._fence:
            self._fence.check()
            found = self._fence.added_to(found)
        succeeded = await self._send_commit(attempt, found, writes)
        self._conflicts += not succeeded
        return succeeded

    async def _send_commit(self, attempt: Attempt, found: Found, writes: dict[Place, Write]) -> bool:
        try:
            return await self._turn.commit(found, writes, attempt.reads.range_conditions())
        except NotApplied as error:
            raise attempt.reads.explained(error) from None

    def _remember(self, failed: Attempt, writes: dict[Place, Write]) -> None:
        found = failed.named_by(writes)
        self._read |= {*found, *failed.reads.missed}
        for place, write in writes.items():
            (self._written if write.amount is None else self._added).add(place)
        for span in failed.reads.asked:
            # The latest ones come last.
            self._asked.pop(span, None)
            self._asked[span] = None
        self._names |= {place: failed.slots[place].key for place in found if place in failed.slots}
        self._revisions.note(found)
        self._revisions.note(failed.reads.found_later)

    async def _queue(self, has_yielded: bool) -> None:
        # A key that is only written may differ in each attempt, so it is no reason to queue again.
        if not (self._may_queue and (has_yielded or self._read != self._ticket.read)):
            return
        self._queues.leave(self._ticket)
        self._ticket = Ticket(self._read, self._written)
        if not await self._queues.wait(self._ticket, self._timeout, self._deadline):
            raise self._gave_up(has_waited=True)

    async def _prepare_again(self) -> Snapshot | None:
        """Reads the keys of the earlier attempts."""
        if self._io.now() >= self._deadline:
            raise self._gave_up()
        try:
            ahead = await self._read_ahead()
        except NotApplied as error:
            if waited_in_vain(error):
                raise self._gave_up(has_waited=self._conflicts >= CONFLICTS_BEFORE_TURN) from None
            # The function may need other keys this time, so only its own reads can fail it for good.
            if error.is_final:
                return None
            raise
        self._revisions.note(ahead.found)
        return ahead

    async def _read_ahead(self) -> Snapshot:
        timeout = self._turn.time_for_read(self._deadline)
        read, spans = self._read, list(self._asked)
        if self._fence:
            # The lock's renewals must not wait for the turn.
            read = read - {self._fence.place}
            spans = [part for span in spans for part in span.without(*self._fence.place)]
        if self._conflicts < CONFLICTS_BEFORE_TURN or not (read or spans):
            return await self._core().call(calls.get(read), timeout)
        return await self._turn.take(read, self._written | self._added, timeout, spans[-RANGES_MAX:])

    def _gave_up(self, *, has_waited: bool = False) -> NotApplied:
        changed = ""
        if places := sorted(self._revisions.changed):
            names = [f"{self._names.get(place, place[1])!r} of the map {place[0]!r}" for place in places[:10]]
            changed = "the keys " + ", ".join(names) + (", ..." if len(places) > len(names) else "")
        elif self._conflicts and self._asked:
            changed = "a range of the map " + " or ".join(sorted({repr(span.map) for span in self._asked}))
        return gave_up(changed, self._timeout, attempts=self._attempts, has_waited=has_waited)
