"""A server on a port of this machine that responds as a test says, and counts its connections."""

from __future__ import annotations

import json
import socket
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from fakes import DELAY, LOST, FakeChannel, FakeServer


class Timers:
    """What `FakeChannel` needs of a `FakeIo`, in real time."""

    def __init__(self) -> None:
        self.channels: list[FakeChannel] = []
        self._lock = threading.RLock()

    def after(self, seconds: float, event: Callable[[], object]) -> None:
        def run() -> None:
            with self._lock, suppress(OSError):
                event()

        if seconds:
            timer = threading.Timer(seconds, run)
            timer.daemon = True
            timer.start()
        else:
            run()


class Sender:
    def __init__(self, raw: socket.socket) -> None:
        self._raw = raw

    def received(self, data: bytes) -> None:
        self._raw.sendall(data)

    def lost(self, error: OSError | None) -> None:
        self._raw.shutdown(socket.SHUT_RDWR)


class MockServer(FakeServer):
    def __init__(self, http1: Callable[[Any], Any] | None = None, **calls: Any) -> None:
        """`http1` responds to gets in HTTP/1.1, as bytes if it includes the headers. By default, that is refused."""
        super().__init__(**calls)
        self._http1 = http1
        self._listener = socket.create_server(("127.0.0.1", 0), backlog=1000)
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        #: How many connections there are, and how many there were.
        self.open = self.accepted = 0

    def __enter__(self) -> MockServer:
        threading.Thread(target=self._accept, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        with suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                raw, _ = self._listener.accept()
                self.accepted += 1
                self.open += 1
                threading.Thread(target=self._follow, args=(raw,), daemon=True).start()

    def _follow(self, raw: socket.socket) -> None:
        with raw, suppress(OSError):
            if raw.recv(4, socket.MSG_PEEK) == b"POST":
                self._serve_http1(raw)
            else:
                self._serve_http2(raw)
        self.open -= 1

    def _serve_http2(self, raw: socket.socket) -> None:
        channel: Any = FakeChannel(Timers(), self)  # type: ignore[arg-type]
        channel.start(Sender(raw))
        while data := raw.recv(1 << 16):
            channel.outbox.append(data)
            channel.flush()

    def _serve_http1(self, raw: socket.socket) -> None:
        raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while self._http1 and (request := raw.recv(1 << 16)):
            head, _, body = request.partition(b"\r\n\r\n")
            response = self._http1(json.loads(body)) if b"Map/Get" in head else {}
            if response == LOST:
                return
            if not isinstance(response, bytes):
                time.sleep(response.get(DELAY, 0))
                content = json.dumps({"details": response["error"]} if "error" in response else response).encode()
                status = 400 if "error" in response else 200
                response = b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%s" % (status, len(content), content)
            for part in (response[:20], response[20:-3], response[-3:]):
                raw.sendall(part)
                time.sleep(0.002)
