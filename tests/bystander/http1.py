"""HTTP/1.1: plain requests, and calls in JSON."""

import json
from abc import abstractmethod
from collections import deque
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass

from .messages import Fields, Rpc, envelope, take_envelopes
from .tables import gateway_paths
from .wire import Outcome, Reply, Streams, Wire, halves

_OUTCOMES = {400: Outcome.MALFORMED, 501: Outcome.UNKNOWN_CALL}
_OUTCOMES_IN_STREAMS = {"invalid_argument": Outcome.MALFORMED, "unimplemented": Outcome.UNKNOWN_CALL}


@dataclass(frozen=True)
class HttpRequest:
    method: str
    path: str
    body: bytes = b""
    content_type: str = "application/octet-stream"


def _outcome(status: int) -> Outcome:
    return Outcome.OK if status < 400 else _OUTCOMES.get(status, Outcome.REFUSED)


class _HttpWire[R](Wire[R]):
    def __init__(self, streams: Streams, token: str) -> None:
        super().__init__(streams)
        self._token = token
        self._unanswered: deque[R] = deque()

    @abstractmethod
    def _http_request(self, request: R) -> HttpRequest: ...

    @abstractmethod
    async def _reply(self, request: R, status: int, body: AsyncIterator[bytes]) -> Reply: ...

    def encode(self, requests: Sequence[R]) -> list[bytes]:
        self._unanswered += requests
        parts = []
        for http in map(self._http_request, requests):
            head = (
                f"{http.method} {http.path} HTTP/1.1\r\nhost: 127.0.0.1\r\nauthorization: Bearer {self._token}\r\n"
                f"content-type: {http.content_type}\r\ncontent-length: {len(http.body)}\r\n\r\n"
            ).encode()
            parts += [head, *halves(http.body)] if http.body else halves(head)
        return parts

    async def replies(self) -> AsyncIterator[Reply]:
        while self._unanswered:
            status = int((await self._line()).split()[1])
            headers = {}
            while line := await self._line():
                name, _, value = line.decode("latin-1").partition(":")
                headers[name.lower()] = value.strip()
            yield await self._reply(self._unanswered.popleft(), status, self._body(headers))

    async def _body(self, headers: dict[str, str]) -> AsyncIterator[bytes]:
        if "transfer-encoding" not in headers:
            yield await self._exactly(int(headers.get("content-length", 0)))
            return
        while chunk := (await self._exactly(int(await self._line(), 16) + 2))[:-2]:
            yield chunk


class PlainWire(_HttpWire[HttpRequest]):
    def _http_request(self, request: HttpRequest) -> HttpRequest:
        return request

    async def _reply(self, request: HttpRequest, status: int, body: AsyncIterator[bytes]) -> Reply:
        return Reply(_outcome(status), b"".join([chunk async for chunk in body]))


class _JsonWire(_HttpWire[Rpc]):
    """After an endless stream, the connection is of no further use."""

    @abstractmethod
    def _take_messages(self, request: Rpc, buffer: bytearray) -> list[Fields]:
        """Those of a stream. An error is a message with the field `error`."""

    async def _reply(self, request: Rpc, status: int, body: AsyncIterator[bytes]) -> Reply:
        if status != 200 or not request.method.server_streaming:
            whole = b"".join([chunk async for chunk in body])
            return Reply(_outcome(status), request.response_of_json(json.loads(whole)) if status == 200 else whole)
        buffer = bytearray()
        messages: list[Fields] = []
        async for chunk in body:
            buffer += chunk
            messages += self._take_messages(request, buffer)
            if messages and request.is_endless:
                break
        content = [message if "error" in message else request.response_of_json(message) for message in messages]
        if messages and "error" in messages[-1]:
            return Reply(_OUTCOMES_IN_STREAMS.get(messages[-1]["error"].get("code"), Outcome.REFUSED), content)
        return Reply(Outcome.OK, content)


class ConnectWire(_JsonWire):
    """JSON at the client port."""

    def _http_request(self, request: Rpc) -> HttpRequest:
        if request.method.server_streaming:
            return HttpRequest("POST", f"/{request.name}", envelope(request.json()), "application/connect+json")
        return HttpRequest("POST", f"/{request.name}", request.json(), "application/json")

    def _take_messages(self, request: Rpc, buffer: bytearray) -> list[Fields]:
        return [json.loads(data) for data in take_envelopes(buffer)]


class GatewayWire(_JsonWire):
    """JSON at the etcd port."""

    def _http_request(self, request: Rpc) -> HttpRequest:
        return HttpRequest("POST", gateway_paths()[request.name], request.json(), "application/json")

    def _take_messages(self, request: Rpc, buffer: bytearray) -> list[Fields]:
        *lines, buffer[:] = buffer.split(b"\n")
        return [message.get("result", message) for message in map(json.loads, lines)]
