"""A further connection to a server, in HTTP/1.1, for the gets of a busy blocking client.

It carries one get at a time and needs no reader thread, which spares both the client and the server much work. It is
optional: HTTP/2 takes every get for which this connection is missing, in use or broken. That can repeat a get, so
writes never come here.
"""

from __future__ import annotations

import socket
import ssl
import threading
import time
from collections.abc import Callable
from contextlib import suppress

from . import _messages
from ._blocking import readiness
from ._clock import AWAKE_PATIENCE, uptime
from ._endpoints import Endpoint
from ._home import Home
from ._io import RECEIVE_BYTES, TICK
from ._settings import Settings

#: The connection opens after so many gets within a second, and closes after `PERIOD` seconds with fewer.
BUSY_GETS, PERIOD = 100, 5.0
#: Seconds to open it, and until the next try if that fails. A proxy may accept only HTTP/2.
OPEN_TIMEOUT, OPEN_PAUSE = 2.0, 60.0
#: A larger request might not fit into the socket's buffer.
REQUEST_BYTES_MAX = 4 << 10


class Http1:
    """Threads can share it. A thread of its own opens and closes the socket, so no call waits for that."""

    def __init__(self, settings: Settings, endpoint: Endpoint, home: Home) -> None:
        self._settings, self._endpoint, self._home = settings, endpoint, home
        self._headers = b""
        #: Held during a get.
        self._lock = threading.Lock()
        #: `None` unless it is ready for a request.
        self._socket: socket.socket | None = None
        #: The last one that was opened, also during a get.
        self._opened: socket.socket | None = None
        self._is_readable: Callable[[float], object] = bool
        #: Ends the thread. `None` if there is none.
        self._closing: threading.Event | None = None
        self._gets, self._counted_since = 0, time.monotonic()
        #: The time that the machine had spent suspended when the socket was opened. The server has probably closed a
        #: connection that has been through a suspension.
        self._asleep = 0.0

    def get(self, body: bytes, until: float, deadline: float) -> tuple[int, bytes] | None:
        """The status and the body of the response; `None` if the request needs HTTP/2.

        Raises:
            TimeoutError: If the response has not begun by `until`, stalls, or has not ended by `deadline`.
        """
        self._gets += 1
        if len(body) > REQUEST_BYTES_MAX or not self._lock.acquire(False):
            return None
        # Only a complete response puts it back: no get must receive the response to another one.
        raw, self._socket = self._socket, None
        try:
            if not raw:
                self._open_if_busy()
            elif uptime() - time.monotonic() < self._asleep + AWAKE_PATIENCE:
                response = self._ask(raw, b"Map/Get", body, until, deadline)
                self._socket = raw
                return response
        except TimeoutError:
            raise
        except (OSError, ValueError):
            pass
        finally:
            if raw and not self._socket:
                self.close()
            self._lock.release()
        return None

    def close(self) -> None:
        """Closes the socket once its get has ended. Further gets can open another one."""
        self._socket = None
        if closing := self._closing:
            closing.set()

    def abandon(self) -> None:
        """Closes the socket, which another process uses."""
        if self._opened:
            self._opened.close()

    def _open_if_busy(self) -> None:
        if self._closing:
            return
        if (now := time.monotonic()) > self._counted_since + 1:
            self._gets, self._counted_since = 1, now
        if self._gets >= BUSY_GETS:
            self._closing = threading.Event()
            # The system may have no more threads.
            with suppress(RuntimeError):
                threading.Thread(target=self._keep, args=(self._closing,), name="raftmap gets", daemon=True).start()

    def _keep(self, closing: threading.Event) -> None:
        headers = [("host", str(self._endpoint)), ("content-type", _messages.UNARY), *self._settings.headers]
        self._headers = "".join(f"{name}: {value}\r\n" for name, value in headers + self._home.headers).encode()
        try:
            with self._connect() as raw:
                self._opened = raw
                self._is_readable, self._asleep = readiness(raw, to_write=False), uptime() - time.monotonic()
                until = time.monotonic() + OPEN_TIMEOUT
                # Only a response shows that the server has room for the connection, and understands it.
                if self._ask(raw, b"Cluster/Members", b"{}", until, until)[0] != 200:
                    raise ConnectionRefusedError
                with self._lock:
                    self._socket, self._gets = raw, 0
                while not closing.wait(PERIOD) and self._gets >= BUSY_GETS:
                    self._gets = 0
                with self._lock:
                    self._socket = None
        except (OSError, ValueError):
            closing.wait(OPEN_PAUSE)
        self._gets, self._closing = 0, None

    def _connect(self) -> socket.socket:
        context = self._settings.tls("http/1.1") if self._settings.tls else None
        raw = socket.create_connection(self._endpoint, OPEN_TIMEOUT)
        if context:
            raw = context.wrap_socket(raw, server_hostname=self._endpoint.host)
        raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        raw.setblocking(False)
        return raw

    def _ask(self, raw: socket.socket, method: bytes, body: bytes, until: float, deadline: float) -> tuple[int, bytes]:
        """Raises `ValueError` for a response without a length, which only a proxy sends."""
        request = b"POST /raftmap.v1.%s HTTP/1.1\r\n%sconnect-timeout-ms: %d\r\ncontent-length: %d\r\n\r\n%s" % (
            method,
            self._headers,
            _messages.timeout_ms(until - time.monotonic()),
            len(body),
            body,
        )
        if raw.send(request) < len(request):
            raise BlockingIOError
        head, is_whole, part = self._receive(raw, until).partition(b"\r\n\r\n")
        while not is_whole:
            if len(head) > RECEIVE_BYTES:
                raise ValueError("the headers are too long")
            head, is_whole, part = (head + self._receive(raw, until)).partition(b"\r\n\r\n")
        if method == b"Cluster/Members" and any(identity.encode() not in head for _, identity in self._home.headers):
            raise ValueError("the server belongs to another cluster")
        status = int(head[9:12])
        missing = int(head.lower().partition(b"\r\ncontent-length:")[2].partition(b"\r")[0]) - len(part)
        parts = [part]
        while missing > 0:
            # A slow response is not repeated, as long as more of it arrives.
            parts.append(self._receive(raw, min(deadline, time.monotonic() + self._settings.attempt_timeout)))
            missing -= len(parts[-1])
        # A proxy may say 408 when it closes an idle connection (RFC 9110, section 15.5.9).
        if missing or status == 408:
            raise ValueError("the response does not belong to the request")
        return status, b"".join(parts)

    def _receive(self, raw: socket.socket, until: float) -> bytes:
        while True:
            left = until - time.monotonic()
            if self._is_readable(1000 * (TICK if left > TICK else max(left, 0.0))):
                try:
                    if data := raw.recv(RECEIVE_BYTES):
                        return data
                    raise ConnectionResetError
                except (BlockingIOError, ssl.SSLWantReadError):
                    pass
            elif uptime() - time.monotonic() >= self._asleep + AWAKE_PATIENCE:
                raise ConnectionResetError
            if left <= 0:
                raise TimeoutError
