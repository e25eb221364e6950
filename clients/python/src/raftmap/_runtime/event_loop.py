"""Sockets and time for the tasks of an event loop.

With an eager task factory, a task starts, and may end, within the call that creates it. So set up what it needs before.
"""

import asyncio
import math
import socket
from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from contextvars import Context
from typing import Any

from .clock import now, uptime
from .io import RECEIVE_BYTES, TICK, Address, Io, Receiver
from .lookup import LOOKUPS, literal
from .timer import Timer

#: Seconds between two checks whether calls have waited too long for admission.
CHECK_INTERVAL = 0.1
#: Seconds that a cancelled task waits for its clean-up, which then continues in the background.
CLEAN_UP_TIMEOUT = 2.0

#: The event loop has only weak references to its tasks.
_background: set[asyncio.Task[None]] = set()


async def within[T](operation: Awaitable[T], until: float) -> T:
    """The result of `operation`, or `TimeoutError`. `asyncio.timeout` would follow the loop's clock, not ours."""
    task = asyncio.ensure_future(operation)
    try:
        await _end_of(task, until)
        if task.done():
            return task.result()
        raise TimeoutError
    finally:
        # The loop watches the task's socket until it has ended, which must not be closed before.
        task.cancel()
        await _outlast(task)


@contextmanager
def cancelled_at(until: float, error: Callable[[], Exception]) -> Iterator[None]:
    """Like `asyncio.timeout_at`, but it raises `error()`, even if the block has swallowed the cancellation."""
    task: Any = asyncio.current_task()
    earlier, is_expired = task.cancelling(), False

    def expire() -> None:
        nonlocal is_expired
        is_expired = True
        task.cancel()

    timer, cancellation = Timer(task.get_loop(), until - now(), expire), None
    try:
        yield
    except asyncio.CancelledError as caught:
        cancellation = caught
    finally:
        timer.cancel()
        is_only_cause = is_expired and task.uncancel() <= earlier
    if cancellation and not is_only_cause:
        raise cancellation
    if is_expired:
        raise error() from cancellation


async def _end_of(task: asyncio.Future[Any], until: float) -> None:
    if not task.done():
        over = AsyncioFlag()
        task.add_done_callback(lambda _: over.set())
        await over.wait(until - now())


async def _outlast(task: asyncio.Future[Any]) -> None:
    """Waits for a task, and delays a cancellation meanwhile. A scope of anyio cancels each `await` anew."""
    cancellation, until = None, math.inf
    while not task.done() and now() < until:
        try:
            await _end_of(task, until)
        except asyncio.CancelledError as error:
            cancellation, until = error, min(until, now() + CLEAN_UP_TIMEOUT)
    if cancellation:
        raise cancellation


