"""Starts and calls the program of a library, in `../jobs`.

SENTINELS has the ports of the store, LEDGER the socket that runs jobs. LOST_SECONDS, if set, shortens the time after
which the library recovers the job of a lost worker.

With the argument `work`, a program is a worker. Otherwise it is a producer: it reads a line `CALL COUNT` and the
arguments of that many jobs, one in each line. It prints a line of JSON: an object with counts, or an error as a string.

    add           adds jobs that have retries, and are kept when they are completed; in one call if the library has one
    add_fragile   the same without retries
    add_passing   the same with retries, but they are not kept
    schedule      like `add`, but the jobs are due together
    retry_all     queues all failed jobs again
    clean         removes all completed and failed jobs
    drain         removes all waiting jobs
    count         returns those of `waiting`, `scheduled`, `active`, `failed` and `completed` that the library knows
    await_result  adds a job, and checks its result
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from . import Failure
from .ledger import Job

JOBS = Path(__file__).parents[1] / "jobs"
TARGET = Path(__file__).parents[5] / "target"
ASYNQ = TARGET / "asynq-day"
#: Celery and RQ clean with several round trips for each job.
CALL_SECONDS_MAX = 3600

Counts = dict[str, int]


@dataclass(frozen=True)
class Library:
    command: tuple[str | Path, ...]
    #: Matches the keys of single jobs.
    job_keys: str | None = None
    #: Delays the recovery of jobs if a kill leaves it behind. No setting shortens that.
    recovery_lock: str | None = None
    awaits_results: bool = False
    #: Its client removes each failed job, and then queues it. A lost reply loses that job.
    retries_all_in_two_steps: bool = False


LIBRARIES = {
    "bullmq": Library(("node", JOBS / "bullmq_day.js"), "bull:day:[0-9]*"),
    "sidekiq": Library(("ruby", JOBS / "sidekiq_day.rb"), retries_all_in_two_steps=True),
    "celery": Library((sys.executable, "-m", "jobs.celery_day"), awaits_results=True),
    "rq": Library(
        (sys.executable, "-m", "jobs.rq_day"),
        "rq:job:*",
        recovery_lock="rq:clean_registries:default",
        awaits_results=True,
        retries_all_in_two_steps=True,
    ),
    "asynq": Library((ASYNQ,), "asynq:{default}:t:*"),
}


class CallFailed(Failure):
    """The library has returned an error."""


def kill_group(process: subprocess.Popen[bytes]) -> None:
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


class Worker:
    def __init__(self, library: Library, variables: dict[str, str], log: Path) -> None:
        self._command, self._variables, self._log = (*library.command, "work"), variables, log
        self._start()

    def _start(self) -> None:
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(
                self._command, env=self._variables, stdout=log, stderr=log, start_new_session=True
            )

    def restart_if_exited(self) -> bool:
        if self._process.poll() is None:
            return False
        self.close()
        self._start()
        return True

    def close(self) -> None:
        kill_group(self._process)


class Producer:
    def __init__(self, library: Library, variables: dict[str, str], log: Path) -> None:
        with log.open("ab") as errors:
            self._process = subprocess.Popen(
                library.command, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors
            )

    def call(self, name: str, jobs: Sequence[Job] = ()) -> Counts:
        assert self._process.stdin
        assert self._process.stdout
        deadline = threading.Timer(CALL_SECONDS_MAX, self._process.kill)
        deadline.daemon = True
        deadline.start()
        with suppress(BrokenPipeError):
            self._process.stdin.write(f"{name} {len(jobs)}\n".encode())
            self._process.stdin.writelines(job.line() for job in jobs)
            self._process.stdin.flush()
        line = self._process.stdout.readline()
        deadline.cancel()
        if not line:
            raise Failure(f"{name}: the producer has exited, or has not responded for {CALL_SECONDS_MAX} s")
        reply: Counts | str = json.loads(line)
        if isinstance(reply, str):
            raise CallFailed(f"{name}: {reply[-400:]}")
        return reply

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
