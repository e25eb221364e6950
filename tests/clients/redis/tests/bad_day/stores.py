"""Redis and raftmap. Clients find both through Sentinels, so their settings are the same."""

from __future__ import annotations

import os
import shutil
import subprocess
from contextlib import suppress
from pathlib import Path

import redis
from balancer import Balancer
from ports import RedisServers
from redis.backoff import NoBackoff
from redis.retry import Retry
from servers import PATIENCE, free_ports, until

from . import Failure

REDIS = os.environ.get("REDIS_SERVER", "redis-server")


def sentinels(ports: list[int]) -> redis.Sentinel:
    options = {"socket_timeout": PATIENCE, "retry": Retry(NoBackoff(), 0)}
    return redis.Sentinel([("127.0.0.1", port) for port in ports], sentinel_kwargs=options, **options)


def wait_for_primary(ports: list[int]) -> int:
    """Returns its port, once it takes writes."""
    found: list[int] = []

    def find() -> bool:
        with suppress(redis.RedisError):
            asked = sentinels(ports)
            asked.master_for("mymaster").set("unrelated", 0)
            found.append(asked.discover_master("mymaster")[1])
        return bool(found)

    until("a primary", find)
    return found[0]


def peak_mib(process: subprocess.Popen[bytes]) -> int:
    """The most resident memory that it has had."""
    if process.poll() is not None:
        raise Failure(f"a server has exited with code {process.returncode}")
    return int(Path(f"/proc/{process.pid}/status").read_text().split("VmHWM:")[1].split()[0]) // 1024


class Redis:
    """One server that stores nothing on disk, and a Sentinel."""

    def __init__(self, folder: Path) -> None:
        port, *self.ports = free_ports(2)
        (folder / "sentinel.conf").write_text(f"sentinel monitor mymaster 127.0.0.1 {port} 1\n")
        common = ["--bind", "127.0.0.1", "--dir", str(folder), "--logfile", "redis.log", "--port"]
        self._processes = [
            subprocess.Popen([REDIS, *common, str(port), "--save", "", "--busy-reply-threshold", "60000"]),
            subprocess.Popen([REDIS, folder / "sentinel.conf", "--sentinel", *common, str(self.ports[0])]),
        ]

    def peak_mib(self) -> int:
        return peak_mib(self._processes[0])

    def close(self) -> None:
        for process in self._processes:
            process.kill()
            process.wait()


class Raftmap(RedisServers):
    def __init__(self, folder: Path, *options: str) -> None:
        super().__init__(folder / "servers", *options)
        self._peak_mib = 0

    def kill_leader(self) -> None:
        """Restarts it once another server leads."""
        leader = self.ports.index(wait_for_primary(self.ports)) + 1
        self.peak_mib()
        self.kill(leader)
        wait_for_primary(self.ports)
        self.start(leader)

    def peak_mib(self) -> int:
        """Of any server so far, including the killed ones."""
        self._peak_mib = max(self._peak_mib, *map(peak_mib, self._processes.values()))
        return self._peak_mib

    def close(self) -> None:
        for log in self.folder.glob("*.log"):
            shutil.copy(log, self.folder.parent / f"server-{log.name}")
        self.stop()


class Balanced(Raftmap):
    """All servers advertise the address of a balancer, so that is the primary which their Sentinels name."""

    def __init__(self, folder: Path) -> None:
        [port] = free_ports(1)
        super().__init__(folder, "--redis-advertise", f"127.0.0.1:{port}")
        self._balancer = Balancer(self.ports, port)
        assert wait_for_primary(self.ports) == port, "the libraries would bypass the balancer"

    def close(self) -> None:
        self._balancer.close()
        super().close()
