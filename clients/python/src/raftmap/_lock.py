"""Locks, for threads and for tasks."""

from __future__ import annotations

import asyncio
import math
import threading
from collections.abc import Iterable
from contextlib import suppress
from types import TracebackType
from typing import TypeVar

from ._arguments import check_seconds
from ._blocking import run
from ._clock import uptime
from ._errors import ClientClosed, RaftmapError
from ._lease import Lease
from ._locking import Locking
from ._types import Committed, Operation

L = TypeVar("L", bound="Lock")
A = TypeVar("A", bound="AsyncLock")


class Lock(Locking):
    """A lock, or an office to which one program is elected. `with` acquires and releases it.

    While it is held, a thread renews it. A forked process does not hold the locks of its parent.
    """

    @property
    def lost(self) -> Lost:
        """Tells when the lock is lost: `lost.wait()`."""
        return Lost(self._lease)

    def acquire(self: L) -> L:
        """Waits until the lock is free, and takes it.

        Raises:
            NotFree: If it was not free in time.
        """
        lease = run(self._acquire())
        threading.Thread(target=lambda: run(self._keep(lease)), name="raftmap lock", daemon=True).start()
        return self

    def transact(self, then: Iterable[Operation], *, timeout: float | None = None) -> Committed:
        """Runs operations in one atomic step, if the lock is still held: `succeeded` says so."""
        return run(self._transact(then, timeout))

    def release(self, *, timeout: float | None = None) -> None:
        """Lets others have the lock at once. If it is lost already, nothing happens."""
        run(self._release(timeout))

    def __enter__(self: L) -> L:
        return self.acquire()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        # If nobody can be reached, the lock expires.
        with suppress(RaftmapError, ClientClosed):
            self.release()


class AsyncLock(Locking):
    """The same for `async with`: a task renews the lock."""

    @property
    def lost(self) -> AsyncLost:
        return AsyncLost(self._lease)

    async def acquire(self: A) -> A:
        lease = await self._acquire()
        self._renewing = asyncio.ensure_future(self._keep(lease))
        return self

    async def transact(self, then: Iterable[Operation], *, timeout: float | None = None) -> Committed:
        return await self._transact(then, timeout)

    async def release(self, *, timeout: float | None = None) -> None:
        await self._release(timeout)

    async def __aenter__(self: A) -> A:
        return await self.acquire()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        with suppress(RaftmapError, ClientClosed):
            await self.release()


class Lost:
    """The loss of a lock, for a thread that waits for it."""

    def __init__(self, lease: Lease) -> None:
        self._lease = lease

    def is_set(self) -> bool:
        """Whether the lock is lost, or may be."""
        return self._lease.is_lost

    def wait(self, timeout: float | None = None) -> bool:
        """Waits until the lock is lost, and returns `True`; `False` after `timeout` seconds, or once it is released."""
        return run(self._lease.wait(_end(timeout)))


class AsyncLost:
    """The loss of a lock, for a task that waits for it."""

    def __init__(self, lease: Lease) -> None:
        self._lease = lease

    def is_set(self) -> bool:
        return self._lease.is_lost

    async def wait(self, timeout: float | None = None) -> bool:
        return await self._lease.wait(_end(timeout))


def _end(timeout: float | None) -> float:
    check_seconds("timeout", timeout)
    return math.inf if timeout is None else uptime() + timeout
