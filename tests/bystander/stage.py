"""A new cluster in which the bystander works."""

import asyncio
import itertools
from dataclasses import dataclass
from pathlib import Path
from random import Random

from . import users
from .calls import Actor
from .clock import PATIENCE_S, Clock
from .cluster import Cluster, Server
from .connections import Connections
from .probe import Probe
from .redis_probes import IdleScript, LargeWrites, Messages, Newcomer, Results
from .rpc_probes import EtcdKeys, Leases, OwnTurns
from .text_probes import Info, OperatorsView
from .users import OPERATOR, User
from .wire import Outcome

_PROBES: list[type[Probe]] = [Results, Messages, Newcomer, IdleScript, LargeWrites, Info, OwnTurns, EtcdKeys, Leases]


@dataclass(frozen=True)
class Setup:
    program: Path
    folder: Path
    servers: int
    seed: int
    is_long: bool
    clock: Clock


class Stage:
    def __init__(self, setup: Setup, bystander: User) -> None:
        self.setup = setup
        self.bystander = bystander
        #: What the bystander has noticed. After that, the cluster is of no further use.
        self.complaints: list[str] = []
        self._cluster = Cluster(setup.program, setup.folder, setup.servers)
        self.servers = self._cluster.servers
        self._random = Random(setup.seed)
        self._probes: list[Probe] = []
        self._tasks: list[asyncio.Task[None]] = []
        self._numbers = itertools.count()
        self._connections: list[Connections] = []
        self._shared: dict[tuple[User, Server], Connections] = {}

    async def start(self) -> None:
        await self._cluster.start(users.roles(self.bystander))
        for server in self.servers:
            await wait_for_features(self.connect(OPERATOR, server))
        await self.connect(OPERATOR).redis(["CONFIG", "SET", "notify-keyspace-events", "g$xKE"])
        clock, complain = self.setup.clock, self.complaints.append
        self._probes = [kind(self.connect(self.bystander), clock, self._random, complain) for kind in _PROBES]
        operator = OperatorsView(self.connect(OPERATOR), clock, self._random, complain)
        operator.follow(self._cluster.logs)
        self._probes.append(operator)
        await asyncio.gather(*(probe.begin() for probe in self._probes))
        await asyncio.gather(*map(self._round, self._probes))
        if self.complaints:
            raise RuntimeError(f"the bystander complains although it is alone: {self.complaints}")
        self._tasks = [asyncio.create_task(self._repeat(probe)) for probe in self._probes]

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        for connections in self._connections:
            connections.close()
        await self._cluster.stop()

    async def stop_probes(self) -> None:
        """The keys and connections of the bystander stay."""
        for task, probe in zip(self._tasks, self._probes, strict=True):
            async with probe.running:
                task.cancel()

    def connect(self, user: User, server: Server | None = None) -> Connections:
        server = server or self._random.choice(self.servers)
        self._connections.append(Connections(server, user, self._cluster.tokens[user.account]))
        return self._connections[-1]

    def actor(self, user: User, random: Random, server: Server | None = None) -> Actor:
        """The caller closes its own connections."""
        server = server or random.choice(self.servers)
        if (user, server) not in self._shared:
            self._shared[user, server] = self.connect(user, server)
        shared = self._shared[user, server]
        own = Connections(server, user, shared.token)
        return Actor(next(self._numbers), own, shared, self.setup.clock, random, self.setup.is_long)

    async def look(self) -> None:
        """Lets the bystander finish what it is doing, and check everything once more."""

        async def finish(probe: Probe) -> None:
            async with probe.running:
                return

        pending = {asyncio.create_task(self._round(it) if it.is_cheap else finish(it)) for it in self._probes}
        # After one complaint, another probe may wait for what will never come.
        while pending and not self.complaints:
            _, pending = await asyncio.wait(pending, timeout=1)
        for task in pending:
            task.cancel()

    async def _repeat(self, probe: Probe) -> None:
        while True:
            await asyncio.sleep(probe.pause_s)
            await self._round(probe)

    async def _round(self, probe: Probe) -> None:
        async with probe.running:
            if self.complaints:
                return
            try:
                await asyncio.wait_for(probe.round(), PATIENCE_S)
            # A reply of an unexpected form can cause any exception.
            except Exception as error:
                self.complaints.append(f"{type(probe).__name__}: {str(error) or repr(error)}")


async def wait_for_features(connections: Connections) -> None:
    """A new cluster raises its feature level some time after its start."""

    async def poll() -> None:
        while True:
            reply = await connections.attempt("Cluster/Status")
            members = reply.content["members"] if reply.outcome == Outcome.OK else []
            level = max((member.get("feature_level", 0) for member in members), default=0)
            if level and level == max(member.get("feature_level_understood", 0) for member in members):
                return
            await asyncio.sleep(0.02)

    await asyncio.wait_for(poll(), PATIENCE_S)
