"""A connection to a server: HTTP/2, over TLS or not. All calls, scans and watches to that server share it."""

import math
import ssl
import threading
from contextlib import suppress

from .._protocol.calls import MEMBERS, TAKE_TURN
from .._protocol.messages import timeout_ms
from .._protocol.retry import HEADER
from .._runtime.clock import AWAKE_TIMEOUT
from .._runtime.io import Channel, Io
from .credentials import Access
from .endpoints import Endpoint
from .exchange import Exchange, GoneAway, Interrupted
from .home import Home
from .http2 import STREAM_WINDOW, Http2, ProtocolError, encode_headers, find_header
from .tls import ALERT, ProtocolMismatch, Tls

#: Seconds after which a connection without requests is closed. A server takes a limited number from one address.
IDLE_MAX = 10.0
#: Seconds that a turn lasts at most. It ends earlier if the connection closes on which it was taken.
TURN_MAX = 5.0
#: The caller of a larger request does not read its response itself: it may be busy sending when the server responds.
BRIEF_BYTES_MAX = 32 << 10
#: Further room for the responses of a request that stays open: more than two pages with the largest values.
OPEN_WINDOW = 256 << 20
#: Seconds that `drop` waits for the lock.
DROP_TIMEOUT = 0.1
#: The header, up to the length of its value.
_TIMEOUT_HEADER = encode_headers([("connect-timeout-ms", "")])[:-1]


