"""Sockets and time for threads.

gevent can patch the standard library after a client was created. So whatever a caller waits for is created at that
moment, and no older lock is held during a wait.
"""

import math
import select
import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any

from .clock import now, uptime
from .forks import renew_in_children
from .io import RECEIVE_BYTES, TICK, Address, Io, Receiver, seconds_left
from .lookup import LOOKUPS, literal
from .threads import start_thread

#: The client closes a connection whose server accepts no data for so many seconds.
SEND_TIMEOUT = 10.0


def run[T](call: Coroutine[Any, Any, T]) -> T:
    """Runs shared code to its end. With `BlockingIo`, nothing in it waits for an event loop."""
    try:
        call.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("the shared code waits for an event loop")


class BlockingChannel:
    """Whoever has something to send does so itself. A lone caller also reads its response; otherwise a thread reads."""

    _receiver: Receiver

    def __init__(self, raw: socket.socket) -> None:
        self.outbox: deque[bytes] = deque()
        self._raw = raw
        self._sending, self._reading = threading.Lock(), threading.Lock()
        self._is_readable, self._is_writable = _readiness(raw, to_write=False), _readiness(raw, to_write=True)
        #: Wakes the thread.
        self._wanted = threading.Event()
        self._is_lost = self._is_closed = False
        renew_in_children(self)

    def _renew(self) -> None:
        self.abandon()

    def start(self, receiver: Receiver) -> None:
        self._receiver = receiver
        self._raw.setblocking(False)
        self._wanted.set()
        start_thread("connection", self._follow, self.close)

    def read_until(self, is_over: Callable[[], object], until: float) -> None:
        if not self._reading.acquire(blocking=False):
            self.read_in_background()
            return
        try:
            while not (is_over() or self._is_lost):
                left = until - now()
                self._read(TICK if left > TICK else max(left, 0.0))
                if left <= 0:
                    break
        finally:
            self._reading.release()

    def read_in_background(self) -> None:
        if not self._wanted.is_set():
            self._wanted.set()

    def catch_up(self) -> None:
        if self._reading.acquire(blocking=False):
            try:
                while not self._is_lost and not self._receiver.expects_data and self._read(0.0):
                    pass
            finally:
                self._reading.release()

    def _follow(self) -> None:
        try:
            while not self._is_lost:
                if not self._wanted.wait(TICK):
                    self.catch_up()
                    self._receiver.tick()
                    continue
                self._wanted.clear()
                with self._reading:
                    self._read(0.0)
                    while self._receiver.expects_data and not self._is_lost:
                        self._read(TICK)
        finally:
            with self._reading:
                self._lose(None)
                self._raw.close()

    def _read(self, seconds: float) -> bool:
        """Passes on what arrives within this time, and returns whether anything did. The caller holds `_reading`."""
        if not self._is_readable(seconds * 1000):
            if self._is_closed:
                self._lose(None)
            elif seconds:
                self._receiver.tick()
            return False
        try:
            if data := self._raw.recv(RECEIVE_BYTES):
                self._receiver.received(data)
            else:
                self._lose(None)
        except BlockingIOError:
            return False
        except OSError as error:
            self._lose(error)
        except BaseException:
            # A signal handler has raised, so a part of the data may be lost.
            self._lose(ConnectionAbortedError("a call was interrupted"))
            self.close()
            raise
        return True

    def _lose(self, error: OSError | None) -> None:
        self._is_lost = True
        self._receiver.lost(error)
        self._wanted.set()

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

    def _send(self, data: bytes | memoryview) -> None:
        while True:
            try:
                if (sent := self._raw.send(data)) == len(data):
                    return
                data = memoryview(data)[sent:]
            except BlockingIOError:
                if not self._is_writable(SEND_TIMEOUT * 1000):
                    self.close()
                    raise TimeoutError from None

    def close(self) -> None:
        # This wakes whoever reads. On Windows, it does so only if the server responds; otherwise the flag is noticed.
        self._is_closed = True
        with suppress(OSError):
            self._raw.shutdown(socket.SHUT_RDWR)
        self._wanted.set()

    def abandon(self) -> None:
        # With gevent, the thread that reads survives a fork, and has to find out.
        self._is_closed = True
        self._raw.close()


