"""One server in a control group, as its operator sees it."""

import asyncio
import re
import subprocess
import time
from contextlib import suppress
from pathlib import Path

from bystander.clock import PATIENCE_S
from bystander.cluster import ENVIRONMENT, Server
from bystander.connections import Refused

from .clients import HOME, becomes_true, http_get
from .group import Group


class Host:
    def __init__(self, program: Path, folder: Path, ports: Server, mib: int) -> None:
        self.ports = ports
        self.group = Group(mib)
        self._program = program
        self._folder = folder
        self._process: subprocess.Popen[bytes] | None = None
        folder.mkdir()

    async def init(self, id: int, members: list[Server]) -> None:
        listed = [f"--member={nth}={HOME}:{it.peer},{HOME}:{it.own}" for nth, it in enumerate(members, 1)]
        await self._command("init", "--cluster=test", "--data=data", f"--id={id}", *listed)

    async def start(self, settings: dict[str, int]) -> None:
        ports = {"redis": self.ports.redis, "etcd": self.ports.etcd, "metrics": self.ports.metrics}
        options = [f"--{name}-listen={HOME}:{port}" for name, port in ports.items()]
        options += [f"--{name}={value}" for name, value in settings.items()]
        # A busy machine must cause neither an election nor a timeout.
        options += ["--election-timeout-ms=3000", "--request-timeout-ms=60000"]
        options += ["--insecure", "--stop-with-stdin", "--ready-file=ready"]
        ready = self._folder / "ready"
        ready.unlink(missing_ok=True)
        with (self._folder / "log").open("ab") as log:
            command = self.group.command(self._program, "serve", "--data=data", *options)
            self._process = subprocess.Popen(
                command, cwd=self._folder, env=ENVIRONMENT, stdin=subprocess.PIPE, stdout=log, stderr=log
            )

        async def has_started() -> bool:
            return ready.exists() or bool(self.death())

        if not await becomes_true(has_started) or self.death():
            raise RuntimeError(f"the server does not start: {self.death()}")

    async def shut_down(self) -> None:
        assert self._process
        await asyncio.to_thread(self._process.communicate, timeout=PATIENCE_S)
        if not self._process.returncode:
            self._process = None

    def remove(self) -> None:
        if self._process:
            self._process.kill()
            self._process.wait()
        self.group.remove()

    def death(self) -> str:
        """Empty while the server runs."""
        if not self._process or (code := self._process.poll()) is None:
            return ""
        if code == -9:
            return f"the server is killed under {self.group.mib} MiB"
        return f"the server exits with {code}: {self.log()[-300:]}"

    def log(self) -> str:
        return (self._folder / "log").read_text()

    async def status(self) -> str:
        return await self._command("status", f"--endpoints={HOME}:{self.ports.own}", "--insecure")

    async def metric(self, pattern: str) -> float:
        """The sum of the series whose name and labels match."""
        page = (await http_get(self.ports.metrics, "/metrics")).content.decode()
        return sum(float(it["value"]) for it in re.finditer(rf"^(?:{pattern}) (?P<value>\S+)$", page, re.MULTILINE))

    def cpu_s(self) -> float:
        assert self._process
        # What `clock_getcpuclockid` returns on Linux. /proc counts only in ticks.
        return time.clock_gettime(~self._process.pid << 3 | 2)

    def sockets(self) -> int:
        assert self._process
        count = 0
        for descriptor in Path(f"/proc/{self._process.pid}/fd").iterdir():
            with suppress(FileNotFoundError):
                count += descriptor.readlink().name.startswith("socket:")
        return count

    def anonymous_mib(self) -> float:
        """Unlike the pages of files, the kernel cannot take this memory back."""
        return self._status_mib("RssAnon")

    def peak_mib(self) -> float:
        """Of the anonymous memory. The kernel records only the peak of all pages, which include the program."""
        return self._status_mib("VmHWM") - self._status_mib("RssFile")

    def _status_mib(self, name: str) -> float:
        found = re.search(rf"{name}:\s*(\d+)", self._proc("status"))
        return int(found[1]) / 1024 if found else 0

    def _proc(self, name: str) -> str:
        assert self._process
        return Path(f"/proc/{self._process.pid}/{name}").read_text()

    async def _command(self, *arguments: str) -> str:
        command = [str(self._program), *arguments]
        done = await asyncio.to_thread(
            lambda: subprocess.run(command, cwd=self._folder, env=ENVIRONMENT, capture_output=True, timeout=PATIENCE_S)
        )
        output = (done.stdout + done.stderr).decode()
        if done.returncode:
            raise Refused(f"raftmap {arguments[0]} fails: {output}")
        return output
