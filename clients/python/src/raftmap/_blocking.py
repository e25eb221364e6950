"""Sockets and time for threads."""

from __future__ import annotations

import math
import socket
import threading
import time
from collections import deque
from collections.abc import Coroutine

# Another class in Python 3.10.
from concurrent.futures import TimeoutError as FutureTimeout
from contextlib import suppress
from typing import Any, TypeVar

from ._io import RECEIVE_BYTES, TICK, Address, Io, LookupTimeout, Receiver, seconds_left
from ._lookup import LOOKUPS, literal

T = TypeVar("T")

#: Seconds after which a connection is given up whose other side takes nothing.
SEND_PATIENCE = 10.0


def run(call: Coroutine[Any, Any, T]) -> T:
    """Runs shared code to its end. With `BlockingIo`, nothing in it waits for an event loop."""
    try:
        call.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("the shared code waits for an event loop")


class BlockingChannel:
    """A thread reads the socket for as long as it is open. Whoever has something to send does so itself."""

    def __init__(self, raw: socket.socket) -> None:
        self.outbox: deque[bytes] = deque()
        self._raw = raw
        self._sending = threading.Lock()

    def start(self, receiver: Receiver) -> None:
        self._raw.settimeout(TICK)
        threading.Thread(target=self._read, args=(receiver,), name="raftmap connection", daemon=True).start()

    def _read(self, receiver: Receiver) -> None:
        failure: OSError | None = None
        try:
            while True:
                try:
                    data = self._raw.recv(RECEIVE_BYTES)
                except TimeoutError:
                    receiver.tick()
                    continue
                if not data:
                    break
                receiver.received(data)
        except OSError as error:
            failure = error
        finally:
            self._raw.close()
            receiver.lost(failure)

    def flush(self) -> None:
        # A thread that finds another one sending leaves its data to that one, which looks again after the release.
        while self.outbox and self._sending.acquire(blocking=False):
            try:
                while self.outbox:
                    self._send(self.outbox.popleft())
            except OSError:
                # The reader finds out, and what the server said before.
                self.outbox.clear()
            except BaseException:
                # Half of a message was sent.
                self.close()
                raise
            finally:
                self._sending.release()

    def _send(self, data: bytes) -> None:
        rest, stuck_since = memoryview(data), time.monotonic()
        while rest:
            try:
                rest = rest[self._raw.send(rest) :]
                stuck_since = time.monotonic()
            except TimeoutError:
                if time.monotonic() > stuck_since + SEND_PATIENCE:
                    self.close()
                    raise

    def close(self) -> None:
        # This wakes the thread that reads.
        with suppress(OSError):
            self._raw.shutdown(socket.SHUT_RDWR)

    def abandon(self) -> None:
        self._raw.close()


class BlockingGate:
    def __init__(self, places: int) -> None:
        self._places = threading.Semaphore(places)

    async def enter(self, until: float) -> bool:
        return self._places.acquire(timeout=min(max(0.0, until - time.monotonic()), threading.TIMEOUT_MAX))

    def leave(self) -> None:
        self._places.release()


class BlockingTurns:
    def __init__(self, places: int) -> None:
        self._gate = BlockingGate(places)
        self._responded_at = -math.inf

    async def take(self, timeout: float) -> bool:
        since = time.monotonic()
        while not await self._gate.enter(since + timeout):
            if self._responded_at <= since:
                return False
            since = self._responded_at
        return True

    def end(self) -> None:
        self._gate.leave()

    def responded(self) -> None:
        self._responded_at = time.monotonic()


class BlockingFlag:
    def __init__(self) -> None:
        self._event = threading.Event()

    def set(self) -> None:
        self._event.set()

    async def wait(self, seconds: float) -> None:
        self._event.wait(min(seconds, threading.TIMEOUT_MAX))


class BlockingIo(Io):
    def gate(self, places: int) -> BlockingGate:
        return BlockingGate(places)

    def turns(self, places: int) -> BlockingTurns:
        return BlockingTurns(places)

    def flag(self) -> BlockingFlag:
        return BlockingFlag()

    async def resolve(self, host: str, port: int, until: float) -> list[Address]:
        if address := literal(host, port):
            return address
        try:
            return LOOKUPS.start(host, port).result(seconds_left(until))
        except (TimeoutError, FutureTimeout):
            raise LookupTimeout from None

    async def connect(self, address: Address, until: float) -> BlockingChannel:
        raw = socket.socket(address[0], socket.SOCK_STREAM)
        try:
            raw.settimeout(seconds_left(until))
            raw.connect(address[4])
            raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return BlockingChannel(raw)
        except BaseException:
            raw.close()
            raise

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def now(self) -> float:
        return time.monotonic()
