"""For how long a lock is held, as far as its holder can know.

The invariant: the holder counts a lock as lost before the servers can give it to another program. For example, a lock
with a `ttl` of 15 s is taken by a request that is sent at second 0. The holder renews it at second 5. If no renewal has
succeeded by second 10, it counts the lock as lost. The key expires at second 15 at the earliest.
"""

import math

from .._runtime.clock import NOTICED_WITHIN
from .._runtime.forks import renew_in_children
from .._runtime.io import Io

#: A lock is renewed so many times in its life.
RENEWALS = 3


class Lease:
    """A lock that was taken. Threads can share it. All its times are those of `Io.uptime`."""

    def __init__(self, io: Io, token: int, ttl: float, sent: float) -> None:
        """`sent` is when the request was sent that took the lock."""
        self.token = token
        self._io, self._step, self._sent = io, ttl / RENEWALS, sent
        self._is_lost = self._is_loss_reported = False
        self.is_released = False
        #: Whether it belongs to the process that forked this one.
        self.is_inherited = False
        self._ended = io.flag()
        renew_in_children(self)

    def _renew(self) -> None:
        self._is_lost = self.is_inherited = True
        self._ended = self._io.flag()

    @property
    def renewal_at(self) -> float:
        """When the next renewal is due."""
        return self._sent + self._step

    @property
    def ends_at(self) -> float:
        """When the lock is lost, unless it is renewed before."""
        return self._sent + self._step * (RENEWALS - 1)

    @property
    def is_lost(self) -> bool:
        # Only the clock knows if this process or the machine has stood still. A lock that was lost once stays lost.
        if not self.is_released and self._io.uptime() >= self.ends_at:
            self._is_lost = True
        return self._is_lost

    def report_loss(self) -> bool:
        """`is_lost` for the program, which then knows of the loss."""
        is_lost = self.is_lost
        self._is_loss_reported |= is_lost
        return is_lost

    @property
    def is_lost_unnoticed(self) -> bool:
        return self.is_lost and not self._is_loss_reported

    def renewed(self, sent: float) -> None:
        """Notes the success of a renewal that was sent at `sent`. If it took too long, the lock is lost anyway."""
        if not self.is_lost:
            self._sent = sent

    def lose(self) -> None:
        """Somebody else has the lock, or can take it."""
        if not self.is_released:
            self._is_lost = True
        self._ended.set()

    def release(self) -> None:
        """A released lock can no longer be lost. If it was lost before, it stays lost."""
        self._is_lost = self.is_lost
        self.is_released = True
        self._ended.set()

    def found_gone(self) -> None:
        """The release has found the key gone. After a slow release, it may have expired only since the work ended."""
        self._is_lost |= self._io.uptime() < self._sent + self._step * RENEWALS

    async def wait(self, until: float = math.inf) -> bool:
        """Waits until the lock is lost, and returns `True`; `False` at `until`, or once the lock is released."""
        while not self.is_lost:
            now = self._io.uptime()
            if self.is_released or now >= until:
                return False
            await self._ended.wait(min(until - now, self.ends_at - now, NOTICED_WITHIN))
        return True
