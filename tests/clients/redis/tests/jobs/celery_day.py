"""Celery's producer and worker for the bad day. Celery keeps no failed jobs, so retry-all and clean use the results."""

from __future__ import annotations

import faulthandler
import os
import sys
from collections import Counter
from datetime import UTC, datetime, timedelta
from functools import cache

from celery import Celery, Signature, Task, bootsteps, group
from celery.exceptions import Reject

from .python_day import LOST_SECONDS, PORTS, JobFails, produce, result_of, run

URL = ";".join(f"sentinel://127.0.0.1:{port}" for port in PORTS)
QUEUES = ("celery", "later")
TIMEOUTS = {"visibility_timeout": LOST_SECONDS, "unacked_mutex_expire": LOST_SECONDS, "unacked_restore_throttle": 1}


class RequeuingTask(Task):
    """Celery gives up a job if it cannot send its retry, which a failover can cause despite the retry policy."""

    def retry(self, *args: object, **options: object) -> object:
        try:
            return super().retry(*args, **options)
        except Reject as error:
            raise Reject(error.reason, requeue=True) from error


class ShowHang(bootsteps.StartStopStep):
    """A worker that has crashed can fail to exit. Its log then shows whether it waits for the store."""

    def close(self, _worker: object) -> None:
        faulthandler.dump_traceback_later(120, file=2)  # Celery has replaced sys.stderr.


app = Celery(broker=URL, backend=URL, task_cls=RequeuingTask)
app.steps["worker"].add(ShowHang)
app.conf.update(
    broker_transport_options={"master_name": "mymaster", **(TIMEOUTS if LOST_SECONDS else {})},
    result_backend_transport_options={"master_name": "mymaster"},
    result_backend_always_retry=True,
    task_acks_late=True,
    task_publish_retry_policy={"max_retries": 120, "interval_max": 1},
    task_queues={name: {"exchange": name, "routing_key": name} for name in QUEUES},
)
ordinary = app.task(run, name="ordinary", autoretry_for=(JobFails,), default_retry_delay=1)
fragile = app.task(run, name="fragile", throws=(JobFails,))
passing = app.task(run, name="passing", ignore_result=True)
sent_fragile: list[Signature] = []


def add_fragile(jobs: list[str]) -> None:
    signatures = [fragile.s(text) for text in jobs]
    for signature in signatures:
        signature.freeze()
    sent_fragile.extend(signatures)
    group(signatures).delay()


@cache
def due(batch: int) -> datetime:
    """Late enough that workers fetch the jobs from their own queue, and hold them as unacknowledged."""
    return datetime.now(UTC) + timedelta(seconds=min(batch / 10, LOST_SECONDS or 100))


def schedule(jobs: list[str]) -> None:
    for text in jobs:
        ordinary.apply_async((text,), eta=due(len(jobs)), queue="later")


def retry_all() -> None:
    for signature in sent_fragile:
        if app.AsyncResult(signature.id).failed():
            signature.delay()


def result_keys() -> list[bytes]:
    return list(set(app.backend.client.scan_iter(app.backend.task_keyprefix + b"*", 1000)))


def clean() -> None:
    for key in result_keys():
        app.backend.forget(key.removeprefix(app.backend.task_keyprefix).decode())


def count() -> dict[str, int]:
    client = app.backend.client
    counts = {"waiting": sum(map(client.llen, QUEUES)), "active": client.hlen("unacked")}
    keys = result_keys()
    results = (result for first in range(0, len(keys), 1000) for result in client.mget(keys[first : first + 1000]))
    states = Counter(app.backend.decode(result)["status"] for result in results)
    return counts | {"failed": states["FAILURE"], "completed": states["SUCCESS"]}


def await_result(jobs: list[str]) -> None:
    assert ordinary.delay(jobs[0]).get(60) == result_of(jobs[0])


if sys.argv[1:] == ["work"]:
    app.worker_main(["worker", "--concurrency=4", "--prefetch-multiplier=2", f"--hostname={os.getpid()}"])
else:
    produce(
        add=lambda jobs: group([ordinary.s(text) for text in jobs]).delay(),
        add_fragile=add_fragile,
        add_passing=lambda jobs: [passing.delay(text) for text in jobs],
        schedule=schedule,
        retry_all=retry_all,
        clean=clean,
        drain=app.control.purge,
        count=count,
        await_result=await_result,
    )
