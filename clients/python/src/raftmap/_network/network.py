"""Requests to single servers, and the connections for them."""

import math
import os
import re
import socket
import ssl
import sys
import threading
from collections.abc import Awaitable
from contextlib import suppress
from typing import Any

from .._protocol import messages
from .._protocol.calls import MEMBERS
from .._protocol.retry import OTHER_CLUSTER, Failed, Next
from .._runtime.io import Io, LookupTimeout
from .._types import Members
from .batch import FIELDS, REQUEST_BYTES_MAX, Alone, Batch, Part
from .cluster import Cluster, Server
from .connection import Connection, connect
from .exchange import Exchange, GoneAway
from .home import Mark, Verdict
from .http2 import ProtocolError
from .poll import Poll
from .settings import Settings
from .tls import ProtocolMismatch

#: The oldest release of the server that this client works with.
SERVER_VERSION_MIN = (0, 5, 0)
#: Seconds to connect to a server, and to one whose address was learned and never reached.
CONNECT_TIMEOUT, UNPROVEN_CONNECT_TIMEOUT = 2.0, 1.0
#: Seconds more for each byte of a request: 2 for a megabyte. To repeat one that is only slow would slow down others.
SECONDS_PER_BYTE = 2e-6
#: A request whose batch was stuck for all but this time of its attempt does not start over at the same server.
ALONE_SECONDS_MIN = 0.1
#: OpenSSL's codes for a server certificate that no trusted CA has signed.
_OTHER_CA = (2, 7, 18, 19, 20, 21, 24, 30)
#: OpenSSL's names of the alerts with which a server refuses a certificate.
_CERTIFICATE_ALERT = re.compile("ALERT_.*(CERTIFICATE|UNKNOWN_CA|DECRYPT_ERROR)")


class Attempt:
    """An attempt to connect, for which all wait who need the connection."""

    def __init__(self, io: Io) -> None:
        self.over = io.flag()
        self.error: OSError | Failed | None = None


