"""The phases of the day, for one library on one store."""

from __future__ import annotations

import os
import random
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeVar

from redis import RedisError
from servers import PATIENCE

from . import Failure
from .ledger import Job, Kind, Ledger
from .libraries import CallFailed, Counts, Library, Producer, Worker
from .stores import Raftmap, Redis, sentinels, wait_for_primary

T = TypeVar("T")

BATCH = 1000
LOST_SECONDS = 10
#: The libraries take up to about 2 minutes to recover an interrupted job.
RECOVERY_SECONDS = 300

#: Ends all days.
interrupted = threading.Event()


@dataclass(frozen=True)
class Size:
    backlog: int
    due: int
    #: Sidekiq and asynq keep fewer than 10,000 failed jobs.
    bulk: int
    drained: int
    workers: int
    #: In each phase, unless it ends earlier: the longest pause before each kill, in seconds.
    kill_pauses: tuple[float, ...]
    #: Each kill under a busy worker can cost minutes of waiting.
    phases_without_kills: tuple[str, ...] = ()
    #: The run time of a job that is to be drained.
    slow_seconds: float = 1


SIZES = {
    "small": Size(
        backlog=30,
        due=6,
        bulk=6,
        drained=50,
        workers=1,
        kill_pauses=(0.3,),
        phases_without_kills=("schedule", "bulk add", "retry all", "clean", "refill"),
        slow_seconds=30,
    ),
    "medium": Size(backlog=2000, due=1000, bulk=1000, drained=6000, workers=2, kill_pauses=(1, 10)),
    "full": Size(backlog=100_000, due=10_000, bulk=9000, drained=100_000, workers=4, kill_pauses=(3, 30, 60)),
}


@dataclass
class Phase:
    name: str
    seconds: float = 0
    #: Of a client that writes an unrelated key.
    longest_wait: float = 0
    kills: int = 0
    peak_mib: int = 0
    counts: Counts = field(default_factory=dict)


@contextmanager
def meanwhile(task: Callable[[threading.Event], None]) -> Iterator[None]:
    """Runs the task in a thread, and raises its error. The event tells it to end."""
    ended = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        outcome = pool.submit(task, ended)
        try:
            yield
        finally:
            ended.set()
        outcome.result()


