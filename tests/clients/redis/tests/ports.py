"""Where the servers listen for Redis clients."""

from __future__ import annotations

import json
from pathlib import Path

from redis import Redis
from servers import PATIENCE, Servers, free_ports


class RedisServers(Servers):
    """Three servers that keep their Redis ports when they restart, so that clients find them again."""

    def __init__(self, folder: Path, *options: str) -> None:
        self.ports, self._more_options = free_ports(3), options
        super().__init__(folder)

    def start(self, id: int, *, wait: bool = True) -> None:
        self._options = ("--redis-listen", f"127.0.0.1:{self.ports[id - 1]}", *self._more_options)
        super().start(id, wait=wait)


def address(servers: Servers, id: int) -> tuple[str, int]:
    host, port = json.loads((servers.folder / f"{id}.ready").read_text())["redis"].rsplit(":", 1)
    return host, int(port)


def connect(servers: Servers, id: int) -> Redis:
    host, port = address(servers, id)
    return Redis(host, port, decode_responses=True, socket_timeout=PATIENCE)