class Network:
    """The connections of a client. One to each server is usually enough; further ones follow when it is full."""

    def __init__(self, settings: Settings, io: Io, cluster: Cluster) -> None:
        self._settings, self._io, self._cluster = settings, io, cluster
        self._lock = threading.Lock()
        self._connections: dict[Server, list[Connection]] = {}
        self._attempts: dict[Server, Attempt] = {}
        #: The latest one for each server.
        self._batches: dict[Server, Batch] = {}
        self.is_closed = False
        self.ping_interval = settings.attempt_timeout / 2

    def close(self) -> None:
        """Closes the connections once their requests have ended."""
        self.is_closed = True
        for server in list(self._connections):
            self.retire(server)

    def abandon(self) -> None:
        """Closes the sockets, which another process uses. No lock: a thread that is not in this process may hold it."""
        for connections in self._connections.values():
            for connection in connections:
                connection.abandon()

    def retire(self, server: Server) -> None:
        """The server is of no more use."""
        self._batches.pop(server, None)
        for connection in self._connections.pop(server, []):
            connection.retire()

    def renew_credentials(self) -> bool:
        """After a refusal: retires the connections with outdated credentials. Returns whether there are newer ones."""
        access = self._settings.credentials.current()
        for server, connections in list(self._connections.items()):
            if any(connection.access is not access for connection in connections):
                self.retire(server)
        return self._settings.credentials.is_renewed

    async def refresh(self, server: Server, deadline: float, extra: float) -> None:
        """Asks a server for its cluster, the members and the leader."""
        exchange = self._send(server, MEMBERS.method, messages.UNARY, MEMBERS.request, deadline, 0.0, extra, True)
        if exchange:
            await self._take_members(server, exchange, deadline, extra)
        else:
            # A new connection begins with that request.
            connection = await self.connect(server, deadline, extra)
            if self.is_closed:
                connection.retire()

    async def _take_members(
        self, server: Server, exchange: Exchange[Connection], deadline: float, extra: float
    ) -> None:
        """Learns from the response to `Members`. Fails if the server belongs to another cluster, or is too old."""
        try:
            content = await self._response(server, exchange, 0, deadline, extra, None)
            try:
                known, mark = MEMBERS.read(content), Mark(exchange.identity, content.get("clusterId", ""))
            except AttributeError, LookupError, TypeError, ValueError:
                raise Failed.mismatch(server.name) from None
        except Failed as failed:
            failed.maybe_applied = False
            if not server.is_given or self._cluster.home.headers:
                # The address may lead to another cluster, so its refusal alone does not end a call.
                failed.is_refusal |= failed.next is Next.END
                failed.next, failed.is_connected = Next.ELSEWHERE, server.is_proven
            raise
        verdict = self._cluster.judge(server, mark, known)
        if verdict is Verdict.FOREIGN:
            self.retire(server)
            code = OTHER_CLUSTER if self._cluster.home.is_expected_at(server.name) else ""
            reason = "this address leads to another cluster"
            raise Failed(server.name, reason, maybe_applied=False, code=code, is_connected=False)
        if refusal := _too_old(server, known):
            self.retire(server)
            raise refusal
        if verdict is Verdict.OWN:
            for gone in self._cluster.learn(known, self._io.uptime()):
                self.retire(gone)
            self._resolve_ahead()

    def _resolve_ahead(self) -> None:
        """So that a failover needs no name server, and slow lookups overlap."""
        for server in self._cluster.servers():
            self._io.resolve_ahead(server.endpoint.host, server.endpoint.port)

    def until(self, deadline: float, size: int = 0, wait: float = 0.0) -> float:
        """When an attempt ends that begins now, sends so many bytes, and may wait for so long at its server."""
        until = self._io.now() + self._settings.attempt_timeout + size * SECONDS_PER_BYTE + wait
        return until if until < deadline else deadline

    async def request(
        self, server: Server, method: str, body: bytes, deadline: float, wait: float, extra: float, poll: Poll | None
    ) -> Any:
        """Sends a request that has one response, and returns that. The server may wait for `wait` seconds before it
        responds. It gets `extra` seconds more than usual, as long as it responds to pings."""
        is_brief = not (wait or poll)
        if self._io.has_event_loop and is_brief and method in FIELDS and len(body) <= REQUEST_BYTES_MAX:
            try:
                return await self._request_in_batch(server, method, body, deadline, extra)
            except Alone:
                pass
        while not (exchange := self._send(server, method, messages.UNARY, body, deadline, wait, extra, is_brief)):
            await self.connect(server, deadline, extra)
        return await self._response(server, exchange, len(body), deadline, extra, poll)

    async def _response(
        self,
        server: Server,
        exchange: Exchange[Connection],
        size: int,
        deadline: float,
        extra: float,
        poll: Poll | None,
    ) -> Any:
        try:
            if poll:
                poll.begin(exchange)
            status = await self.head(exchange, size, extra)
            response = b"".join(exchange.parts) if exchange.is_complete else await self.read_all(exchange, deadline)
            if poll:
                poll.finish()
        except BaseException as error:
            raise self.lost(server, exchange, error) from None
        return _content(server, status, response)

    async def _request_in_batch(self, server: Server, method: str, body: bytes, deadline: float, extra: float) -> Any:
        """Like `request`, but in one message with the other requests of this iteration of the event loop."""
        batch = self._batches.get(server)
        if not (batch and batch.has_room):
            connection = await self.connect(server, deadline, extra)
            batch = self._batches.get(server)
            if not (batch and batch.has_room):
                batch = self._batches[server] = Batch(self._io, server.name, connection)
        part = batch.add(method, body, self.until(deadline, len(body), extra))
        try:
            try:
                await self.head(part, len(body), extra)
            except TimeoutError:
                await self._await_late_response(part, deadline)
        except Alone:
            if batch.exchange and batch.exchange.unsent and self._io.now() > part.until - ALONE_SECONDS_MIN:
                raise Failed(server.name, "no response in time", maybe_applied=False) from None
            raise
        except (OSError, ProtocolError) as error:
            exchange = batch.exchange
            if exchange is None:
                raise Failed(server.name, "no response in time", maybe_applied=False) from None
            if isinstance(error, TimeoutError):
                batch.connection.doubt(exchange.began)
            raise _lost(server.name, exchange, error) from None
        finally:
            batch.remove(part)
            if self.is_closed:
                batch.connection.retire()
        response = part.response or {}
        if "failure" in response:
            raise messages.failure(server.name, response["failure"])
        return response.get(part.field)

    async def _await_late_response(self, part: Part, deadline: float) -> None:
        """A response can be large, or follow large ones. It is not repeated as long as more of them arrives."""
        while not part.error:
            until = min(deadline, part.batch.received_at + self._settings.attempt_timeout)
            if until <= self._io.now():
                break
            with suppress(TimeoutError):
                await part.head(until)
                return
        raise part.error or TimeoutError

    def head(self, exchange: Exchange[Connection] | Part, size: int, extra: float) -> Awaitable[int]:
        """The status of the response to a request of `size` bytes. Even with `extra` time, a connection that is silent
        is given up within the usual time of an attempt."""
        return self._head_with_pings(exchange, size) if extra else exchange.head(exchange.until)

    async def _head_with_pings(self, exchange: Exchange[Connection] | Part, size: int) -> int:
        connection, until, interval = exchange.connection, exchange.until, self.ping_interval
        # A ping would have to wait behind a large request.
        check_at, pinged_at = self._io.now() + interval + size * SECONDS_PER_BYTE, -math.inf
        while True:
            try:
                return await exchange.head(min(until, check_at))
            except TimeoutError:
                if exchange.error or check_at >= until:
                    raise
                if connection.is_silent_since(pinged_at):
                    connection.doubt(pinged_at)
                    raise
            pinged_at = self._io.now()
            check_at = pinged_at + interval
            connection.ping()

    async def post(
        self, server: Server, method: str, content: str, body: bytes, deadline: float, extra: float, stays_open: bool
    ) -> Exchange[Connection]:
        """Sends a request whose response is a stream."""
        while not (exchange := self._send(server, method, content, body, deadline, 0.0, extra, False, stays_open)):
            await self.connect(server, deadline, extra)
        return exchange

    def _send(
        self,
        server: Server,
        method: str,
        content: str,
        body: bytes,
        deadline: float,
        wait: float,
        extra: float,
        is_brief: bool,
        stays_open: bool = False,
    ) -> Exchange[Connection] | None:
        """Sends a request, if a connection has room for it."""
        until = self.until(deadline, len(body), wait + extra)
        for connection in self._connections.get(server, ()):
            if exchange := connection.request(method, content, body, until, wait, is_brief, stays_open):
                if self.is_closed:
                    # A call that was there before ends as it can.
                    connection.retire()
                return exchange
        return None

    async def read_all(self, exchange: Exchange[Connection], deadline: float) -> bytes:
        """The rest of a response. A slow one is not repeated, as long as more of it arrives."""
        parts = []
        while part := await exchange.read(self.until(deadline)):
            parts.append(part)
        return b"".join(parts)

    async def connect(self, server: Server, deadline: float, extra: float) -> Connection:
        """A connection with room for a request: one that is there, or a new one."""
        while True:
            with self._lock:
                connections = [each for each in self._connections.get(server, []) if not each.error]
                for connection in connections:
                    if connection.has_room:
                        return connection
                self._connections[server] = connections
                other = self._attempts.get(server)
                if not other:
                    attempt = self._attempts[server] = Attempt(self._io)
            if not other:
                return await self._connect_anew(server, attempt, deadline, extra)
            await other.over.wait(deadline - self._io.now())
            if isinstance(other.error, Failed):
                raise other.error
            if other.error:
                raise _not_connected(server.name, other.error)
            if self._io.now() >= deadline:
                raise _not_connected(server.name, TimeoutError())

    async def _connect_anew(self, server: Server, attempt: Attempt, deadline: float, extra: float) -> Connection:
        is_usual = not server.may_lead_nowhere
        end = self._io.now() + (CONNECT_TIMEOUT if is_usual else UNPROVEN_CONNECT_TIMEOUT)
        try:
            self._resolve_ahead()
            access = self._settings.credentials.current()
            connection = await connect(self._io, server.endpoint, access, self._cluster.home, min(deadline, end))
            await self._verify(server, connection, deadline, extra if is_usual else 0.0)
        except Failed as failed:
            if self._io.now() < deadline:
                attempt.error = failed
            raise
        except OSError as error:
            # If only the time of this call was over, others can still have some.
            if deadline >= end or not isinstance(error, TimeoutError):
                attempt.error = error
            raise _not_connected(server.name, error) from None
        else:
            self._cluster.connected(server)
            with self._lock:
                self._connections.setdefault(server, []).append(connection)
            return connection
        finally:
            with self._lock:
                self._attempts.pop(server, None)
            attempt.over.set()

    async def _verify(self, server: Server, connection: Connection, deadline: float, extra: float) -> None:
        """Fails unless a new connection leads to the client's cluster."""
        try:
            until = self.until(deadline, wait=extra)
            exchange = connection.request(MEMBERS.method, messages.UNARY, MEMBERS.request, until, is_brief=True)
            if not exchange:
                raise (
                    connection.error
                    if isinstance(connection.error, OSError)
                    else ConnectionResetError("the server closed the connection")
                )
            await self._take_members(server, exchange, deadline, extra)
        except BaseException:
            connection.close()
            raise

    def lost(self, server: Server, exchange: Exchange[Connection], error: BaseException) -> BaseException:
        """What to raise after an error during a request, whose response is not needed any more."""
        connection = exchange.connection
        if isinstance(error, TimeoutError):
            connection.doubt(exchange.began)
        connection.end(exchange)
        if not isinstance(error, (OSError, ProtocolError)):
            return error
        return _lost(server.name, exchange, error)


