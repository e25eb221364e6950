"""A map of 2 GB."""

import time

from .commands import Word, timed
from .keys import clients
from .scale import Figures, Scale
from .stores import Store


def large(store: Store, scale: Scale) -> Figures:
    options: list[Word] = [*clients(store, 256), "--keys", 2_000_000 // scale.divisor, "--value-bytes", 1024]
    began = time.monotonic()
    # It writes all keys first.
    gets = store.bench(*options, "--mix", "get", "--warm-up-seconds", scale.warm_up, "--seconds", scale.seconds)["gets"]
    figures = {
        "large-fill": time.monotonic() - began - scale.warm_up - scale.seconds,
        "large-gets": gets["per_second"],
        "large-disk": store.disk_mib(),
    }
    # Long enough for the merges of raftmap, and the rewrites of Redis.
    puts = store.bench(*options, "--warm-up-seconds", 0, "--seconds", 10 * scale.seconds)["puts"]
    figures |= {"large-puts": puts["per_second"], "large-p99": puts["p99_us"] / 1000}
    figures["large-memory"] = store.memory_mib()
    store.kill()
    figures["large-restart"] = timed(store.start)
    return figures
