"""A map of 2 GB."""

import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

from .commands import Word, timed
from .hosts import Server
from .keys import clients
from .scale import Figures, Scale
from .stores import Store


@contextmanager
def files_locked(store: Store) -> Iterator[None]:
    """Some virtual machines empty the page cache although memory is free."""
    locks = [
        Server(host, f"data/{n}.lock.log", ["bin/bench-tool", "lock", f"data/{n}"])
        for n, host in enumerate(store.hosts)
    ]
    try:
        yield
        # No failure: the row of disk reads shows whether it has mattered.
        if log := "".join(lock.last_words() for lock in locks):
            print(f"warning: the files were not locked in the page cache:{log}", file=sys.stderr)
    finally:
        for lock in locks:
            lock.kill()


def sampled[T](load: Callable[[], Any], probe: Callable[[], T]) -> tuple[Any, list[tuple[float, T]]]:
    """Returns the load's report, and the probe's values with their times: before, each second, and after."""
    samples = [(time.monotonic(), probe())]
    with ThreadPoolExecutor() as pool:
        report = pool.submit(load)
        while wait([report], timeout=1).not_done:
            samples.append((time.monotonic(), probe()))
    return report.result(), [*samples, (time.monotonic(), probe())]


def fill_and_get(store: Store, scale: Scale, options: list[Word]) -> Figures:
    """One command writes all keys and then reads them, so only its last seconds count for the disk reads."""
    report, samples = sampled(lambda: store.bench(*options, "--mix", "get", *scale.first()), store.disk_read_bytes)
    (began, _), (ended, read_bytes) = samples[0], samples[-1]
    rate = report["gets"]["per_second"]
    since, read_before = max(sample for sample in samples if sample[0] <= ended - scale.seconds)
    return {
        "large-fill": ended - began - scale.warm_up - scale.seconds,
        "large-gets": rate,
        "large-disk-reads": (read_bytes - read_before) / (ended - since) / rate,
    }


def large(store: Store, scale: Scale) -> Figures:
    options: list[Word] = [*clients(store, 256), "--keys", 2_000_000 // scale.divisor, "--value-bytes", 1024]
    with files_locked(store):
        # After the fill, raftmap needs about ten seconds to end its merges and to load its tables into the cache.
        figures = fill_and_get(store, replace(scale, warm_up=4 * scale.warm_up), options)
    figures["large-disk"] = store.disk_mib()
    # Long enough for the merges of raftmap, and the rewrites of Redis.
    puts = store.bench(*options, "--warm-up-seconds", 0, "--seconds", 10 * scale.seconds)["puts"]
    figures |= {"large-puts": puts["per_second"], "large-p99": puts["p99_us"] / 1000}
    figures["large-memory"] = store.memory_mib()
    store.kill()
    figures["large-restart"] = timed(store.start)
    return figures