def _too_old(server: Server, known: Members) -> Failed | None:
    """An old server skips the fields that it does not know, so it could write to the wrong map, for example.

    In its response to `Members`, a server reports only its own version.
    """
    version = next((member.version for member in known.members if member.version), "")
    numbers = tuple(map(int, re.findall(r"\d+", version)))
    if not numbers or numbers >= SERVER_VERSION_MIN:
        return None
    reason = f"the server runs raftmap {version}: upgrade it to {'.'.join(map(str, SERVER_VERSION_MIN))} or later"
    return Failed(server.name, reason, maybe_applied=False, code="UNSUPPORTED", is_connected=False, is_refusal=True)


def _content(server: Server, status: int, response: bytes) -> Any:
    if status == 200:
        try:
            return messages.decode(response)
        except ValueError:
            pass
    raise messages.refused(server.name, response, status)


def _not_connected(server: str, error: OSError) -> Failed:
    """The request was not sent."""
    code, is_refusal = "", isinstance(error, ProtocolMismatch)
    if isinstance(error, ssl.SSLCertVerificationError):
        code, is_refusal = "UNAUTHENTICATED", True
        reason = f"the server's certificate is not valid: {error.verify_message.rstrip('.')}"
        if error.verify_code in _OTHER_CA:
            reason += "; check that the CA certificate belongs to this cluster"
    elif isinstance(error, ssl.SSLError) and _CERTIFICATE_ALERT.search(error.reason or ""):
        # The alert can arrive before the request is sent.
        return _certificate_refused(server, error)
    elif isinstance(error, LookupTimeout):
        reason = "cannot look up the host name: no name server responded in time"
    elif isinstance(error, socket.gaierror):
        reason = f"cannot look up the host name: {_describe(error)}"
    elif isinstance(error, TimeoutError):
        reason = "cannot connect: no response in time"
    elif isinstance(error, ProtocolMismatch):
        reason = str(error)
    else:
        reason = f"cannot connect: {_describe(error)}"
    return Failed(server, reason, maybe_applied=False, code=code, is_connected=False, is_refusal=is_refusal)


