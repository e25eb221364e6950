"""RQ's producer and worker for the bad day."""

from __future__ import annotations

import sys
from datetime import UTC, datetime
from functools import partial

import rq
from redis import Sentinel
from redis.backoff import ConstantBackoff, NoBackoff
from redis.retry import Retry

from .python_day import LOST_SECONDS, PORTS, produce, result_of, run

DAY_SECONDS = 86_400
RETRIES = rq.Retry(5, interval=1)

sentinels = Sentinel([("127.0.0.1", port) for port in PORTS], sentinel_kwargs={"retry": Retry(NoBackoff(), 0)})
connection = sentinels.master_for("mymaster", socket_timeout=500, retry=Retry(ConstantBackoff(0.5), 120))
queue = rq.Queue(connection=connection)


def add(jobs: list[str], retry: rq.Retry | None = RETRIES, result_ttl: int = DAY_SECONDS) -> None:
    queue.enqueue_many([queue.prepare_data(run, (text,), retry=retry, result_ttl=result_ttl) for text in jobs])


def schedule(jobs: list[str]) -> None:
    for text in jobs:
        queue.enqueue_at(datetime.now(UTC), run, text, retry=RETRIES, result_ttl=DAY_SECONDS)


def retry_all() -> None:
    """As `rq requeue --all` does."""
    for id in queue.failed_job_registry.get_job_ids():
        queue.failed_job_registry.requeue(id)


def clean() -> None:
    """RQ has no call for this."""
    for registry in (queue.finished_job_registry, queue.failed_job_registry):
        while ids := registry.get_job_ids(0, 999):
            with connection.pipeline() as pipeline:
                for job in filter(None, rq.job.Job.fetch_many(ids, connection)):
                    job.delete(pipeline, remove_from_queue=False)
                for id in ids:
                    registry.remove(id, pipeline)
                pipeline.execute()


def count() -> dict[str, int]:
    return {
        "scheduled": queue.scheduled_job_registry.count,
        "waiting": queue.count,
        "active": len(queue.intermediate_queue.get_job_ids()) + queue.started_job_registry.count,
        "failed": queue.failed_job_registry.count,
        "completed": queue.finished_job_registry.count,
    }


def await_result(jobs: list[str]) -> None:
    result = queue.enqueue(run, jobs[0]).latest_result(timeout=60)
    assert result
    assert result.return_value == result_of(jobs[0])


def work() -> None:
    timeouts = {"maintenance_interval": LOST_SECONDS, "worker_ttl": 15 + LOST_SECONDS} if LOST_SECONDS else {}
    # The default worker would spend most of the day forking.
    rq.SimpleWorker([queue], connection=connection, **timeouts).work(with_scheduler=True, logging_level="WARNING")


if __name__ == "__main__":
    if sys.argv[1:] == ["work"]:
        work()
    else:
        produce(
            add=add,
            add_fragile=partial(add, retry=None),
            add_passing=partial(add, result_ttl=0),
            schedule=schedule,
            retry_all=retry_all,
            clean=clean,
            drain=queue.empty,
            count=count,
            await_result=await_result,
        )
