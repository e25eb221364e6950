"""Locks, for threads and for tasks."""

import asyncio
import math
from collections.abc import Awaitable, Callable, Iterable
from datetime import timedelta
from types import TracebackType
from typing import Any, Self, overload

from .._arguments import check_seconds
from .._core.base_client import BaseClient
from .._protocol.calls import Text, is_function
from .._runtime.blocking import BlockingIo, run
from .._runtime.clock import uptime
from .._runtime.event_loop import AsyncioIo
from .._runtime.threads import start_thread
from .._typed.transaction import AsyncTransaction, Transaction
from .._types import Committed, Operation
from .lease import Lease
from .locking import Locking


class Lock(Locking):
    """A lock or an election, from `Client.lock` or `Client.lead`. `with` acquires and releases it.

    While it is held, a thread renews it. A forked process does not hold the locks of its parent.

    If the lock was lost, the end of the block raises `NotApplied`, unless the block raises another error or the program
    has seen the loss: by `lost`, by `is_lost`, or by an error of `transact`. If no server responds at the end of the
    block, the lock expires.
    """

    def __init__(
        self, client: BaseClient, key: Text, value: Text | None, ttl: float | timedelta, wait: float | None
    ) -> None:
        super().__init__(client._open_core, BlockingIo(), key, value, ttl, wait)
        self._client = client

    @property
    def lost(self) -> Lost:
        """The loss of the lock, as an event: `lost.wait()` waits for it."""
        return Lost(self._lease)

    def acquire(self) -> Self:
        """Waits until the lock is free, and takes it.

        Raises:
            NotFree: If it was not free in time.
        """
        lease = run(self._acquire())
        start_thread("lock", lambda: run(self._keep(lease)), lease.lose)
        return self

    @overload
    def transact[T](self, function: Callable[[Transaction], T], /, *, timeout: float | None = None) -> T: ...
    @overload
    def transact(self, then: Iterable[Operation], *, timeout: float | None = None) -> Committed: ...
    def transact(self, then: Any, *, timeout: float | None = None) -> Any:
        """Runs a function like the client's `transact`, or runs operations, but only while the lock is held.

        If the lock is lost, nothing is written. With a function, the call then raises `NotApplied`. With operations,
        `succeeded` is false.
        """
        if is_function(then):
            fenced = self._fenced(self._client._map, timeout)
            return run(fenced.run(lambda attempt: Transaction(self._client, attempt)._run(then)))
        return run(self._transact(then, timeout))

    def release(self, *, timeout: float | None = None) -> None:
        """Lets others have the lock at once. Further calls do nothing.

        Raises:
            NotApplied: If the lock was lost, and the program has not seen that.
        """
        run(self._release(timeout))

    def __enter__(self) -> Self:
        return self.acquire()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        run(self._leave(error))


class AsyncLock(Locking):
    """Like `Lock`, for `async with`, which also releases it on cancellation. A task renews it.

    Await `acquire`, `transact` and `release`.
    """

    def __init__(
        self, client: BaseClient, key: Text, value: Text | None, ttl: float | timedelta, wait: float | None
    ) -> None:
        super().__init__(client._open_core, AsyncioIo(), key, value, ttl, wait)
        self._client = client

    @property
    def lost(self) -> AsyncLost:
        """The loss of the lock, as an event: `await lost.wait()` waits for it."""
        return AsyncLost(self._lease)

    async def acquire(self) -> Self:
        """Waits until the lock is free, and takes it.

        Raises:
            NotFree: If it was not free in time.
        """
        lease = await self._acquire()
        self._renewing = asyncio.ensure_future(self._keep(lease))
        return self

    @overload
    async def transact[T](
        self, function: Callable[[AsyncTransaction], Awaitable[T]], /, *, timeout: float | None = None
    ) -> T: ...
    @overload
    async def transact(self, then: Iterable[Operation], *, timeout: float | None = None) -> Committed: ...
    async def transact(self, then: Any, *, timeout: float | None = None) -> Any:
        """Runs a function like the client's `transact`, or runs operations, but only while the lock is held.

        If the lock is lost, nothing is written. With a function, the call then raises `NotApplied`. With operations,
        `succeeded` is false.
        """
        if is_function(then):
            fenced = self._fenced(self._client._map, timeout)
            return await fenced.run(lambda attempt: AsyncTransaction(self._client, attempt)._run(then))
        return await self._transact(then, timeout)

    async def release(self, *, timeout: float | None = None) -> None:
        """Lets others have the lock at once. Further calls do nothing.

        Raises:
            NotApplied: If the lock was lost, and the program has not seen that.
        """
        await self._release(timeout)

    async def __aenter__(self) -> Self:
        return await self.acquire()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self._leave(error)


class Lost:
    """The loss of a lock, for a thread that waits for it."""

    def __init__(self, lease: Lease) -> None:
        self._lease = lease

    def is_set(self) -> bool:
        """Whether the lock is lost, or may be."""
        return self._lease.report_loss()

    def wait(self, timeout: float | None = None) -> bool:
        """Waits until the lock is lost, and returns `True`; `False` after `timeout` seconds, or once it is released."""
        return run(self._lease.wait(_end(timeout))) and self.is_set()


class AsyncLost:
    """Like `Lost`, for a task. Await `wait`."""

    def __init__(self, lease: Lease) -> None:
        self._lease = lease

    def is_set(self) -> bool:
        """Whether the lock is lost, or may be."""
        return self._lease.report_loss()

    async def wait(self, timeout: float | None = None) -> bool:
        """Waits until the lock is lost, and returns `True`; `False` after `timeout` seconds, or once it is released."""
        return await self._lease.wait(_end(timeout)) and self.is_set()


def _end(timeout: float | None) -> float:
    check_seconds("timeout", timeout)
    return math.inf if timeout is None else uptime() + timeout
