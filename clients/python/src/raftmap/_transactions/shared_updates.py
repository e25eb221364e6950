"""`update`: the calls of one client that wait for the same key share a read and a commit.

The invariant: a caller gets its result only after the commit that includes its change, and no caller's failure or
cancellation fails another.

For example, a key holds 5, and the callers A, B and C each add 1. Their batch reads 5 once. The function of A returns
6, that of B raises, and that of C gets 6 and returns 7. One commit writes 7. Then A gets 6, B its error, and C 7. After
a conflict, all three functions run again, because each has seen a value that is outdated.

The first caller drives the batch. As soon as it would work for others, it passes the batch to a new thread or task.
"""

import math
from collections import OrderedDict
from collections.abc import Callable
from contextvars import copy_context
from copy import copy
from enum import Enum
from typing import Any

from .._coding.coding import Coding
from .._core.core import Core
from .._core.functions import Running, check_not_escaping, check_not_nested, function_deadline, is_nested
from .._core.key_queues import Ticket
from .._errors import ClientClosed, NotApplied, OutcomeUnknown, RaftmapError
from .._protocol.transaction_calls import Write
from .._runtime.io import Flag
from .rewrite import Rewrite

#: A commit has the changes of so many callers at most, and takes no more once their functions have run for so long.
CALLERS_MAX, FUNCTIONS_SECONDS = 1024, 0.05
#: Seconds that a caller waits beyond its timeout for the error of the read, which says more than its own.
GRACE = 0.05

#: Gets the stored value, if any. Returns the result of the call, and the value to store.
type Change = Callable[[bytes | None], tuple[Any, bytes]]


class State(Enum):
    WAITING = "its function has not run for the next commit, so it can leave"
    CALLED = "its thread is to run the function"
    RAN = "it waits for the commit"
    DONE = "it has its result or error"
    OUT = "it has left the batch, and nothing of it is applied"


class Caller:
    __slots__ = ("change", "context", "deadline", "error", "flag", "result", "state", "ttl_ms")

    def __init__(self, change: Change, ttl_ms: int, deadline: float) -> None:
        self.change, self.ttl_ms, self.deadline = change, ttl_ms, deadline
        self.context, self.state = copy_context(), State.OUT
        self.flag: Flag | None = None
        self.result: Any = None
        self.error: BaseException | None = None

    def become(self, state: State) -> None:
        self.state = state
        if self.flag:
            self.flag.set()


async def update(core: Callable[[], Core], coding: Coding[Any, Any], key: bytes, change: Change, ttl_ms: int) -> Any:
    """`core` returns the current one of the map, or raises `ClientClosed`."""
    first, may_queue = core(), not is_nested()
    queues, place = first.key_queues, (coding.name, key)
    check_not_nested(queues, coding, [key])
    check_not_escaping(core, "update")
    caller = Caller(change, ttl_ms, first.io.now() + first.timeout)
    while True:
        batch: Batch | None = None
        try:
            with queues.lock:
                joined: Batch | None = queues.open_batches.get(place) if may_queue else None
                batch = joined or Batch(core, coding, key, may_queue)
                batch.add(caller)
            if not joined:
                await batch.drive(caller)
            await batch.follow(caller)
        finally:
            if batch and caller.state is not State.DONE:
                batch.remove(caller)
        if caller.state is State.DONE:
            if caller.error is not None:
                raise caller.error
            return caller.result
        if first.io.now() >= caller.deadline:
            raise batch.timeout_error()


