"""Locks and elections: a key that one program holds, and renews for as long as it runs.

A lock is a key that expires, and its token is the revision of the write that took it. There is nothing else to it, so
programs without this client can take part.
"""

import math
import secrets
from collections.abc import Callable, Iterable
from contextlib import suppress
from datetime import timedelta

from .._arguments import check_seconds
from .._core.core import Core, pinned
from .._core.functions import check_not_escaping
from .._errors import ClientClosed, NotApplied, NotFree, RaftmapError
from .._protocol import calls
from .._protocol.calls import Call, Text
from .._runtime.io import Io
from .._transactions.transact import Transact
from .._types import (
    Committed,
    Condition,
    Operation,
    absent,
    delete,
    extend,
    has_revision,
    has_value,
    put,
    to_bytes,
    to_ttl_ms,
)
from .fence import LockFence
from .lease import RENEWALS, Lease

#: Seconds until a failed renewal is repeated. Even a final error may be gone by then.
RETRY_PAUSE = 0.2
#: Seconds to give back a lock that was perhaps taken. If nobody can be reached, it expires.
UNDO_TIMEOUT = 2.0


class Locking:
    """What both kinds of locks share."""

    def __init__(
        self,
        core: Callable[[], Core],
        io: Io,
        key: Text,
        value: Text | None,
        ttl: float | timedelta,
        wait: float | None,
    ) -> None:
        """`core` returns the current one, or raises `ClientClosed`."""
        self._client_core, self._io = core, io
        #: For the requests of the last acquisition.
        self._core = core
        self.key = to_bytes(key)
        """The key that is the lock."""
        self._value = None if value is None else to_bytes(value)
        if ttl is None:
            raise TypeError("`ttl` must be a number of seconds, not None: a lock always expires")
        self._ttl = to_ttl_ms(ttl) / 1000
        check_seconds("wait", wait)
        self._wait = math.inf if wait is None else wait
        if not self._wait >= 0:
            raise ValueError(f"a wait must be 0 seconds or more: {wait}")
        self._is_taking = False
        self._last: Lease | None = None

    @property
    def token(self) -> int:
        """The fencing token: a number that rises with each holder.

        Send it with each request to the system that the lock protects. That system should refuse an older token after a
        newer one, because a paused program may not know yet that it has lost the lock.
        """
        return self._lease.token

    @property
    def is_lost(self) -> bool:
        """Whether the lock is lost, or may be: no renewal has succeeded for two thirds of its `ttl`."""
        return self._lease.report_loss()

    @property
    def _lease(self) -> Lease:
        if self._last is None:
            raise RuntimeError("the lock has not been acquired")
        return self._last

    async def _acquire(self) -> Lease:
        if self._is_taking or (self._last and not (self._last.is_released or self._last.is_lost)):
            raise RuntimeError("this lock is in use: create another one with the same key")
        check_not_escaping(self._client_core, "lock")
        self._is_taking = True
        try:
            core = pinned(self._client_core, self._client_core())
            self._last, self._core = await self._take(core), core
            return self._last
        finally:
            self._is_taking = False

    async def _take(self, core: Callable[[], Core]) -> Lease:
        value = secrets.token_hex(8).encode() if self._value is None else self._value
        take = calls.transact([absent(self.key)], [put(self.key, value, ttl=self._ttl)])
        until = self._io.uptime() + self._wait
        # Most locks are free: nobody has to wait then.
        left = 0.0
        while True:
            sent = self._io.uptime()
            # Only a random value proves that the key is ours. Another holder may use the same given one.
            ours = has_value(self.key, value) if self._value is None else None
            try:
                taken = await core().transact(take, left, None)
                if taken.succeeded:
                    token, ours = taken.revision, has_revision(self.key, taken.revision)
                    if self._io.uptime() - sent >= self._ttl / RENEWALS:
                        # The lock was taken at an unknown moment of a long request. A renewal makes its age known.
                        sent = self._io.uptime()
                        taken = await core().call_at_once(self._renewal(token))
                if taken.succeeded:
                    return Lease(self._io, token, self._ttl, sent)
            except BaseException as error:
                if not isinstance(error, (NotApplied, ClientClosed, GeneratorExit)):
                    await self._io.clean_up(self._undo(core, ours))
                raise
            left = until - self._io.uptime()
            if left <= 0:
                name = self.key.decode(errors="backslashreplace")
                raise NotFree(f"{name!r} was not free within {self._wait:g} s", code="DEADLINE")

    async def _undo(self, core: Callable[[], Core], ours: Condition | None) -> None:
        """Deletes the key if it is ours. An interrupted call may have taken the lock, which would block others."""
        if ours:
            with suppress(RaftmapError, ClientClosed):
                await core().call_at_once(calls.transact([ours], [delete(self.key)]), UNDO_TIMEOUT)

    def _renewal(self, token: int) -> Call[Committed]:
        return calls.transact([has_revision(self.key, token)], [extend(self.key, ttl=self._ttl)])

    async def _keep(self, lease: Lease) -> None:
        """Renews the lock until it is released or lost."""
        renewal = self._renewal(lease.token)
        while not await lease.wait(lease.renewal_at) and not lease.is_released:
            sent = self._io.uptime()
            try:
                renewed = await self._core().call_at_once(renewal, lease.ends_at - sent)
            except ClientClosed:
                return
            except RaftmapError:
                await lease.wait(self._io.uptime() + RETRY_PAUSE)
                continue
            if renewed.succeeded:
                lease.renewed(sent)
            else:
                lease.lose()

    def _fenced(self, map: str, timeout: float | None) -> Transact:
        """A typed transaction that commits only while the lock is held."""
        return Transact(self._core, timeout, LockFence(self._core, (map or "", self.key), self._lease))

    async def _transact(self, then: Iterable[Operation], timeout: float | None) -> Committed:
        check_not_escaping(self._core, "transact")
        lease = self._lease
        committed = await self._if_held(lease, then, timeout)
        if not committed.succeeded:
            lease.lose()
        return committed

    async def _if_held(self, lease: Lease, then: Iterable[Operation], timeout: float | None) -> Committed:
        call = calls.transact([has_revision(self.key, lease.token)], then)
        return Committed(False, 0, []) if lease.is_inherited else await self._core().call_at_once(call, timeout)

    async def _release(self, timeout: float | None, *, may_expire: bool = False) -> None:
        """With `may_expire`, it is no error that the key cannot be deleted."""
        check_seconds("timeout", timeout)
        lease = self._last
        if not lease or lease.is_released:
            return
        lease.release()
        was_held = False

        async def delete_key() -> None:
            nonlocal was_held
            # No token is given twice, so this proves that nobody else had the lock, even if a renewal was late.
            was_held = (await self._if_held(lease, [delete(self.key)], timeout)).succeeded
            if not was_held:
                lease.found_gone()

        try:
            await self._io.clean_up(delete_key())
        except RaftmapError, ClientClosed:
            if not (may_expire or lease.is_lost_unnoticed):
                raise
        if lease.is_lost_unnoticed and not was_held:
            name = self.key.decode(errors="backslashreplace")
            raise NotApplied(
                f"the lock {name!r} is lost, so others may have held it before this program released it: "
                "check the work that it protected, and write through `lock.transact` or check `lock.is_lost`",
                is_final=True,
            )

    async def _leave(self, error: BaseException | None) -> None:
        """Ends a block, without hiding its error."""
        try:
            await self._release(None, may_expire=True)
        except NotApplied:
            if error is None:
                raise
