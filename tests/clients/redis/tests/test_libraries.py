"""What applications do with Redis, by the libraries that they do it with, while the leader is killed."""

from __future__ import annotations

import threading
from collections.abc import Callable
from importlib import import_module
from typing import Any

import django
from django.conf import settings
from django.core.cache import caches
from ports import address, connect
from servers import PATIENCE, Servers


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


def test_a_lock_excludes(servers: Servers) -> None:
    """What it guards is read and written in two steps: with two owners, a sum would be lost."""
    leader = servers.leader()
    followers = [id for id in (1, 2, 3) if id != leader]
    begun = threading.Barrier(5)

    def add(number: int) -> None:
        redis = connect(servers, followers[number % 2])
        for step in range(25):
            with redis.lock("lock", timeout=PATIENCE, sleep=0.005):
                redis.set("sum", int(redis.get("sum") or 0) + 1)
            if step == 5:
                begun.wait(PATIENCE)

    join = in_threads(4, add)
    begun.wait(PATIENCE)
    servers.kill(leader)
    join()
    assert connect(servers, followers[0]).get("sum") == "100"


def test_django_keeps_its_sessions(servers: Servers) -> None:
    leader = servers.leader()
    locations = [f"redis://{host}:{port}" for host, port in (address(servers, id) for id in (1, 2, 3) if id != leader)]
    backend: dict[str, Any] = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": locations[0]}
    engine = "django.contrib.sessions.backends.cache"
    settings.configure(CACHES={"default": backend}, SESSION_ENGINE=engine, SECRET_KEY="of a test")
    django.setup()
    cache = caches["default"]
    cache.set("visits", 1, timeout=PATIENCE)
    session = import_module(engine).SessionStore()
    session["user"] = 7
    session.save()
    servers.kill(leader)
    assert import_module(engine).SessionStore(session_key=session.session_key)["user"] == 7
    assert cache.incr("visits", 4) == 5
    assert cache.get_many(["visits", "other"]) == {"visits": 5}
    session.flush()
    assert cache.get("visits") == 5
