"""Workers of Celery and RQ, at a follower, run every acknowledged job while the leader is killed."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from pathlib import Path

from jobs.tasks import celery_app
from kombu.exceptions import OperationalError
from ports import RedisServers, address
from redis import Redis, RedisError
from rq import Queue
from servers import PATIENCE, until

JOBS = 60


@contextmanager
def cluster_with_worker(folder: Path, arguments: str) -> Iterator[tuple[RedisServers, str, Callable[[], None]]]:
    """Yields the servers, the URL of a follower, and what restarts the worker if it has ended, as systemd would."""
    servers = RedisServers(folder / "servers", "--redis-receipts")
    url = "redis://{}:{}".format(*address(servers, servers.leader() % 3 + 1))
    (folder / "ran").touch()
    variables = {"JOBS_URL": url, "RQ_REDIS_URL": url, "JOBS_RAN": str(folder / "ran"), "C_FORCE_ROOT": "1"}
    workers: list[subprocess.Popen[bytes]] = []

    def supervise() -> None:
        if not workers or workers[-1].poll() is not None:
            command, here = [sys.executable, "-m", *arguments.split()], Path(__file__).parent
            workers.append(subprocess.Popen(command, cwd=here, env=os.environ | variables, start_new_session=True))

    try:
        yield servers, url, supervise
    finally:
        for worker in workers:
            with suppress(ProcessLookupError):
                os.killpg(worker.pid, signal.SIGKILL)
            worker.wait()
        servers.stop()


def run_all(folder: Path, servers: RedisServers, supervise: Callable[[], None], add: Callable[[int], object]) -> None:
    """Kills the leader while the worker is idle: both libraries can lose the job of a worker that stops."""

    def is_added(number: int) -> bool:
        with suppress(RedisError, OperationalError):
            return add(number) is not None
        return False

    def have_run(count: int) -> bool:
        supervise()
        return set(map(int, (folder / "ran").read_text().split())) == set(range(count))

    for number in range(JOBS):
        until("a job to be added", lambda number=number: is_added(number))
        if number == JOBS // 2:
            until("the first jobs", lambda: have_run(JOBS // 2 + 1))
            servers.kill(servers.leader())
    until("all jobs", lambda: have_run(JOBS))


def test_celery(tmp_path: Path) -> None:
    with cluster_with_worker(tmp_path, "celery -A jobs.tasks worker --concurrency 2") as (servers, url, supervise):
        app = celery_app(url)
        run_all(tmp_path, servers, supervise, lambda n: app.send_task("double", [n], countdown=None if n % 9 else 0.2))
        assert app.send_task("double", [4]).get(PATIENCE) == 8


def test_rq(tmp_path: Path) -> None:
    with cluster_with_worker(tmp_path, "rq.cli worker --with-scheduler") as (servers, url, supervise):
        queue = Queue(connection=Redis.from_url(url))
        queue.enqueue_in(timedelta(seconds=0.2), "jobs.tasks.double", 0)
        run_all(tmp_path, servers, supervise, lambda n: n == 0 or queue.enqueue("jobs.tasks.double", n))
        result = queue.enqueue("jobs.tasks.double", 4).latest_result(timeout=int(PATIENCE))
        assert result
        assert result.return_value == 8
