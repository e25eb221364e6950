"""Clients that make a server hold something: connections, watches and waits."""

import asyncio
import itertools
import re
import resource
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Self

from bystander.connections import Refused
from bystander.resp import encoded

from .clients import Grpc, Redis, becomes_true, connect, refusal_of
from .stage import Stage

#: For all crowds together. The rest of the open files is for the bystander and the operator.
CONNECTIONS_MAX = min(resource.getrlimit(resource.RLIMIT_NOFILE)[0], 70_000) - 500
#: Above every default limit with 1 GiB, so that a crowd ends even if the server refuses nothing.
HELD_MAX = 150_000
_AT_ONCE = 50
_STREAMS = 250
_numbers = itertools.count(1)


@dataclass(frozen=True)
class Kind:
    name: str
    port: str
    #: What a client does on its new connection.
    begin: Callable[..., Awaitable[object]]
    #: How many the client then holds.
    each: int = 1
    #: Redis does not confirm that it has blocked a client, so only `INFO` shows it.
    blocks: bool = False


class Crowd:
    def __init__(self, stage: Stage, kind: Kind, *, one_address: bool = False) -> None:
        self.kind = kind
        self.held = 0
        #: The first one.
        self.refusal = ""
        self._stage = stage
        self._one_address = one_address
        self._wires: list[Redis | Grpc] = []
        self._listeners: list[asyncio.Task[None]] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.leave()

    def __str__(self) -> str:
        return f"{self.held} {self.kind.name}"

    @property
    def connections(self) -> int:
        return len(self._wires)

    async def fill(self, count: int) -> None:
        """Stops at a refusal."""
        while not self.refusal and self.held < count and self.connections < CONNECTIONS_MAX:
            await self.grow(count - self.held)

    async def must_hold(self, count: int) -> None:
        self.refusal = ""
        await self.fill(count)
        if self.refusal:
            raise Refused(f"with {self}: {self.refusal}")

    async def grow(self, at_most: int = _AT_ONCE) -> None:
        clients = min(at_most, _AT_ONCE) if self.kind.each == 1 else 1
        before = await self._blocked() - self.held if self.kind.blocks else 0
        await asyncio.gather(*(self._join() for _ in range(clients)))

        async def are_blocked() -> bool:
            return bool(self.refusal) or await self._blocked() >= before + self.held

        if self.kind.blocks and not await becomes_true(are_blocked):
            raise TimeoutError("the server neither blocks nor refuses a client")

    def leave(self) -> None:
        while self._listeners:
            self._listeners.pop().cancel()
        while self._wires:
            # A reset frees the port at once.
            self._wires.pop().reset()
        self.held, self.refusal = 0, ""

    async def is_gone(self) -> bool:
        return not await self._blocked()

    async def _blocked(self) -> int:
        return int(re.findall(rb"blocked_clients:(\d+)", await self._stage.operator.call("INFO", "clients"))[0])

    async def _join(self) -> None:
        async def begin() -> None:
            source = f"127.0.1.{1 if self._one_address else 2 + next(_numbers) % 64}"
            streams = await connect(getattr(self._stage.host.ports, self.kind.port), source)
            self._wires.append(wire := Redis(streams) if self.kind.port == "redis" else Grpc(streams))
            await self.kind.begin(wire)
            self.held += self.kind.each
            self._listeners.append(asyncio.create_task(self._record(wire.listen())))

        await self._record(begin())

    async def _record(self, work: Awaitable[None]) -> None:
        refusal = await refusal_of(work)
        self.refusal = self.refusal or refusal


def _names(count: int) -> list[bytes]:
    return [b"crowd:%d" % next(_numbers) for _ in range(count)]


def _blocking(name: str, command: Callable[[], list[str | bytes]]) -> Kind:
    async def begin(wire: Redis) -> None:
        await wire.call("PING")
        wire.send(encoded(command()))

    return Kind(name, "redis", begin, blocks=True)


