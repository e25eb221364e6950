"""A server on a port of this machine that responds as a test says, and counts its connections."""

import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from fakes import FakeChannel, FakeServer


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
    def __init__(self, **calls: Any) -> None:
        super().__init__(**calls)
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
        channel: Any = FakeChannel(Timers(), self)  # type: ignore[arg-type]
        channel.start(Sender(raw))
        with raw, suppress(OSError):
            while data := raw.recv(1 << 16):
                channel.outbox.append(data)
                channel.flush()
        self.open -= 1
