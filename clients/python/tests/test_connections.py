"""What many calls, watches and clients take of a server, which serves a limited number of connections."""

import asyncio
import signal
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from typing import Any

import pytest
from fakes import DELAY
from mock_server import MockServer
from servers import PATIENCE, Servers, until

from raftmap import AsyncClient, AsyncWatch, Changes, Client, NotApplied, absent, put
from raftmap._core import core
from raftmap._network import connection

#: A change, and then none for as long as a test takes.
PAGE: Any = {"through": "7", "reset": True}
LATE = {**PAGE, DELAY: 60}


async def _rest(watch: AsyncWatch) -> list[Changes]:
    return [changes async for changes in watch]


def first_page(request: Any) -> Any:
    return LATE if request["after"] != "0" else PAGE


def test_calls_and_watches_share_a_connection_which_closes_when_it_is_idle(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "IDLE_MAX", 0.5)

    async def main(address: str) -> None:
        async with AsyncClient(address, timeout=PATIENCE) as client:
            watches = [client.watch(f"device/{number}") for number in range(30)]
            assert len(await asyncio.gather(*(anext(watch) for watch in watches))) == 30
            waiting = [asyncio.ensure_future(_rest(watch)) for watch in watches]
            await asyncio.gather(*(client.put(f"visitor/{number}", "x") for number in range(300)))
            assert (server.open, server.accepted) == (1, 1)
            for watch in watches:
                await watch.close()
            assert await asyncio.gather(*waiting) == [[]] * 30
            end = time.monotonic() + PATIENCE
            while server.open and time.monotonic() < end:
                await asyncio.sleep(0.02)
            assert server.open == 0
            await client.put("later", "x")

    with MockServer(Put={"revision": "5"}, WatchPage=first_page) as server:
        asyncio.run(main(server.address))


def test_threads_share_a_connection_which_closes_when_it_is_idle(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "IDLE_MAX", 0.5)
    with MockServer(Put={"revision": "5"}) as server, Client(server.address, timeout=PATIENCE) as client:
        for _ in range(2):
            client.put("a", "1")
            assert server.open == 1
            until("the connection to be closed", lambda: server.open == 0)


def test_threads_with_short_lived_loops_share_an_async_client() -> None:
    """Flask and Django run each async view in a loop of its own."""
    client = AsyncClient("127.0.0.1:1")
    both = threading.Barrier(2)

    class Ended(asyncio.SelectorEventLoop):
        """Holds up a thread that finds it closed, until another one does so, too, if that is possible."""

        def is_closed(self) -> bool:
            if threading.current_thread() is not threading.main_thread():
                with suppress(threading.BrokenBarrierError):
                    both.wait(0.2)
            return super().is_closed()

    with closing(Ended()) as loop:
        loop.run_until_complete(client.get_many([]))
    with ThreadPoolExecutor(2) as threads:
        assert list(threads.map(lambda _: asyncio.run(client.get_many([])), range(2))) == [[], []]


def test_the_time_of_a_call_begins_when_it_is_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    """So many are started that the last one waits for longer than its time."""
    monkeypatch.setattr(core, "CALLS_MAX", 4)

    async def main(address: str) -> None:
        async with AsyncClient(address, timeout=3, attempt_timeout=3) as client:
            began = time.monotonic()
            assert set(await asyncio.gather(*(client.put("a", "1") for _ in range(80)))) == {5}
            assert time.monotonic() - began > 4

    with MockServer(Put={"revision": "5", DELAY: 0.2}) as server:
        asyncio.run(main(server.address))


def test_a_call_that_waits_for_admission_fails_when_no_server_responds() -> None:
    async def main(address: str) -> None:
        async with AsyncClient(address, timeout=PATIENCE) as client:
            others = [asyncio.ensure_future(client.get("a")) for _ in range(core.CALLS_MAX)]
            await asyncio.sleep(0)
            with pytest.raises(NotApplied, match=r"64 other calls .* no server responds to them; gave up after 0.1 s"):
                await client.get("a", timeout=0.1)
            for other in others:
                other.cancel()
            await asyncio.gather(*others, return_exceptions=True)

    with MockServer(Get="no response") as server:
        asyncio.run(main(server.address))


def test_what_asks_for_nothing_is_answered_without_a_server(kind: Any) -> None:
    with kind("127.0.0.1:1", timeout=0.01) as client:
        assert client.get_many([]) == []
        assert client.put_many({}) == client.put_many([]) == client.delete_many([]) == 0
        done = client.transact([], [])
        assert (done.succeeded, done.revision, done.results) == (True, 0, [])
        client.close()
        with pytest.raises(RuntimeError, match="closed"):
            client.get_many([])
    with pytest.raises(NotApplied), Client("127.0.0.1:1", timeout=0.01) as client:
        client.transact([absent("a")], [put("a", "1")])


def test_a_lone_caller_reads_its_responses_itself(monkeypatch: pytest.MonkeyPatch) -> None:
    readers, on_end = [], connection.Connection.on_end

    def noted(self: connection.Connection, stream: int) -> None:
        readers.append(threading.current_thread())
        on_end(self, stream)

    monkeypatch.setattr(connection.Connection, "on_end", noted)
    with MockServer(Put={"revision": "5"}) as server, Client(server.address, timeout=PATIENCE) as client:
        until("a response on this thread", lambda: client.put("a", "1") and readers[-1] is threading.current_thread())


def test_a_write_is_not_sent_on_a_connection_that_was_closed_while_idle(start: Callable[..., Servers]) -> None:
    servers = start(size=1, tls=False)
    with Client(servers.endpoints, timeout=PATIENCE) as client:
        client.put("a", "1")
        servers.kill(1)
        with pytest.raises(NotApplied):
            client.put("a", "2", timeout=0.1)


def test_a_caller_that_is_interrupted_leaves_the_client_usable() -> None:
    def interrupt(_: Any) -> Any:
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
        return {"results": [{}], DELAY: 0.2}

    with MockServer(Get=interrupt, Put={"revision": "5"}) as server, Client(server.address, timeout=PATIENCE) as client:
        before = signal.signal(signal.SIGINT, signal.default_int_handler)
        try:
            with pytest.raises(KeyboardInterrupt):
                client.get("a")
        finally:
            signal.signal(signal.SIGINT, before)
        assert client.put("a", "1") == 5
