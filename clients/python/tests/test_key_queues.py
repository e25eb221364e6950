"""Calls wait for each other only if one writes a key that the other reads."""

import asyncio
import itertools
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from mock_server import MockServer
from servers import PATIENCE, Servers

from raftmap import AsyncClient, NotApplied

CUSTOMERS = 20


def with_clients(servers: Servers, main: Callable[[Any, Any], Awaitable[None]]) -> None:
    async def connected() -> None:
        client, other = (AsyncClient(servers.endpoints, certs=servers.certs, timeout=PATIENCE) for _ in range(2))
        async with client, other:
            await other.map("queues").clear()
            await asyncio.wait_for(main(client, other), PATIENCE)

    asyncio.run(connected())


def shop_of(client: Any) -> Any:
    return client.typed("queues", str, int)


async def until(condition: Callable[[], object]) -> None:
    while not condition():
        await asyncio.sleep(0.005)


async def while_busy(calls: list[Callable[[], Awaitable[Any]]], action: Awaitable[Any]) -> None:
    """Repeats each call without a pause until `action` has ended."""
    acting = asyncio.ensure_future(action)

    async def repeat(call: Callable[[], Awaitable[Any]]) -> None:
        while not acting.done():
            await call()

    await asyncio.gather(acting, *map(repeat, calls))


@pytest.mark.parametrize("disturbance", ["double click", "new price", "audit"])
def test_calls_run_once_again_after_a_disturbance(servers: Servers, disturbance: str) -> None:
    """All payments read the price, and write the last sale without reading it."""

    async def main(client: Any, other: Any) -> None:
        shop, runs_of_calls = shop_of(client), []

        async def pay(user: str) -> None:
            async def charge(tx: Any) -> None:
                next(runs)
                price, wallet = await tx[shop].get_many(["price", user], 1)
                tx[shop][user], tx[shop]["last sale"] = wallet - price, price

            runs = itertools.count()
            await client.transact(charge)
            runs_of_calls.append(next(runs))

        async def payments(count: int) -> None:
            before = len(runs_of_calls)
            await until(lambda: len(runs_of_calls) > before + count)

        async def audit() -> None:
            async def compare(tx: Any) -> None:
                tx[shop]["audit"] = sum(await tx[shop].get_many(["price", "last sale"], 1))
                await (asyncio.sleep(0.1) if next(runs) else payments(CUSTOMERS))

            runs = itertools.count()
            await client.transact(compare)
            runs_of_calls.append(next(runs))

        async def disturb() -> None:
            await payments(CUSTOMERS)
            while max(runs_of_calls) == 1:
                if disturbance == "double click":
                    await asyncio.gather(pay("ann"), pay("ann"))
                elif disturbance == "new price":
                    await shop_of(other).put("price", len(runs_of_calls))
                else:
                    await audit()
            await payments(10 * CUSTOMERS)

        await while_busy([lambda user=user: pay(str(user)) for user in range(CUSTOMERS)], disturb())
        assert set(runs_of_calls[-3 * CUSTOMERS :]) == {1}
        assert not client._open_core().key_queues._queues

    with_clients(servers, main)


class Queued:
    """A transaction that reads a key, and writes another. After one conflict, its function waits for `end`."""

    def __init__(self, client: Any, other: Any, read: str, written: str) -> None:
        async def function(tx: Any) -> None:
            self.runs += 1
            self.seen, _ = await tx[shop_of(client)].get_many([read, own], 0)
            if self.runs == 1:
                await shop_of(other).put(own, 1)
            else:
                await self.may_end.wait()
            tx[shop_of(client)][written] = 1

        own = f"from {read} to {written}"
        self.runs, self.seen, self.may_end = 0, 0, asyncio.Event()
        self.call = asyncio.ensure_future(client.transact(function))

    async def end(self) -> int:
        self.may_end.set()
        await self.call
        return self.runs


def test_readers_share_a_key_and_a_writer_waits_only_for_earlier_ones(servers: Servers) -> None:
    async def main(client: Any, other: Any) -> None:
        async def write(tx: Any) -> None:
            runs.append(1)
            tx[shop_of(client)]["price"] = 5

        runs: list[int] = []
        early = [Queued(client, other, "price", name) for name in "ab"]
        await until(lambda: all(each.runs == 2 for each in early))
        writer = asyncio.ensure_future(client.transact(write))
        await until(lambda: runs)
        late = Queued(client, other, "price", "c")
        await until(lambda: len(client._open_core().key_queues._queues["queues", b"price"].waiting) == 2)
        assert (await shop_of(other).get("price"), late.runs) == (None, 1)
        assert [await each.end() for each in early] == [2, 2]
        await writer
        assert (await late.end(), late.seen, len(runs)) == (2, 5, 2)

    with_clients(servers, main)


