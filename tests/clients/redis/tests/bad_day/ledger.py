"""Creates the jobs and records their runs, outside the store."""

from __future__ import annotations

import base64
import random
import threading
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingUnixStreamServer


class Kind(Enum):
    #: Every tenth fails once, and the library retries it.
    ORDINARY = auto()
    #: The same, but scheduled.
    DUE = auto()
    #: Fails during an outage, and has no retries.
    FRAGILE = auto()
    #: Keeps the workers busy during a bulk operation. The library forgets it, so it changes no count.
    PASSING = auto()
    #: The same, but so slow that most are left to drain.
    SLOW = auto()


@dataclass
class Job:
    number: int
    kind: Kind
    size: int
    fails_once: bool
    runs: int = 0
    has_succeeded: bool = False

    def line(self) -> bytes:
        """Its argument. The text is random, because raftmap and RQ compress."""
        return b"%d:%s\n" % (self.number, base64.b64encode(random.Random(self.number).randbytes(self.size * 3 // 4)))


def size_at(kind: Kind, position: int) -> int:
    """The large jobs come early, so that a small backlog has them, too. Most are among those that fail once."""
    if position % 5000 == (10 if kind is Kind.ORDINARY else 500):
        return 2_000_000
    return 100_000 if position % 1000 in (5, 20) else 5000


class Ledger(ThreadingUnixStreamServer):
    """A worker runs a job by sending its argument to this socket. The reply is `ok` or `fail`."""

    daemon_threads = True
    request_queue_size = 1024

    def __init__(self, path: Path, slow_seconds: float) -> None:
        super().__init__(str(path), Run)
        self.jobs: list[Job] = []
        self.runs: Counter[Kind] = Counter()
        #: The number of jobs that have run at least once.
        self.begun = 0
        self.damaged: list[bytes] = []
        self.has_outage = False
        #: Ends the runs of slow jobs.
        self.hurry = threading.Event()
        self._slow_seconds = slow_seconds
        self._lock = threading.Lock()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def create(self, kind: Kind, count: int) -> list[Job]:
        is_retried = kind in (Kind.ORDINARY, Kind.DUE)
        with self._lock:
            jobs = [
                Job(len(self.jobs) + at, kind, size_at(kind, at), is_retried and at % 10 == 0) for at in range(count)
            ]
            self.jobs += jobs
        return jobs

    def run(self, line: bytes) -> bool:
        number = line.partition(b":")[0]
        job = self.jobs[int(number)] if number.isdigit() and int(number) < len(self.jobs) else None
        if job is None or line != job.line():
            self.damaged.append(line[:40])
            return False
        with self._lock:
            fails = self.has_outage if job.kind is Kind.FRAGILE else job.fails_once and job.runs == 0
            self.runs[job.kind] += 1
            self.begun += job.runs == 0
            job.runs += 1
            job.has_succeeded |= not fails
        if job.kind is Kind.SLOW:
            self.hurry.wait(self._slow_seconds)
        return not fails

    def close(self) -> None:
        self.shutdown()
        self.server_close()


class Run(StreamRequestHandler):
    server: Ledger

    def handle(self) -> None:
        # A worker can exit at any point.
        with suppress(ConnectionError):
            if (line := self.rfile.readline()).endswith(b"\n"):
                self.wfile.write(b"ok" if self.server.run(line) else b"fail")
