"""The rules for the functions of updates and transactions: calls beside `tx`, the timeout, and locks."""

import asyncio
import itertools
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

import pytest
from servers import PATIENCE, Servers, until

from raftmap import AsyncClient, Client, NotApplied, TypedMap, outside_transaction, put

#: Each runs a function without arguments as that of a call.
CALLS: dict[str, Callable[..., Any]] = {
    "update": lambda client, stock, body: stock.update("own", lambda _: (body(), 1)[1]),
    "map.transact": lambda client, stock, body: stock.transact(["own"], lambda found: (body(), found.update(own=1))),
    "client.transact": lambda client, stock, body: client.transact(lambda tx: (body(), tx[stock].put("own", 1))),
    "lock.transact": lambda client, stock, body: under_lock(client, lambda tx: (body(), tx[stock].put("own", 1))),
}


def under_lock(client: Client, function: Callable[[Any], Any]) -> Any:
    with client.map("functions-locks").lock("lock", ttl=600) as lock:
        return lock.transact(function)


def connect(servers: Servers, kind: Any = Client, timeout: float = PATIENCE) -> Any:
    return kind(servers.endpoints, certs=servers.certs, timeout=timeout, map="functions")


@pytest.fixture
def other(servers: Servers) -> Iterator[Client]:
    with connect(servers) as client:
        client.put("a", "1")
        yield client
        client.clear()


@pytest.fixture
def client(servers: Servers, other: Client) -> Iterator[Client]:
    with connect(servers) as client:
        yield client


@pytest.fixture
def stock(client: Client) -> TypedMap[str, int]:
    return client.typed("functions", str, int)


def with_asyncio(servers: Servers, main: Callable[[Any, Any], Any], timeout: float = PATIENCE) -> Any:
    async def connected() -> Any:
        async with connect(servers, AsyncClient, timeout) as client:
            return await main(client, client.typed("functions", str, int))

    return asyncio.run(connected())


@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize(
    ("escape", "advice"),
    [
        (lambda client, stock: stock["a"], "tx[map].get"),
        (lambda client, stock: ("a", 1) in stock.items(), "tx[map].get"),
        (lambda client, stock: stock.get_many(["a"]), "tx[map].get_many"),
        (lambda client, stock: stock.put("a", 2), "tx[map].put"),
        (lambda client, stock: stock.update({"a": 2}), "tx[map].put"),
        (lambda client, stock: stock.update("a", abs), "tx[map].add"),
        (lambda client, stock: stock.transact(["a"], len), "pass its `tx` on"),
        (lambda client, stock: stock.pop("a"), "tx[map].pop"),
        (lambda client, stock: stock.popitem(), "tx[map].pop"),
        (lambda client, stock: stock.setdefault("a", 2), "tx[map].setdefault"),
        (lambda client, stock: stock.expire("a", 99), "tx[map].expire"),
        (lambda client, stock: stock.ttl("a"), "before the function"),
        (lambda client, stock: bool(stock), "tx[map].count"),
        (lambda client, stock: len(stock), "tx[map].count"),
        (lambda client, stock: list(stock.range()), "tx[map].range"),
        (lambda client, stock: stock.delete_range("a", "b"), "tx[map].delete_range"),
        (lambda client, stock: stock.clear(), "tx[map].delete_range"),
        (lambda client, stock: client.map("elsewhere").get("a"), "tx[map].get"),
        (lambda client, stock: client.put("a", "2"), "tx[map].put"),
        (lambda client, stock: client.scan()[0], "tx[map].range"),
        (lambda client, stock: next(iter(client.scan())), "tx[map].range"),
        (lambda client, stock: client.transact([], [put("a", "2")]), "pass its `tx` on"),
        (lambda client, stock: client.transact(lambda tx: tx[stock].put("a", 2)), "pass its `tx` on"),
        (lambda client, stock: client.lock("b").acquire().release(), "lock.transact"),
    ],
)
def test_a_call_beside_tx_fails_and_nothing_is_written(
    client: Client, stock: Any, call: str, escape: Any, advice: str
) -> None:
    with pytest.raises(RuntimeError, match=r"raftmap\.outside_transaction\(\)") as error:
        CALLS[call](client, stock, lambda: escape(client, stock))
    assert advice in str(error.value)
    assert dict(stock.range()) == {"a": 1}


@pytest.mark.parametrize("call", CALLS)
def test_what_is_meant_or_unrelated_is_not_refused(client: Client, stock: Any, other: Client, call: str) -> None:
    def body() -> None:
        with outside_transaction():
            stock["meant"], stock["x"], stock["y"] = len(stock), 0, 0
            assert (stock.pop("x"), stock.delete_range("y")) == (0, 1)
        other.put("other", "1")
        with ThreadPoolExecutor(1) as threads, stock.mirror() as mirror:
            threads.submit(stock.put, "thread", mirror["a"]).result()

    CALLS[call](client, stock, body)
    assert dict(stock.range()) == {"a": 1, "meant": 1, "other": 1, "own": 1, "thread": 1}


def test_the_explicit_form_covers_no_inner_function_and_allows_nothing_new(client: Client, stock: Any) -> None:
    def outer(tx: Any) -> None:
        with outside_transaction():
            with pytest.raises(RuntimeError, match="tx"):
                client.transact(lambda _: stock.get("b"))
            with pytest.raises(RuntimeError, match="from the function that updates it"):
                stock["a"] = sum(tx[stock].values(limit=1)) + 1

    client.transact(outer)
    assert stock["a"] == 1


