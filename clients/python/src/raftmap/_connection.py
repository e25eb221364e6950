"""A connection to a server: HTTP/2, over TLS or not. All calls, scans and watches to that server share it."""

from __future__ import annotations

import ssl
import threading
from contextlib import suppress

import h2.events as events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.exceptions import H2Error
from h2.settings import SettingCodes, Settings

from ._clock import AWAKE_PATIENCE
from ._endpoints import Endpoint
from ._exchange import Exchange, Interrupted
from ._io import Channel, Io
from ._tls import ALERT, ProtocolMismatch, Tls

#: Seconds after which a connection without requests is closed. A server takes a limited number from one address.
IDLE_MAX = 10.0
#: How much of one response can wait here to be read. A scan that is read slowly holds back no other response.
STREAM_WINDOW = 1 << 20
#: The same for all responses together, which is no limit of its own.
CONNECTION_WINDOW = 1 << 30
#: The largest part of a response that comes in one piece.
FRAME_MAX = 256 << 10
#: How many requests a connection takes until its server has named the limit (RFC 9113, section 6.5.2).
STREAMS_AT_FIRST = 100

_CONFIG = H2Configuration(
    client_side=True,
    # Those that are sent are our own, and of a response only the status counts.
    validate_outbound_headers=False,
    normalize_outbound_headers=False,
    validate_inbound_headers=False,
    normalize_inbound_headers=False,
)
_SETTINGS = {
    SettingCodes.ENABLE_PUSH: 0,
    SettingCodes.INITIAL_WINDOW_SIZE: STREAM_WINDOW,
    SettingCodes.MAX_FRAME_SIZE: FRAME_MAX,
}


class Full(Exception):
    """The connection takes no further request now."""