def _start(work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
    """A task that has nothing of its caller's context."""
    try:
        task = Context().run(asyncio.get_running_loop().create_task, work)
    except RuntimeError:
        work.close()
        raise
    _background.add(task)
    task.add_done_callback(_forget)
    return task


def _forget(task: asyncio.Task[None]) -> None:
    _background.discard(task)
    # A caller that was cancelled does not ask for it.
    if not task.cancelled():
        task.exception()


class AsyncioChannel:
    """A task reads the socket for as long as it is open."""

    def __init__(self, raw: socket.socket) -> None:
        self.outbox: deque[bytes] = deque()
        self._raw = raw
        self._loop = asyncio.get_running_loop()
        self._reading: asyncio.Task[None] | None = None
        self._sending: asyncio.Task[None] | None = None
        self._is_sending = self._is_closed = False

    def start(self, receiver: Receiver) -> None:
        self._tick(receiver)
        self._reading = asyncio.ensure_future(self._read(receiver))
        # A program can end with an idle connection, and without closing the client.
        self._reading._log_destroy_pending = False  # type: ignore[attr-defined]

    async def _read(self, receiver: Receiver) -> None:
        failure: OSError | None = None
        try:
            while data := await self._loop.sock_recv(self._raw, RECEIVE_BYTES):
                receiver.received(data)
        except OSError as error:
            failure = error
        finally:
            self._ticking.cancel()
            if self._sending and self._is_sending:
                # The loop watches the socket until then, which must not be closed before.
                self._sending.cancel()
                await asyncio.wait({self._sending})
            self._raw.close()
            receiver.lost(failure)

    def _tick(self, receiver: Receiver) -> None:
        self._ticking = Timer(self._loop, TICK, self._tick, receiver)
        if self._is_closed and self._reading:
            self._reading.cancel()
        receiver.tick()

    def read_until(self, is_over: Callable[[], object], until: float) -> None:
        pass

    def read_in_background(self) -> None:
        pass

    def catch_up(self) -> None:
        pass

    def flush(self) -> None:
        """Sends at once what the system takes, and has a task send the rest: nobody who is cancelled interrupts it."""
        while self.outbox and not self._is_sending:
            data = self.outbox.popleft()
            try:
                sent = self._raw.send(data)
            except BlockingIOError, InterruptedError:
                sent = 0
            except OSError:
                # The reader finds out, and what the server said before.
                self.outbox.clear()
                return
            if sent < len(data):
                self.outbox.appendleft(data[sent:])
                self._is_sending = True
                self._sending = asyncio.ensure_future(self._send_rest())

    async def _send_rest(self) -> None:
        with suppress(OSError):
            while self.outbox:
                await self._loop.sock_sendall(self._raw, self.outbox.popleft())
        self._is_sending = False

    def close(self) -> None:
        # This wakes the task that reads. On Windows, it does so only if the server responds; otherwise `_tick` does.
        self._is_closed = True
        with suppress(OSError):
            self._raw.shutdown(socket.SHUT_RDWR)

    def abandon(self) -> None:
        self._raw.close()


class Places[T]:
    """A limited number of places, and the queue for them. `T` is what a subclass notes about a task that waits."""

    def __init__(self, places: int) -> None:
        self._free = places
        #: In order of arrival. A task leaves the queue when its future is set to `False`.
        self.waiting: OrderedDict[asyncio.Future[bool], T] = OrderedDict()

    def take_at_once(self) -> bool:
        if not self._free:
            return False
        self._free -= 1
        return True

    async def wait(self, waiter: asyncio.Future[bool], note: T) -> bool:
        """Waits in the queue. Returns whether it got a place."""
        self.waiting[waiter] = note
        try:
            return await waiter
        except asyncio.CancelledError:
            if not waiter.cancelled() and waiter.result():
                self.leave()
            raise
        finally:
            self.waiting.pop(waiter, None)

    def leave(self) -> None:
        while self.waiting:
            waiter, _ = self.waiting.popitem(last=False)
            if not waiter.done():
                waiter.set_result(True)
                return
        self._free += 1


class AsyncioGate(Places[None]):
    """Cheaper than an `asyncio.Semaphore` with a time limit."""

    async def enter(self, until: float) -> bool:
        if self.take_at_once():
            return True
        loop = asyncio.get_running_loop()
        waiter: asyncio.Future[bool] = loop.create_future()
        timer = Timer(loop, until - now(), _settle, waiter, False)
        try:
            return await self.wait(waiter, None)
        finally:
            timer.cancel()


class AsyncioAdmission(Places[tuple[float, float]]):
    """Tens of thousands of calls can wait here. They share one timer, and cost nothing while the servers respond.

    A program that starts so many calls is busy for seconds, and reads no response meanwhile. That time does not count.
    """

    def __init__(self, places: int) -> None:
        # It notes when each call came, and its timeout.
        super().__init__(places)
        #: When the last check was, by the system's clock and by that of `_now`.
        self._checked_at, self._counted = now(), 0.0
        self._responded_at = 0.0
        #: No call that waits has a shorter timeout.
        self._shortest = math.inf
        self._is_checking = False

    async def admit(self, timeout: float) -> bool:
        if self.take_at_once():
            try:
                # Calls that were started together with this one use up none of its time.
                await asyncio.sleep(0)
            except asyncio.CancelledError:
                self.leave()
                raise
            return True
        self._shortest = min(self._shortest, timeout)
        if not self._is_checking:
            self._check_later()
        return await self.wait(asyncio.get_running_loop().create_future(), (self._now(), timeout))

    def responded(self) -> None:
        self._responded_at = self._now()

    def _now(self) -> float:
        """Elapsed time. A stall of the event loop counts as 200 ms at most."""
        return self._counted + min(now() - self._checked_at, 2 * CHECK_INTERVAL)

    def _check_later(self) -> None:
        self._checked_at, self._counted = now(), self._now()
        self._is_checking = True
        Timer(asyncio.get_running_loop(), CHECK_INTERVAL, self._check)

    def _check(self) -> None:
        self._is_checking = False
        counted = self._now()
        if counted >= self._responded_at + self._shortest:
            self._expire(counted)
        if self.waiting:
            self._check_later()

    def _expire(self, counted: float) -> None:
        self._shortest = math.inf
        for waiter, (came, timeout) in self.waiting.items():
            if counted >= max(came, self._responded_at) + timeout:
                _settle(waiter, False)
            else:
                self._shortest = min(self._shortest, timeout)


class AsyncioFlag:
    """Cheaper than an `asyncio.Event` with a time limit: each lock waits for it several times a second."""

    def __init__(self) -> None:
        self._is_set = False
        self._waiting: set[asyncio.Future[bool]] = set()

    def set(self) -> None:
        self._is_set = True
        for waiting in self._waiting:
            _settle(waiting, True)

    async def wait(self, seconds: float) -> None:
        if self._is_set:
            return
        loop = asyncio.get_running_loop()
        waiting: asyncio.Future[bool] = loop.create_future()
        self._waiting.add(waiting)
        timer = Timer(loop, seconds, _settle, waiting, False) if seconds < math.inf else None
        try:
            await waiting
        finally:
            if timer:
                timer.cancel()
            self._waiting.discard(waiting)


def _settle(waiting: asyncio.Future[bool], result: bool) -> None:
    if not waiting.done():
        waiting.set_result(result)


class AsyncioIo(Io):
    has_event_loop = True
    gate = staticmethod(AsyncioGate)
    admission = staticmethod(AsyncioAdmission)
    flag = staticmethod(AsyncioFlag)
    now = staticmethod(now)
    uptime = staticmethod(uptime)

    async def resolve(self, host: str, port: int, until: float) -> list[Address]:
        if address := literal(host, port):
            return address
        lookup = LOOKUPS.start(host, port)
        with suppress(TimeoutError):
            await within(asyncio.wrap_future(lookup.over), lookup.awaited_until(until))
        return lookup.addresses()

    def resolve_ahead(self, host: str, port: int) -> None:
        LOOKUPS.start_ahead(host, port)

    async def connect(self, address: Address, until: float) -> AsyncioChannel:
        raw = socket.socket(address[0], socket.SOCK_STREAM)
        try:
            raw.setblocking(False)
            await within(asyncio.get_running_loop().sock_connect(raw, address[4]), until)
            raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return AsyncioChannel(raw)
        except BaseException:
            raw.close()
            raise

    async def sleep(self, seconds: float) -> None:
        await AsyncioFlag().wait(seconds)

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        _start(work)

    async def clean_up(self, work: Coroutine[Any, Any, None]) -> None:
        task = _start(work)
        await _outlast(task)
        task.result()