class Batch:
    """Takes callers until it has reached the front of its key's queue, and has read the key."""

    def __init__(self, core: Callable[[], Core], coding: Coding[Any, Any], key: bytes, may_queue: bool) -> None:
        first = core()
        self._core, self._coding, self._key, self._place = core, coding, key, (coding.name, key)
        self._io, self._queues, self._timeout = first.io, first.key_queues, first.timeout
        self._lock = self._queues.lock
        self._ticket, self._must_wait = Ticket(read=[self._place], written=[self._place]), may_queue
        self._rewrite = Rewrite(core, coding, key)
        self._waiting: OrderedDict[Caller, None] = OrderedDict()
        #: Whether a caller has come since the read began, so that the value may be too old for it.
        self._has_latecomer = False
        self._callers_max = CALLERS_MAX
        #: The callers of the next commit, and the value after their functions. No function starts after `_full_at`.
        self._ran: list[Caller] = []
        self._value: bytes | None = None
        self._ttl_ms, self._full_at = 0, 0.0
        #: Only with threads: the caller whose function runs, and the flag that is set when the last one has run.
        self._called: Caller | None = None
        self._all_ran: Flag | None = None
        if may_queue:
            self._queues.open_batches[self._place] = self

    def add(self, caller: Caller) -> None:
        """The caller holds the lock."""
        self._waiting[caller], caller.state, self._has_latecomer = None, State.WAITING, True

    def remove(self, caller: Caller) -> None:
        with self._lock:
            self._waiting.pop(caller, None)
            if caller.state is not State.DONE:
                caller.state = State.OUT
            if self._called is caller:
                self._call_next()
            self._wake_first()

    def _wake_first(self) -> None:
        """Another caller may be the first now, and has to start its timer."""
        with self._lock:
            if self._waiting:
                next(iter(self._waiting)).become(State.WAITING)

    async def follow(self, caller: Caller) -> None:
        """Waits until the caller is done or out. Runs its function when the batch asks for that."""
        while True:
            with self._lock:
                state, value, left = caller.state, self._value, math.inf
                if state is State.DONE or state is State.OUT:
                    return None
                # Timers are expensive, so only the first in the queue has one. It has the earliest deadline.
                is_first = state is State.WAITING and next(iter(self._waiting)) is caller
                if is_first and (left := caller.deadline + GRACE - self._io.now()) <= 0:
                    return self.remove(caller)
                flag = caller.flag = self._io.flag()
            if state is not State.CALLED:
                await flag.wait(left)
                continue
            changed = self._run(caller, value, Exception)
            with self._lock:
                if self._called is caller:
                    self._record(caller, changed)
                    self._call_next()

    def timeout_error(self) -> NotApplied:
        if self._rewrite.conflicts:
            return self._rewrite.gave_up()
        return self._queues.timeout_error(
            f"the key {self._coding.describe(self._key)} of the map {self._coding.name!r}", self._timeout
        )

    async def drive(self, owner: Caller | None = None) -> None:
        """Reads and commits until all callers are done. An `owner` does so only for itself."""
        try:
            while deadline := self._next_deadline(owner):
                try:
                    if self._must_wait:
                        if not await self._queues.wait(self._ticket, self._timeout, deadline):
                            self._expire()
                            continue
                        self._must_wait = False
                    if self._rewrite.needs_read:
                        self._has_latecomer = False
                        await self._rewrite.read(self._rewrite.turn.time_for_read(deadline))
                except (RaftmapError, ClientClosed) as error:
                    self._fail_read(error, deadline)
                    continue
                with self._lock:
                    self._close()
                    if owner and list(self._waiting) != [owner]:
                        break
                await self._commit(owner)
        except BaseException as error:
            self._abort(owner, error)
            if owner or not isinstance(error, Exception):
                raise
        finally:
            if not (owner and self._hand_over()):
                self._queues.leave(self._ticket)
                await self._rewrite.turn.release()

    def _next_deadline(self, owner: Caller | None) -> float | None:
        """`None` if the driver has nothing more to do."""
        with self._lock:
            if not self._waiting:
                self._close()
            elif not owner or owner.state is State.WAITING:
                return next(iter(self._waiting)).deadline
            return None

    def _close(self) -> None:
        """Later callers form the next batch."""
        if self._queues.open_batches.get(self._place) is self:
            del self._queues.open_batches[self._place]

    def _hand_over(self) -> bool:
        if self._next_deadline(None) is None:
            return False
        try:
            self._io.spawn(self.drive())
        except RuntimeError:
            self._dismiss()
            return False
        return True

    def _dismiss(self) -> None:
        """Sends the waiting callers away, so that they join or form another batch."""
        with self._lock:
            self._close()
            while self._waiting:
                self._waiting.popitem(last=False)[0].become(State.OUT)

    def _abort(self, owner: Caller | None, error: BaseException) -> None:
        """Ends the calls that depend on a driver that was cancelled or has failed."""
        if owner:
            return self.remove(owner)
        # Its event loop may be closed.
        if not isinstance(error, GeneratorExit):
            self._finish(self._ran, OutcomeUnknown(f"the commit was interrupted: {error!r}"))
            self._finish(list(self._waiting), NotApplied(f"the update was interrupted: {error!r}"))
        return self._dismiss()

    async def _commit(self, owner: Caller | None) -> None:
        """Runs the next functions, and commits what they have changed."""
        entry = self._rewrite.entry
        self._value = stored = entry.value if entry else None
        self._ran, self._ttl_ms, self._full_at = [], 0, self._io.now() + FUNCTIONS_SECONDS
        self._ticket.running_since = self._io.now()
        await self._run_functions(owner)
        self._ticket.running_since = None
        self._wake_first()
        try:
            if self._value != stored or self._ttl_ms:
                succeeded = await self._rewrite.commit(Write(self._value, self._ttl_ms or None))
            else:
                succeeded = not self._has_latecomer or await self._rewrite.confirm()
        except (RaftmapError, ClientClosed) as error:
            return self._fail_commit(error)
        self._has_latecomer = False
        if not succeeded:
            self._run_again(self._ran)
            return self._expire()
        self._finish(self._ran)
        if self._waiting:
            await self._rewrite.turn.release()
            self._rewrite = Rewrite(self._core, self._coding, self._key)
        return None

    async def _run_functions(self, owner: Caller | None) -> None:
        """Each function runs in its caller's context: on its thread, or with a copy of its task's variables."""
        if owner:
            with self._lock:
                self._next()
            self._record(owner, self._run(owner, self._value, Exception))
        elif self._io.has_event_loop:
            while caller := self._next():
                self._record(caller, caller.context.run(self._run, caller, self._value, BaseException))
        else:
            await self._call_threads()

    async def _call_threads(self) -> None:
        with self._lock:
            all_ran = self._all_ran = self._io.flag()
            self._call_next()
        # Callers whose functions have run do not wait for a slow one. That one starts over, as the first of its commit.
        await all_ran.wait(self._timeout / 4)
        if self._called and not self._ran:
            self._wake_first()
            await all_ran.wait(self._timeout * 3 / 4)
        with self._lock:
            if self._called:
                self._called.state, self._called = State.OUT, None

    def _call_next(self) -> None:
        self._called = self._next()
        if self._called:
            self._called.become(State.CALLED)
        elif self._all_ran:
            self._all_ran.set()

    def _next(self) -> Caller | None:
        is_full = len(self._ran) >= self._callers_max or (self._ran and self._io.now() >= self._full_at)
        return self._waiting.popitem(last=False)[0] if self._waiting and not is_full else None

    def _run(self, caller: Caller, value: bytes | None, caught: type[BaseException]) -> bytes | None:
        """Returns the new value; `None` if the function has failed."""
        deadline = function_deadline(self._io.now(), caller.deadline, self._timeout)
        try:
            with Running(self._queues, (self._place,)):
                (caller.result, changed), caller.error = caller.change(value), None
        except caught as error:
            caller.error = error
            return None
        if self._io.now() >= deadline:
            caller.error = self._rewrite.gave_up()
            return None
        return changed

    def _record(self, caller: Caller, changed: bytes | None) -> None:
        caller.state = State.RAN
        self._ran.append(caller)
        if changed is not None:
            self._value, self._ttl_ms = changed, caller.ttl_ms or self._ttl_ms

    def _finish(self, callers: list[Caller], error: Exception | None = None) -> None:
        with self._lock:
            for caller in callers:
                if caller.state is State.RAN or caller in self._waiting:
                    self._waiting.pop(caller, None)
                    if error:
                        caller.error = ClientClosed() if isinstance(error, ClientClosed) else copy(error)
                    caller.become(State.DONE)

    def _run_again(self, callers: list[Caller]) -> None:
        with self._lock:
            for caller in reversed(callers):
                if caller.state is State.RAN:
                    self._waiting[caller], caller.state = None, State.WAITING
                    self._waiting.move_to_end(caller, last=False)

    def _due(self, time: float) -> list[Caller]:
        with self._lock:
            return [caller for caller in self._waiting if caller.deadline <= time]

    def _expire(self) -> None:
        if late := self._due(self._io.now()):
            self._finish(late, self.timeout_error())
        self._wake_first()

    def _fail_read(self, error: Exception, deadline: float) -> None:
        """Callers that have time left get another read."""
        is_final = not isinstance(error, RaftmapError) or error.is_final
        self._finish(self._due(math.inf if is_final else max(deadline, self._io.now()) + GRACE), error)
        self._wake_first()

    def _fail_commit(self, error: Exception) -> None:
        if isinstance(error, NotApplied) and error.is_final and len(self._ran) > 1:
            # One of the values may be the cause.
            self._callers_max = 1
        else:
            # A function that has raised may have seen a value that was never stored.
            self._finish([caller for caller in self._ran if caller.error is None], error)
        self._run_again(self._ran)
        self._expire()
