"""A response that is a stream of messages."""

import math
from contextlib import suppress
from typing import Any

from .._protocol import messages
from .._protocol.messages import Envelopes
from .._runtime.io import Io
from .cluster import Server
from .connection import Connection
from .exchange import Exchange
from .http2 import ProtocolError
from .network import Network


class Stream:
    """After an error, it is closed. Failures of the network and of the server are raised as `Failed`."""

    def __init__(
        self, network: Network, io: Io, server: Server, exchange: Exchange[Connection], size: int, extra: float
    ) -> None:
        """The request has `size` bytes. The server gets `extra` seconds more than usual to begin."""
        self._network, self._io, self.server, self._exchange = network, io, server, exchange
        self._size, self._extra = size, extra
        self._envelopes = Envelopes()
        self._has_begun = False
        #: The bytes so far.
        self.received = 0
        #: Whether it has failed because no message came, although the other side responds to pings.
        self.is_stalled = False

    def send(self, message: bytes) -> None:
        """Adds to a request that has stayed open."""
        self._exchange.connection.send_more(self._exchange, Envelopes.wrap(message))

    async def next(self, deadline: float) -> dict[str, Any]:
        """The next message. The server has until `deadline` for it if it responds to pings, and longer while parts of
        the message arrive."""
        try:
            if not self._has_begun:
                await self._begin(deadline)
            while (envelope := self._envelopes.take()) is None:
                if not (part := await self._read(deadline)):
                    raise ConnectionResetError("the response ended early")
                self._envelopes.feed(part)
                self.received += len(part)
                deadline = max(deadline, self._network.until(math.inf))
            flags, message = envelope
            if flags & Envelopes.END:
                raise messages.refused(self.server.name, message.get("error", {}))
        except BaseException as error:
            raise self._network.lost(self.server, self._exchange, error) from None
        return message

    async def finish(self) -> None:
        """After the last message that has content. The end follows at once, and waiting for it saves a reset."""
        try:
            if not self._exchange.stays_open:
                with suppress(OSError, ProtocolError):
                    await self._network.read_all(self._exchange, math.inf)
        finally:
            self.close()

    def close(self) -> None:
        self._exchange.connection.drop(self._exchange)

    async def _begin(self, deadline: float) -> None:
        exchange = self._exchange
        try:
            status = await self._network.head(exchange, self._size, self._extra or float(exchange.stays_open))
        except TimeoutError:
            self.is_stalled = exchange.connection.is_responsive
            raise
        if status != 200:
            raise messages.refused(self.server.name, await self._network.read_all(exchange, deadline), status)
        self._has_begun = True

    async def _read(self, deadline: float) -> bytes:
        exchange, pinged_at = self._exchange, -math.inf
        while True:
            try:
                return await exchange.read(min(deadline, self._io.now() + self._network.ping_interval))
            except TimeoutError:
                if exchange.error or exchange.connection.is_silent_since(pinged_at):
                    raise
                if self._io.now() >= deadline:
                    self.is_stalled = exchange.connection.is_responsive
                    raise
            pinged_at = self._io.now()
            exchange.connection.ping()
