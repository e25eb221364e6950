"""`client.transact(function)`."""

import asyncio
import itertools
import json
import threading
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from fakes import LOST, failure
from mock_server import MockServer
from servers import PATIENCE, Servers, until

from raftmap import AsyncClient, Client, NotApplied, OutcomeUnknown, add, outside_transaction

FOUND: Any = {"revision": "3", "results": [{"entry": {"key": "YQ==", "value": "MQ==", "revision": "3"}}]}
CALLERS, ORDERS_MIN, STOCK = 64, 2, 1_000_000


@dataclass
class Cart:
    item: str


@dataclass
class Order:
    user: str
    item: str


class Shop:
    def __init__(self, client: Any) -> None:
        self.client, self.transact = client, client.transact
        self.carts, self.stock = client.typed("tx-carts", str, Cart), client.typed("tx-stock", str, int)
        self.orders = client.typed("tx-orders", int, Order)

    def place(self, user: str, number: int) -> Any:
        def place(tx: Any) -> None:
            item = tx[self.carts][user].item
            tx[self.stock][item] -= 1
            tx[self.orders][number] = Order(user, item)

        async def place_async(tx: Any) -> None:
            item = (await tx[self.carts][user]).item
            tx[self.stock][item] = await tx[self.stock].get(item) - 1
            await tx[self.orders].put(number, Order(user, item))

        return self.transact(place if isinstance(self.client, Client) else place_async)


