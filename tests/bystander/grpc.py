"""gRPC, on the HTTP/2 of the Python client."""

from collections import deque
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from urllib.parse import unquote

from raftmap._network.http2 import Http2, encode_headers, find_header

from .messages import Fields, Rpc, envelope, take_envelopes
from .wire import Outcome, Reply, Streams, Wire, halves

_OUTCOMES = {"0": Outcome.OK, "3": Outcome.MALFORMED, "12": Outcome.UNKNOWN_CALL}


class _Http2(Http2):
    """Adds what only gRPC needs."""

    def end_with_next_part(self, stream: int) -> None:
        self._open.discard(stream)

    def trailers(self) -> bytes:
        """Those of the stream that is just ending."""
        return self._block


@dataclass
class _Stream:
    request: Rpc
    unsent: memoryview
    received: bytearray = field(default_factory=bytearray)
    messages: list[Fields] = field(default_factory=list)


class GrpcWire(Wire[Rpc]):
    def __init__(self, streams: Streams, token: str) -> None:
        super().__init__(streams)
        self._http2 = _Http2()
        common = {":method": "POST", ":scheme": "http", ":authority": "127.0.0.1", "content-type": "application/grpc"}
        self._headers = encode_headers([*common.items(), ("te", "trailers"), ("authorization", f"Bearer {token}")])
        self._streams: dict[int, _Stream] = {}
        self._unanswered: set[int] = set()
        self._ready: deque[Reply] = deque()
        self.send(self._http2.take())

    def encode(self, requests: Sequence[Rpc]) -> list[bytes]:
        parts = []
        for request in requests:
            timeout = [("grpc-timeout", f"{request.timeout_ms}m")] if request.timeout_ms else []
            headers = encode_headers([(":path", f"/{request.name}")]) + self._headers + encode_headers(timeout)
            number, _ = self._http2.request(headers, b"", stays_open=True)
            parts.append(self._http2.take())
            first_half, second_half = halves(envelope(request.binary()))
            unsent = self._http2.send(number, memoryview(first_half))
            parts.append(self._http2.take())
            if not request.method.client_streaming:
                self._http2.end_with_next_part(number)
            unsent = self._http2.send(number, memoryview(bytes(unsent) + second_half))
            parts.append(self._http2.take())
            self._streams[number] = _Stream(request, unsent)
            self._unanswered.add(number)
        return parts

    async def replies(self) -> AsyncIterator[Reply]:
        while self._unanswered or self._ready:
            yield await self.next_reply()

    async def next_reply(self) -> Reply:
        """Each message of an endless stream is a reply."""
        while not self._ready:
            if not (data := await self._reader.read(1 << 20)):
                raise ConnectionError("the server has closed the connection")
            self._http2.receive(data, self)
            self.send(self._http2.take())
        return self._ready.popleft()

    def cancel(self, *parts: bytes) -> None:
        for number in self._streams:
            self._http2.reset(number)
        self.send(*parts, self._http2.take())

    def on_data(self, stream: int, data: bytes) -> None:
        if not (state := self._streams.get(stream)):
            return
        state.received += data
        if state.request.method.server_streaming or len(state.received) > 1 << 16:
            self._http2.grant(stream, len(data))
        for encoded in take_envelopes(state.received):
            message = state.request.response_of_binary(encoded)
            if state.request.is_endless:
                self._answer(stream, Reply(Outcome.OK, message))
            else:
                state.messages.append(message)

    def on_end(self, stream: int) -> None:
        if not (state := self._streams.pop(stream, None)):
            return
        trailers = self._http2.trailers()
        outcome = _OUTCOMES.get(find_header(trailers, "grpc-status"), Outcome.REFUSED)
        if outcome != Outcome.OK:
            self._answer(stream, Reply(outcome, [unquote(find_header(trailers, "grpc-message")), *state.messages]))
        else:
            is_unary = not state.request.method.server_streaming
            self._answer(stream, Reply(outcome, state.messages[0] if is_unary else state.messages))

    def on_reset(self, stream: int, is_rejected: bool) -> None:
        if self._streams.pop(stream, None):
            self._answer(stream, Reply(Outcome.REFUSED, "the server has reset the stream"))

    def on_room(self) -> None:
        for number, state in self._streams.items():
            if state.unsent:
                state.unsent = self._http2.send(number, state.unsent)

    def on_status(self, stream: int, status: int) -> None:
        """gRPC has its status in the trailers."""

    def on_goaway(self, last_stream: int) -> None:
        """The end of the connection follows."""

    def _answer(self, stream: int, reply: Reply) -> None:
        self._unanswered.discard(stream)
        self._ready.append(reply)