def _lost(server: str, exchange: Exchange[Connection], error: OSError | ProtocolError) -> Failed:
    """The request was sent, or a part of it."""
    if isinstance(error, ProtocolMismatch):
        return _not_connected(server, error)
    if isinstance(error, ssl.SSLError) and "ALERT" in (error.reason or "") and not exchange.status:
        # In TLS 1.3, the client's handshake ends before the server checks its certificate (RFC 8446, section 4.4.2.4).
        return _certificate_refused(server, error)
    if isinstance(error, TimeoutError):
        reason = "no response in time"
    elif isinstance(error, OSError):
        reason = f"the connection was lost: {_describe(error)}"
    else:
        reason = f"the response is not valid HTTP/2: {error}"
    following = Next.AGAIN if isinstance(error, GoneAway) else Next.ELSEWHERE
    return Failed(server, reason, maybe_applied=exchange.is_sent, next=following)


def _certificate_refused(server: str, error: ssl.SSLError) -> Failed:
    reason = f"the server refused the client certificate, or its absence: {_describe(error)}"
    return Failed(server, reason, maybe_applied=False, code="UNAUTHENTICATED", is_refusal=True)


def _describe(error: OSError) -> str:
    if isinstance(error, ssl.SSLError):
        return (error.reason or str(error)).replace("_", " ").lower()
    # Event loops put their own texts into the error. On Windows, `strerror` knows no errors of sockets.
    if error.errno and not isinstance(error, socket.gaierror) and sys.platform != "win32":
        return os.strerror(error.errno)
    return error.strerror or str(error)
