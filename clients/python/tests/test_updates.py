"""Updates under contention, and while servers fail."""

import asyncio
import random
import threading
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack
from functools import partial
from typing import Any

import pytest
from fakes import DELAY, LOST, FakeIo, FakeServer, core, failure
from mock_server import MockServer
from servers import PATIENCE, Servers, until

from raftmap import AsyncClient, Client, NotApplied, OutcomeUnknown
from raftmap._coding.coding import Coding
from raftmap._core.key_queues import Ticket
from raftmap._runtime.blocking import run
from raftmap._typed.typed_calls import TypedCalls

CALLERS = 64
ACCOUNTS = [f"account/{number}" for number in range(8)]
FOUND: Any = {"results": [{"entry": {"key": "YQ==", "value": "MQ==", "revision": "3"}}]}
WRITTEN, CONFLICT = {"revision": "5", "succeeded": True}, {"revision": "5", **FOUND}


def increment(count: int) -> int:
    return count + 1


def move(source: str, target: str, amount: int, accounts: dict[str, int]) -> None:
    accounts[source] = accounts.get(source, 0) - amount
    accounts[target] = accounts.get(target, 0) + amount


class Bank:
    """What the callers have been told. Each increments the counter and moves an amount, in rounds."""

    def __init__(self) -> None:
        self.is_over = False
        self.rounds = [0] * CALLERS
        self.counts: list[int] = []
        self.moves: list[tuple[str, str, int]] = []

    def draw(self) -> tuple[list[str], Callable[[dict[str, int]], None]]:
        (source, target), amount = random.sample(ACCOUNTS, 2), random.randint(1, 9)
        self.moves.append((source, target, amount))
        return [source, target], partial(move, source, target, amount)

    def with_threads(self, connect: Callable[[type], Any], clients: int) -> None:
        def call(caller: int) -> None:
            bank = maps[caller % clients]
            try:
                while not self.is_over:
                    self.counts.append(bank.update("counter", increment, default=0))
                    bank.transact(*self.draw())
                    self.rounds[caller] += 1
            finally:
                self.is_over = True

        with ExitStack() as stack, ThreadPoolExecutor(CALLERS) as threads:
            maps = [stack.enter_context(connect(Client)).typed("", str, int) for _ in range(clients)]
            list(threads.map(call, range(CALLERS)))

    async def with_tasks(self, connect: Callable[[type], Any], clients: int) -> None:
        async def call(caller: int) -> None:
            bank = maps[caller % clients]
            while not self.is_over:
                self.counts.append(await bank.update("counter", increment, default=0))
                await bank.transact(*self.draw())
                self.rounds[caller] += 1

        async with AsyncExitStack() as stack:
            maps = [(await stack.enter_async_context(connect(AsyncClient))).typed("", str, int) for _ in range(clients)]
            await asyncio.gather(*map(call, range(CALLERS)))


@pytest.mark.parametrize("clients", [1, CALLERS], ids=["shared", "own"])
@pytest.mark.parametrize("uses_threads", [True, False], ids=["threads", "asyncio"])
def test_sums_are_exact_and_nobody_starves_while_leaders_are_killed(
    start: Callable[..., Servers], uses_threads: bool, clients: int
) -> None:
    servers, bank = start(tls=False), Bank()

    def connect(kind: type) -> Any:
        return kind(servers.endpoints, timeout=PATIENCE)

    with ThreadPoolExecutor(1) as background:
        if uses_threads:
            running = background.submit(bank.with_threads, connect, clients)
        else:
            running = background.submit(asyncio.run, bank.with_tasks(connect, clients))
        try:
            for _ in range(2):
                killed, before = servers.leader(), len(bank.counts)
                until("updates", lambda least=before + 10: running.done() or len(bank.counts) > least)
                servers.kill(killed)
                servers.leader()
                servers.start(killed)
            # The others keep competing until the last one has succeeded.
            until("a round of each caller", lambda: running.done() or all(bank.rounds))
        finally:
            bank.is_over = True
        running.result()

    assert sorted(bank.counts) == list(range(1, len(bank.counts) + 1))
    expected = {"counter": len(bank.counts)}
    for each in bank.moves:
        move(*each, expected)
    with connect(Client) as client:
        assert dict(client.typed("", str, int).items()) == expected


