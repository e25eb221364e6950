"""Real servers on loopback, with all ports for clients."""

import asyncio
import os
import random
import re
import shutil
import socket
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import mkdtemp

from .clock import PATIENCE_S

ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("RAFTMAP_")}


@dataclass(frozen=True)
class Server:
    """Its ports."""

    peer: int
    own: int
    redis: int
    etcd: int
    metrics: int


class Cluster:
    def __init__(self, program: Path, parent: Path, size: int) -> None:
        self._program = program
        self._folder = Path(mkdtemp(dir=parent))
        self._processes: list[asyncio.subprocess.Process] = []
        ports = free_ports(5 * size)
        self.servers = [Server(*ports[5 * nth : 5 * nth + 5]) for nth in range(size)]
        self.tokens: dict[str, str] = {}
        self.logs: list[Path] = []

    async def start(self, roles: dict[str, list[str]]) -> None:
        """Without roles, there is no users file."""
        # A busy machine must not cause an election.
        options = ["--insecure", "--stop-with-stdin", "--election-timeout-ms=3000"]
        if roles:
            options.append(f"--users={await self._write_users(roles)}")
        members = [f"--member={id}=127.0.0.1:{it.peer},127.0.0.1:{it.own}" for id, it in enumerate(self.servers, 1)]
        for id, server in enumerate(self.servers, 1):
            await self._command("init", "--cluster=test", f"--data={id}", f"--id={id}", *members)
            log, audit = self._folder / f"{id}.log", self._folder / f"{id}.audit"
            self.logs += [log, audit]
            ports = {"redis": server.redis, "etcd": server.etcd, "metrics": server.metrics}
            listen = [f"--{name}-listen=127.0.0.1:{port}" for name, port in ports.items()]
            files = [f"--data={id}", f"--audit-log={audit}", f"--ready-file={id}.ready"]
            with log.open("wb") as output:
                process = await asyncio.create_subprocess_exec(
                    *(str(self._program), "serve", *files, *listen, *options),
                    cwd=self._folder,
                    env=ENVIRONMENT,
                    stdin=asyncio.subprocess.PIPE,
                    stdout=output,
                    stderr=output,
                )
            self._processes.append(process)
        await self._wait_until_ready()

    async def stop(self) -> None:
        for process in self._processes:
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()
        shutil.rmtree(self._folder)

    async def _wait_until_ready(self) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while len(list(self._folder.glob("*.ready"))) < len(self.servers):
            if time.monotonic() > deadline or any(process.returncode is not None for process in self._processes):
                logs = "".join(log.read_text() for log in self.logs if log.exists())
                raise RuntimeError(f"the servers did not start:\n{logs}")
            await asyncio.sleep(0.02)

    async def _write_users(self, roles: dict[str, list[str]]) -> Path:
        lines = []
        for name, role in roles.items():
            [digest] = set(re.findall("sha256:[0-9a-f]+", await self._command("token", name, f"--out={name}.token")))
            self.tokens[name] = (self._folder / f"{name}.token").read_text().split()[0]
            lines += [f"[roles.{name}]", *role, f"[users.{name}]", f'roles = ["{name}"]', f'tokens = ["{digest}"]']
        path = self._folder / "users.toml"
        path.write_text("\n".join(lines))
        return path

    async def _command(self, *arguments: str) -> str:
        pipe, merged = asyncio.subprocess.PIPE, asyncio.subprocess.STDOUT
        process = await asyncio.create_subprocess_exec(
            self._program, *arguments, cwd=self._folder, env=ENVIRONMENT, stdout=pipe, stderr=merged
        )
        output, _ = await process.communicate()
        if process.returncode:
            raise RuntimeError(f"raftmap {' '.join(arguments)} has failed: {output.decode()}")
        return output.decode()


def free_ports(count: int) -> list[int]:
    """Below the ports that the system gives to connections, and those of the other tests."""
    free: set[int] = set()
    while len(free) < count:
        port = random.SystemRandom().randrange(12_000, 15_000)
        with socket.socket() as probe, suppress(OSError):
            probe.bind(("127.0.0.1", port))
            free.add(port)
    return list(free)
