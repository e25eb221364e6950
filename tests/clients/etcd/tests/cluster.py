"""Servers with a port for etcd clients."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

from servers import Servers, free_ports, until

HOST = "127.0.0.1"


class EtcdServers(Servers):
    """Servers that keep their etcd ports when they restart, so that clients find them again."""

    def __init__(self, folder: Path, size: int = 3, options: tuple[str, ...] = ()) -> None:
        self.ports = dict(enumerate(free_ports(size), 1))
        self._shared_options = options
        super().__init__(folder, size)

    def start(self, id: int, *, wait: bool = True) -> None:
        self._options = ("--etcd-listen", f"{HOST}:{self.ports[id]}", *self._shared_options)
        super().start(id, wait=wait)

    def pid(self, id: int) -> int:
        return int(json.loads((self.folder / f"{id}.ready").read_text())["pid"])

    def ports_from(self, first: int) -> list[int]:
        """All etcd ports, starting with that of the server `first`."""
        return [self.ports[first], *(port for id, port in self.ports.items() if id != first)]


def retry(call: Callable[[], object], errors: type[Exception]) -> None:
    """Repeats `call` until it raises none of `errors`, as an application does while a leader is elected."""

    def succeeds() -> bool:
        try:
            call()
        except errors:
            return False
        return True

    until("a call to succeed", succeeds)
