"""Requests of one iteration of the event loop, which share a `Pipeline` message.

Each batch is an HTTP request of its own, so credentials, flow control and idle connections work as for single calls.
"""

import asyncio
import math
from typing import Any

from .._protocol import messages
from .._protocol.messages import Envelopes
from .._protocol.retry import Failed, Next
from .._runtime.io import Io
from .._runtime.timer import Timer
from .connection import Connection
from .exchange import Exchange

#: The fields of `TaggedRequest`, by method. Other calls are sent alone.
FIELDS = {"Map/Get": "get", "Map/Put": "put", "Map/Delete": "delete", "Map/Txn": "txn"}
#: A larger request is sent alone, so that small ones do not wait behind it.
REQUEST_BYTES_MAX = 64 << 10
#: A batch of this size takes no more requests.
BATCH_BYTES = 256 << 10


class Alone(Exception):
    """The request had no effect, and is to be sent by itself."""


class Part:
    """A request in a batch."""

    __slots__ = ("batch", "body", "connection", "error", "field", "news", "response", "tag", "until", "wakes_at")

    def __init__(self, batch: Batch, tag: int, field: str, body: bytes, until: float) -> None:
        self.batch, self.connection, self.tag = batch, batch.connection, tag
        self.field, self.body, self.until = field, body, until
        #: A `TaggedResponse`.
        self.response: dict[str, Any] | None = None
        self.error: BaseException | None = None
        self.news: asyncio.Future[None] | None = None
        self.wakes_at = math.inf

    async def head(self, until: float) -> int:
        """Waits for the response, like `Exchange.head`."""
        if self.response is None and self.error is None:
            self.wakes_at, self.news = until, self.batch.future(until)
            await self.news
        if self.response is None:
            # A busy program finds the response and the end of the time at the same moment.
            self.batch.read()
        if self.response is None:
            raise self.error or TimeoutError
        return 200

    def wake(self) -> None:
        self.wakes_at = math.inf
        if self.news and not self.news.done():
            self.news.set_result(None)


class Batch:
    """Collects requests until the iteration ends, sends them, and passes on each response as it arrives."""

    def __init__(self, io: Io, server: str, connection: Connection) -> None:
        self._io, self._server, self.connection = io, server, connection
        self._loop = asyncio.get_running_loop()
        #: Those that wait for their response, by tag.
        self._parts: dict[int, Part] = {}
        self._count = self._bytes = 0
        self.has_room = True
        self.exchange: Exchange[Connection] | None = None
        #: When the last part of the response arrived.
        self.received_at = -math.inf
        self._envelopes = Envelopes()
        self._has_responses = self._is_notified = False
        #: One timer serves all parts.
        self._timer: Timer | None = None
        self._timer_at = math.inf
        self._loop.call_soon(self._send)

    def add(self, method: str, body: bytes, until: float) -> Part:
        """Adds a request whose response has to arrive by `until`."""
        self._count += 1
        self._bytes += len(body)
        self.has_room = self._bytes < BATCH_BYTES
        part = self._parts[self._count] = Part(self, self._count, FIELDS[method], body, until)
        return part

    def remove(self, part: Part) -> None:
        """The response is not needed any more."""
        if not self._parts.pop(part.tag, None):
            return
        # The caller is told that an incomplete request was not applied, so the rest of the message must not follow.
        if not self._parts or (self.exchange and self.exchange.unsent):
            self._fail(Alone())

    def future(self, until: float) -> asyncio.Future[None]:
        """For a part that waits until then."""
        if until < self._timer_at:
            self._set_timer(until)
        return self._loop.create_future()

    def _send(self) -> None:
        self.has_room = False
        if len(self._parts) < 2:
            return self._fail(Alone())
        now = self._io.now()
        requests = b",".join(
            b'{"tag":%d,"timeoutMs":%d,"%s":%s}'
            % (part.tag, messages.timeout_ms(part.until - now), part.field.encode(), part.body)
            for part in self._parts.values()
        )
        until = max(part.until for part in self._parts.values())
        body = Envelopes.wrap(b'{"requests":[%s]}' % requests)
        self.exchange = self.connection.request("Map/Pipeline", messages.STREAM, body, until)
        if not self.exchange:
            return self._fail(Alone())
        self.exchange.on_news = self._notify
        return None

    def _notify(self) -> None:
        # The connection holds its lock now. A loop that is closed has no callers left.
        if not self._is_notified and not self._loop.is_closed():
            self._is_notified = True
            self._loop.call_soon(self.read)

    def read(self) -> None:
        """Passes on what has arrived."""
        self._is_notified = False
        exchange = self.exchange
        if exchange is None:
            return
        if exchange.status == 200:
            try:
                self._read_messages(exchange)
            except AttributeError, LookupError, TypeError, ValueError:
                self._fail(messages.refused(self._server, b""))
        elif exchange.is_complete:
            self._refuse(messages.refused(self._server, b"".join(exchange.parts), exchange.status))
        if exchange.is_complete or exchange.error:
            self._fail(exchange.error or ConnectionResetError("the response ended early"))

    def _read_messages(self, exchange: Exchange[Connection]) -> None:
        while exchange.parts:
            self._envelopes.feed(exchange.take())
            self.received_at = self._io.now()
        while envelope := self._envelopes.take():
            flags, message = envelope
            if flags & Envelopes.END and "error" in message:
                self._refuse(messages.refused(self._server, message["error"]))
            for response in message.get("responses", ()):
                self._has_responses = True
                if part := self._parts.pop(int(response["tag"]), None):
                    part.response = response
                    part.wake()

    def _refuse(self, failed: Failed) -> None:
        """The stream has failed as a whole."""
        if self._has_responses:
            # The server has begun with the requests, so the outcome of the stream is not theirs.
            failed.maybe_applied = True
        elif not failed.maybe_applied and (failed.next is Next.END or failed.is_refusal):
            # One request may be the cause. Only its caller is to get the error.
            return self._fail(Alone())
        return self._fail(failed)

    def _fail(self, error: BaseException) -> None:
        """Ends the parts that still wait."""
        parts, self._parts = self._parts, {}
        for part in parts.values():
            part.error = error
            part.wake()
        self._end()

    def _end(self) -> None:
        self._set_timer(math.inf)
        if self.exchange:
            self.exchange.on_news = None
            self.connection.end(self.exchange)

    def _set_timer(self, at: float) -> None:
        if self._timer:
            self._timer.cancel()
        self._timer_at = at
        self._timer = Timer(self._loop, at - self._io.now(), self._wake_late_parts) if at < math.inf else None

    def _wake_late_parts(self) -> None:
        if not self._parts:
            # All responses have arrived, but not the end of the stream.
            return self._end()
        now = max(self._io.now(), self._timer_at)
        for part in self._parts.values():
            if part.wakes_at <= now:
                part.wake()
        return self._set_timer(min(part.wakes_at for part in self._parts.values()))