class Day(ExitStack):
    """Without kills, any error of a call is a failure. With kills, calls are repeated, so jobs can exist twice."""

    def __init__(self, library: Library, store: Redis | Raftmap, size: Size, folder: Path, *, kills: bool) -> None:
        super().__init__()
        wait_for_primary(store.ports)
        self._library, self._store, self._size, self._folder, self._has_kills = library, store, size, folder, kills
        self._variables = os.environ | {"SENTINELS": ",".join(map(str, store.ports)), "LEDGER": str(folder / "ledger")}
        if kills:
            self._variables["LOST_SECONDS"] = str(LOST_SECONDS)
        self._client = sentinels(store.ports).master_for("mymaster")
        self._ledger = self.enter_context(closing(Ledger(folder / "ledger", size.slow_seconds)))
        self._producer, self._second_producer = (
            self.enter_context(closing(Producer(library, self._variables, folder / "producers.log"))) for _ in range(2)
        )
        self._workers: list[Worker] = []
        self._phase = Phase("start")
        #: Acknowledged jobs that have yet to succeed.
        self._owed: list[Job] = []
        self._fragile: list[Job] = []
        self._restarts = 0

    def run(self) -> Iterator[Phase]:
        size, library = self._size, self._library
        self._call("count")
        yield self._measure("backlog", lambda: self._add("add", Kind.ORDINARY, size.backlog))
        yield self._measure("schedule", lambda: self._add("schedule", Kind.DUE, size.due))
        self._start_workers()
        yield self._measure("work", self._wait_for_jobs)
        yield self._measure("bulk add", self._add_in_outage)
        yield self._measure("retry all", self._retry_all, may_kill=not library.retries_all_in_two_steps)
        yield self._measure("fail more", self._add_in_outage, may_kill=False)
        yield self._measure("clean", self._clean)
        yield self._measure("refill", lambda: self._add("add_passing", Kind.SLOW, size.drained), is_counted=False)
        yield self._measure("drain", self._drain)
        if library.awaits_results:
            yield self._measure("result", self._await_result, may_kill=False, is_counted=False)

    def _add(self, call: str, kind: Kind, count: int) -> None:
        jobs = self._ledger.create(kind, count)
        for first in range(0, count, BATCH):
            self._call(call, jobs[first : first + BATCH])
        self._owed += jobs

    def _start_workers(self) -> None:
        for _ in range(self._size.workers):
            worker = Worker(self._library, self._variables, self._folder / "workers.log")
            self._workers.append(self.enter_context(closing(worker)))
        for _ in self._while(lambda: "" if self._ledger.runs else "no job has run"):
            pass

    def _add_in_outage(self) -> None:
        self._ledger.has_outage = True
        self._fragile = self._ledger.create(Kind.FRAGILE, self._size.bulk)
        with meanwhile(self._add_passing_jobs):
            self._call("add_fragile", self._fragile)
        self._wait_for_jobs(failed=len(self._fragile))

    def _retry_all(self) -> None:
        self._ledger.has_outage = False
        self._owed += self._fragile
        with meanwhile(self._add_passing_jobs):
            self._call("retry_all")
        # A job without retries fails again if a kill interrupts it.
        for seconds in self._while(self._missing_jobs):
            if self._has_kills and seconds > LOST_SECONDS:
                self._call("retry_all")
        self._wait_for_jobs()

    def _clean(self) -> None:
        with meanwhile(self._add_passing_jobs):
            self._call("clean")
        self._wait_for_jobs()

    def _drain(self) -> None:
        # The running jobs end now, so that their workers fetch during the drain.
        self._ledger.hurry.set()
        self._ledger.hurry.clear()
        self._call("drain")
        self._ledger.hurry.set()
        drained, self._owed = self._owed, []
        self._wait_for_jobs()
        if all(job.runs for job in drained):
            raise Failure("the workers have run all jobs that were to be drained")

    def _await_result(self) -> None:
        self._call("await_result", self._ledger.create(Kind.PASSING, 1))

    def _add_passing_jobs(self, ended: threading.Event) -> None:
        while not ended.is_set():
            jobs = self._ledger.create(Kind.PASSING, 1)
            self._call("add_passing", jobs, self._second_producer)
            self._owed += jobs
            ended.wait(0.1)

    def _wait_for_jobs(self, failed: int = 0) -> None:
        """Waits until each acknowledged job has run, and the library has recorded that."""
        for _ in self._while(lambda: self._missing_jobs() or self._unsettled_counts(failed)):
            pass

    def _missing_jobs(self) -> str:
        self._owed = [job for job in self._owed if not job.has_succeeded]
        return f"{len(self._owed)} acknowledged jobs are missing, such as {self._owed[0]}" if self._owed else ""

    def _unsettled_counts(self, failed: int) -> str:
        counts = self._call("count")
        # After a kill, a job that has run can count as active for minutes.
        states = ["waiting", "scheduled"] if self._has_kills else ["waiting", "scheduled", "active"]
        is_settled = not any(map(counts.get, states)) and counts["failed"] >= failed
        return "" if is_settled else f"the library still counts {counts}"

    def _while(self, problem: Callable[[], str]) -> Iterator[float]:
        """Waits until there is no problem. Yields the seconds since it changed or a job ran for the first time."""
        last, since = ("", 0), 0.0
        while current := problem():
            # The missing jobs may wait behind thousands that fail.
            if (progress := (current, self._ledger.begun)) != last:
                last, since = progress, time.monotonic()
            seconds = time.monotonic() - since
            if seconds > (RECOVERY_SECONDS if self._has_kills else 2 * PATIENCE):
                raise Failure(f"{current}, after {seconds:.0f} s without progress; {self._call('count')}")
            if self._ledger.damaged:
                raise Failure(f"a worker has received a damaged job: {self._ledger.damaged[0]!r}")
            if self._has_kills and (lock := self._library.recovery_lock):
                with suppress(RedisError):
                    self._client.expire(lock, LOST_SECONDS, lt=True)
            yield seconds
            if interrupted.wait(0.2 if seconds < 2 else 1):
                raise Failure(f"interrupted while {current}")

    def _call(self, name: str, jobs: Sequence[Job] = (), producer: Producer | None = None) -> Counts:
        return self._despite_kills(lambda: (producer or self._producer).call(name, jobs))

    def _despite_kills(self, call: Callable[[], T]) -> T:
        deadline = time.monotonic() + RECOVERY_SECONDS
        while not interrupted.is_set():
            try:
                return call()
            except CallFailed, RedisError:
                if not self._has_kills or time.monotonic() > deadline:
                    raise
                time.sleep(0.1)
        raise Failure("interrupted")

    def _measure(self, name: str, act: Callable[[], None], *, may_kill: bool = True, is_counted: bool = True) -> Phase:
        self._phase = phase = Phase(name)
        with meanwhile(self._write_unrelated_key), meanwhile(self._supervise_workers), ExitStack() as stack:
            if self._has_kills and may_kill and name not in self._size.phases_without_kills:
                stack.enter_context(meanwhile(self._kill_leaders))
            began = time.monotonic()
            try:
                act()
            except Failure as failure:
                raise Failure(f"{name}: {failure}") from failure
            phase.seconds = time.monotonic() - began
        if is_counted:
            phase.counts = self._counts()
        phase.peak_mib = self._store.peak_mib()
        return phase

    def _counts(self) -> Counts:
        counts = self._call("count")
        if pattern := self._library.job_keys:
            counts["keys"] = self._despite_kills(lambda: len(set(self._client.scan_iter(pattern, 1000))))
        counts["runs"] = sum(self._ledger.runs[kind] for kind in (Kind.ORDINARY, Kind.DUE, Kind.FRAGILE))
        counts["restarts of workers"] = self._restarts
        return {name: count for name, count in counts.items() if count}

    def _write_unrelated_key(self, ended: threading.Event) -> None:
        while not ended.is_set():
            began = time.monotonic()
            self._despite_kills(lambda: self._client.incr("unrelated"))
            self._phase.longest_wait = max(self._phase.longest_wait, time.monotonic() - began)
            ended.wait(0.2)

    def _supervise_workers(self, ended: threading.Event) -> None:
        while not ended.wait(0.2):
            self._restarts += sum(worker.restart_if_exited() for worker in self._workers)

    def _kill_leaders(self, ended: threading.Event) -> None:
        assert isinstance(self._store, Raftmap)
        for pause in self._size.kill_pauses:
            if ended.wait(random.uniform(0, pause)):
                return
            self._store.kill_leader()
            self._phase.kills += 1
