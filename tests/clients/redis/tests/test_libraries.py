"""What applications do with Redis, by the libraries that they do it with, while the leader is killed."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import closing
from importlib import import_module
from typing import Any

import django
import pytest
from balancer import Balancer
from django.conf import settings
from django.core.cache import caches
from django.test import override_settings
from ports import RedisServers
from redis import Redis
from servers import PATIENCE, Servers


@pytest.fixture(params=["followers", "balancer"])
def ports(request: pytest.FixtureRequest, servers: RedisServers) -> Iterator[list[int]]:
    """Two ports whose connections outlive the leader. These libraries would report a broken one to the application."""
    leader = servers.leader()
    followers = [port for id, port in enumerate(servers.ports, 1) if id != leader]
    with closing(Balancer(followers)) as balancer:
        yield followers if request.param == "followers" else [balancer.port] * 2


def in_threads(count: int, work: Callable[[int], None]) -> Callable[[], None]:
    """Begins `count` threads, and gives what waits for them and fails if one of them did."""
    failures: list[Exception] = []

    def run(number: int) -> None:
        try:
            work(number)
        except Exception as failure:
            failures.append(failure)

    threads = [threading.Thread(target=run, args=(number,)) for number in range(count)]
    for thread in threads:
        thread.start()

    def join() -> None:
        for thread in threads:
            thread.join(PATIENCE)
        assert not failures, failures
        assert not any(thread.is_alive() for thread in threads)

    return join


def test_a_lock_excludes(servers: Servers, ports: list[int]) -> None:
    """What it guards is read and written in two steps: with two owners, a sum would be lost."""
    leader = servers.leader()
    begun = threading.Barrier(5)

    def add(number: int) -> None:
        redis = Redis("127.0.0.1", ports[number % 2], socket_timeout=PATIENCE)
        for step in range(25):
            with redis.lock("lock", timeout=PATIENCE, sleep=0.005):
                redis.set("sum", int(redis.get("sum") or 0) + 1)
            if step == 5:
                begun.wait(PATIENCE)

    join = in_threads(4, add)
    begun.wait(PATIENCE)
    servers.kill(leader)
    join()
    assert Redis("127.0.0.1", ports[0], socket_timeout=PATIENCE).get("sum") == b"100"


@pytest.fixture
def session_store(ports: list[int]) -> Iterator[Any]:
    """Django's class for sessions, which it keeps in its default cache."""
    if not settings.configured:
        settings.configure(SECRET_KEY="of a test")
        django.setup()
    backend = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": f"redis://127.0.0.1:{ports[0]}"}
    with override_settings(CACHES={"default": backend}):
        yield import_module("django.contrib.sessions.backends.cache").SessionStore


def test_django_keeps_its_sessions(servers: Servers, session_store: Any) -> None:
    leader = servers.leader()
    cache = caches["default"]
    cache.set("visits", 1, timeout=PATIENCE)
    session = session_store()
    session["user"] = 7
    session.save()
    servers.kill(leader)
    assert session_store(session_key=session.session_key)["user"] == 7
    assert cache.incr("visits", 4) == 5
    assert cache.get_many(["visits", "other"]) == {"visits": 5}
    session.flush()
    assert cache.get("visits") == 5