class Connection:
    """One thread or task reads it (`received`, `lost`, `tick`), and any number of others use it."""

    def __init__(self, io: Io, endpoint: Endpoint, context: ssl.SSLContext | None) -> None:
        self._io, self._host = io, str(endpoint)
        self._scheme = "https" if context else "http"
        #: For all that follows, and the order in which it is sent.
        self.lock = threading.Lock()
        self._tls = Tls(context, endpoint.host) if context else None
        self._http = H2Connection(_CONFIG)
        self._exchanges: dict[int, Exchange] = {}
        self._channel: Channel | None = None
        self._ready = io.flag()
        self._is_retired = self._has_received = self._is_pinged = False
        self._streams_max = STREAMS_AT_FIRST
        self._error: BaseException | None = None
        self._received_at = io.now()
        self._unacknowledged = 0
        #: Since when it has no request.
        self._idle_since = io.uptime()
        self._asleep, self._awake_since = io.uptime() - io.now(), -1.0

    @property
    def has_room(self) -> bool:
        """Whether another request can be sent."""
        is_usable = not (self._error or self._is_retired or self._is_old)
        return is_usable and len(self._exchanges) < self._streams_max

    @property
    def _is_old(self) -> bool:
        """Whether it has been idle for long."""
        return not self._exchanges and self._io.uptime() > self._idle_since + IDLE_MAX

    @property
    def is_over(self) -> bool:
        return self._error is not None

    async def open(self, channel: Channel, until: float) -> None:
        """Begins, and waits until TLS is established."""
        self._channel = channel
        with self.lock:
            self._http.local_settings = Settings(client=True, initial_values=_SETTINGS)
            self._http.max_inbound_frame_size = FRAME_MAX
            self._http.initiate_connection()
            self._http.increment_flow_control_window(CONNECTION_WINDOW)
            if self._tls:
                self._tls.shake_hands()
            self._write()
        channel.start(self)
        channel.flush()
        if self._tls:
            await self._ready.wait(until - self._io.now())
            if self._error:
                raise self._error
            if not self._tls.is_ready:
                raise TimeoutError

    def request(self, path: str, headers: list[tuple[str, str]], body: bytes) -> Exchange:
        """Sends a request. If its server has no room for all of it, the rest follows when it has."""
        exchange = Exchange(self._io, self, body)
        pseudo = [(":method", "POST"), (":scheme", self._scheme), (":authority", self._host), (":path", path)]
        with self.lock:
            if not self.has_room:
                raise Full
            exchange.id = self._http.get_next_available_stream_id()
            self._http.send_headers(exchange.id, pseudo + headers)
            self._exchanges[exchange.id] = exchange
            self._send_body(exchange)
            self._write()
        self._flush()
        return exchange

    def consumed(self, exchange: Exchange, size: int) -> None:
        """So much of a response was read, and the server can send more of it."""
        exchange.credit += size
        if exchange.is_complete or exchange.credit < STREAM_WINDOW // 4:
            return
        with self.lock:
            if exchange.id in self._exchanges:
                self._http.increment_flow_control_window(exchange.credit, exchange.id)
                self._write()
        exchange.credit = 0
        self._flush()

    def end(self, exchange: Exchange, error: BaseException | None = None) -> None:
        """Ends a request whose response is not needed any more, also while another thread or task waits for it."""
        with self.lock:
            if not self._exchanges.pop(exchange.id, None):
                return
            exchange.error = error or Interrupted()
            exchange.notify()
            with suppress(H2Error):
                self._http.reset_stream(exchange.id, ErrorCodes.CANCEL)
            self._write()
            self._rest()
        self._flush()

    def ping(self) -> None:
        """Asks the server for a sign of life, unless an earlier ping still awaits one."""
        with self.lock:
            if self._error or self._is_pinged:
                return
            self._is_pinged = True
            self._http.ping(bytes(8))
            self._write()
        self._flush()

    def is_silent_since(self, time: float) -> bool:
        return self._received_at < time

    def doubt(self, exchange: Exchange) -> None:
        """A response did not come in time. If nothing else came, either, the connection takes no more requests."""
        if self._received_at <= exchange.began:
            self.retire()

    def retire(self) -> None:
        """Lets the requests end that it has, and takes no other."""
        with self.lock:
            self._is_retired = True
            self._rest()

    def close(self) -> None:
        if self._channel:
            self._channel.close()

    def abandon(self) -> None:
        """Closes the socket alone, which another process uses, or another event loop has used."""
        if self._channel:
            self._channel.abandon()

    def received(self, data: bytes) -> None:
        with self.lock:
            self._received_at, self._is_pinged = self._io.now(), False
            try:
                self._take(data)
            except (OSError, H2Error) as error:
                self._fail(error)
            self._write()
        self._flush()
        if self._error:
            self.close()

    def lost(self, error: OSError | None) -> None:
        with self.lock:
            self._fail(error or ConnectionResetError("the server closed the connection"))

    def tick(self) -> None:
        now, uptime = self._io.now(), self._io.uptime()
        if uptime - now > self._asleep + AWAKE_PATIENCE:
            # The machine was suspended. The server has probably closed the connection meanwhile.
            self._asleep, self._awake_since = uptime - now, now
        with self.lock:
            if 0 <= self._awake_since < now - AWAKE_PATIENCE:
                if self._exchanges and self._received_at < self._awake_since:
                    self._fail(TimeoutError())
                self._awake_since = -1.0
            self._is_retired |= self._is_old
            is_over = self._error or (self._is_retired and not self._exchanges)
        if is_over:
            self.close()

    def _take(self, data: bytes) -> None:
        if self._tls:
            data = self._tls.decrypt(data)
            if self._tls.is_ready:
                self._ready.set()
        elif not self._has_received and data[0] == ALERT:
            raise ProtocolMismatch("the server uses TLS on this port")
        if not data:
            return
        if not self._has_received and data[:5] == b"HTTP/":
            raise ProtocolMismatch("the server does not speak HTTP/2")
        self._has_received = True
        for event in self._http.receive_data(data):
            self._handle(event)

    def _handle(self, event: events.Event) -> None:
        if isinstance(event, events.RemoteSettingsChanged):
            self._streams_max = self._http.remote_settings.max_concurrent_streams
        if isinstance(event, (events.WindowUpdated, events.RemoteSettingsChanged)):
            for waiting in list(self._exchanges.values()):
                if waiting.unsent:
                    self._send_body(waiting)
            return
        if isinstance(event, events.ConnectionTerminated):
            self._terminate(event)
            return
        exchange = self._exchanges.get(getattr(event, "stream_id", None) or 0)
        if isinstance(event, events.DataReceived):
            self._acknowledge(event.flow_controlled_length or 0)
        if not exchange:
            return
        if isinstance(event, events.ResponseReceived):
            exchange.status = int(next((value for name, value in event.headers or [] if name == b":status"), 0))
        elif isinstance(event, events.DataReceived):
            if event.data:
                exchange.parts.append(event.data)
        elif isinstance(event, events.StreamEnded):
            exchange.is_complete = True
            self._remove(exchange)
        elif isinstance(event, events.StreamReset):
            exchange.is_rejected = event.error_code == ErrorCodes.REFUSED_STREAM
            exchange.error = ConnectionResetError("the server ended the request")
            self._remove(exchange)
        exchange.notify()

    def _terminate(self, event: events.ConnectionTerminated) -> None:
        """The server closes the connection, and says what it has not looked at."""
        for exchange in self._exchanges.values():
            exchange.is_rejected = exchange.id > (event.last_stream_id or 0)
        self._fail(ConnectionResetError("the server closed the connection"))

    def _acknowledge(self, size: int) -> None:
        self._unacknowledged += size
        if self._unacknowledged > CONNECTION_WINDOW // 2:
            self._http.increment_flow_control_window(self._unacknowledged)
            self._unacknowledged = 0

    def _send_body(self, exchange: Exchange) -> None:
        """Sends as much of a request as the server has room for."""
        while True:
            room = min(self._http.local_flow_control_window(exchange.id), self._http.max_outbound_frame_size)
            if room <= 0 and exchange.unsent:
                return
            part, exchange.unsent = exchange.unsent[:room], exchange.unsent[room:]
            self._http.send_data(exchange.id, bytes(part), end_stream=not exchange.unsent)
            if not exchange.unsent:
                return

    def _remove(self, exchange: Exchange) -> None:
        self._exchanges.pop(exchange.id, None)
        self._rest()

    def _rest(self) -> None:
        """Notes that there is no request, if so."""
        if not self._exchanges:
            self._idle_since = self._io.uptime()
            if self._is_retired:
                self.close()

    def _fail(self, error: BaseException) -> None:
        """Nothing more can be sent or received."""
        if self._error:
            return
        self._error = error
        self._ready.set()
        for exchange in self._exchanges.values():
            exchange.error = error
            exchange.notify()
        self._exchanges.clear()

    def _write(self) -> None:
        """Puts into the outbox what is to be sent. The lock is held, so that it stays in order."""
        if not self._tls:
            data = self._http.data_to_send()
        else:
            if self._tls.is_ready and (plain := self._http.data_to_send()):
                with suppress(ssl.SSLError):
                    self._tls.encrypt(plain)
            data = self._tls.take()
        if data and self._channel:
            self._channel.outbox.append(data)

    def _flush(self) -> None:
        if self._channel:
            self._channel.flush()


async def connect(io: Io, endpoint: Endpoint, context: ssl.SSLContext | None, until: float) -> Connection:
    """Connects to the first address of the host that responds."""
    channel = await _connect_to_any(io, endpoint, until)
    connection = Connection(io, endpoint, context)
    try:
        await connection.open(channel, until)
        return connection
    except BaseException:
        channel.close()
        raise


async def _connect_to_any(io: Io, endpoint: Endpoint, until: float) -> Channel:
    addresses = await io.resolve(endpoint.host, endpoint.port, until)
    failure = OSError("the host name has no address")
    for place, address in enumerate(addresses):
        # One address that leads nowhere does not use up the time of the others.
        share = (until - io.now()) / (len(addresses) - place)
        try:
            return await io.connect(address, io.now() + share)
        except OSError as error:
            failure = error
    raise failure