def test_calls_that_only_write_a_key_share_it(servers: Servers) -> None:
    async def main(client: Any, other: Any) -> None:
        writers = [Queued(client, other, name, "last sale") for name in "ab"]
        await until(lambda: all(each.runs == 2 for each in writers))
        assert [await each.end() for each in writers] == [2, 2]

    with_clients(servers, main)


def test_a_cancelled_writer_holds_back_no_reader(servers: Servers) -> None:
    async def main(client: Any, other: Any) -> None:
        early = Queued(client, other, "price", "a")
        await until(lambda: early.runs == 2)
        writer = asyncio.ensure_future(shop_of(client).transact(["price"], lambda found: found.update(price=5)))
        late = Queued(client, other, "price", "b")
        await until(lambda: len(client._open_core().key_queues._queues["queues", b"price"].waiting) == 2)
        writer.cancel()
        assert (await late.end(), await early.end()) == (2, 2)

    with_clients(servers, main)


@pytest.mark.parametrize("slow", ["reader", "writer"])
def test_a_slow_call_does_not_starve_among_readers_and_writers(servers: Servers, slow: str) -> None:
    async def main(client: Any, other: Any) -> None:
        runs, numbers = itertools.count(), itertools.count()

        async def slowly(tx: Any) -> None:
            next(runs)
            price = await tx[shop_of(client)].get("price", 0)
            await asyncio.sleep(0.2)
            tx[shop_of(client)]["price" if slow == "writer" else "copy"] = -1 - abs(price)

        def fast(each: Any, reads: bool) -> Callable[[], Awaitable[None]]:
            async def function(tx: Any) -> None:
                shop = tx[shop_of(each)]
                if reads:
                    shop[own] = await shop.get("price", 0)
                else:
                    shop["price"] = next(numbers)

            own = f"reader {next(numbers)}"
            return lambda: each.transact(function)

        calls = [fast(each, reads) for each in (client, other) for reads in (True, True, True, False)]
        await while_busy(calls, client.transact(slowly))
        assert next(runs) <= 4

    with_clients(servers, main)


@pytest.mark.parametrize("call", ["client.transact", "map.transact"])
@pytest.mark.parametrize("changes", [True, False], ids=["one key changes", "no key is seen to change"])
def test_an_error_names_only_keys_that_have_changed(call: str, changes: bool) -> None:
    """The servers refuse each commit. The key `a` keeps its revision."""
    revisions = itertools.count(3) if changes else itertools.repeat(3)

    def found(_: Any) -> Any:
        entries = [{"key": "YQ==", "value": "MQ==", "revision": str(each)} for each in (2, next(revisions))]
        return {"revision": "9", "results": [{"entry": entry} for entry in entries]}

    async def main() -> None:
        async def add(tx: Any) -> None:
            tx[stock]["b"] = sum(await tx[stock].get_many(["a", "b"]))

        async with AsyncClient(server.address, timeout=2) as client:
            stock = client.typed("stock", str, int)
            await (client.transact(add) if call == "client.transact" else stock.transact(["a", "b"], dict.clear))

    server = MockServer(Get=found, Take=found, Txn=found, Commit={"revision": "9"})
    with server, pytest.raises(NotApplied) as error:
        asyncio.run(main())
    changed = "other writers kept changing the keys 'b' of the map 'stock'"
    cause = changed if changes else "the call ran out of time before it could commit"
    assert error.value.reason == f"{cause}; gave up after 2 s"


def test_a_call_that_has_only_waited_blames_no_writer(servers: Servers) -> None:
    async def main(client: Any, other: Any) -> None:
        async def write(tx: Any) -> None:
            tx[shop_of(client)]["price"] = await tx[shop_of(client)].get("price", 0) + 1

        reader = Queued(client, other, "price", "a")
        await until(lambda: reader.runs == 2)
        # Otherwise, the function would count as hanging.
        (ticket,) = client._open_core().key_queues._queues["queues", b"price"].admitted
        ticket.running_since = None
        with pytest.raises(NotApplied, match=r"^the call waited behind other calls for the same keys; gave up"):
            await client.transact(write, timeout=2)
        await reader.end()

    with_clients(servers, main)
