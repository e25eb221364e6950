"""Servers in memory, and a clock that only moves while the client waits."""

import heapq
import itertools
import json
from binascii import b2a_base64
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any

from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import DataReceived, RequestReceived, StreamEnded
from h2.exceptions import H2Error

from raftmap._core.core import Core
from raftmap._network.credentials import Credentials
from raftmap._network.endpoints import parse_all
from raftmap._network.settings import Settings
from raftmap._protocol.messages import CODES, Envelopes
from raftmap._runtime.io import Receiver

#: What a server can do instead of a response.
SILENT, LOST = "no response", "the connection breaks"
#: Fields that change how a response arrives: the seconds before each of its parts; and whether the server ends the
#: request after it.
SLOW, EARLY = "slow", "early"
#: The seconds before the whole response.
DELAY = "delay"
#: The same, but the server responds with `DEADLINE` if the request has less time.
WORK = "work"
#: The last message of a stream that succeeds.
END = b"\x02\0\0\0\x02{}"

type Response = Mapping[str, Any] | str
type Respond = Callable[[Mapping[str, Any]], Response]


def failure(code: str, *, applied: bool | None = False, retry_after_ms: int = 0, field: str = "") -> Response:
    """A `Failure`; `applied=None`: it is not known whether it was."""
    fields = [(2, 0 if applied is None else 1), (4, CODES.index(code)), (7, retry_after_ms)]
    encoded = bytearray(b"\x0a\x03why\x2a%c%s" % (len(field), field.encode()))
    for number, value in fields:
        encoded.append(number << 3)
        while value > 0x7F:
            encoded.append(value & 0x7F | 0x80)
            value >>= 7
        encoded.append(value)
    value = b2a_base64(encoded, newline=False).decode().rstrip("=")
    outcome = "UNKNOWN" if applied is None else "NOT_APPLIED"
    in_pipeline = {"reason": "why", "outcome": outcome, "code": code, "field": field, "retryAfterMs": retry_after_ms}
    return {"error": [{"type": "raftmap.v1.Failure", "value": value}], "failure": in_pipeline}


class FakeServer:
    """A server that responds to `Put`, `Get` and other calls as a test says."""

    def __init__(self, **calls: Respond | Response) -> None:
        self.calls: dict[str, Respond | Response] = {
            "Members": {"term": "1"},
            "OpenSession": {"sessionId": "7", "maxInFlight": 1000},
            **calls,
        }
        #: The headers of all responses, and those of the last request.
        self.headers: dict[str, str] = {}
        self.received_headers: dict[str, str] = {}
        self.requests: list[tuple[str, Mapping[str, Any]]] = []

    def requests_of(self, name: str) -> list[Mapping[str, Any]]:
        return [message for called, message in self.requests if called == name]

    def respond(self, name: str, message: Mapping[str, Any]) -> Response:
        self.requests.append((name, message))
        response = self.calls.get(name, failure("UNSUPPORTED"))
        return response(message) if callable(response) else response


class FakeChannel:
    """A connection to a server in memory."""

    def __init__(self, io: FakeIo, server: FakeServer) -> None:
        self.outbox: deque[bytes] = deque()
        self._io, self._server = io, server
        self._http = H2Connection(H2Configuration(client_side=False, header_encoding="utf-8"))
        self._http.initiate_connection()
        self._paths: dict[int, str] = {}
        self._timeouts: dict[int, float] = {}
        self._bodies: dict[int, bytes] = {}
        self._receiver: Receiver | None = None
        self.is_closed = False

    def start(self, receiver: Receiver) -> None:
        self._receiver = receiver
        self._io.channels.append(self)

    def read_until(self, is_over: Callable[[], object], until: float) -> None:
        pass

    def read_in_background(self) -> None:
        pass

    def catch_up(self) -> None:
        pass

    def flush(self) -> None:
        while self.outbox:
            data = self.outbox.popleft()
            self._io.after(0, lambda data=data: self._serve(data))

    def _serve(self, data: bytes) -> None:
        for event in [] if self.is_closed else self._http.receive_data(data):
            if isinstance(event, RequestReceived):
                self._paths[event.stream_id] = dict(event.headers)[":path"]
                self._timeouts[event.stream_id] = int(dict(event.headers)["connect-timeout-ms"]) / 1000
                self._bodies[event.stream_id] = b""
                self._server.received_headers = dict(event.headers)
            elif isinstance(event, DataReceived):
                self._bodies[event.stream_id] += event.data
                self._http.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                if self._paths[event.stream_id].endswith("Ranges/Read"):
                    self._respond(event.stream_id, self._server.respond("Read", json.loads(event.data[5:])))
            elif isinstance(event, StreamEnded):
                method, body = self._paths[event.stream_id].rpartition("/")[2], self._bodies[event.stream_id]
                # The messages of a stream are in envelopes.
                message = json.loads(body[5:] if method in ("Scan", "Count", "Pipeline") else body)
                if method == "Pipeline" and method not in self._server.calls:
                    self._serve_pipeline(event.stream_id, message)
                else:
                    self._respond(event.stream_id, self._server.respond(method, message))
        self._send()

    def _serve_pipeline(self, stream: int, message: Mapping[str, Any]) -> None:
        """Responds to each request as to a single one."""
        self._server.requests.append(("Pipeline", message))
        self._http.send_headers(stream, [(":status", "200")])
        left = {tagged["tag"] for tagged in message["requests"]}

        def send(tag: int, field: str, response: Mapping[str, Any]) -> None:
            left.remove(tag)
            content = {"failure": response["failure"]} if "error" in response else {field: response}
            data = Envelopes.wrap(json.dumps({"responses": [{"tag": str(tag), **content}]}).encode())
            with suppress(H2Error):
                self._http.send_data(stream, data if left else data + END, end_stream=not left)
            self._send()

        for tagged in message["requests"]:
            (field,) = tagged.keys() - {"tag", "timeoutMs"}
            response = self._server.respond(field.title(), tagged[field])
            if response == LOST:
                self.close()
            if not isinstance(response, str):
                self._io.after(response.get(DELAY, 0), partial(send, tagged["tag"], field, response))

    def _respond(self, stream: int, response: Response) -> None:
        if not isinstance(response, str) and (work := response.get(WORK)):
            timeout = self._timeouts[stream]
            outcome: Any = {**response, WORK: 0} if work <= timeout else failure("DEADLINE", applied=None)
            response = {**outcome, DELAY: min(work, timeout)}
        if not isinstance(response, str) and (delay := response.get(DELAY)):
            self._io.after(delay, lambda: self._respond(stream, {**response, DELAY: 0}))
            return
        if response == LOST:
            self.close()
        if isinstance(response, str):
            return
        failed = "error" in response
        content = json.dumps({"details": response["error"]} if failed else response).encode()
        if self._paths[stream].endswith(("/Scan", "/Read", "/Count")) and not failed:
            content = Envelopes.wrap(content) + END
        with suppress(H2Error):
            self._http.send_headers(stream, [(":status", "400" if failed else "200"), *self._server.headers.items()])
        delay = response.get(SLOW, 0)
        size = len(content) // 8 + 1 if delay else len(content)
        for number, at in enumerate(range(0, len(content), size), 1):
            self._io.after(number * delay, lambda at=at: self._send_part(stream, content, at, at + size))
        if response.get(EARLY):
            self._io.after(0, lambda: self._http.reset_stream(stream, 0))

    def _send_part(self, stream: int, content: bytes, start: int, end: int) -> None:
        # The client may have ended the request.
        with suppress(H2Error):
            self._http.send_data(stream, content[start:end], end_stream=end >= len(content))
        self._send()

    def _send(self) -> None:
        data = self._http.data_to_send()
        if data and self._receiver and not self.is_closed:
            self._receiver.received(data)

    def tick(self) -> None:
        if self._receiver and not self.is_closed:
            self._receiver.tick()

    def close(self) -> None:
        if not self.is_closed and self._receiver:
            self._io.after(0, lambda receiver=self._receiver: receiver.lost(None))
        self.is_closed = True

    def abandon(self) -> None:
        self.is_closed = True


