"""The servers of a cluster, and the commands of its operator."""

import contextlib
import json
import os
import subprocess
from pathlib import Path
from typing import Any

from . import terminal
from .api import Api
from .failure import Failure, wait_until
from .groups import Group
from .progress import Progress
from .server import Ports, Server, free_ports


class Cluster:
    def __init__(self, program: Path, folder: Path, groups: list[Group]) -> None:
        """Takes a group for the commands, and one for each server."""
        self.program, self.folder, self.groups = program, folder, groups
        self.restores = 0
        self.servers: list[Server] = []

    @property
    def name(self) -> str:
        return f"shop-{self.restores + 1}"

    @property
    def certs(self) -> Path:
        return self.folder / f"certs-{self.name}"

    def create(self) -> None:
        for id, group in enumerate(self.groups[1:], 1):
            self.servers.append(self.new_server(id, group))
        self.create_certs()

    def new_server(self, id: int, group: Group) -> Server:
        return Server(self.folder, id, free_ports([server.ports for server in self.servers]), group)

    def create_certs(self) -> None:
        self.certify(self.servers, "--operator", "admin")

    def certify(self, servers: list[Server], *flags: str) -> None:
        hosts = [f"--server={server.id}=127.0.0.1" for server in servers]
        self.run(Progress(), "certs", "--cluster", self.name, "--out", str(self.certs), *hosts, *flags)

    def describe(self) -> dict[str, object]:
        """What `reopen` needs, as JSON."""
        return {"restores": self.restores, "servers": [[server.id, server.ports] for server in self.servers]}

    def reopen(self, description: dict[str, Any]) -> None:
        self.restores = description["restores"]
        pairs = zip(description["servers"], self.groups[1:], strict=True)
        self.servers = [Server(self.folder, id, Ports(*ports), group) for (id, ports), group in pairs]

    def member_flags(self) -> list[str]:
        return [f"--member={server.member}" for server in sorted(self.servers, key=lambda server: server.id)]

    def start(self, server: Server) -> None:
        server.start(self.program, ["--certs", str(self.certs), *self.member_flags()], clean_env())

    def start_all(self) -> None:
        """Starts the servers that do not run, and waits until all are ready."""
        for server in self.servers:
            if not server.runs():
                self.start(server)
        wait_until("all servers to be ready", self._are_ready)

    def _are_ready(self) -> bool:
        for server in self.servers:
            server.check_runs()
        return all(server.is_ready() for server in self.servers)

    def stop(self) -> None:
        for server in self.servers:
            server.stop()

    def leader(self) -> Server:
        leader = next((server for server in self.servers if server.is_leader()), None)
        if leader is None:
            raise Failure("no server is the leader")
        return leader

    def api(self, server: Server) -> Api:
        return Api(server.ports.client, self.certs)

    def env(self) -> dict[str, str]:
        return clean_env() | {
            "RAFTMAP_ENDPOINTS": ",".join(f"127.0.0.1:{server.ports.client}" for server in self.servers),
            "RAFTMAP_CERTS": str(self.certs),
            "RAFTMAP_AS": "admin",
            "TMPDIR": str(self.folder),
            "TERM": "xterm",
        }

    def running(self, progress: Progress, words: list[str]) -> contextlib.AbstractContextManager[terminal.Command]:
        """Runs any program within the memory limit."""
        return terminal.running(self.groups[0].wrap(words), self.env(), progress)

    def run(self, progress: Progress, *arguments: str) -> str:
        """Runs `raftmap` within the memory limit, and returns the end of its output."""
        with self.running(progress, [str(self.program), *arguments]) as command:
            return command.wait()

    def status(self) -> dict[str, Any]:
        """Empty if no server responds."""
        command = [str(self.program), "status", "--json", "--timeout-ms", "1000"]
        output = subprocess.run(command, env=self.env(), capture_output=True, check=False).stdout
        return dict(json.loads(output or "{}"))


def clean_env() -> dict[str, str]:
    """The caller's settings could name another cluster, or change the servers."""
    return {name: value for name, value in os.environ.items() if not name.startswith("RAFTMAP_")}
