"""For bench/all: `gets.py raftmap|redis ENDPOINTS CALLERS SECONDS` reads random keys, and prints the rate.

One caller uses the blocking client. More are tasks that share an asyncio client.
"""

import asyncio
import random
import sys
import time
from collections.abc import Awaitable, Callable

import raftmap
import redis
import redis.asyncio

STORE, ENDPOINTS, CALLERS, SECONDS = sys.argv[1], sys.argv[2], int(sys.argv[3]), float(sys.argv[4])
KEYS = [f"library/{number}" for number in range(10_000)]
WARM_UP_SECONDS = SECONDS / 4


def fill() -> None:
    entries = dict.fromkeys(KEYS, "x" * 128)
    if STORE == "raftmap":
        with raftmap.Client(ENDPOINTS) as client:
            client.put_many(entries)
    else:
        redis.Redis.from_url(f"redis://{ENDPOINTS}").mset(entries)


def blocking(get: Callable[[str], object], seconds: float) -> float:
    began, count = time.monotonic(), 0
    while time.monotonic() < began + seconds:
        assert get(random.choice(KEYS))
        count += 1
    return count / (time.monotonic() - began)


async def concurrent(get: Callable[[str], Awaitable[object]], seconds: float) -> float:
    async def call() -> int:
        count = 0
        while time.monotonic() < began + seconds:
            assert await get(random.choice(KEYS))
            count += 1
        return count

    began = time.monotonic()
    return sum(await asyncio.gather(*(call() for _ in range(CALLERS)))) / (time.monotonic() - began)


def with_one_caller() -> float:
    with raftmap.Client(ENDPOINTS) if STORE == "raftmap" else redis.Redis.from_url(f"redis://{ENDPOINTS}") as client:
        blocking(client.get, WARM_UP_SECONDS)
        return blocking(client.get, SECONDS)


async def with_tasks() -> float:
    client = (
        raftmap.AsyncClient(ENDPOINTS) if STORE == "raftmap" else redis.asyncio.Redis.from_url(f"redis://{ENDPOINTS}")
    )
    async with client:
        await concurrent(client.get, WARM_UP_SECONDS)
        return await concurrent(client.get, SECONDS)


fill()
print(round(with_one_caller() if CALLERS == 1 else asyncio.run(with_tasks())))
