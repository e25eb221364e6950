"""A program for `test_runtimes.py` that uses the client in a pool of interpreters."""

import asyncio
from concurrent.futures import InterpreterPoolExecutor

from raftmap import AsyncClient, Client


def job_that_closes_nothing() -> None:
    client = Client.from_environment()
    revision = client.put("pooled", "1")
    assert client.mirror("pooled").get("pooled")
    client.lock(f"pooled/{revision}", ttl=3600).acquire()

    async def main() -> None:
        async with AsyncClient.from_environment() as tasks:
            assert await tasks.get("pooled")

    asyncio.run(main())


if __name__ == "__main__":
    with InterpreterPoolExecutor(1) as pool:
        pool.submit(job_that_closes_nothing).result()
