"""Redis commands, busy keys and job queues."""

import csv
from collections.abc import Callable

from .commands import ROOT, TOOLS, Word, run
from .scale import Figures, Scale
from .stores import Raftmap, Store

JOBS = ROOT / "tests/clients/redis/tests/jobs"
OWN_KEY = ("eval", "redis.call('incr', KEYS[2]) return redis.call('incr', KEYS[1])", 2, "all", "user:__rand_int__")
UNDECLARED_KEY = ("eval", "return redis.call('incr', 'undeclared')", 0)
ZADD = ("zadd", "ranking", "__rand_int__", "member:__rand_int__")


def warm_up(store: Store, scale: Scale) -> None:
    store.bench("--pipeline", 16, "--warm-up-seconds", scale.warm_up, "--seconds", 1)


def commands(store: Store, scale: Scale) -> Figures:
    """A write waits until the replica has synced it, too."""
    warm_up(store, scale)
    figures: Figures = {}
    for call in ("put", "get"):
        for pipeline, value_bytes in ((1, 128), (16, 128), (1, 4096)):
            report = store.bench("--mix", call, "--pipeline", pipeline, "--value-bytes", value_bytes, *scale.next())
            figures[f"{call}-{pipeline}-of-{value_bytes}"] = report[f"{call}s"]["per_second"]
    return figures


def program(*words: Word) -> float:
    return float(run(*words, timeout=300).split()[-1])


def benchmark(address: str, count: int, *words: Word) -> Figures:
    """The columns of redis-benchmark's report."""
    host, port = address.split(":")
    report = run(TOOLS / "bin/redis-benchmark", "-h", host, "-p", port, "--csv", "-r", 1_000_000, "-n", count, *words)
    names, values = csv.reader(report.splitlines()[-2:])
    return dict(zip(names[1:], map(float, values[1:]), strict=True))


#: Each load takes an address and a number of jobs, and returns its rate. No client asks Redis to wait for a replica.
LOADS: dict[str, Callable[[str, int], float]] = {
    "bullmq": lambda at, jobs: program("node", JOBS / "bullmq.js", at, jobs, 1, 32),
    "bullmq-16": lambda at, jobs: program("node", JOBS / "bullmq.js", at, jobs, 16, 1),
    "sidekiq": lambda at, jobs: program(
        "env", f"JOBS={jobs}", f"REDIS_URL=redis://{at}", "sidekiq", "-c", 10, "-r", JOBS / "sidekiq.rb"
    ),
    "asynq": lambda at, jobs: program(TOOLS / "bin/asynq", at, jobs),
    "transaction": lambda at, jobs: program("node", JOBS / "transactions.js", at, 6 * jobs),
    "own-key": lambda at, jobs: benchmark(at, 10 * jobs, "-c", 64, *OWN_KEY)["rps"],
    "follower": lambda at, jobs: benchmark(at, 10 * jobs, "-c", 64, *OWN_KEY)["rps"],
    "undeclared-key": lambda at, jobs: benchmark(at, 10 * jobs, "-c", 64, *UNDECLARED_KEY)["rps"],
    "zadd": lambda at, jobs: benchmark(at, 60 * jobs, "-c", 4, "-P", 100, *ZADD)["rps"],
}


def queues(store: Store, scale: Scale) -> Figures:
    warm_up(store, scale)
    figures: Figures = {}
    for name, load in LOADS.items():
        # The replicas of Redis take no writes.
        server = (store.leader() + 1) % 3 if name == "follower" and isinstance(store, Raftmap) else store.leader()
        figures[name] = load(store.address(server), 5000 // scale.divisor)
    return figures
