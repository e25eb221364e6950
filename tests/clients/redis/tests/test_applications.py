"""Applications that know one address take three servers behind a balancer for one Redis.

Each has a program in `applications`, whose argument is HOST:PORT. For each line of its input, it runs the step of that
name, and prints `ok` if the results are right. With `test --all`, the same steps also run on a real Redis.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from balancer import Balancer
from ports import RedisServers
from redis import Redis
from redis_server import REDIS, redis_server
from servers import PATIENCE, until

SOURCES = Path(__file__).parent / "applications"
#: Where `tests/clients/redis/test` has put the Java and Go programs.
COMPILED = os.environ["COMPILED"]
RUNS_ALL = bool(os.environ.get("ALL_LIBRARIES"))
#: These programs end before the optimizing compiler would pay off.
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{COMPILED}/classes:{SOURCES.parents[1]}/.jars/*"]


class Store:
    """Three servers, or one Redis, behind a balancer."""

    def __init__(self, kind: str, folder: Path, stack: ExitStack) -> None:
        self._stack = stack
        self._servers = RedisServers(folder / "servers") if kind == "raftmap" else None
        if self._servers:
            stack.callback(self._servers.stop)
            self._servers.leader()
        self._ports = self._servers.ports if self._servers else [stack.enter_context(redis_server(folder))]
        self._balancer = stack.enter_context(closing(Balancer(self._ports)))

    def start(self, *command: str | Path) -> Callable[..., None]:
        """Starts an application, and gives what runs its steps."""
        arguments = [*command, f"127.0.0.1:{self._balancer.port}"]
        process = subprocess.Popen(arguments, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1)
        self._stack.enter_context(process)
        self._stack.callback(process.kill)

        def run(*steps: str) -> None:
            assert process.stdin
            assert process.stdout
            for step in steps:
                process.stdin.write(f"{step}\n")
                outcome = process.stdout.readline().rstrip() or "the program has exited"
                assert outcome == "ok", f"{step}: {outcome}"

        return run

    def restart_in_turn(self) -> None:
        """A rolling restart. Redis has none, so it only loses its connections."""
        if not self._servers:
            self._balancer.disconnect()
            return
        for id in (1, 2, 3):
            self._servers.kill(id, signal.SIGTERM)
            self._servers.start(id)
            self._servers.leader()

    def patterns(self) -> int:
        """The number of patterns that have subscribers."""
        with Redis("127.0.0.1", self._balancer.port, socket_timeout=PATIENCE) as redis:
            return int(redis.pubsub_numpat())


@pytest.fixture(params=["redis", "raftmap"] if RUNS_ALL and REDIS else ["raftmap"])
def store(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Store]:
    with ExitStack() as stack:
        yield Store(request.param, tmp_path, stack)


def test_redisson_works_before_and_after_a_rolling_restart(store: Store) -> None:
    run = store.start(*JAVA, "applications.RedissonApplication")
    steps = ("locks", "maps", "batches", "events")
    run("listen", *steps, "lock")
    patterns = store.patterns()
    store.restart_in_turn()
    until("Redisson to subscribe again", lambda: store.patterns() == patterns)
    run("unlock", *steps)


def test_spring_hears_of_its_sessions_and_objects_in_database_1(store: Store) -> None:
    store.start(*JAVA, "applications.SpringApplication")("logouts", "timeouts", "offers")


def test_cacheops_invalidates_results_while_they_expire(store: Store) -> None:
    store.start(sys.executable, "-u", SOURCES / "cached_rows.py")("save")


@pytest.mark.skipif(not RUNS_ALL, reason="needs --all")
def test_valkey_go_works_with_the_options_of_the_manual(store: Store) -> None:
    store.start(f"{COMPILED}/valkey-application")("several-keys", "cached-reads")
