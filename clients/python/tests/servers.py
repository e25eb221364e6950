"""Real servers, for the tests."""

import itertools
import json
import os
import random
import shutil
import socket
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from signal import Signals

BINARY = os.environ.get("RAFTMAP_BIN") or str(Path(__file__).parents[3] / "target/release/raftmap")

#: Seconds that anything may take on a busy machine.
PATIENCE = 60.0


def until(what: str, condition: Callable[[], object]) -> None:
    """Waits until `condition` is true."""
    end = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < end, f"waited {PATIENCE:g} s for {what}"
        time.sleep(0.02)


#: Below the ports that the system gives to connections, apart from those of other tests, and none twice.
_ports = itertools.count(int(os.environ.get("FIRST_PORT") or 28_000 + random.randrange(3000)))


def free_ports(count: int) -> list[int]:
    free: list[int] = []
    while len(free) < count:
        port = next(_ports)
        with socket.socket() as probe, suppress(OSError):
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind(("127.0.0.1", port))
            free.append(port)
    return free


def raftmap(*arguments: object, **variables: str) -> str:
    """Runs a command, and returns its output. No setting of the environment counts."""
    plain = {name: value for name, value in os.environ.items() if not name.startswith("RAFTMAP_")}
    command = [BINARY, *map(str, arguments)]
    done = subprocess.run(command, env=plain | variables, capture_output=True, text=True, timeout=PATIENCE, check=False)
    assert done.returncode == 0, f"{command}: {done.stderr}"
    return done.stdout


class Servers:
    """A cluster on this machine."""

    def __init__(
        self,
        folder: Path,
        size: int = 3,
        *,
        tls: bool = True,
        options: tuple[str, ...] = (),
        host: str = "127.0.0.1",
        named: str = "",
    ) -> None:
        """They listen for clients at `host`. They tell `named` instead, if that is given: a host, or an address."""
        self.folder, self.certs = folder, folder / "certs"
        self._security = ["--certs", str(self.certs)] if tls else ["--insecure"]
        self._options = options
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        # The servers stop when this process ends, however it does: it alone holds the other end of their input.
        self._input, self._alive = os.pipe()
        ids = range(1, size + 1)
        hosts = [part for id in ids for part in ("--server", f"{id}=127.0.0.1,::1")]
        raftmap("certs", "--cluster", "test", "--out", self.certs, "--client", "app", "--client", "client", *hosts)
        ports = free_ports(2 * size)
        self._addresses = {id: f"{host}:{ports[id - 1]}" for id in ids}
        told = {id: named if ":" in named else f"{named or host}:{ports[id - 1]}" for id in ids}
        members = self._members = [
            part for id in ids for part in ("--member", f"{id}=127.0.0.1:{ports[size + id - 1]},{told[id]}")
        ]
        for id in ids:
            raftmap("init", "--cluster", "test", "--data", folder / str(id), "--id", id, *members)
            self.start(id, wait=False)
        for id in ids:
            self._until_ready(id)

    @property
    def endpoints(self) -> list[str]:
        return list(self._addresses.values())

    def address(self, id: int) -> str:
        return self._addresses[id]

    def start(self, id: int, *, wait: bool = True) -> None:
        ready = self.folder / f"{id}.ready"
        ready.unlink(missing_ok=True)
        plain = {name: value for name, value in os.environ.items() if not name.startswith("RAFTMAP_")}
        listen = ["--client-listen", self._addresses[id], "--ready-file", str(ready), "--stop-with-stdin"]
        with (self.folder / f"{id}.log").open("ab") as log:
            self._processes[id] = subprocess.Popen(
                [BINARY, "serve", "--data", str(self.folder / str(id)), *self._security, *listen, *self._options],
                env=plain,
                stdin=self._input,
                stdout=log,
                stderr=log,
            )
        if wait:
            self._until_ready(id)

    def replace(self, *, from_backup: bool) -> None:
        """Replaces a cluster without TLS by an empty one, or by one from its backup, at the same addresses."""
        backup = self.folder / "backup"
        for id in self._addresses:
            self.kill(id)
        if from_backup:
            # From a copy, because a recovered directory does not start again.
            raftmap("recover", shutil.copytree(self.folder / "1", self.folder / "copy"), "--out", backup, "--yes")
        command = ("restore", backup, "--cluster", "test-2") if from_backup else ("init", "--cluster", "test")
        for id in self._addresses:
            (self.folder / str(id)).rename(self.folder / f"{id}.original")
            raftmap(*command, "--data", self.folder / str(id), "--id", id, *self._members)
        for id in self._addresses:
            self.start(id, wait=False)
        for id in self._addresses:
            self._until_ready(id)

    def bring_back(self) -> None:
        """Undoes `replace`."""
        for id in self._addresses:
            self.kill(id)
            shutil.rmtree(self.folder / str(id))
            (self.folder / f"{id}.original").rename(self.folder / str(id))
        for id in self._addresses:
            self.start(id, wait=False)
        for id in self._addresses:
            self._until_ready(id)

    def _until_ready(self, id: int) -> None:
        ready = self.folder / f"{id}.ready"
        until(f"server {id}", lambda: ready.exists() and ready.read_text().endswith("\n"))

    def leader(self) -> int:
        """The ID of the leader, once there is one that all running servers agree on."""
        found: set[int] = set()

        def is_found() -> bool:
            found.clear()
            found.update(self._leaders())
            return len(found) == 1 and 0 not in found

        until("a leader", is_found)
        return found.pop()

    def _leaders(self) -> list[int]:
        access = ["--certs", str(self.certs), "--as", "app"] if "--certs" in self._security else ["--insecure"]
        running = [id for id, process in self._processes.items() if process.poll() is None]
        leaders = []
        for id in running:
            try:
                listed = raftmap("member", "list", "--json", "--endpoints", self.address(id), *access)
            except AssertionError:
                return []
            leaders.append(next((member["id"] for member in json.loads(listed)["members"] if member["leader"]), 0))
        return leaders

    def signal(self, id: int, number: Signals) -> None:
        self._processes[id].send_signal(number)

    def kill(self, id: int, number: Signals = Signals.SIGKILL) -> None:
        self.signal(id, number)
        self._processes[id].wait(PATIENCE)

    def stop(self) -> None:
        for process in self._processes.values():
            process.kill()
        for process in self._processes.values():
            process.wait(PATIENCE)
        os.close(self._input)
        os.close(self._alive)
        shutil.rmtree(self.folder, ignore_errors=True)
