"""One server on loopback, and what its process uses."""

import contextlib
import http.client
import os
import shutil
import socket
import subprocess
from pathlib import Path
from typing import NamedTuple

from .failure import Failure
from .groups import Group, number_in


class Ports(NamedTuple):
    peer: int
    client: int
    redis: int
    metrics: int


def free_ports(taken: list[Ports]) -> Ports:
    """They are below the range for outgoing connections, which could take the port of a server that restarts."""
    found: list[int] = []
    for port in range(21000, 22000):
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            if not any(port in ports for ports in taken):
                found.append(port)
        if len(found) == len(Ports._fields):
            return Ports(*found)
    raise Failure("there are no free ports from 21000 to 21999")


def disk_bytes(folder: Path) -> int:
    total = 0
    for parent, _, files in os.walk(folder):
        for file in files:
            with contextlib.suppress(FileNotFoundError):
                total += Path(parent, file).stat().st_blocks * 512
    return total


class Server:
    def __init__(self, folder: Path, id: int, ports: Ports, group: Group) -> None:
        self.id, self.ports, self.group = id, ports, group
        self.data, self.log = folder / f"data-{id}", folder / f"server-{id}.log"
        self.member = f"{id}=127.0.0.1:{ports.peer},127.0.0.1:{ports.client}"
        self.process: subprocess.Popen[bytes] | None = None

    def start(self, program: Path, flags: list[str], env: dict[str, str]) -> None:
        command = [str(program), "serve", "--data", str(self.data), "--id", str(self.id), *flags]
        command += ["--redis-listen", f"127.0.0.1:{self.ports.redis}"]
        command += ["--metrics-listen", f"127.0.0.1:{self.ports.metrics}"]
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.group.wrap(command), stdin=subprocess.DEVNULL, stderr=log, env=env)

    def runs(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def stop(self) -> None:
        if self.process:
            self.process.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                self.process.wait(15)
        self.kill()

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
        self.process = None

    def destroy(self) -> None:
        self.kill()
        if self.data.exists():
            shutil.rmtree(self.data)

    def check_runs(self) -> None:
        if self.process and not self.runs():
            last_line = "".join(self.log.read_text().splitlines()[-1:])
            raise Failure(f"server {self.id} exited with code {self.process.returncode}; its last line: {last_line}")

    def is_ready(self) -> bool:
        self.check_runs()
        return self._read_page("/readyz?rejoined=true") is not None

    def is_leader(self) -> bool:
        return "raftmap_is_leader 1" in (self._read_page("/metrics") or "").splitlines()

    def _read_page(self, path: str) -> str | None:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.ports.metrics, timeout=5)) as connection:
            try:
                connection.request("GET", path)
                response = connection.getresponse()
                return response.read().decode() if response.status == http.HTTPStatus.OK else None
            except OSError, http.client.HTTPException:
                return None

    def state_bytes(self) -> int:
        """The disk space of the maps, without the log. A deleted file counts while it is open."""
        total = sum(disk_bytes(state) for state in self.data.glob("state-*"))
        for descriptor in Path(f"/proc/{self.process.pid}/fd").iterdir() if self.process and self.runs() else ():
            with contextlib.suppress(FileNotFoundError):
                if str(descriptor.readlink()).endswith(" (deleted)"):
                    total += descriptor.stat().st_blocks * 512
        return total

    def io_bytes(self, name: str) -> int:
        """`name` is that of a line in /proc/PID/io."""
        return number_in(Path(f"/proc/{self.process.pid}/io"), f"{name}:") if self.process and self.runs() else 0

    def cpu_seconds(self) -> float:
        if not (self.process and self.runs()):
            return 0
        user, system = Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()[11:13]
        return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")
