"""Calls of `AsyncClient` that wait for admission."""

import asyncio
import time
from typing import Any

import pytest
from fakes import SILENT
from mock_server import MockServer
from servers import PATIENCE

from raftmap import AsyncClient
from raftmap._core.core import CALLS_MAX
from raftmap._core.key_queues import Ticket
from raftmap._runtime.event_loop import AsyncioAdmission


async def cancel(tasks: list[Any]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def respond_for(admission: AsyncioAdmission, seconds: float) -> None:
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        admission.responded()
        await asyncio.sleep(0)


def test_calls_that_wait_share_a_timer(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main(address: str) -> None:
        loop, timers = asyncio.get_running_loop(), []
        call_at = loop.call_at

        def counted(*args: Any, **options: Any) -> asyncio.TimerHandle:
            timers.append(call_at(*args, **options))
            return timers[-1]

        monkeypatch.setattr(loop, "call_at", counted)
        async with AsyncClient(address, timeout=PATIENCE) as client:
            calls = [asyncio.ensure_future(client.get("a")) for _ in range(2000)]
            await asyncio.sleep(0)
            started = len(timers)
            await cancel(calls)
        # One for each call that runs, and one for all that wait.
        assert started <= CALLS_MAX + 1

    with MockServer(Get=SILENT) as server:
        asyncio.run(main(server.address))


def test_calls_that_are_cancelled_as_they_start_return_their_places() -> None:
    async def main(address: str) -> None:
        async with AsyncClient(address, timeout=PATIENCE) as client:
            calls = [asyncio.ensure_future(client.put("a", "1")) for _ in range(2 * CALLS_MAX)]
            await asyncio.sleep(0)
            await cancel(calls)
            assert await client.put("a", "1") == 5

    with MockServer(Put={"revision": "5"}) as server:
        asyncio.run(main(server.address))


def test_calls_that_wait_are_not_checked_while_the_servers_respond() -> None:
    checks = []

    class Counted(float):
        def __radd__(self, other: float) -> float:
            checks.append(self)
            return other + float(self)

    async def main() -> None:
        admission = AsyncioAdmission(0)
        calls = [asyncio.ensure_future(admission.admit(timeout)) for timeout in (PATIENCE, Counted(2 * PATIENCE))]
        await respond_for(admission, 0.25)
        await cancel(calls)

    asyncio.run(main())
    assert not checks


def test_a_call_waits_beyond_its_timeout_until_the_servers_stop_responding() -> None:
    async def main() -> None:
        admission = AsyncioAdmission(0)
        brief, patient = (asyncio.ensure_future(admission.admit(timeout)) for timeout in (0.5, PATIENCE))
        await asyncio.sleep(0)
        # While the program is busy, it reads no response.
        time.sleep(0.6)
        await respond_for(admission, 0.6)
        assert not brief.done()
        assert await brief is False
        admission.leave()
        assert await patient is True

    asyncio.run(main())


def test_a_call_for_several_keys_is_not_passed_by_later_ones() -> None:
    async def main(address: str) -> None:
        async with AsyncClient(address, timeout=PATIENCE) as client:
            queues, order = client._open_core().key_queues, []

            async def call(keys: str) -> None:
                places = [("", key.encode()) for key in keys]
                ticket = Ticket(read=places, written=places)
                await queues.wait(ticket, PATIENCE)
                order.append(keys)
                await asyncio.sleep(0)
                queues.leave(ticket)

            await asyncio.gather(call("a"), call("ab"), call("b"))
        assert order == ["a", "ab", "b"]

    with MockServer() as server:
        asyncio.run(main(server.address))