def test_callers_of_one_client_queue_in_order_and_leave_nothing_behind(servers: Servers) -> None:
    async def main() -> None:
        async with AsyncClient(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
            log, runs = client.typed("ordered", str, list[int]), Counter[int]()

            def append(number: int, found: dict[str, list[int]]) -> None:
                runs[number] += 1
                found.setdefault("a", []).append(number)

            orders = (["a", "b"], ["b", "a"], ["a"])
            calls = [asyncio.ensure_future(log.transact(orders[n % 3], partial(append, n))) for n in range(30)]
            await asyncio.sleep(0)
            for call in calls[::5]:
                call.cancel()
            await asyncio.wait(calls)
            assert await log.pop("a") == [number for number in range(30) if number % 5]
            assert set(runs.values()) == {1}
            assert not client._open_core().key_queues._queues

    asyncio.run(main())


def test_a_function_that_hangs_loses_its_position_in_the_queue() -> None:
    is_running, may_end = threading.Event(), threading.Event()

    def hang(count: int) -> int:
        is_running.set()
        may_end.wait(PATIENCE)
        return count

    with (
        MockServer(Get=FOUND, Txn=WRITTEN) as server,
        Client(server.address, timeout=1.5) as client,
        ThreadPoolExecutor(1) as threads,
    ):
        stock = client.typed("stock", str, int)
        hanging = threads.submit(stock.update, "a", hang)
        assert is_running.wait(PATIENCE)
        assert stock.update("a", increment) == 2
        assert not hanging.done()
        may_end.set()


def test_callers_do_not_wait_one_timeout_each_while_the_cluster_is_down() -> None:
    async def main(address: str) -> list[Any]:
        async with AsyncClient(address, timeout=0.3) as client:
            stock = client.typed("stock", str, int)
            return await asyncio.gather(*(stock.update("a", increment) for _ in range(200)), return_exceptions=True)

    # The server still tells its members.
    with MockServer(Get=failure("NO_QUORUM")) as server:
        errors = asyncio.run(main(server.address))
    assert {type(error) for error in errors} == {NotApplied}
    assert {error.code for error in errors} == {"NO_QUORUM"}


def update(server: FakeServer, function: Callable[[int], int] = increment) -> Any:
    """Against a server in memory, whose every transaction takes 10 ms."""
    io = FakeIo({"a:1": server})
    client, respond = core(io, "a:1"), server.calls["Txn"]

    def slowly(request: Any) -> Any:
        io.time += 0.01
        return respond(request) if callable(respond) else respond

    server.calls["Txn"] = slowly
    return run(TypedCalls(lambda: client, Coding("stock", str, int)).update("a", function, {}))


def test_conflicts_end_with_the_timeout() -> None:
    changed = {"results": [{"entry": {**FOUND["results"][0]["entry"], "revision": "4"}}]}
    server = FakeServer(Get=FOUND, Txn={**CONFLICT, **changed}, Take={**changed, "turn": "9"}, Commit={DELAY: 1})
    with pytest.raises(NotApplied, match="kept changing the keys 'a' of the map 'stock'; gave up after 10 s"):
        update(server)
    asked = [name for name, _ in server.requests if name not in ("Members", "OpenSession")]
    assert asked[:7] == ["Get", "Txn", "Txn", "Take", "Commit", "Take", "Commit"]


def test_a_transaction_of_a_map_needs_no_read_after_its_first_conflict() -> None:
    responses = iter([{"revision": "5", "results": [{"entry": {"key": "YQ==", "value": "Nw==", "revision": "4"}}]}])
    server = FakeServer(Get=FOUND, Txn=lambda _: next(responses, WRITTEN))
    client = core(FakeIo({"a:1": server}), "a:1")
    calls = TypedCalls(lambda: client, Coding("stock", str, int))
    assert run(calls.transact(["a"], lambda found: found.pop("a"), None)) == 7
    assert [name for name, _ in server.requests if name not in ("Members", "OpenSession")] == ["Get", "Txn", "Txn"]


def test_the_timeout_of_a_transaction_of_a_map_begins_after_its_wait_in_the_queue() -> None:
    io = FakeIo({"a:1": FakeServer(Get=FOUND, Txn=WRITTEN)})
    client, earlier = core(io, "a:1"), Ticket(written=[("stock", b"a")])
    run(client.key_queues.wait(earlier, 10))
    io.after(8, lambda: client.key_queues.leave(earlier))

    def pop_slowly(found: dict[str, int]) -> int:
        io.run(8)
        return found.pop("a")

    assert run(TypedCalls(lambda: client, Coding("stock", str, int)).transact(["a"], pop_slowly, None)) == 1
    assert io.time == pytest.approx(16)


def test_an_unknown_outcome_is_no_conflict() -> None:
    responses = iter([LOST, failure("SESSION_UNKNOWN"), WRITTEN])
    server = FakeServer(Get=FOUND, Txn=lambda _: next(responses))
    with pytest.raises(OutcomeUnknown):
        update(server)
    assert [txn["session"]["sequence"] for txn in server.requests_of("Txn")] == ["1", "1"]


def test_an_update_that_changes_nothing_sends_nothing() -> None:
    server = FakeServer(Get=FOUND, Txn=WRITTEN)
    assert (update(server, abs), server.requests_of("Txn")) == (1, [])
