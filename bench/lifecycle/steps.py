"""The steps in the life of a map, with the commands of the manual."""

import re
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from . import bystander
from .cluster import Cluster
from .contents import Contents
from .failure import Failure, wait_until
from .meter import Meter
from .progress import Progress
from .report import Report
from .server import Server

WRITE_SECONDS_BEFORE_CRASH = 5
# The space of a map is back when this share of it is left, or this much on each server.
LEFT_SHARE_MAX = 0.05
LEFT_BYTES_MAX = 32 << 20
# Servers that use less than this share of a core, for this long, are not freeing space.
IDLE_CORE_SHARE = 0.05
IDLE_SECONDS = 30


@dataclass
class Steps:
    cluster: Cluster
    contents: Contents
    meter: Meter
    report: Report
    write_seconds: int
    drop_seconds_max: int

    @property
    def backup_file(self) -> Path:
        return self.cluster.folder / "shop.backup"

    def _bench(self, *flags: str) -> list[str]:
        return ["bench", "--keys", str(self.contents.keys), "--value-bytes", str(self.contents.value_bytes), *flags]

    def load(self) -> None:
        with self.meter.measure("load", self.contents.gb) as row:
            self.cluster.run(row.progress, *self._bench("--fill"))
        self.contents.check_values()
        began = time.monotonic()
        self.contents.check_count()
        self.report.note(f"A count of all keys takes {(time.monotonic() - began) / self.contents.gb:.1f} s per GB.")

    def writes(self) -> None:
        flags = ["--seconds", str(self.write_seconds), "--warm-up-seconds", "0"]
        self.contents.was_written = True
        with self.meter.measure("steady random writes") as row:
            output = self.cluster.run(row.progress, *self._bench(*flags))
        # With --json, the command would show no progress.
        headings, figures = output.splitlines()[-2:]
        pairs = zip(re.split(r"\s{2,}", headings), figures.split()[1:], strict=False)
        self.report.note(f"Random puts of 64 clients: {', '.join(f'{name}: {figure}' for name, figure in pairs)}.")
        self.contents.check_values()
        self.contents.check_range()

    def crash(self) -> None:
        cluster, self.contents.was_written = self.cluster, True
        with cluster.running(Progress(), [str(cluster.program), *self._bench("--seconds", "3600")]) as writers:
            # Acknowledged writes of this time may be only in the log, and must survive.
            witness = bystander.Bystander(cluster)
            try:
                time.sleep(WRITE_SECONDS_BEFORE_CRASH)
                if writers.process.poll() is not None:
                    raise Failure(f"the writers stopped before the crash: {writers.wait()}")
                self._crash(cluster.leader())
            finally:
                witness.stop()
        if lost := witness.lost_writes():
            self.report.break_rule("crash", f"{lost} acknowledged writes are lost")
        self.contents.check_count()
        self.contents.check_values()

    def _crash(self, leader: Server) -> None:
        cluster = self.cluster
        cluster.servers.sort(key=lambda server: server is leader)
        with self.meter.measure("crash, until a write", is_on_servers=True):
            killed = time.monotonic()
            leader.kill()
            cluster.start(leader)
            wait_until("a write", self._accepts_write)
        if len(cluster.servers) > 1:
            with self.meter.measure("crash, until the server has caught up", is_on_servers=True, since=killed):
                wait_until(f"server {leader.id} to catch up", leader.is_ready)

    def _accepts_write(self) -> bool:
        for server in self.cluster.servers:
            server.check_runs()
        try:
            self.cluster.api(self.cluster.servers[0]).put(bystander.MAP, "probe", "")
        except Failure:
            return False
        return True

    def backup(self) -> None:
        with self.meter.measure("backup", self.contents.gb) as row:
            output = self.cluster.run(row.progress, "backup", "--as", "admin", "--out", str(self.backup_file))
        keys = re.search(r"revision \d+, (\d+) keys", output)
        # It also has the keys of the bystander.
        if not keys or int(keys[1]) < self.contents.keys:
            raise Failure(f"the backup lacks keys: {output.splitlines()[-2:]}")
        self.contents.check_values()
        self.contents.check_range()

    def restore(self) -> None:
        cluster = self.cluster
        self._require_backup()
        for server in cluster.servers:
            server.destroy()
        cluster.restores += 1
        cluster.create_certs()
        with self.meter.measure("restore", self.contents.gb * len(cluster.servers)) as row:
            for server in cluster.servers:
                flags = ["--cluster", cluster.name, "--data", str(server.data), "--id", str(server.id)]
                cluster.run(row.progress, "restore", str(self.backup_file), *flags, *cluster.member_flags())
        if len(cluster.servers) > 1:
            self.report.note("The servers are restored one after the other. The time per GB is that of one server.")
        with self.meter.measure("start after the restore", is_on_servers=True):
            cluster.start_all()
            wait_until("a write", self._accepts_write)
        self.contents.check_values()
        self.contents.check_count()

    def revert(self) -> None:
        self._require_backup()
        key = next(iter(self.contents.sample))
        self.cluster.run(Progress(), "del", key)
        try:
            with self.meter.measure("`revert` of one key", self.contents.gb) as row:
                self.cluster.run(row.progress, "revert", str(self.backup_file), key, "--yes")
        except Failure:
            # The later steps need the key.
            self.cluster.api(self.cluster.servers[0]).put("", key, self.contents.sample[key].value)
            raise
        self.contents.check_values()
        self.contents.check_range()

    def _require_backup(self) -> None:
        if not self.backup_file.exists():
            raise Failure("there is no backup")

    def replace(self) -> None:
        cluster = self.cluster
        leader = cluster.leader()
        old = next(server for server in cluster.servers if server is not leader)
        new = cluster.new_server(max(server.id for server in cluster.servers) + 1, old.group)
        cluster.certify([new])
        old.destroy()
        cluster.servers = [*(server for server in cluster.servers if server is not old), new]
        with self.meter.measure("replace a server", self.contents.gb, is_on_servers=True) as row:
            cluster.start(new)
            cluster.run(row.progress, "member", "replace", str(old.id), new.member, "--as", "admin")
            wait_until(f"server {new.id} to be ready", new.is_ready)
        self.contents.check_values()
        self.contents.check_count()

    def drop(self) -> None:
        before_bytes = self._state_bytes()
        with self.meter.measure("drop the map") as row:
            self.cluster.run(row.progress, "map", "drop", "--default")
            dropped = time.monotonic()
        self.contents.check_empty()
        with self.meter.measure("drop, until the space is back", self.contents.gb, is_on_servers=True, since=dropped):
            self._await_space(before_bytes)

    def _state_bytes(self) -> int:
        return sum(server.state_bytes() for server in self.cluster.servers)

    def _describe_left(self) -> str:
        sizes = (f"{server.state_bytes() / 1e9:.2f} GB on server {server.id}" for server in self.cluster.servers)
        return f"the map still takes {', '.join(sizes)}"

    def _await_space(self, before_bytes: int) -> None:
        servers, began = self.cluster.servers, time.monotonic()
        left_bytes_max = max(LEFT_SHARE_MAX * before_bytes, LEFT_BYTES_MAX * len(servers))
        interval_seconds = 0.25
        cpu_seconds: deque[float] = deque(maxlen=int(IDLE_SECONDS / interval_seconds))
        while self._state_bytes() > left_bytes_max:
            cpu_seconds.append(sum(server.cpu_seconds() for server in servers) / len(servers))
            is_idle = cpu_seconds[-1] - cpu_seconds[0] < IDLE_CORE_SHARE * IDLE_SECONDS
            if is_idle and len(cpu_seconds) == cpu_seconds.maxlen:
                raise Failure(f"{self._describe_left()}, and the servers have been idle for {IDLE_SECONDS} s")
            if time.monotonic() - began > self.drop_seconds_max:
                raise Failure(f"{self._describe_left()} after {self.drop_seconds_max} s (--drop-seconds-max)")
            time.sleep(interval_seconds)


# In the order of a run.
STEPS: dict[str, Callable[[Steps], None]] = {
    step.__name__: step
    for step in (
        Steps.load,
        Steps.writes,
        Steps.crash,
        Steps.backup,
        Steps.restore,
        Steps.revert,
        Steps.replace,
        Steps.drop,
    )
}