class OpenGate:
    async def enter(self, until: float) -> bool:
        return True

    def leave(self) -> None:
        pass


class OpenAdmission:
    async def admit(self, timeout: float) -> bool:
        return True

    def leave(self) -> None:
        pass

    def responded(self) -> None:
        pass


class FakeFlag:
    def __init__(self, io: FakeIo) -> None:
        self._io, self.is_set = io, False

    def set(self) -> None:
        self.is_set = True

    async def wait(self, seconds: float) -> None:
        self._io.run(seconds, lambda: self.is_set)


class FakeIo:
    """A network with these servers, by address. `SILENT` is an address that leads nowhere."""

    has_event_loop = can_block = False

    def __init__(self, servers: Mapping[str, FakeServer | str]) -> None:
        self.servers, self.time = dict(servers), 0.0
        #: For how many seconds the machine was suspended.
        self.suspended = 0.0
        self.connected: list[str] = []
        self.channels: list[FakeChannel] = []
        #: What happens when, in order.
        self._events: list[tuple[float, int, Callable[[], object]]] = []
        self._count = itertools.count()

    def after(self, seconds: float, event: Callable[[], object]) -> None:
        heapq.heappush(self._events, (self.time + seconds, next(self._count), event))

    def run(self, seconds: float, is_over: Callable[[], bool] = lambda: False) -> None:
        """Lets so much time pass, or less."""
        end = self.time + seconds
        while not is_over() and self._events and self._events[0][0] <= end:
            at, _, event = heapq.heappop(self._events)
            self.time = max(self.time, at)
            event()
        if not is_over():
            self.time = max(self.time, end)
            self.tick()

    def tick(self) -> None:
        for channel in self.channels:
            channel.tick()

    def gate(self, places: int) -> OpenGate:
        return OpenGate()

    def admission(self, places: int) -> OpenAdmission:
        return OpenAdmission()

    def flag(self) -> FakeFlag:
        return FakeFlag(self)

    async def resolve(self, host: str, port: int, until: float) -> list[Any]:
        return [f"{host}:{port}"]

    def resolve_ahead(self, host: str, port: int) -> None:
        pass

    async def connect(self, address: Any, until: float) -> Any:
        self.connected.append(address)
        server = self.servers.get(address)
        if server is None:
            raise ConnectionRefusedError(111, "refused")
        if isinstance(server, str):
            self.time = max(self.time, until)
            raise TimeoutError
        return FakeChannel(self, server)

    async def sleep(self, seconds: float) -> None:
        self.run(seconds)

    async def clean_up(self, work: Any) -> None:
        await work

    def now(self) -> float:
        return self.time

    def uptime(self) -> float:
        return self.time + self.suspended


def core(io: FakeIo, endpoints: str, **changes: Any) -> Core:
    settings = {"timeout": 10.0, "attempt_timeout": 2.0, "discover": True, **changes}
    return Core(Settings(endpoints=parse_all(endpoints, tls=False), credentials=Credentials(), **settings), io)


def members(term: int, index: int, *addresses: str, leader: str = "") -> Mapping[str, Any]:
    """A response that names members."""
    named = [
        {"id": str(id), "clientAddress": address, "leader": address == leader, "role": "VOTER"}
        for id, address in enumerate(addresses, 1)
    ]
    return {"term": str(term), "membershipIndex": str(index), "members": named}