def _subscribers(name: str, channels: int) -> Kind:
    return Kind(name, "redis", lambda wire: wire.call_encoded(encoded(["SUBSCRIBE", *_names(channels)]), channels))


async def _watch_own(wire: Grpc) -> None:
    await wire.call_all("Map/Watch", [{"ranges": [{"start": key, "end": key + b"\0"}]} for key in _names(_STREAMS)])


async def _watch_etcd(wire: Grpc, streams: int) -> None:
    requests = [{"create_request": {"key": key}} for key in _names(_STREAMS)]
    await wire.call_all("etcdserverpb.Watch/Watch", requests[:streams])
    if requests[streams:]:
        await wire.continue_stream(requests[streams:])


async def _wait_in_transactions(wire: Grpc) -> None:
    requests = [
        {"conditions": [{"key": key, "exists": True}], "then": [{"delete": key}], "wait_ms": 55_000}
        for key in _names(_STREAMS)
    ]
    wire.start("Map/Txn", requests)
    # Nothing confirms a wait. This write comes after the first attempts, and so paces the crowd.
    await wire.call("Map/Delete", keys=[b"absent"])


async def _wait_for_lock(wire: Grpc) -> None:
    [name] = _names(1)
    leases = await wire.call_all("etcdserverpb.Lease/LeaseGrant", [{"TTL": 3600}] * (1 + _STREAMS))
    holder, *waiters = [{"name": name, "lease": lease["ID"]} for lease in leases]
    await wire.call("v3lockpb.Lock/Lock", **holder)
    wire.start("v3lockpb.Lock/Lock", waiters)

    async def are_queued() -> bool:
        queue = await wire.call("etcdserverpb.KV/Range", key=name + b"/", range_end=name + b"0", count_only=True)
        return bool(queue.get("count") == len(leases))

    if not await becomes_true(are_queued):
        raise TimeoutError("the server neither queues nor refuses a waiter")


async def _stall_scan(wire: Grpc) -> None:
    await wire.call("Ranges/Read", scan={"map": "scanned"}, page_bytes=1)


CONNECTIONS = [
    Kind("connections to the client port", "own", lambda wire: wire.call("Map/Get", keys=[b"absent"])),
    Kind("connections to the Redis port", "redis", lambda wire: wire.call("GET", "absent")),
    Kind("connections to the etcd port", "etcd", lambda wire: wire.call("etcdserverpb.KV/Range", key=b"absent")),
]
WATCHES = [
    Kind("watches on the client port", "own", _watch_own, _STREAMS),
    Kind("etcd watches with a stream each", "etcd", lambda wire: _watch_etcd(wire, _STREAMS), _STREAMS),
    Kind("etcd watches that share streams", "etcd", lambda wire: _watch_etcd(wire, 1), _STREAMS),
]
WORKERS = _blocking("BLPOPs of one key", lambda: ["BLPOP", "jobs", "0"])
WIDE_WORKERS = _blocking("BLPOPs of 1,000 keys", lambda: ["BLPOP", *_names(1000), "0"])
WIDE_SUBSCRIBERS = _subscribers("subscribers of 1,000 channels", 1000)
REDIS_WAITS = [
    WORKERS,
    WIDE_WORKERS,
    _blocking("BLPOPs of the same 1,000 keys", lambda: ["BLPOP", *(f"jobs:{nth}" for nth in range(1000)), "0"]),
    _blocking("XREADs of one stream", lambda: ["XREAD", "BLOCK", "0", "STREAMS", *_names(1), "$"]),
    _blocking("XREADs of 1,000 streams", lambda: ["XREAD", "BLOCK", "0", "STREAMS", *_names(1000), *["$"] * 1000]),
    _subscribers("subscribers of one channel", 1),
    WIDE_SUBSCRIBERS,
]
TRANSACTIONS = Kind("waiting transactions", "own", _wait_in_transactions, _STREAMS)
LOCKS = Kind("waiters for etcd locks", "etcd", _wait_for_lock, _STREAMS)
SCANS = Kind("open scans", "own", _stall_scan)
