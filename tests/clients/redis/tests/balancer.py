"""A TCP balancer like a Kubernetes service: it leads each connection to a random server that is ready.

As a program, it takes the ports of the servers, prints its own, and runs until its input ends.
"""

from __future__ import annotations

import asyncio
import random
import sys
import threading
from asyncio import StreamReader, StreamWriter
from collections.abc import Coroutine, Sequence
from contextlib import closing, suppress
from typing import Any, TypeVar

T = TypeVar("T")

HOST = "127.0.0.1"
CHUNK_BYTES = 65_536


async def connect_if_ready(port: int) -> tuple[StreamReader, StreamWriter] | None:
    """A server that cannot reach a majority answers PING with an error."""
    with suppress(OSError):
        reader, writer = await asyncio.open_connection(HOST, port)
        writer.write(b"PING\r\n")
        if await reader.readline() == b"+PONG\r\n":
            return reader, writer
        writer.close()
    return None


async def copy(source: StreamReader, target: StreamWriter) -> None:
    with closing(target), suppress(OSError):
        while chunk := await source.read(CHUNK_BYTES):
            target.write(chunk)
            await target.drain()


class Balancer:
    """Listens at `port`, and relays in its own thread. If no server is ready, it closes the client's connection."""

    def __init__(self, servers: Sequence[int], port: int = 0) -> None:
        self._servers = servers
        self._relays: set[asyncio.Task[None]] = set()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()
        self._listener = self._run(asyncio.start_server(self._accept, HOST, port))
        self.port: int = self._listener.sockets[0].getsockname()[1]

    def _run(self, work: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    def _accept(self, reader: StreamReader, writer: StreamWriter) -> None:
        relay = asyncio.create_task(self._relay(reader, writer))
        self._relays.add(relay)
        relay.add_done_callback(self._relays.remove)
        relay.add_done_callback(lambda _: writer.close())

    async def _relay(self, from_client: StreamReader, to_client: StreamWriter) -> None:
        for port in random.sample(self._servers, len(self._servers)):
            if server := await connect_if_ready(port):
                from_server, to_server = server
                with closing(to_server):
                    await asyncio.gather(copy(from_client, to_server), copy(from_server, to_client))
                return

    async def _disconnect(self) -> None:
        for relay in self._relays:
            relay.cancel()
        await asyncio.gather(*self._relays, return_exceptions=True)

    def disconnect(self) -> None:
        """Closes all connections."""
        self._run(self._disconnect())

    def close(self) -> None:
        self._loop.call_soon_threadsafe(self._listener.close)
        self.disconnect()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


if __name__ == "__main__":
    with closing(Balancer([int(port) for port in sys.argv[1:]])) as balancer:
        print(balancer.port, flush=True)
        sys.stdin.read()
