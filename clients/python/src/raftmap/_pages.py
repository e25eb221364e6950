"""A scan that runs: a stream of messages from one server."""

from __future__ import annotations

from collections import deque

from . import _messages
from ._cluster import Server
from ._exchange import Exchange
from ._messages import Envelopes
from ._network import Network
from ._retry import Failed, History
from ._types import Entry


class Pages:
    """The pages of a scan, all at one revision."""

    def __init__(self, network: Network, server: Server, exchange: Exchange) -> None:
        self._network, self._server = network, server
        self._exchange: Exchange | None = exchange
        self._envelopes = Envelopes()
        self._pages: deque[list[Entry]] = deque()
        self.revision = 0
        #: After the last page: whether entries remain beyond the limit.
        self.more = False

    @classmethod
    async def open(
        cls,
        network: Network,
        server: Server,
        request: bytes,
        deadline: float,
        ahead_bytes: float,
        *,
        extra: float,
    ) -> Pages:
        """Starts a scan, and reads so much of it. The server gets `extra` seconds more than usual to begin."""
        body = Envelopes.wrap(request)
        exchange = await network.post(server, "Map/Scan", _messages.STREAM, body, deadline, extra=extra)
        pages = cls(network, server, exchange)
        try:
            status = await network.head(exchange, len(body), extra)
            if status != 200:
                response = await network.read_all(exchange, deadline)
                raise _messages.refused(server.name, response, status)
            size = 0
            while pages._exchange and size < ahead_bytes:
                size += await pages._read_page(deadline)
        except BaseException as error:
            pages._exchange = None
            raise network.lost(server, exchange, error) from None
        return pages

    async def next(self) -> list[Entry] | None:
        """The next page; `None` after the last one."""
        if not self._pages and (exchange := self._exchange):
            try:
                await self._read_page(float("inf"))
            except BaseException as error:
                self._exchange = None
                failed = self._network.lost(self._server, exchange, error)
                if not isinstance(failed, Failed):
                    raise
                failed.reason = f"the scan was interrupted: {failed.reason}; start a new one after the last key"
                failed.code = failed.code or "SCAN_LOST"
                history = History(is_write=False)
                history.record(failed)
                interrupted = history.error()
                interrupted.is_final = False
                raise interrupted from None
        return self._pages.popleft() if self._pages else None

    def close(self) -> None:
        if self._exchange:
            self._exchange.connection.end(self._exchange)
            self._exchange = None

    async def _read_page(self, deadline: float) -> int:
        """Reads one more page. Returns about how many bytes it has."""
        exchange = self._exchange
        assert exchange is not None
        size = 0
        while (envelope := self._envelopes.take()) is None:
            part = await exchange.read(self._network.until(deadline))
            if not part:
                raise ConnectionResetError("the response ended early")
            self._envelopes.feed(part)
            size += len(part)
        flags, message = envelope
        if flags & Envelopes.END:
            raise _messages.refused(self._server.name, message.get("error", {}))
        self.revision = int(message.get("revision", 0))
        self._pages.append([entry for part in message.get("entries", []) if (entry := _messages.entry(part))])
        if message.get("done"):
            self.more = message.get("more", False)
            # What follows has no more content.
            await self._network.read_all(exchange, deadline)
            self._exchange = None
        return size