class Connection:
    """One thread or task at a time reads it (`received`, `lost`), and any number of others use it."""

    def __init__(self, io: Io, endpoint: Endpoint, access: Access, home: Home) -> None:
        self._io, self.access = io, access
        context = access.tls
        endpoint = endpoint.without_zone()
        self._home, self._mark = home, home.mark
        self._target = [(":method", "POST"), (":scheme", "https" if context else "http"), (":authority", str(endpoint))]
        #: By method: the encoded headers that all its requests share.
        self._heads: dict[str, bytes] = {}
        #: For all that follows, and the order in which it is sent.
        self.lock = threading.Lock()
        self._tls = Tls(context, endpoint.host) if context else None
        self._http = Http2()
        self._exchanges: dict[int, Exchange[Connection]] = {}
        self._dropped: list[Exchange[Connection]] = []
        self._channel: Channel | None = None
        self._ready = io.flag()
        self._is_retired = self._is_doubted = self._has_received = self._is_pinged = False
        self.error: BaseException | None = None
        self._received_at = io.now()
        #: Since when it has no request.
        self._idle_since = io.uptime()
        #: Until when a turn may last that was taken here.
        self._turn_until = -math.inf
        self._asleep, self._awake_since = io.uptime() - io.now(), -1.0

    @property
    def has_room(self) -> bool:
        """Whether another request can be sent."""
        is_usable = not (self.error or self._is_retired or self._is_doubted or self._is_old or self._http.is_exhausted)
        return is_usable and len(self._exchanges) < self._http.streams_max

    @property
    def expects_data(self) -> bool:
        """Whether a response or the TLS handshake is in progress."""
        return bool(self._exchanges) or (self._tls is not None and not self._tls.is_ready)

    @property
    def _is_old(self) -> bool:
        """Whether it has been idle for long."""
        return not self._exchanges and self._io.uptime() > self._idle_since + IDLE_MAX

    @property
    def _is_done(self) -> bool:
        """Whether it takes no more requests, and nothing depends on it."""
        if self._exchanges:
            return False
        return self._is_retired or (self._is_doubted and self._io.now() >= self._turn_until)

    @property
    def is_responsive(self) -> bool:
        """Whether no ping awaits its response."""
        return not (self.error or self._is_pinged)

    async def open(self, channel: Channel, until: float) -> None:
        """Begins, and waits until TLS is established."""
        self._channel = channel
        with self.lock:
            if self._tls:
                self._tls.shake_hands()
            self._write()
        channel.start(self)
        channel.flush()
        if self._tls:
            await self._ready.wait(until - self._io.now())
            if self.error:
                raise self.error
            if not self._tls.is_ready:
                raise TimeoutError

    def request(
        self,
        method: str,
        content: str,
        body: bytes,
        until: float,
        wait: float = 0.0,
        is_brief: bool = False,
        stays_open: bool = False,
    ) -> Exchange[Connection] | None:
        """Sends a request, unless the connection takes no more. What its server has no room for follows when it has.

        The response has to begin by `until`, which includes `wait` seconds in which the server waits. With `is_brief`,
        the caller waits for the whole response, and no other thread ends the request. If it `stays_open`,
        `send_more` adds to it.
        """
        channel, now = self._channel, self._io.now()
        assert channel is not None
        if self._heads and not self._exchanges:
            # The server may have closed the idle connection. A write that is sent there has an unknown outcome.
            channel.catch_up()
        timeout = b"%d" % timeout_ms(until - now, wait)
        with self.lock:
            if not self.has_room:
                return None
            if self._mark is not self._home.mark:
                self._mark, self._heads = self._home.mark, {}
            head = self._heads.get(method) or self._encode_head(method, content)
            stream, unsent = self._http.request(b"%s%c%s" % (head, len(timeout), timeout), body, stays_open)
            if method == MEMBERS.method:
                self._http.kept_headers[stream] = b""
            exchange = Exchange(self._io, self, stream, unsent, now, until)
            exchange.takes_turn = method == TAKE_TURN
            if stays_open:
                # Its reader asks for each response, so the server need never wait for room.
                exchange.stays_open = True
                self._http.grant(stream, OPEN_WINDOW)
            elif is_brief and not self._exchanges and len(body) <= BRIEF_BYTES_MAX:
                exchange.own_channel = channel
            self._exchanges[stream] = exchange
            self._write()
        if not exchange.own_channel:
            channel.read_in_background()
        channel.flush()
        return exchange

    def _encode_head(self, method: str, content: str) -> bytes:
        headers = [*self._target, (":path", f"/raftmap.v1.{method}"), ("content-type", content)]
        headers += self.access.headers + self._home.headers
        return self._heads.setdefault(method, encode_headers(headers) + _TIMEOUT_HEADER)

    def send_more(self, exchange: Exchange[Connection], data: bytes) -> None:
        """Does nothing if the request has ended: its reader finds out."""
        with self.lock:
            if exchange.id in self._exchanges:
                exchange.unsent = self._http.send(exchange.id, memoryview(bytes(exchange.unsent) + data))
                self._write()
        self._flush()

    def consumed(self, exchange: Exchange[Connection], size: int) -> None:
        """So much of a response was read, and the server can send more of it."""
        exchange.credit += size
        if exchange.is_complete or exchange.credit < STREAM_WINDOW // 4:
            return
        with self.lock:
            if exchange.id in self._exchanges:
                self._http.grant(exchange.id, exchange.credit)
                self._write()
        exchange.credit = 0
        self._flush()

    def end(self, exchange: Exchange[Connection], error: BaseException | None = None) -> None:
        """Ends a request whose response is not needed any more, also while another thread or task waits for it."""
        with self.lock:
            if not self._exchanges.pop(exchange.id, None):
                return
            exchange.error = error or Interrupted()
            exchange.notify()
            self._http.reset(exchange.id)
            self._http.kept_headers.pop(exchange.id, None)
            self._write()
            self._rest()
        self._flush()

    def drop(self, exchange: Exchange[Connection]) -> None:
        """Like `end`, for a loop. The garbage collector can close one while its thread holds the lock."""
        if exchange.id not in self._exchanges:
            return
        if self.lock.acquire(timeout=DROP_TIMEOUT):
            self.lock.release()
            self.end(exchange)
        else:
            self._dropped.append(exchange)

    def _end_dropped(self) -> None:
        with suppress(IndexError):
            while True:
                self.end(self._dropped.pop())

    def ping(self) -> None:
        """Asks the server for a sign of life, unless an earlier ping still awaits one."""
        with self.lock:
            if self.error or self._is_pinged:
                return
            self._is_pinged = True
            self._http.ping()
            self._write()
        self._flush()

    def is_silent_since(self, time: float) -> bool:
        return self._received_at < time

    def doubt(self, began: float) -> None:
        """A request from `began` has timed out. If nothing has arrived since, the connection takes no more requests.

        The request may merely have had little time. So the connection stays open while another call has a turn on it.
        """
        with self.lock:
            if self._received_at <= began:
                self._is_doubted = True
                self._rest()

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
            except (OSError, ProtocolError) as error:
                self._fail(error)
            has_output = (self._http.output or self._tls) and self._write()
        if has_output:
            self._flush()
        if self._dropped:
            self._end_dropped()
        if self.error:
            self.close()

    def lost(self, error: OSError | None) -> None:
        with self.lock:
            self._fail(error or ConnectionResetError("the server closed the connection"))

    def tick(self) -> None:
        self._end_dropped()
        now, uptime = self._io.now(), self._io.uptime()
        if uptime - now > self._asleep + AWAKE_TIMEOUT:
            # The machine was suspended. The server has probably closed the connection meanwhile.
            self._asleep, self._awake_since = uptime - now, now
        with self.lock:
            if 0 <= self._awake_since < now - AWAKE_TIMEOUT:
                if self._exchanges and self._received_at < self._awake_since:
                    self._fail(TimeoutError())
                self._awake_since = -1.0
            self._is_retired |= self._is_old
            is_over = self.error or self._is_done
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
        self._http.receive(data, self)

    def on_status(self, stream: int, status: int) -> None:
        if exchange := self._exchanges.get(stream):
            if stream in self._http.kept_headers:
                exchange.identity = find_header(self._http.kept_headers.pop(stream), HEADER)
            exchange.status = status
            exchange.notify()

    def on_data(self, stream: int, data: bytes) -> None:
        if data and (exchange := self._exchanges.get(stream)):
            exchange.parts.append(data)
            exchange.notify()

    def on_end(self, stream: int) -> None:
        if exchange := self._exchanges.get(stream):
            exchange.is_complete = True
            if exchange.takes_turn and exchange.status == 200:
                self._turn_until = self._io.now() + TURN_MAX
            if exchange.unsent or exchange.stays_open:
                self._http.reset(stream)
            self._remove(exchange)

    def on_reset(self, stream: int, is_rejected: bool) -> None:
        if exchange := self._exchanges.get(stream):
            exchange.is_rejected = is_rejected
            exchange.error = ConnectionResetError("the server ended the request")
            self._remove(exchange)

    def on_room(self) -> None:
        for exchange in self._exchanges.values():
            if exchange.unsent:
                exchange.unsent = self._http.send(exchange.id, exchange.unsent)

    def on_goaway(self, last_stream: int) -> None:
        """The server takes no more requests, but finishes those up to this one (RFC 9113, section 6.8)."""
        self._is_retired = True
        for exchange in [each for each in self._exchanges.values() if each.id > last_stream]:
            exchange.is_rejected, exchange.error = True, GoneAway("the server closed the connection")
            self._remove(exchange)
        self._rest()

    def _remove(self, exchange: Exchange[Connection]) -> None:
        del self._exchanges[exchange.id]
        exchange.notify()
        self._rest()

    def _rest(self) -> None:
        """Notes that there is no request, if so."""
        if not self._exchanges:
            self._idle_since = self._io.uptime()
            if self._is_done:
                self.close()

    def _fail(self, error: BaseException) -> None:
        """Nothing more can be sent or received."""
        if self.error:
            return
        self.error = error
        self._ready.set()
        for exchange in self._exchanges.values():
            exchange.error = error
            exchange.notify()
        self._exchanges.clear()

    def _write(self) -> bool:
        """Puts into the outbox what is to be sent, if anything. The lock is held, so that it stays in order."""
        if not self._tls:
            data = self._http.take()
        else:
            if self._tls.is_ready and (plain := self._http.take()):
                with suppress(ssl.SSLError):
                    self._tls.encrypt(plain)
            data = self._tls.take()
        if data and self._channel:
            self._channel.outbox.append(data)
        return bool(data)

    def _flush(self) -> None:
        if self._channel:
            self._channel.flush()


async def connect(io: Io, endpoint: Endpoint, access: Access, home: Home, until: float) -> Connection:
    """Connects to the first address of the host that responds."""
    channel = await _connect_to_any(io, endpoint, until)
    connection = Connection(io, endpoint, access, home)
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
