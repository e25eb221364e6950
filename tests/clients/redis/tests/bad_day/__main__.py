"""Runs unmodified job libraries through a bad day.

The mode `compare` runs the day on Redis and on three raftmap servers, and compares the counts after each phase.
The mode `balance` does the same, but each connection of the library leads to a random server.
The mode `kill` kills leaders, and waits until every acknowledged job has run.
In all, each raftmap server must stay below 1 GiB. `wait` is the longest wait of a client that writes another key.

RAFTMAP_BIN is the program (target/release/raftmap), REDIS_SERVER that of Redis (redis-server).
Sidekiq needs Debian's package ruby-sidekiq, and asynq needs Go.
"""

from __future__ import annotations

import argparse
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

from redis import RedisError
from servers import BINARY

from . import Failure
from .day import SIZES, Day, Phase, Size, interrupted
from .libraries import ASYNQ, JOBS, LIBRARIES
from .stores import REDIS, Balanced, Raftmap, Redis

MODES = ["kill", "compare", "balance"]
STORES: dict[str, Callable[[Path], Redis | Raftmap]] = {
    "redis": Redis,
    "compare": Raftmap,
    "balance": Balanced,
    "kill": Raftmap,
}
MEMORY_MIB_MAX = 1024


def report(library: str, run: str, text: str) -> None:
    print(f"{library:8}{run:8}{text}\n", end="", flush=True)


def run_day(library: str, run: str, size: Size, folder: Path) -> list[Phase]:
    """`run` is `redis`, or a mode."""
    folder /= run
    folder.mkdir()
    store = STORES[run](folder)
    phases = []
    with closing(store), Day(LIBRARIES[library], store, size, folder, kills=run == "kill") as day:
        for phase in day.run():
            times = f"{phase.seconds:6.1f} s  wait {phase.longest_wait:5.2f} s"
            counts = ", ".join(f"{count} {name}" for name, count in phase.counts.items())
            report(library, run, f"{phase.name:10}{times}  peak {phase.peak_mib:4} MiB  kills {phase.kills}  {counts}")
            phases.append(phase)
    return phases


def check(library: str, mode: str, size: Size, folder: Path) -> None:
    if mode == "kill":
        phases = run_day(library, "kill", size, folder)
        if not any(phase.kills for phase in phases if phase.name == "work"):
            raise Failure("no leader was killed while the workers ran the backlog")
    else:
        on_redis = run_day(library, "redis", size, folder)
        phases = run_day(library, mode, size, folder)
        for expected, phase in zip(on_redis, phases, strict=True):
            if phase.counts != expected.counts:
                raise Failure(f"{phase.name}: raftmap has {phase.counts}, but Redis has {expected.counts}")
    if phases[-1].peak_mib >= MEMORY_MIB_MAX:
        raise Failure(f"a server has used {phases[-1].peak_mib} MiB")


def passes(library: str, mode: str, size: Size) -> bool:
    if interrupted.is_set():
        return False
    folder = Path(tempfile.mkdtemp(prefix=f"bad-day-{library}-"))
    try:
        check(library, mode, size, folder)
    except (Failure, RedisError, AssertionError) as failure:
        report(library, mode, f"FAILED: {failure}; the logs are in {folder}")
        return False
    shutil.rmtree(folder)
    report(library, mode, "passed")
    return True


def main() -> int:
    parser = argparse.ArgumentParser("bad-day", description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    backlogs = ", ".join(f"{size.backlog:,}" for size in SIZES.values())
    parser.add_argument("--library", nargs="+", choices=LIBRARIES, default=list(LIBRARIES), help="default: all")
    parser.add_argument("--size", choices=SIZES, default="small", help=f"backlogs of {backlogs} jobs; default: small")
    parser.add_argument("--mode", nargs="+", choices=MODES, default=MODES[:2], help="default: kill compare")
    parser.add_argument("--parallel", type=int, default=1, metavar="COUNT", help="days that run at once; default: 1")
    chosen = parser.parse_args()

    needs = {"compare": REDIS, "balance": REDIS, "sidekiq": "sidekiq", "asynq": "go"}
    for program in [BINARY, *(needs[choice] for choice in chosen.library + chosen.mode if choice in needs)]:
        if not shutil.which(program):
            parser.error(f"{program} is missing: see --help")
    if "asynq" in chosen.library:
        subprocess.run(["go", "-C", JOBS / "asynq", "build", "-o", ASYNQ, "./day"], check=True)

    # Workers have their own process groups, so each day must stop them.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: interrupted.set())
    with ThreadPoolExecutor(chosen.parallel) as pool:
        days = [pool.submit(passes, name, mode, SIZES[chosen.size]) for mode in chosen.mode for name in chosen.library]
    passed = sum(day.result() for day in days)
    print(f"{passed} of {len(days)} passed")
    return 0 if passed == len(days) else 1


if __name__ == "__main__":
    sys.exit(main())
