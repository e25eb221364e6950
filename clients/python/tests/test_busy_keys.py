"""The updates of one key share their reads and commits."""

import asyncio
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from functools import partial
from typing import Any

import pytest
from fakes import DELAY, LOST, SILENT, failure
from mock_server import MockServer
from servers import PATIENCE, Servers, until

from raftmap import AsyncClient, AsyncTypedMap, Client, NotApplied, OutcomeUnknown

FOUND: Any = {"revision": "3", "results": [{"entry": {"key": "YQ==", "value": "MQ==", "revision": "3"}}]}
WRITTEN = {"revision": "5", "succeeded": True}


@pytest.fixture
def raw(servers: Servers) -> Iterator[Client]:
    with Client(servers.endpoints, certs=servers.certs, timeout=PATIENCE, map="busy") as client:
        yield client
        client.clear()


def with_tasks(servers: Servers, main: Callable[[AsyncTypedMap[str, Any]], Awaitable[Any]]) -> Any:
    async def connected() -> Any:
        async with AsyncClient(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
            return await main(client.typed("busy", str, Any))

    return asyncio.run(connected())


def with_mock(server: MockServer, main: Callable[[AsyncTypedMap[str, int]], Awaitable[Any]], timeout: float) -> Any:
    async def connected() -> Any:
        async with AsyncClient(server.address, timeout=timeout) as client:
            return await main(client.typed("busy", str, int))

    with server:
        return asyncio.run(connected())


def queued(client: Client) -> int:
    return sum(len(batch._waiting) for batch in list(client._core.key_queues.open_batches.values()))


def test_many_tasks_need_few_commits_and_run_in_order_with_their_own_context() -> None:
    caller: ContextVar[int] = ContextVar("caller")

    async def call(stock: Any, number: int) -> Any:
        caller.set(number)
        return await stock.update("a", lambda _: caller.get() + 2)

    server = MockServer(Get=FOUND, Txn=WRITTEN)
    results = with_mock(server, lambda stock: asyncio.gather(*(call(stock, n) for n in range(2000))), PATIENCE)
    assert results == list(range(2, 2002))
    assert 2 <= len(server.requests_of("Txn")) == len(server.requests_of("Get")) < 100


def test_a_caller_fails_alone(servers: Servers, raw: Client) -> None:
    functions = [lambda text: text + "a", lambda _: 1 / 0, lambda _: {1}, lambda text: text + "x" * 2**20]
    functions += [lambda text: text + "b"]

    async def main(log: Any) -> Any:
        return await asyncio.gather(*(log.update("a", each, default="") for each in functions), return_exceptions=True)

    first, *errors, last = with_tasks(servers, main)
    assert (first, list(map(type, errors)), last) == ("a", [ZeroDivisionError, TypeError, NotApplied], "ab")
    assert raw.get("a").value == b'"ab"'


def test_a_cancelled_caller_is_not_applied_and_fails_nobody(servers: Servers, raw: Client) -> None:
    async def main(log: Any) -> Any:
        def append(number: int, found: list[int]) -> list[int]:
            if number == 2:
                # Its function has run, so it may be applied.
                calls[1].cancel()
            return [*found, number]

        calls = [asyncio.ensure_future(log.update("a", partial(append, n), default=[])) for n in range(5)]
        await asyncio.sleep(0)
        calls[0].cancel()
        calls[3].cancel()
        await asyncio.wait(calls)
        return calls[2].result(), calls[4].result()

    assert with_tasks(servers, main) == ([1, 2], [1, 2, 4])


def test_after_a_conflict_all_run_again_and_the_last_ttl_wins(servers: Servers, raw: Client) -> None:
    def interfere(count: int) -> int:
        if not raw.get("a"):
            raw.put("a", "100")
        return count + 1

    async def main(hits: Any) -> Any:
        calls = [hits.update("a", lambda count: 1000 // count, default=0, ttl=10)]
        calls += [hits.update("a", interfere, default=0, ttl=ttl) for ttl in (5000, None)]
        calls += [hits.update("a", lambda _: 1 / 0, ttl=10)]
        return (await asyncio.gather(*calls, return_exceptions=True))[:3], await hits.ttl("a") > 4000

    assert with_tasks(servers, main) == ([10, 11, 12], True)


def test_a_caller_that_comes_during_the_read_sees_no_older_value() -> None:
    newer = {"revision": "4", "results": [{"entry": {"key": "YQ==", "value": "Mg==", "revision": "4"}}]}
    responses = iter([{**FOUND, DELAY: 0.3}])
    server = MockServer(Get=lambda _: next(responses, newer))

    async def main(stock: Any) -> Any:
        first = asyncio.ensure_future(stock.update("a", abs))
        while not server.requests_of("Get"):
            await asyncio.sleep(0.001)
        return (await asyncio.gather(first, stock.update("a", abs)))[1]

    assert with_mock(server, main, PATIENCE) == 2


def test_all_callers_of_a_commit_learn_that_its_outcome_is_unknown() -> None:
    responses = iter([LOST])
    server = MockServer(Get=FOUND, Txn=lambda _: next(responses, failure("SESSION_UNKNOWN")))

    async def main(stock: Any) -> Any:
        return await asyncio.gather(*(stock.update("a", lambda n: n + 1) for _ in range(3)), return_exceptions=True)

    errors = with_mock(server, main, PATIENCE)
    assert ({type(error) for error in errors}, len(set(map(id, errors)))) == ({OutcomeUnknown}, 3)


def test_the_timeout_includes_the_wait() -> None:
    server = MockServer(Get=FOUND, Txn=SILENT)

    async def main(stock: Any) -> Any:
        def slow(count: int) -> int:
            time.sleep(0.06)
            return count + 1

        # Each commit has room for one of these, and takes the whole timeout.
        return await asyncio.gather(*(stock.update("a", slow) for _ in range(50)), return_exceptions=True)

    errors = with_mock(server, main, 1)
    assert {type(error) for error in errors[1:]} == {NotApplied}
    assert "behind other updates of the key 'a'" in errors[-1].reason
    assert len({txn["session"]["sequence"] for txn in server.requests_of("Txn")}) <= 2


def test_threads_share_a_commit_and_each_runs_its_own_function(raw: Client) -> None:
    log, may_end = raw.typed("busy", str, list[int]), threading.Event()

    def call(number: int) -> bool:
        thread = threading.get_ident()

        def append(found: list[int]) -> list[int]:
            assert threading.get_ident() == thread
            if number == 3:
                raise KeyboardInterrupt
            return [*found, number // (number != 5)]

        return log.update("a", append, default=[])[-1] == number

    with ThreadPoolExecutor(21) as threads, raw.watch() as watch:
        next(watch)
        threads.submit(log.transact, ["a"], lambda _: may_end.wait(PATIENCE))
        until("the queue", lambda: raw._core.key_queues._queues)
        calls = []
        for number in range(20):
            calls.append(threads.submit(call, number))
            until("the caller", lambda: queued(raw) == len(calls))
        may_end.set()
        errors = {number: type(each.exception()) for number, each in enumerate(calls) if each.exception()}
        assert errors == {3: KeyboardInterrupt, 5: ZeroDivisionError}
        assert log["a"] == [number for number in range(20) if number not in errors]
        revisions: list[int] = []
        while raw.get("a").revision not in revisions:
            revisions += [change.revision for change in next(watch).changes]
    assert len(revisions) < 10
    until("the end of the queue", lambda: not raw._core.key_queues._queues)


def test_a_thread_whose_function_hangs_does_not_hold_back_those_before_it(servers: Servers, raw: Client) -> None:
    may_begin, may_end = threading.Event(), threading.Event()
    with Client(servers.endpoints, certs=servers.certs, timeout=6) as client, ThreadPoolExecutor(3) as threads:
        hits = client.typed("busy", str, int)
        hits["a"] = 0
        threads.submit(hits.transact, ["a"], lambda _: may_begin.wait(PATIENCE))
        until("the queue", lambda: client._core.key_queues._queues)
        fast = threads.submit(hits.update, "a", lambda count: count + 1)
        until("the first caller", lambda: queued(client) == 1)
        slow = threads.submit(hits.update, "a", lambda count: may_end.wait(PATIENCE) and count + 10)
        until("the second caller", lambda: queued(client) == 2)
        may_begin.set()
        assert fast.result() == 1
        may_end.set()
        assert slow.result() == hits["a"] == 11
