"""New servers for one trial, with a bystander on each port, and what the trial has found."""

import asyncio
import itertools
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from bystander.cluster import Server, free_ports
from bystander.connections import Connections, Refused
from bystander.stage import wait_for_features
from bystander.users import OPERATOR
from bystander.wire import Wire

from .clients import HOME, Grpc, Redis, becomes_true, connect, refusal_of
from .host import Host

PORTS = ("own", "redis", "etcd")


@dataclass(frozen=True)
class Trial:
    #: As `tables` names it.
    limit: str
    rule: str
    case: str
    run: Callable[[Stage], Awaitable[None]]
    needs_long: bool = False
    mib: int = 512
    servers: int = 1
    settings: dict[str, int] = field(default_factory=dict)

    def __str__(self) -> str:
        return f"{self.limit} | {self.rule} | {self.case}"


class Stage:
    #: A connection from before the trial.
    operator: Redis

    def __init__(self, program: Path, folder: Path, is_long: bool) -> None:
        self.program = program
        self.folder = folder
        self.is_long = is_long
        self.hosts: list[Host] = []
        self.settings: dict[str, int] = {}
        self.findings: list[str] = []
        #: Its text shows how far the trial has come, or what it has measured.
        self.note: object = ""
        self._wires: list[Wire[Any]] = []
        self._tasks: list[asyncio.Task[None]] = []
        self._rounds = dict.fromkeys(PORTS, 0)
        self._complaints: dict[str, str] = {}

    @property
    def host(self) -> Host:
        return self.hosts[0]

    def expect(self, holds: object, finding: str) -> None:
        if not holds and finding not in self.findings:
            self.findings.append(finding)

    async def start(self, trial: Trial) -> None:
        ports = free_ports(5 * trial.servers)
        members = [Server(*five) for five in itertools.batched(ports, 5, strict=True)]
        for id, member in enumerate(members, 1):
            self.hosts.append(Host(self.program, self.folder / str(id), member, trial.mib))
            await self.hosts[-1].init(id, members)
        await self._serve(trial.settings)

    async def restart(self, settings: dict[str, int] | None = None) -> None:
        await self.let_bystander_work()
        self._disconnect()
        await asyncio.gather(*(host.shut_down() for host in self.hosts))
        if deaths := [death for host in self.hosts if (death := host.death())]:
            raise Refused(deaths[0])
        await self._serve(settings or self.settings)

    def stop(self) -> None:
        self._disconnect()
        for host in self.hosts:
            host.remove()

    async def deaths(self) -> list[str]:
        # A dying process closes its connections before it can be waited for.
        if self.findings or self._complaints:
            await asyncio.sleep(0.3)
        return [death for host in self.hosts if (death := host.death())]

    def dismiss_bystander(self) -> None:
        """Until the next restart."""
        while self._tasks:
            self._tasks.pop().cancel()

    def complaints(self) -> list[str]:
        """The first that the bystander has on each port."""
        if not self._complaints:
            return []
        first = next(iter(self._complaints.values()))
        return [f"the bystander is refused on the ports {', '.join(sorted(self._complaints))}: {first}"]

    async def redis(self, host: Host | None = None, source: str = HOME) -> Redis:
        self._wires.append(wire := Redis(await connect((host or self.host).ports.redis, source)))
        return wire

    async def grpc(self, port: str, source: str = HOME) -> Grpc:
        self._wires.append(wire := Grpc(await connect(getattr(self.host.ports, port), source)))
        return wire

    async def let_bystander_work(self) -> None:
        """Waits for a whole round on each port."""
        before = dict(self._rounds)

        async def has_worked() -> bool:
            return all(self._rounds[port] >= before[port] + 2 or port in self._complaints for port in PORTS)

        self.expect(not self._tasks or await becomes_true(has_worked), "the bystander gets no reply")

    async def _serve(self, settings: dict[str, int]) -> None:
        self.settings = settings
        await asyncio.gather(*(host.start(settings) for host in self.hosts))
        connections = Connections(self.host.ports, OPERATOR, "")
        await wait_for_features(connections)
        connections.close()
        own, redis, etcd = await self.grpc("own"), await self.redis(), await self.grpc("etcd")
        await redis.call("SELECT", 9)
        self.operator = await self.redis()
        await self.operator.call("PING")

        async def use_own(value: bytes) -> object:
            await own.call("Map/Put", map="bystander", entries=[{"key": b"key", "value": value}])
            return (await own.call("Map/Get", map="bystander", keys=[b"key"]))["results"][0]["entry"]["value"]

        async def use_redis(value: bytes) -> object:
            await redis.call("SET", "key", value)
            return await redis.call("GET", "key")

        async def use_etcd(value: bytes) -> object:
            await etcd.call("etcdserverpb.KV/Put", key=b"bystander", value=value)
            return (await etcd.call("etcdserverpb.KV/Range", key=b"bystander"))["kvs"][0]["value"]

        for port, use in zip(PORTS, (use_own, use_redis, use_etcd), strict=True):
            await use(b"first")
            self._tasks.append(asyncio.create_task(self._stand_by(port, use)))

    async def _stand_by(self, port: str, write_and_read: Callable[[bytes], Awaitable[object]]) -> None:
        async def one_round(value: bytes) -> None:
            try:
                if (read := await write_and_read(value)) != value:
                    raise Refused(f"it reads {read!r} after writing {value!r}")
            except TimeoutError:
                raise Refused("no reply") from None

        while not (refusal := await refusal_of(one_round(b"%d" % self._rounds[port]))):
            self._rounds[port] += 1
            await asyncio.sleep(0.03)
        self._complaints.setdefault(port, refusal)

    def _disconnect(self) -> None:
        self.dismiss_bystander()
        while self._wires:
            self._wires.pop().close()
