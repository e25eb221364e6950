"""Slow loops over a map, for `test_loops.py`. The argument is the address of a server."""

import asyncio
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from raftmap import AsyncClient, Client

ROWS, VALUE = 3000, "x" * 2000
client = Client(sys.argv[1], timeout=60)
rows = client.typed("rows", int, str)
for first in range(0, ROWS, 1000):
    rows.update(dict.fromkeys(range(first, first + 1000), VALUE))
# Longer than a server waits for a scan that is not paced (30 s), and for the response to its ping (40 s).
hurry_at = time.monotonic() + 45


def work(seconds: float) -> None:
    time.sleep(max(0, min(seconds, hurry_at - time.monotonic())))


def with_calls_in_the_body() -> list[str]:
    seen = []
    for key, value in rows.items():
        seen.append(value)
        if time.monotonic() < hurry_at:
            rows.update(key, str.lower)
            work(0.1)
    return seen


def with_one_long_pass() -> list[str]:
    with Client(sys.argv[1], timeout=60) as own:
        return [work(45 if key == 30 else 0) or value for key, value in own.typed("rows", int, str).items()]


async def with_a_blocked_event_loop() -> list[str]:
    async with AsyncClient(sys.argv[1], timeout=60) as own:
        return [work(0.5) or value async for value in own.typed("rows", int, str).values()]


with ThreadPoolExecutor(3) as threads:
    loops = [threads.submit(with_calls_in_the_body), threads.submit(with_one_long_pass)]
    loops.append(threads.submit(asyncio.run, with_a_blocked_event_loop()))
    work(25)
    rows[ROWS] = "later"
    assert [loop.result() == [VALUE] * ROWS for loop in loops] == [True] * 3
