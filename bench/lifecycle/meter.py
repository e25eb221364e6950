"""Measures a part of a step, and checks the rules that hold for all of them."""

import contextlib
import resource
import sys
import threading
import time
from collections.abc import Callable, Iterator

from .bystander import Bystander
from .cluster import Cluster
from .progress import Progress
from .report import Report, Row
from .server import disk_bytes

SILENCE_SECONDS_MAX = 5
# The bystander changes the size of the data directory by less than this.
SIZE_STEP_BYTES = 16 << 20


@contextlib.contextmanager
def every(seconds: float, action: Callable[[], None]) -> Iterator[None]:
    """Repeats the action in the background."""
    stopped = threading.Event()

    def repeat() -> None:
        while not stopped.wait(seconds):
            action()

    thread = threading.Thread(target=repeat)
    action()
    thread.start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()


class Meter:
    def __init__(self, cluster: Cluster, report: Report) -> None:
        self._cluster, self._report = cluster, report

    @contextlib.contextmanager
    def measure(
        self, name: str, moved_gb: float | None = None, *, is_on_servers: bool = False, since: float | None = None
    ) -> Iterator[Row]:
        """Adds a row to the report. `moved_gb` is `None` if the time should not depend on the size of the map.

        If the work `is_on_servers`, their logs and `raftmap status` can also show its progress.
        `since` is the time at which it began, if that was in an earlier row.
        """
        print(f"{name}...", file=sys.stderr)
        row, io_before = Row(name, moved_gb), self._io_bytes()
        with (
            every(0.05, lambda: self._sample_memory(row)),
            every(1, lambda: self._sample_disk(row)),
            every(1, lambda: self._look_at_servers(row.progress)) if is_on_servers else contextlib.nullcontext(),
        ):
            bystander, began = Bystander(self._cluster), since or time.monotonic()
            row.progress.restart()
            try:
                yield row
                row.is_complete = True
            finally:
                row.seconds, row.silence = time.monotonic() - began, row.progress.longest_silence()
                bystander.stop()
                row.wait = bystander.longest_wait
                read, written = self._io_bytes()
                row.read_bytes, row.written_bytes = read - io_before[0], written - io_before[1]
                self._sample_disk(row)
                self._report.add(row)
                if row.silence > SILENCE_SECONDS_MAX:
                    self._report.break_rule(name, f"no progress was shown for {row.silence:.0f} s")
        if any(server.runs() for server in self._cluster.servers) and (lost := bystander.lost_writes()):
            self._report.break_rule(name, f"{lost} acknowledged writes of the bystander are lost")

    def _look_at_servers(self, progress: Progress) -> None:
        progress.see("logs", [server.log.stat().st_size for server in self._cluster.servers if server.log.exists()])
        status = self._cluster.status()
        progress.see("size", (status.get("bytes") or 0) // SIZE_STEP_BYTES)
        # Not the indexes: the bystander raises them anyway.
        fields = ("role", "notes", "copied_bytes")
        progress.see("status", [[member.get(field) for field in fields] for member in status.get("members", [])])

    def _sample_memory(self, row: Row) -> None:
        command_bytes, *server_bytes = (group.anonymous_bytes() for group in self._cluster.groups)
        row.command_bytes = max(row.command_bytes, command_bytes)
        row.server_bytes = max(row.server_bytes, *server_bytes)

    def _sample_disk(self, row: Row) -> None:
        row.disk_bytes = max(row.disk_bytes, disk_bytes(self._cluster.folder))

    def _io_bytes(self) -> tuple[int, int]:
        """What all servers and commands have read from the disk and written to it, including those that have exited."""
        read = sum(server.io_bytes("read_bytes") for server in self._cluster.servers)
        written = sum(server.io_bytes("write_bytes") for server in self._cluster.servers)
        exited = resource.getrusage(resource.RUSAGE_CHILDREN)
        return read + exited.ru_inblock * 512, written + exited.ru_oublock * 512
