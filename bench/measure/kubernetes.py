"""The calls of a Kubernetes API server, and what a failure costs them."""

import json
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from statistics import median
from typing import Any

from .commands import Failure, Word, run, timed
from .scale import Figures, Scale
from .stores import Store


def step(store: Store, *options: Word) -> Any:
    return json.loads(run(store.raftmap, "bench", "--json", "--endpoints", store.endpoints(), "--kubernetes", *options))


def events_of(report: Any) -> Any:
    if report["updates"]["failed"]:
        raise Failure(f"updates have failed: {report}")
    return report["events"]


def pause_ms(store: Store, fault: Callable[[int], None]) -> float:
    """The longest pause of writes around a fault of the leader, which is then started again."""
    leader = store.leader()
    with ThreadPoolExecutor() as pool:
        writes = pool.submit(step, store, "pause", "--seconds", 3)
        time.sleep(1)
        fault(leader)
        if writes.done():
            raise Failure(f"the fault came after the writes: {writes.result()}")
        pause: float = writes.result()["pause_us"] / 1000
    if leader in store.servers:
        store.kill(leader)
    store.start()
    # Each server answers a linearizable read, and so has caught up.
    store.etcdctl("endpoint", "health", "--dial-timeout", "120s")
    return pause


def kubernetes(store: Store, scale: Scale) -> Figures:
    pods, watches = 100_000 // scale.divisor, 10_000 // scale.divisor
    objects: list[Word] = ["--pods", pods, "--nodes", watches, "--namespaces", watches, "--pod-bytes", 4096]
    figures = {"creates": step(store, "create", *objects, "--clients", 256)["creates"]["per_second"]}

    listed = step(store, "list", "--lists", 1)
    if listed["pods"] != pods:
        raise Failure(f"a list has {listed['pods']} of {pods} pods")
    figures["list"] = listed["lists"]["p50_us"] / 1e6

    update: list[Word] = ["update", *objects, "--seconds", 2 * scale.seconds]
    events = events_of(step(store, *update, "--clients", 1000, "--updates", 1000))
    # On a slow machine, a store may fall behind. Its latencies are then those of a queue, which this row shows.
    figures["paced-updates"] = events["per_second"]
    figures |= {"event-p50": events["p50_us"] / 1000, "event-p99": events["p99_us"] / 1000}
    with ThreadPoolExecutor() as pool:
        updates, figures["watch-memory"] = pool.submit(step, store, *update, "--clients", 256), 0
        while wait([updates], timeout=1).not_done:
            figures["watch-memory"] = max(figures["watch-memory"], store.memory_mib())
        figures["updates"] = events_of(updates.result())["per_second"]

    def median_pause_ms(fault: Callable[[int], None]) -> float:
        return median(pause_ms(store, fault) for _ in range(scale.faults))

    figures["leader-killed"] = median_pause_ms(store.kill)
    figures["leader-paused"] = median_pause_ms(lambda leader: store.servers[leader].pause())
    figures["delete"] = timed(lambda: store.etcdctl("del", "--prefix", "/registry/pods/"))
    return figures
