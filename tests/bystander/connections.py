"""The connections of one user to one server."""

import time
from typing import Any

from .cluster import Server
from .grpc import GrpcWire
from .messages import Fields, Rpc
from .resp import Command, RespWire
from .tables import methods
from .users import User
from .wire import Outcome, Reply, Wire, connect

#: An idle connection answers no pings of HTTP/2, so the server closes it after 40 s.
_IDLE_S = 10.0


class Refused(Exception):
    """A call that had to succeed."""


def rpc(name: str, fields: Fields, timeout_ms: int = 0) -> Rpc:
    """`raftmap.v1.` can be left out."""
    method = methods("etcd").get(name) or methods("own").get(name) or methods("own")[f"raftmap.v1.{name}"]
    return Rpc(method, fields, timeout_ms)


class Connections:
    """`redis`, `attempt` and `call` reuse idle connections."""

    def __init__(self, server: Server, user: User, token: str) -> None:
        self.server = server
        self.user = user
        self.token = token
        self._all: list[Wire[Any]] = []
        self._idle_redis: list[RespWire] = []
        self._idle_grpc: dict[str, list[tuple[GrpcWire, float]]] = {"own": [], "etcd": []}

    def port(self, name: str) -> int:
        return {"own": self.server.own, "etcd": self.server.etcd}[name]

    def keep[W: Wire[Any]](self, wire: W) -> W:
        """Closes it with the others."""
        self._all.append(wire)
        return wire

    def close(self) -> None:
        while self._all:
            self._all.pop().close()

    async def open_redis(self) -> RespWire:
        wire = self.keep(RespWire(await connect(self.server.redis)))
        replies = await wire.commands(["AUTH", self.token], ["SELECT", self.user.database])
        if replies[0] != b"OK":
            raise Refused(f"AUTH and SELECT return {replies}")
        return wire

    async def open_grpc(self, port: str) -> GrpcWire:
        return self.keep(GrpcWire(await connect(self.port(port)), self.token))

    async def redis(self, *commands: Command) -> list[Any]:
        wire = self._idle_redis.pop() if self._idle_redis else await self.open_redis()
        replies = await wire.commands(*commands)
        self._idle_redis.append(wire)
        return replies

    async def attempt(self, name: str, /, **fields: object) -> Reply:
        port = "etcd" if name in methods("etcd") else "own"
        idle = self._idle_grpc[port]
        while idle and time.monotonic() - idle[0][1] > _IDLE_S:
            idle.pop(0)[0].close()
        wire = idle.pop()[0] if idle else await self.open_grpc(port)
        [reply] = await wire.exchange(rpc(name, fields))
        idle.append((wire, time.monotonic()))
        return reply

    async def call(self, name: str, /, **fields: object) -> Any:
        reply = await self.attempt(name, **fields)
        if reply.outcome != Outcome.OK:
            raise Refused(f"{name} fails: {reply.content}")
        return reply.content
