"""A small shop, for `test_hosts.py`. Like most applications, it creates its clients at import."""

import asyncio
import os
from collections.abc import AsyncIterator, Callable
from typing import Any

from raftmap import AsyncClient, Client

client = Client.from_environment()
stock, orders = client.typed("shop-stock", str, int), client.typed("shop-orders", str, str)
visits = client.typed("shop-visits", str, int)
stock.setdefault("tea", 1000)
opening_stock = stock.mirror()


def wsgi(request: dict[str, Any], respond: Callable[..., Any]) -> list[bytes]:
    def place(tx: Any) -> None:
        tx[stock]["tea"] -= 1
        tx[orders][number] = "tea"

    if number := request["PATH_INFO"].removeprefix("/order/").strip("/"):
        assert "tea" in opening_stock
        visits.update("all", lambda count: count + 1, default=0, ttl=3600)
        client.transact(place)
        with client.lock(f"shop/{number}"):
            assert number in list(orders.keys(prefix=number))
    respond("200 OK", [])
    return [b"ok"]


def asgi() -> Any:
    import fastapi

    app, client = fastapi.FastAPI(), AsyncClient.from_environment()
    stock, orders = client.typed("shop-stock", str, int), client.typed("shop-orders", str, str)
    visits = client.typed("shop-visits", str, int)

    @app.get("/")
    async def ready() -> int:
        return os.getpid()

    @app.get("/order/{number}")
    async def order(number: str) -> None:
        async def place(tx: Any) -> None:
            tx[stock]["tea"] = await tx[stock]["tea"] - 1
            tx[orders][number] = "tea"

        await visits.update("all", lambda count: count + 1, default=0, ttl=3600)
        await client.transact(place)
        assert number in [key async for key in orders.keys(prefix=number)]

    @app.get("/report")
    async def report() -> Any:
        async def lines() -> AsyncIterator[str]:
            async with client.lock("shop/report", ttl=3600):
                while True:
                    yield "line\n"
                    await asyncio.sleep(0.2)

        return fastapi.responses.StreamingResponse(lines())

    return app