def test_the_tasks_of_a_function_are_refused_only_while_it_runs(servers: Servers, client: Client) -> None:
    async def main(client: Any, stock: Any) -> None:
        is_running, is_over, later = asyncio.Event(), asyncio.Event(), []

        async def get_after(event: asyncio.Event) -> None:
            await event.wait()
            await stock.get("a")

        async def function(tx: Any) -> None:
            calls = [stock.get("a"), client.get("a"), stock.put("b", 1), anext(stock.keys()), stock.delete_range("a")]
            for error in await asyncio.gather(*calls, return_exceptions=True):
                assert "outside_transaction" in str(error)
            with outside_transaction():
                await asyncio.gather(stock.get("a"))
            later.append(asyncio.ensure_future(get_after(is_over)))
            is_running.set()
            await unrelated

        unrelated = asyncio.ensure_future(get_after(is_running))
        await client.transact(function)
        is_over.set()
        await later[0]
        assert [key async for key in stock] == ["a"]

    with_asyncio(servers, main)


def test_functions_whose_body_would_not_run_are_refused(client: Client, stock: Any) -> None:
    def generator(_: Any) -> Iterator[None]:
        yield

    async def later(_: Any) -> None:
        pass

    async def later_generator(_: Any) -> Any:
        yield

    with client.lock("lock") as lock:
        for call in (
            lambda f: stock.update("a", f),
            lambda f: stock.transact(["a"], f),
            client.transact,
            lock.transact,
        ):
            for function in (generator, later, later_generator):
                with pytest.raises(TypeError, match=r"must not be (async|a generator)"):
                    call(function)
        for misuse in (
            lambda: client.transact([], len),
            lambda: lock.transact([len]),
            lambda: stock.transact(len, len),
        ):
            with pytest.raises(TypeError, match=r"a list"):
                misuse()
    assert list(stock.transact(["a"], lambda found: (key for key in found))) == ["a"]


@pytest.mark.parametrize("call", CALLS)
def test_a_function_that_outlasts_the_timeout_writes_nothing(servers: Servers, stock: Any, call: str) -> None:
    with connect(servers, timeout=2) as client, pytest.raises(NotApplied, match=r"ran out of time.*after 2 s"):
        CALLS[call](client, client.typed("functions", str, int), lambda: time.sleep(2.1))
    assert "own" not in stock


def test_no_read_begins_after_the_timeout(client: Client, stock: Any) -> None:
    with pytest.raises(NotApplied, match="ran out of time"):
        client.transact(lambda tx: (time.sleep(0.2), tx[stock].get("a"), 1 / 0), timeout=0.1)


@pytest.mark.parametrize("swallows", [False, True])
def test_an_async_function_is_cancelled_at_the_timeout(servers: Servers, stock: Any, swallows: bool) -> None:
    async def main(client: Any, stock: Any) -> None:
        async def hang(tx: Any) -> None:
            tx[stock]["a"] = 2
            with suppress(*[asyncio.CancelledError] * swallows):
                await asyncio.sleep(PATIENCE)
                pytest.fail("the function was not cancelled")

        with pytest.raises(NotApplied, match="ran out of time"):
            await client.transact(hang, timeout=0.1)
        assert asyncio.current_task().cancelling() == 0

    with_asyncio(servers, main)
    assert stock["a"] == 1


@pytest.mark.parametrize("writes", [True, False])
@pytest.mark.parametrize("successor", [True, False])
def test_a_lost_lock_fails_its_transaction_at_once(
    client: Client, stock: Any, other: Client, writes: bool, successor: bool
) -> None:
    runs = itertools.count()

    def lose(tx: Any) -> None:
        next(runs)
        tx[stock]["a"] += writes
        other.put("lock", "next") if successor else other.delete("lock")

    with client.lock("lock", ttl=600) as lock:
        assert lock.transact(lambda tx: (tx[stock].add("a", 1), "done")[1]) == "done"
        for _ in range(2):
            with pytest.raises(NotApplied, match="the lock 'lock' is lost"):
                lock.transact(lose)
        assert (lock.is_lost, next(runs), stock["a"]) == (True, 1, 2)


def test_a_lock_of_asyncio_commits_until_it_is_released(servers: Servers, stock: Any) -> None:
    async def main(client: Any, stock: Any) -> None:
        async def double(tx: Any) -> None:
            tx[stock]["a"] = 2 * await tx[stock]["a"]

        async with client.map("functions-locks").lead("leader", "me") as lock:
            await lock.transact(double)
        with pytest.raises(NotApplied, match="was released"):
            await lock.transact(double)

    with_asyncio(servers, main)
    assert stock["a"] == 2


def test_a_lock_is_renewed_during_a_turn_that_reads_it(client: Client, other: Client) -> None:
    runs, texts = itertools.count(), client.typed("functions", str, Any)

    def conflict_twice(tx: Any) -> None:
        assert (list(tx[texts].keys(start="a")), tx[texts]["lock"]) == (["a", "lock"], 0)
        tx[texts]["a"] = 5
        if next(runs) < 2:
            other.put("a", "2")
            return
        before = other.get("lock")
        until("a renewal", lambda: other.get("lock") != before)
        with pytest.raises(NotApplied, match="turn"):
            other.put("a", "3", timeout=0.3)

    with client.lock("lock", ttl=6, value="0") as lock:
        lock.transact(conflict_twice)
    assert (texts["a"], next(runs)) == (5, 3)
