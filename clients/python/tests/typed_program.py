"""A user's program for `mypy --strict`. It reports needless ignores, so each one marks an error that it finds."""

from collections.abc import Mapping, MutableMapping
from dataclasses import dataclass
from decimal import Decimal
from typing import assert_type

from pydantic import TypeAdapter

from raftmap import AsyncClient, AsyncTransaction, AsyncTypedMap, Client, Committed, Transaction, TypedMap


@dataclass
class Cart:
    items: list[str]


class Decimals:
    def encode(self, value: Decimal) -> bytes:
        return str(value).encode()

    def decode(self, data: bytes) -> Decimal:
        return Decimal(data.decode())


def with_threads(client: Client) -> MutableMapping[str, int]:
    stock = client.typed("stock", str, int)
    assert_type(stock, TypedMap[str, int])
    assert_type(client.typed("carts", int, Cart), TypedMap[int, Cart])
    assert_type(client.typed("tags", bytes, dict[str, list[int]]), TypedMap[bytes, dict[str, list[int]]])
    assert_type(client.typed("notes", str, str | None), TypedMap[str, str | None])
    assert_type(client.typed("prices", str, Decimals()), TypedMap[str, Decimal])
    assert_type(stock["apples"] + stock.get("pears", 0) + stock.pop("plums"), int)
    assert_type(stock.update("apples", lambda count: count + 1, default=0), int)
    assert_type(stock.update("apples", lambda count: (count or 0) + 1), int)
    assert_type(stock.transact(["apples"], lambda found: found["apples"] > 0), bool)
    assert_type(dict(stock.range("a", "b")), dict[str, int])
    stock.update({"apples": 1})
    stock.update(apples=1)
    stock.update({"apples": 1}, ttl=60)
    assert_type(client.typed("carts", int, TypeAdapter(Cart)), TypedMap[int, Cart])
    assert_type(stock.get_many(["apples"]), list[int | None])
    assert_type(next(stock.keys(prefix="a", reverse=True)), str)
    bookings = client.typed("bookings", tuple[str, int], str)
    assert_type(next(bookings.keys(prefix=("hall",), after=("hall", 600))), tuple[str, int])
    bookings.get(("hall",))  # type: ignore[arg-type]

    def take(tx: Transaction) -> int:
        tx[stock]["apples"] -= 1
        tx[stock]["apples"] = "3"  # type: ignore[assignment]
        assert_type(next(tx[stock].items(prefix="a", limit=len(tx[stock]))), tuple[str, int])
        tx[stock].keys(resume=True)  # type: ignore[call-overload]
        tx[stock].add("apples", -1)
        tx[bookings].add(("hall", 600), 1)  # type: ignore[misc]
        tx[bookings].move(("hall", 600), bookings, ("hall", 660))
        return tx[stock].get("pears", 0)

    assert_type(client.transact(take), int)
    assert_type(client.transact([], []), Committed)
    assert_type(client.lock("a").transact(take), int)
    assert_type(client.lock("a").transact([]), Committed)
    with stock.watch() as watch, stock.mirror() as mirror:
        assert_type(next(watch).changes[0].value, int | None)
        for change in next(watch).changes:
            if change.kind == "put":
                assert_type(change.value, int)
            elif change.kind != "extended":
                assert_type(change.value, None)
        copy: Mapping[str, int] = mirror
        assert_type(copy["apples"], int)
        mirror["apples"] = 1  # type: ignore[index]

    client.typed("stock", float, int)  # type: ignore[type-var]
    client.compare_and_swap("apples", "5", "6")  # type: ignore[arg-type]
    stock["apples"] = "3"  # type: ignore[assignment]
    stock[1] = 3  # type: ignore[index]
    stock.get("apples") + 1  # type: ignore[operator]
    stock.put("apples", 3, 60)  # type: ignore[call-arg]
    stock.update("apples", lambda count: count + 1)  # type: ignore[operator]
    stock.update("apples", 4)  # type: ignore[call-overload]
    stock.update({"apples": "3"})  # type: ignore[arg-type]
    stock.transact([1], len)  # type: ignore[list-item]
    return stock


async def with_asyncio(client: AsyncClient) -> None:
    carts = client.typed("carts", int, Cart)
    assert_type(carts, AsyncTypedMap[int, Cart])
    assert_type(await carts.get(1), Cart | None)
    assert_type(await carts.update(1, lambda cart: Cart([*cart.items, "tea"]), default=Cart([])), Cart)
    assert_type([item async for item in carts.items()], list[tuple[int, Cart]])
    async with await carts.mirror() as mirror:
        assert_type(mirror[1], Cart)

    async def empty(tx: AsyncTransaction) -> Cart:
        tx[carts].delete(2)  # type: ignore[unused-coroutine]
        assert_type([key async for key in tx[carts].keys(after=1)], list[int])
        return await tx[carts].pop(1)

    assert_type(await client.transact(empty), Cart)
    assert_type(await client.lock("a").transact(empty), Cart)
    await client.transact(lambda tx: 1)  # type: ignore[arg-type, return-value]
    carts.put(1, Cart([]))  # type: ignore[unused-coroutine]
    await carts.put("1", Cart([]))  # type: ignore[arg-type]
    carts[1]  # type: ignore[index]
