"""Timers of an event loop that keep real time, also while a test has frozen or moved the loop's clock."""

import asyncio
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from types import BuiltinFunctionType
from typing import Any

from .clock import now
from .threads import start_thread

#: Seconds by which a loop with a coarse clock may call too early.
_TOLERANCE = 0.05


class Timer:
    """Like `loop.call_later`."""

    __slots__ = ("_arguments", "_at", "_callback", "_loop", "_pending")

    def __init__(
        self, loop: asyncio.AbstractEventLoop, seconds: float, callback: Callable[..., object], *arguments: Any
    ) -> None:
        self._loop, self._at, self._callback, self._arguments = loop, now() + seconds, callback, arguments
        self._pending: asyncio.TimerHandle | threading.Timer | None
        self._start(seconds)

    def cancel(self) -> None:
        if self._pending:
            self._pending.cancel()
            self._pending = None

    def _start(self, seconds: float) -> None:
        if type(time.monotonic) is BuiltinFunctionType:
            self._pending = self._loop.call_later(seconds, self._fire)
        else:
            self._pending = timer = threading.Timer(min(seconds, threading.TIMEOUT_MAX), self._wake_loop)
            start_thread("timer", timer.run, timer.cancel)

    def _wake_loop(self) -> None:
        # The loop may be closed.
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self._fire)

    def _fire(self) -> None:
        if not self._pending:
            return
        if (left := self._at - now()) > _TOLERANCE:
            self._start(left)
        else:
            self._pending = None
            self._callback(*self._arguments)
