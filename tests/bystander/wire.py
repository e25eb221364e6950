"""A connection whose user decides when each byte is sent and read. Subclasses speak the protocols."""

import asyncio
import socket
import struct
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum, auto
from typing import Any

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Outcome(Enum):
    OK = auto()
    #: Any failure but the next two.
    REFUSED = auto()
    MALFORMED = auto()
    UNKNOWN_CALL = auto()


@dataclass(frozen=True)
class Reply:
    outcome: Outcome
    #: Dictionaries, lists, numbers, bytes and text.
    content: Any


async def connect(port: int) -> Streams:
    return await asyncio.open_connection("127.0.0.1", port, limit=16 << 20)


def halves(data: bytes) -> list[bytes]:
    return [data[: len(data) // 2], data[len(data) // 2 :]] if data else []


class Wire[R](ABC):
    def __init__(self, streams: Streams) -> None:
        self._reader, self._writer = streams

    @abstractmethod
    def encode(self, requests: Sequence[R]) -> list[bytes]:
        """The bytes to send, in steps after each of which a client can cancel."""

    @abstractmethod
    def replies(self) -> AsyncIterator[Reply]:
        """The replies to what was encoded. Of a stream that has no end, its first message."""

    def send(self, *parts: bytes) -> None:
        self._writer.write(b"".join(parts))

    async def exchange(self, *requests: R) -> list[Reply]:
        self.send(*self.encode(requests))
        return [reply async for reply in self.replies()]

    def cancel(self, *parts: bytes) -> None:
        """Sends these parts, and gives up the call as gently as the protocol allows."""
        self.send(*parts)
        # The server may have closed the connection.
        with suppress(OSError):
            self._writer.write_eof()

    def stop_reading(self) -> None:
        self._transport().pause_reading()

    def resume_reading(self) -> None:
        self._transport().resume_reading()

    def close(self) -> None:
        self._transport().abort()

    def reset(self) -> None:
        with suppress(OSError):
            linger = struct.pack("ii", 1, 0)
            self._writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
        self.close()

    def _transport(self) -> asyncio.Transport:
        transport = self._writer.transport
        assert isinstance(transport, asyncio.Transport)
        return transport

    async def _line(self) -> bytes:
        line = await self._reader.readline()
        if not line.endswith(b"\n"):
            raise ConnectionError("the server has closed the connection")
        return line[:-2]

    async def _exactly(self, size: int) -> bytes:
        try:
            return await self._reader.readexactly(size)
        except asyncio.IncompleteReadError:
            raise ConnectionError("the server has closed the connection") from None
