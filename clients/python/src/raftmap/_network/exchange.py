"""A request and its response, on a connection that has many of them."""

import threading
from collections import deque
from collections.abc import Callable
from typing import Any, Protocol

from .._runtime.io import Channel, Flag, Io


class Source(Protocol):
    """What an exchange needs of its connection."""

    lock: threading.Lock

    def consumed(self, exchange: Exchange[Any], size: int) -> None: ...


class Interrupted(Exception):
    """The client itself ended a request."""


class GoneAway(ConnectionResetError):
    """The server retires the connection, and has not looked at the request. Proxies do so regularly."""


class Exchange[C: Source]:
    """What has arrived of a response. The connection adds to it, and one thread or task takes it out."""

    # Every call creates one, so the class holds the initial values.
    status = 0
    #: In a response to `Members`: the identity of the server's cluster.
    identity = ""
    is_complete = False
    error: BaseException | None = None
    #: Whether the server says that it did nothing with the request.
    is_rejected = False
    #: Whether more of the request can follow.
    stays_open = False
    #: Whether the response begins a turn at the leader.
    takes_turn = False
    #: How much was read of it since the server was told so.
    credit = 0
    #: Set if the caller may read the socket itself.
    own_channel: Channel | None = None
    #: Called whenever something has arrived, while the connection holds its lock.
    on_news: Callable[[], None] | None = None
    _news: Flag | None = None

    def __init__(self, io: Io, connection: C, stream: int, unsent: memoryview, began: float, until: float) -> None:
        self._io, self.connection = io, connection
        #: The number of its stream (RFC 9113, section 5.1.1).
        self.id = stream
        #: What of the request the server has no room for yet.
        self.unsent = unsent
        #: When it was sent, and until when its response has to begin.
        self.began, self.until = began, until
        self.parts: deque[bytes] = deque()

    @property
    def is_sent(self) -> bool:
        """Whether the server may have all of the request."""
        return not self.unsent and not self.is_rejected

    def notify(self) -> None:
        """Something has arrived."""
        if self._news:
            self._news.set()
            self._news = None
        if self.on_news:
            self.on_news()

    async def head(self, until: float) -> int:
        """The HTTP status."""
        if self.own_channel:
            self.own_channel.read_until(lambda: self.status or self.error, until)
        if not self.status:
            await self._arrival(lambda: self.status, until)
        return self.status

    async def read(self, until: float) -> bytes:
        """The next part of the response's body; empty at its end."""
        if self.own_channel:
            self.own_channel.read_until(lambda: self.parts or self.is_complete or self.error, until)
        await self._arrival(lambda: self.parts or self.is_complete, until)
        return self.take() if self.parts else b""

    def take(self) -> bytes:
        """The next part of the body, which has arrived."""
        part = self.parts.popleft()
        self.connection.consumed(self, len(part))
        return part

    async def _arrival(self, is_here: Callable[[], object], until: float) -> None:
        """Waits for another thread or task to read."""
        while True:
            with self.connection.lock:
                # What arrived before an error still counts.
                if is_here():
                    return
                if self.error:
                    raise self.error
                news = self._news = self._io.flag()
            left = until - self._io.now()
            if left <= 0:
                raise TimeoutError
            await news.wait(left)
