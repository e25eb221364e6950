"""Connections on which a refusal is an exception."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, override

from bystander.clock import PATIENCE_S
from bystander.connections import Refused, rpc
from bystander.grpc import GrpcWire
from bystander.http1 import HttpRequest, PlainWire
from bystander.messages import Fields, Rpc, envelope
from bystander.resp import Command, Error, RespWire, encoded
from bystander.wire import Outcome, Reply, Streams

#: The address of the bystander and the operator. Crowds have others, because servers also limit each address.
HOME = "127.0.0.1"


async def connect(port: int, source: str = HOME) -> Streams:
    # Ports of closed connections stay in use for a minute. Only without `bind` can the system reuse them sooner.
    local = None if source == HOME else (source, 0)
    return await asyncio.wait_for(asyncio.open_connection(HOME, port, local_addr=local, limit=1 << 20), PATIENCE_S)


async def refusal_of(work: Awaitable[object]) -> str:
    """Empty if the work succeeds."""
    try:
        await work
    except Refused as refusal:
        return str(refusal)
    except ConnectionError:
        return "the server closes the connection"
    return ""


async def becomes_true(condition: Callable[[], Awaitable[object]]) -> bool:
    deadline = asyncio.get_running_loop().time() + PATIENCE_S
    pause_s = 0.005
    while not await condition():
        if asyncio.get_running_loop().time() > deadline:
            return False
        await asyncio.sleep(pause_s)
        pause_s = min(2 * pause_s, 0.5)
    return True


async def http_get(port: int, path: str) -> Reply:
    wire = PlainWire(await connect(port), "")
    try:
        [reply] = await asyncio.wait_for(wire.exchange(HttpRequest("GET", path)), PATIENCE_S)
        return reply
    finally:
        wire.close()


class Redis(RespWire):
    async def call(self, *command: str | bytes | int) -> Any:
        return await self.call_encoded(encoded(command), 1)

    async def call_all(self, commands: Sequence[Command]) -> Any:
        return await self.call_encoded(b"".join(map(encoded, commands)), len(commands))

    async def call_encoded(self, data: bytes, replies: int, patience_s: float = PATIENCE_S) -> Any:
        """Returns the last reply."""
        self.send(data)
        async with asyncio.timeout(patience_s):
            return [await self.accepted() for _ in range(replies)][-1]

    async def accepted(self) -> Any:
        if isinstance(reply := await self.read(), Error):
            raise Refused(reply.text)
        return reply

    async def listen(self) -> None:
        """Reads until there is an error."""
        while True:
            await self.accepted()


class Grpc(GrpcWire):
    def __init__(self, streams: Streams) -> None:
        super().__init__(streams, "")
        self._is_listening = False

    async def call(self, method: str, /, **fields: object) -> Fields:
        return (await self.call_all(method, [fields]))[0]

    async def call_all(self, method: str, requests: Sequence[Fields]) -> list[Fields]:
        """The replies are in any order. A stream stays open. After a refusal, other replies can still arrive."""
        self.start(method, requests)
        return await self._accepted(len(requests))

    def start(self, method: str, requests: Sequence[Fields]) -> None:
        timeout_ms = 0 if rpc(method, {}).is_endless or method.endswith("/Lock") else int(PATIENCE_S * 1000)
        self.send(*self.encode([rpc(method, fields, timeout_ms) for fields in requests]))

    async def continue_stream(self, requests: Sequence[Fields]) -> None:
        """Sends more requests on the only stream, and waits for a message for each."""
        [(number, stream)] = self._streams.items()
        body = b"".join(envelope(Rpc(stream.request.method, fields).binary()) for fields in requests)
        stream.unsent = self._http2.send(number, memoryview(body))
        self.send(self._http2.take())
        await self._accepted(len(requests))

    async def pipeline(self, requests: Sequence[Fields]) -> None:
        self.start("Map/Pipeline", [{"requests": requests}])
        answered = 0
        while answered < len(requests):
            [message] = await self._accepted(1)
            for response in message.get("responses", []):
                if "failure" in response:
                    raise Refused(response["failure"]["reason"])
                answered += 1

    async def listen(self) -> None:
        """Reads until there is an error, and so answers the server's pings."""
        self._is_listening = True
        while True:
            _content(await self.next_reply())

    @override
    def on_data(self, stream: int, data: bytes) -> None:
        # Decoding the heartbeats of all watches would take a whole core.
        if not (self._is_listening and stream in self._streams and self._streams[stream].request.is_endless):
            super().on_data(stream, data)

    async def _accepted(self, count: int) -> list[Fields]:
        async with asyncio.timeout(PATIENCE_S):
            return [_content(await self.next_reply()) for _ in range(count)]


def _content(reply: Reply) -> Any:
    if reply.outcome != Outcome.OK:
        raise Refused(reply.content if isinstance(reply.content, str) else reply.content[0])
    # etcd refuses a watch with a regular message.
    if isinstance(reply.content, dict) and reply.content.get("canceled"):
        raise Refused(reply.content.get("cancel_reason", "the watch is canceled"))
    return reply.content
