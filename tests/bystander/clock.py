"""A clock that stands still while the machine stalls, so that a wait by this clock is the server's doing."""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

#: The longest wait by this clock that is no finding.
WAIT_MAX_S = 1.0
#: How long the restricted user holds what it can. A turn ends by itself after 5 s.
HOLD_S = 4.0
#: Real time after which nothing more will come.
PATIENCE_S = 60.0

_SLEEP_S = 0.02
_TICK_S = 0.025


class Clock:
    """Each tick does what a request needs: it wakes up, passes work to a thread, and syncs a file.

    Whatever a tick takes beyond its usual time is not counted.
    """

    def __init__(self, folder: Path) -> None:
        self._path = folder / "clock"
        self._counted = 0.0
        #: The longest wait that was no finding, and for what. It shows how much margin there is.
        self.longest_wait = (0.0, "nothing")
        self._tick_began = time.monotonic()

    def now(self) -> float:
        return self._counted + min(time.monotonic() - self._tick_began, _TICK_S)

    async def run(self) -> None:
        with self._path.open("wb", buffering=0) as file:
            while True:
                await asyncio.sleep(_SLEEP_S)
                await asyncio.to_thread(_sync, file.fileno())
                self._counted = self.now()
                self._tick_began = time.monotonic()

    async def sleep(self, seconds: float) -> None:
        end = self.now() + seconds
        while (left := end - self.now()) > 0:
            await asyncio.sleep(max(left, 0.005))

    async def promptly[T](self, what: str, work: Awaitable[T], complain: Callable[[str], None], own_s: float = 0) -> T:
        """`own_s` is how long the work may wait by design."""
        began = self.now()
        result = await asyncio.wait_for(work, PATIENCE_S)
        if (waited := self.now() - began - own_s) > WAIT_MAX_S:
            complain(f"{what} took {own_s + waited:.1f} s")
        else:
            self.longest_wait = max(self.longest_wait, (waited, what))
        return result


def _sync(file: int) -> None:
    os.pwrite(file, b"tick", 0)
    os.fsync(file)
