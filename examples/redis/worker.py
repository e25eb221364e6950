"""Workers finish a queue on the Redis port while servers fail. See README.md for how to run it."""

from __future__ import annotations

import argparse
import os
import time
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from redis import Redis, RedisError, Sentinel

WORKERS = 16


def persistently[T](call: Callable[[], T]) -> T:
    """Repeats a call until a server answers."""
    while True:
        try:
            return call()
        except RedisError:
            time.sleep(0.05)


def step(store: Redis, queue: str, own: str, pause: float) -> bool:
    """Runs one job. Returns whether there was one."""
    # A job stays in the worker's own list until it is done. So it is not lost if a reply is.
    job = store.lindex(own, 0) or store.blmove(queue, own, timeout=1)
    if job:
        time.sleep(pause)  # the work
        store.pipeline().sadd(f"{queue}:done", job).delete(own).execute()
    return bool(job)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=3000)
    parser.add_argument("--pause-ms", type=int, default=30)
    arguments = parser.parse_args()
    addresses = (address.rsplit(":", 1) for address in os.environ["REDIS_SERVERS"].split(","))
    store = Sentinel([(host, int(port)) for host, port in addresses], socket_timeout=5).master_for("mymaster")
    queue, count = f"jobs-{uuid.uuid4().hex[:8]}", arguments.count
    persistently(lambda: store.pipeline().delete(queue).rpush(queue, *range(count)).execute())

    def work(number: int) -> None:
        while persistently(lambda: step(store, queue, f"{queue}:{number}", arguments.pause_ms / 1000)):
            pass

    def done() -> int:
        return int(persistently(lambda: store.scard(f"{queue}:done")))

    with ThreadPoolExecutor(WORKERS) as pool:
        workers = [pool.submit(work, number) for number in range(WORKERS)]
        while not all(worker.done() for worker in workers):
            time.sleep(0.5)
            print(f"acked {done()} of {count}", flush=True)
    found = done()
    print(f"acked {count}, found {found}, lost {count - found}")
    raise SystemExit(found != count)


if __name__ == "__main__":
    main()