def _readiness(raw: socket.socket, *, to_write: bool) -> Callable[[float], object]:
    """A function that waits for some milliseconds until the socket is ready, and returns whether it is."""
    # Windows lacks `poll`. Elsewhere, `select` fails in a program with many open files.
    if not hasattr(select, "poll"):
        lists: Any = ([], [raw], [raw]) if to_write else ([raw], [], [raw])
        return lambda ms: raw.fileno() < 0 or any(select.select(lists[0], lists[1], lists[2], ms / 1000))
    poll = select.poll()
    poll.register(raw, select.POLLOUT if to_write else select.POLLIN)
    return poll.poll


class BlockingGate:
    """Gives its places in order of arrival. While some are free, it needs no lock: a deque's operations are atomic."""

    def __init__(self, places: int) -> None:
        self._places = deque([None] * places)
        #: Setting a flag gives it a place.
        self._waiting: deque[BlockingFlag] = deque()
        #: Reentrant: a signal handler can call the client.
        self._lock = threading.RLock()

    def _take_at_once(self) -> bool:
        try:
            self._places.pop()
        except IndexError:
            return False
        return True

    async def enter(self, until: float) -> bool:
        if self._take_at_once():
            return True
        flag = BlockingFlag()
        try:
            self._waiting.append(flag)
            self._serve()
            await flag.wait(until - now())
        except BaseException:
            if self._stop_waiting(flag):
                self.leave()
            raise
        return self._stop_waiting(flag)

    def leave(self) -> None:
        self._places.append(None)
        if self._waiting:
            self._serve()

    def _serve(self) -> None:
        with self._lock:
            while self._waiting and self._take_at_once():
                self._waiting.popleft().set()

    def _stop_waiting(self, flag: BlockingFlag) -> bool:
        """Returns whether it has a place."""
        with self._lock, suppress(ValueError):
            if not flag.is_set:
                self._waiting.remove(flag)
            return flag.is_set
        return False


class BlockingAdmission(BlockingGate):
    _responded_at = -math.inf

    async def admit(self, timeout: float) -> bool:
        try:
            self._places.pop()
        except IndexError:
            since = now()
            while not await self.enter(since + timeout):
                if self._responded_at <= since:
                    return False
                since = self._responded_at
        return True

    def responded(self) -> None:
        self._responded_at = now()


class BlockingFlag:
    """Several times faster than a `threading.Event`, which is written in Python."""

    __slots__ = ("_lock", "is_set")

    def __init__(self) -> None:
        self.is_set, self._lock = False, threading.Lock()
        self._lock.acquire()

    def set(self) -> None:
        self.is_set = True
        # Not `suppress`, which takes longer than all the rest.
        try:  # noqa: SIM105
            self._lock.release()
        except RuntimeError:
            pass

    async def wait(self, seconds: float) -> None:
        if not self.is_set and seconds > 0 and self._lock.acquire(timeout=min(seconds, threading.TIMEOUT_MAX)):
            # For the next one that waits.
            self.set()


class BlockingIo(Io):
    gate = staticmethod(BlockingGate)
    admission = staticmethod(BlockingAdmission)
    flag = staticmethod(BlockingFlag)
    now = staticmethod(now)
    uptime = staticmethod(uptime)

    async def resolve(self, host: str, port: int, until: float) -> list[Address]:
        if address := literal(host, port):
            return address
        lookup = LOOKUPS.start(host, port)
        with suppress(TimeoutError):
            lookup.over.result(seconds_left(lookup.awaited_until(until)))
        return lookup.addresses()

    def resolve_ahead(self, host: str, port: int) -> None:
        LOOKUPS.start_ahead(host, port)

    async def connect(self, address: Address, until: float) -> BlockingChannel:
        raw = socket.socket(address[0], socket.SOCK_STREAM)
        try:
            # Created first, so that a process that is forked meanwhile closes its copy of the socket.
            channel = BlockingChannel(raw)
            raw.settimeout(seconds_left(until))
            raw.connect(address[4])
            raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return channel
        except BaseException:
            raw.close()
            raise

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        try:
            start_thread("call", lambda: run(work))
        except RuntimeError:
            work.close()
            raise

    async def clean_up(self, work: Coroutine[Any, Any, None]) -> None:
        await work