@pytest.fixture
def other(servers: Servers) -> Iterator[Shop]:
    with Client(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
        shop = Shop(client)
        shop.carts["ann"] = Cart("tea")
        shop.stock.update({"tea": 10, "milk": 10})
        yield shop
        for each in (shop.carts, shop.stock, shop.orders):
            each.clear()


@pytest.fixture
def shop(servers: Servers, other: Shop) -> Iterator[Shop]:
    with Client(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
        yield Shop(client)


def with_asyncio(servers: Servers, main: Callable[[Shop], Awaitable[Any]]) -> Any:
    async def connected() -> Any:
        async with AsyncClient(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
            return await main(Shop(client))

    return asyncio.run(connected())


def test_watchers_of_all_maps_see_one_revision(shop: Shop) -> None:
    with shop.stock.watch() as stock, shop.orders.watch() as orders:
        next(stock), next(orders)
        shop.place("ann", 1)
        (taken,), (placed,) = next(stock).changes, next(orders).changes
    assert (taken.value, placed.value, taken.revision) == (9, Order("ann", "tea"), placed.revision)


def test_a_transaction_sees_its_own_writes(shop: Shop) -> None:
    def change(tx: Any) -> str:
        stock = tx[shop.stock]
        stock["new"], stock["brief"] = 1, 2
        del stock["tea"], stock["brief"]
        assert stock.get_many(["new", "tea", "milk", "", "new"]) == [1, None, 10, None, 1]
        assert ("tea" in stock, stock.get("tea", 7), stock.pop("tea", 8), stock.pop("milk")) == (False, 7, 8, 10)
        assert (stock.setdefault("milk", 3), stock.setdefault("milk", 4)) == (3, 3)
        for missing in (stock.__getitem__, stock.__delitem__, stock.pop):
            with pytest.raises(KeyError):
                missing("tea")
        tx[shop.carts]["ann"].item = "milk"
        assert tx[shop.client.typed("tx-carts", str, dict)]["ann"] == {"item": "milk"}
        with outside_transaction():
            assert "new" not in shop.stock
        return "done"

    assert shop.transact(change) == "done"
    assert (dict(shop.stock.range()), shop.carts["ann"]) == ({"milk": 3, "new": 1}, Cart("milk"))


def test_a_change_after_a_set_to_one_key_is_stored(shop: Shop) -> None:
    def swap(tx: Any) -> None:
        carts = tx[shop.carts]
        ann, bob = carts["ann"], carts["bob"]
        carts["ann"], carts["bob"] = bob, ann
        bob.item = "bread"

    shop.carts["bob"] = Cart("milk")
    shop.transact(swap)
    assert dict(shop.carts.range()) == {"ann": Cart("bread"), "bob": Cart("tea")}


def test_a_change_after_a_set_to_several_keys_is_refused(shop: Shop) -> None:
    def share(carts: Any, sets_again: bool) -> None:
        carts["bob"] = carts["eve"] = cart = Cart("milk")
        cart.item = "bread"
        if sets_again:
            carts["bob"] = carts["eve"] = cart

    with pytest.raises(TypeError, match="changed an object after setting it"):
        shop.transact(lambda tx: share(tx[shop.carts], False))
    with pytest.raises(TypeError, match="changed an object after setting it"):
        shop.carts.transact(["bob", "eve"], lambda carts: share(carts, False))
    assert list(shop.carts) == ["ann"]
    shop.transact(lambda tx: share(tx[shop.carts], True))
    assert shop.carts.get_many(["bob", "eve"]) == [Cart("bread")] * 2


def test_read_keys_keep_their_expiry_and_unknown_fields(shop: Shop) -> None:
    raw = shop.client.map("tx-carts")
    before = raw.put_many(dict.fromkeys(["read", "blind", "renewed", "moved", "kept"], '{"item":"a","x":1}'), ttl=5000)

    def change(tx: Any) -> None:
        carts = tx[shop.carts]
        carts["read"] = Cart(carts["read"].item + "b")
        carts["blind"], carts["target"] = Cart("b"), carts.pop("moved")
        carts.put("new", Cart("c"), ttl=1000)
        carts.setdefault("kept", Cart("d"), ttl=1000)
        assert (carts.expire("renewed", 9000), carts.expire("absent", 1)) == (True, False)

    shop.transact(change)
    thousands = {key: round((shop.carts.ttl(key) or 0) / 1000) for key in shop.carts}
    assert thousands == {"ann": 0, "blind": 0, "kept": 5, "new": 1, "read": 5, "renewed": 9, "target": 0}
    assert [each.key_text for each in raw.scan() if "x" in json.loads(each.value)] == [
        "kept",
        "read",
        "renewed",
        "target",
    ]
    assert raw.get("renewed").revision == raw.get("kept").revision == before


@pytest.mark.parametrize("interference", ["change", "delete", "create", "drop"])
@pytest.mark.parametrize("reaction", ["none", "swallow", "raise"])
def test_a_function_never_sees_two_states(shop: Shop, other: Shop, interference: str, reaction: str) -> None:
    """The other client keeps `tea` + `more` equal to the order's item."""
    other.orders[1], runs, seen = Order("", "10"), itertools.count(), []

    def interfere(tx: Any) -> None:
        if interference == "delete":
            del tx[other.stock]["tea"]
        else:
            tx[other.stock]["tea" if interference == "change" else "more"] = 5
        tx[other.orders][1] = Order("", {"change": "5", "delete": "0", "create": "15"}[interference])

    def compare(tx: Any) -> None:
        total = sum(tx[shop.stock].get_many(["tea", "more"], 0))
        if not next(runs):
            if interference == "drop":
                other.stock.clear()
                del other.orders[1]
            else:
                other.transact(interfere)
        try:
            seen.append(total == int(tx[shop.orders].get(1, Order("", "0")).item))
        except Exception as error:
            if reaction != "swallow":
                raise error if reaction == "none" else ValueError from None

    shop.transact(compare)
    assert (seen, next(runs)) == ([True], 2)


def test_a_map_that_is_dropped_before_the_commit_is_a_conflict(shop: Shop, other: Shop) -> None:
    def place(tx: Any) -> None:
        tx[shop.orders][1] = Order("ann", "tea")
        tx[shop.stock]["tea"] -= 1
        other.stock.clear()

    with pytest.raises(KeyError, match="tea"):
        shop.transact(place)
    assert not shop.stock
    assert not shop.orders


def test_writes_to_other_keys_are_no_conflict(shop: Shop, other: Shop) -> None:
    runs = itertools.count()

    def total(tx: Any) -> None:
        next(runs)
        tea = tx[shop.stock]["tea"]
        other.stock["milk"] = 1
        tx[shop.stock]["sum"] = tea + tx[shop.stock]["milk"] + tx[shop.stock].get("absent", 0)

    shop.transact(total)
    assert (shop.stock["sum"], next(runs)) == (11, 1)


def test_reads_that_exceed_one_response_fail_even_if_nobody_else_writes(servers: Servers) -> None:
    with Client(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
        large = client.typed("large", str, str)
        for key in "abcde":
            large[key] = "v" * 900_000
        with pytest.raises(NotApplied) as refused:
            client.transact(lambda tx: [tx[large][key] for key in "abcde"])
        large.clear()
    assert refused.value.code == "TOO_LARGE"


def test_misuse_is_refused_and_writes_nothing(shop: Shop, other: Shop) -> None:
    async def later(tx: Any) -> None:
        pass

    def generator(tx: Any) -> Iterator[None]:
        yield

    def after_a_write(misuse: Callable[[Any], Any], tx: Any) -> Any:
        tx[shop.stock]["tea"] -= 1
        return misuse(tx)

    for misuse, error, reason in [
        (lambda _: 1 / 0, ZeroDivisionError, "division"),
        (later, TypeError, "must not be async"),
        (generator, TypeError, "generator"),
        (lambda tx: tx[shop.stock].range(), TypeError, "generator"),
        (lambda tx: tx[shop.stock].keys(resume=True), TypeError, "resume"),
        (lambda tx: tx[shop.stock].items(prefx="t"), TypeError, "prefx"),
        (lambda tx: tx[shop.stock].count(limit=-1), ValueError, "negative"),
        (lambda tx: tx[shop.stock].add("milk", 1.0), TypeError, "`amount` must be an int"),
        (lambda tx: tx[shop.stock].add("milk", True), TypeError, "`amount` must be an int"),
        (lambda tx: tx[shop.stock].add("milk", 2**63), ValueError, "sums range"),
        (lambda tx: tx[shop.stock].add("milk", 2**63 - 1), NotApplied, "OUT_OF_RANGE"),
        (lambda tx: tx[shop.stock].add("tea", 2**63 - 1), ValueError, "sums range"),
        (lambda tx: tx[shop.carts].add("new", 1), TypeError, "values are int"),
        (lambda tx: tx[shop.client.typed("tx-stock", str, float)].add("new", 1), TypeError, "values are int"),
        (lambda tx: tx[shop.client.typed("tx-carts", str, int)].add("ann", 1), NotApplied, "NOT_A_NUMBER"),
        (lambda tx: list(tx[shop.client.typed("etcd", str, int)].range()) or 1 / 0, NotApplied, "INVALID"),
        (lambda tx: tx["tx-stock"], TypeError, "takes a TypedMap"),
        (lambda tx: tx[other.stock], ValueError, "another client"),
        (lambda tx: tx[shop.stock].put("milk", "1"), TypeError, "must be int"),
        (lambda _: shop.stock.put("tea", 1), RuntimeError, "from the function that updates it"),
        (lambda tx: tx[shop.client.typed("etcd", str, int)].put("a", 1), NotApplied, "INVALID"),
        (lambda tx: tx[shop.client.typed("etcd", str, int)].get("a") or 1 / 0, NotApplied, "INVALID"),
        (lambda tx: tx[shop.carts].put("a", Cart("x" * 2**20)), NotApplied, "TOO_LARGE"),
    ]:
        with pytest.raises(error, match=reason):
            shop.transact(lambda tx, misuse=misuse: after_a_write(misuse, tx))
    with pytest.raises(RuntimeError, match="transaction is over"):
        shop.transact(lambda tx: tx[shop.stock])["tea"] = 0
    for arguments in ([[]], [len, []]):
        with pytest.raises(TypeError, match="transact"):
            shop.transact(*arguments)
    assert shop.stock["tea"] == 10


def test_asyncio_loses_no_write_to_a_forgotten_await(servers: Servers, other: Shop) -> None:
    async def main(shop: Shop) -> None:
        async def forget(misuse: Callable[[Any], Any], tx: Any) -> None:
            tx[shop.stock]["tea"] = 0
            misuse(tx[shop.stock])

        for misuse in (
            lambda stock: stock.delete("milk"),
            lambda stock: stock.pop("milk"),
            lambda stock: stock.setdefault("new", 1),
            lambda stock: stock.expire("milk", 1),
            lambda stock: bool(stock.contains("new")),
            lambda stock: "milk" in stock,
            lambda stock: stock.delete_range(prefix="m"),
            lambda stock: bool(stock.is_empty()),
            bool,
            len,
            list,
        ):
            with pytest.raises(TypeError, match="await"):
                await shop.transact(lambda tx, misuse=misuse: forget(misuse, tx))
        with pytest.raises(TypeError, match="must be async"):
            await shop.transact(lambda tx: None)

        async def change(tx: Any) -> Any:
            stock = tx[shop.stock]
            stock.put("new", 1)
            reads = await asyncio.gather(stock["tea"], stock.get("absent"), stock.pop("milk"), stock.contains("new"))
            return reads, await stock.delete("absent"), await stock.setdefault("tea", 0), await stock.expire("tea", 99)

        assert await shop.transact(change) == ([10, None, 10, True], False, 10, True)

    with_asyncio(servers, main)
    assert dict(other.stock.range()) == {"new": 1, "tea": 10}


def test_concurrent_reads_see_one_state(servers: Servers, other: Shop) -> None:
    async def main(shop: Shop) -> None:
        async def move(tx: Any) -> None:
            tx[shop.stock]["tea"] = await tx[shop.stock]["tea"] - 1
            tx[shop.stock]["milk"] = await tx[shop.stock]["milk"] + 1

        async def read(tx: Any, key: str, delay: float) -> int:
            await asyncio.sleep(delay)
            return await tx[shop.stock].get(key, 0)

        async def total(tx: Any) -> None:
            assert sum(await asyncio.gather(read(tx, "tea", 0), read(tx, "no", 0), read(tx, "milk", 0.003))) == 20

        await asyncio.gather(*(shop.transact(each) for each in [move, total] * 30))

    with_asyncio(servers, main)
    assert other.stock["tea"] == -20


def test_a_swallowed_read_error_commits_nothing() -> None:
    def swallow(tx: Any) -> None:
        tx[stock]["b"] = 1
        with suppress(NotApplied):
            tx[stock].get("a")

    with MockServer(Get=failure("DENIED")) as server, Client(server.address, timeout=PATIENCE) as client:
        stock = client.typed("stock", str, int)
        with pytest.raises(NotApplied, match="DENIED"):
            client.transact(swallow)
    assert not server.requests_of("Commit")


def test_an_unknown_outcome_does_not_run_the_function_again() -> None:
    responses, runs = iter([LOST, failure("SESSION_UNKNOWN")]), itertools.count()
    with MockServer(Commit=lambda _: next(responses)) as server, Client(server.address, timeout=PATIENCE) as client:
        with pytest.raises(OutcomeUnknown):
            client.transact(lambda tx: tx[client.typed("stock", str, int)].put("a", next(runs)))
        assert ([each["session"]["sequence"] for each in server.requests_of("Commit")], next(runs)) == (["1", "1"], 1)


def test_a_held_write_is_repeated_with_a_new_sequence() -> None:
    responses = iter([failure("OVERLOADED", field="turn"), failure("OVERLOADED"), {"revision": "5"}])
    with MockServer(Put=lambda _: next(responses)) as server, Client(server.address, timeout=PATIENCE) as client:
        client.put("a", "1")
    assert [each["session"]["sequence"] for each in server.requests_of("Put")] == ["1", "2", "2"]


@pytest.mark.parametrize("ending", ["no writes", "raises", "cancelled", "timeout"])
def test_a_turn_is_always_ended(ending: str) -> None:
    async def main() -> None:
        async def change(tx: Any) -> None:
            count = await tx[stock]["a"]
            if not server.requests_of("Take") or ending == "timeout":
                tx[stock]["a"] = count + 1
            elif ending == "raises":
                raise KeyError
            elif ending == "cancelled":
                call.cancel()
                await asyncio.sleep(PATIENCE)

        async with AsyncClient(server.address, timeout=PATIENCE) as client:
            stock = client.typed("stock", str, int)
            call = asyncio.ensure_future(client.transact(change, timeout=2 if ending == "timeout" else None))
            await asyncio.wait([call])
        if ending == "timeout":
            assert "kept changing the keys 'a' of the map 'stock'; gave up after 2 s" in str(call.exception())
        elif ending != "cancelled":
            assert type(call.exception()) is (KeyError if ending == "raises" else type(None))

    taken = {"revision": "4", "results": [{"entry": {**FOUND["results"][0]["entry"], "revision": "4"}}], "turn": "9"}
    with MockServer(Get=FOUND, Take=taken, Commit={"revision": "5"}) as server:
        asyncio.run(main())
    commits = server.requests_of("Commit")
    assert [each["turn"] for each in commits] == ["0", "0"] + ["9"] * len(server.requests_of("Take"))
    assert ending == "timeout" or commits[-1] == {"turn": "9"}


@pytest.mark.parametrize("call", ["client.transact", "map.transact", "update"])
def test_fast_clients_do_not_starve_a_slow_function(shop: Shop, other: Shop, call: str) -> None:
    is_over, runs, added = threading.Event(), itertools.count(), itertools.count()

    def hurry(client: Client) -> None:
        while not is_over.is_set():
            client.map("tx-stock").transact([], [add("tea", 1)])
            next(added)

    def slowly(count: int) -> int:
        next(runs)
        time.sleep(0.3)
        return count + 1000

    # Some of the fast writers use up the slow client's own limit of concurrent calls.
    with ThreadPoolExecutor(CALLERS + 4) as threads:
        writers = [threads.submit(hurry, each.client) for each in [other] * 2 + [shop] * (CALLERS + 2)]
        try:
            if call == "client.transact":
                shop.transact(lambda tx: tx[shop.stock].put("tea", slowly(tx[shop.stock]["tea"])))
            elif call == "map.transact":
                shop.stock.transact(["tea"], lambda found: found.update(tea=slowly(found["tea"])))
            else:
                shop.stock.update("tea", slowly)
        finally:
            is_over.set()
    assert [writer.result() for writer in writers]
    assert (shop.stock["tea"], next(runs) <= 4) == (1010 + next(added), True)


def test_rights_are_checked_for_each_map(start: Callable[..., Servers], tmp_path: Path) -> None:
    users = tmp_path / "users.toml"
    users.write_text(
        '[roles.till.maps.tx-carts]\nread = [""]\n[roles.till.maps.tx-stock]\nread = [""]\nwrite = [""]\n'
        '[users.app]\nroles = ["till"]\n'
    )
    servers = start(size=1, options=("--users", str(users)))
    with Client(servers.endpoints, certs=servers.certs, name="app", timeout=PATIENCE) as client:
        shop = Shop(client)
        client.transact(lambda tx: tx[shop.stock].put("tea", tx[shop.carts].get("ann", 5)))
        for denied in (lambda tx: tx[shop.carts].put("ann", Cart("tea")), lambda tx: tx[shop.orders].get(1)):
            with pytest.raises(NotApplied, match="DENIED"):
                client.transact(lambda tx, denied=denied: (tx[shop.stock].put("tea", 0), denied(tx)))
        assert shop.stock["tea"] == 5


def test_orders_are_exact_and_nobody_starves_while_leaders_are_killed(start: Callable[..., Servers]) -> None:
    """Half of the callers are threads and half are tasks, of three clients each."""
    servers, numbers, is_over = start(tls=False), itertools.count(), threading.Event()
    placed: list[list[int]] = [[] for _ in range(CALLERS)]

    def thread(shop: Shop, caller: int) -> None:
        while not is_over.is_set():
            shop.place(f"user {caller}", number := next(numbers))
            placed[caller].append(number)

    async def task(shop: Shop, caller: int) -> None:
        while not is_over.is_set():
            await shop.place(f"user {caller}", number := next(numbers))
            placed[caller].append(number)

    async def tasks() -> None:
        async with AsyncExitStack() as stack:
            clients = [await stack.enter_async_context(AsyncClient(servers.endpoints, timeout=PATIENCE)) for _ in "abc"]
            await asyncio.gather(*(task(Shop(clients[n % 3]), n) for n in range(CALLERS // 2, CALLERS)))

    with ExitStack() as stack:
        shop, *_ = shops = [Shop(stack.enter_context(Client(servers.endpoints, timeout=PATIENCE))) for _ in "abc"]
        shop.stock.update({"tea": STOCK, "milk": STOCK})
        shop.carts.update({f"user {caller}": Cart(["tea", "milk"][caller % 2]) for caller in range(CALLERS)})
        with ThreadPoolExecutor(CALLERS) as threads:
            callers = [threads.submit(thread, shops[caller % 3], caller) for caller in range(CALLERS // 2)]
            callers.append(threads.submit(asyncio.run, tasks()))

            def until_placed(what: str, condition: Callable[[], bool]) -> None:
                until(what, lambda: condition() or any(each.done() for each in callers))

            try:
                for _ in range(2):
                    killed, before = servers.leader(), sum(map(len, placed))
                    until_placed("orders", lambda least=before + 10: sum(map(len, placed)) > least)
                    servers.kill(killed)
                    servers.leader()
                    servers.start(killed)
                until_placed("orders of each caller", lambda: min(map(len, placed)) >= ORDERS_MIN)
            finally:
                is_over.set()
        for each in callers:
            each.result()
        orders = dict(shop.orders.range())
        assert {number: order.user for number, order in orders.items()} == {
            number: f"user {caller}" for caller, own in enumerate(placed) for number in own
        }
        sold = Counter(order.item for order in orders.values())
        assert {item: left + sold[item] for item, left in shop.stock.range()} == {"tea": STOCK, "milk": STOCK}
