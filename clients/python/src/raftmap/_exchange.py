"""A request and its response, on a connection that has many of them."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING

from ._io import Channel, Flag, Io

if TYPE_CHECKING:
    from ._connection import Connection


class Interrupted(Exception):
    """The client itself ended a request."""


class Exchange:
    """What has arrived of a response. The connection adds to it, and one thread or task takes it out."""

    def __init__(self, io: Io, connection: Connection, body: bytes) -> None:
        self._io, self.connection = io, connection
        #: What of the request the server has no room for yet.
        self.unsent = memoryview(body)
        self.began = io.now()
        #: The number of its stream (RFC 9113, section 5.1.1).
        self.id = 0
        self.status = 0
        self.parts: deque[bytes] = deque()
        self.is_complete = False
        self.error: BaseException | None = None
        #: Whether the server says that it did nothing with the request.
        self.is_rejected = False
        #: How much was read of it since the server was told so.
        self.credit = 0
        #: Set if the caller may read the socket itself.
        self.own_channel: Channel | None = None
        #: Called whenever something has arrived, while the connection holds its lock.
        self.on_news: Callable[[], None] | None = None
        self._news: Flag | None = None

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
        await self._arrival(lambda: self.status, until)
        return self.status

    async def read(self, until: float) -> bytes:
        """The next part of the response's body; empty at its end."""
        await self._arrival(lambda: self.parts or self.is_complete, until)
        return self.take() if self.parts else b""

    def take(self) -> bytes:
        """The next part of the body, which has arrived."""
        part = self.parts.popleft()
        self.connection.consumed(self, len(part))
        return part

    async def _arrival(self, is_here: Callable[[], object], until: float) -> None:
        if self.own_channel:
            self.own_channel.read_until(lambda: is_here() or self.error, until)
            if is_here():
                return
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
