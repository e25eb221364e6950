"""Runs programs with the Python client: python.py threads|asyncio ENDPOINT. `session.py` has the protocol."""

import asyncio
import inspect
import json
import logging
import sys
import warnings
from collections.abc import Coroutine
from contextlib import AsyncExitStack, nullcontext
from copy import deepcopy
from dataclasses import asdict, dataclass
from logging.handlers import BufferingHandler
from typing import Any

import raftmap
from raftmap import AsyncClient, Client, DecodeError, NotApplied, OutcomeUnknown

DAY = 86_400


@dataclass
class Part:
    n: int
    size: int = 7


@dataclass
class Value:
    n: int
    part: Part
    items: list[Part]
    tag: str = "none"


class Thrown(Exception):
    """An error of the program itself."""


ERRORS: dict[Any, str] = {
    Thrown: "thrown",
    NotApplied: "not applied",
    OutcomeUnknown: "unknown",
    asyncio.CancelledError: "cancelled",
    DecodeError: "unreadable",
    TypeError: "type error",
    (ValueError, RuntimeError): "refused",
}


def name_of(error: BaseException) -> str:
    if isinstance(error, RuntimeError) and "outside_transaction" in str(error):
        return "beside tx"
    return next((name for kinds, name in ERRORS.items() if isinstance(error, kinds)), "other")


async def done(result: Any) -> Any:
    """Lets both clients share the code."""
    return await result if inspect.isawaitable(result) else result


async def listed(loop: Any) -> list[Any]:
    return [each async for each in loop] if hasattr(loop, "__aiter__") else list(loop)


def at_once(steps: Coroutine[Any, Any, None]) -> None:
    try:
        steps.send(None)
    except StopIteration:
        return
    raise AssertionError("a synchronous function cannot wait")


class Run:
    def __init__(self, client: Any, program: dict[str, Any]) -> None:
        self.client, self.program = client, program
        self.maps = [
            client.typed(name, str, kind) for name, kind in zip(program["maps"], (Value, Value, int), strict=True)
        ]
        self.results: list[Any] = []
        self.woke = False
        self.task = asyncio.ensure_future(self.call())

    async def call(self) -> None:
        def in_transaction(tx: Any) -> Any:
            return self.steps(tx) if isinstance(self.client, AsyncClient) else at_once(self.steps(tx))

        def in_update(value: Value | None) -> Value:
            values = {"a": value} if value else {}
            at_once(self.steps(values))
            return values["a"]

        match self.program["call"]:
            case "transaction":
                await done(self.client.transact(in_transaction))
            case "direct":
                await self.without_function(None)
            case "lock" | "release" as call:
                async with AsyncExitStack() as stack:
                    lock = self.client.map(self.program["maps"][1]).lock("lock", ttl=600)
                    is_async = isinstance(self.client, AsyncClient)
                    await stack.enter_async_context(lock) if is_async else stack.enter_context(lock)
                    await (done(lock.transact(in_transaction)) if call == "lock" else self.without_function(lock))
            case "named keys":
                await done(self.maps[0].transact(["a", "b", "c"], lambda values: at_once(self.steps(values))))
            case "update":
                days = max(step.get("days", 0) for step in self.program["steps"])
                await done(self.maps[0].update("a", in_update, ttl=days * DAY or None))

    async def without_function(self, lock: Any) -> None:
        async def nothing(tx: Any) -> None:
            pass

        for step in self.program["steps"]:
            place = step.get("place", "0")
            objects = self.client.typed(self.program["maps"][int(place[0])], str, Value)
            match step["op"]:
                case "pop":
                    found = await done(objects.pop(place[1:], None))
                    self.results.append(found and asdict(found))
                case "range":
                    self.results.append(await done(objects.delete_range(**step["options"])))
                case "lose":
                    await done(self.client.map(self.program["maps"][1]).delete("lock"))
                case "look":
                    try:
                        await done(lock.transact(nothing if isinstance(self.client, AsyncClient) else lambda _: None))
                        self.results.append(True)
                    except NotApplied:
                        self.results.append(False)
                case "pause":
                    await self.pause()

    async def steps(self, tx: Any) -> None:
        """`tx` is a transaction or a `dict`."""
        variables: dict[int, Any] = {}
        self.results = []
        for step in self.program["steps"]:
            place, ttl = step.get("place", "0"), step.get("days", 0) * DAY or None
            view: Any = tx if isinstance(tx, dict) else tx[self.maps[int(place[0])]]
            key, value = place[1:], variables.get(step.get("of"))
            match step["op"]:
                case "get":
                    found = variables[step["to"]] = await done(view.get(key))
                    self.results.append(found and asdict(found))
                case "get number":
                    self.results.append(await done(view.get(key)))
                case "set number":
                    view[key] = step["number"]
                case "add":
                    view.add(key, step["number"])
                case "range" if step["kind"] == "items":
                    items = await listed(view.items(**step["options"]))
                    if place == "2":
                        self.results.append(items)
                    else:
                        self.results.append([[name, asdict(each)] for name, each in items])
                        variables[step["to"]] = items[0][1] if items else None
                case "range" if step["kind"] == "keys":
                    self.results.append(await listed(view.keys(**step["options"])))
                case "range":
                    method = view.count if step["kind"] == "count" else view.delete_range
                    self.results.append(await done(method(**step["options"])))
                case "escape":
                    with raftmap.outside_transaction() if step["meant"] else nullcontext():
                        await done(self.maps[0].clear() if step["writes"] else self.maps[0].get("z"))
                case "has":
                    self.results.append(await view.contains(key) if hasattr(view, "contains") else key in view)
                case "set" if value and ttl and view is not tx:
                    view.put(key, value, ttl=ttl)
                case "set" if value:
                    view[key] = value
                case "replace" if value:
                    view.replace(key, value, ttl=ttl)
                case "delete" if hasattr(view, "delete"):
                    await view.delete(key)
                case "delete" if key in view:
                    del view[key]
                case "move":
                    target = step["target"]
                    self.results.append(await done(view.move(key, self.maps[int(target[0])], target[1:])))
                case "expire":
                    self.results.append(await done(view.expire(key, ttl)))
                case "new" if not (step["if_absent"] and variables.get(step["to"])):
                    new = step["value"]
                    items = [Part(**item) for item in new["items"]]
                    variables[step["to"]] = Value(new["n"], Part(**new["part"]), items, new["tag"])
                case "copy":
                    variables[step["to"]] = deepcopy(value)
                case "change" if value and step["field"] == "items":
                    value.items.append(Part(step["number"], 1))
                case "change" if value:
                    (value.part if step["field"] == "part" else value).n += step["number"]
                case "pause":
                    await self.pause()

    async def pause(self) -> None:
        print("null", flush=True)
        order = json.loads(input())
        if order == "throw":
            raise Thrown
        if order in ("cancel", "cancel soon"):
            asyncio.get_running_loop().call_later(0 if order == "cancel" else 0.03, self.task.cancel)
        if order in ("hang", "cancel"):
            await asyncio.sleep(self.program["timeout_ms"] / 100)
            self.woke = True


async def main(kind: str, endpoint: str) -> None:
    clients: dict[int, Any] = {}
    log = BufferingHandler(sys.maxsize)
    logging.getLogger().addHandler(log)
    for line in sys.stdin:
        program = json.loads(line)
        if (timeout_ms := program["timeout_ms"]) not in clients:
            connect = Client if kind == "threads" else AsyncClient
            clients[timeout_ms] = connect(endpoint, timeout=timeout_ms / 1000, discover=False)
        with warnings.catch_warnings(record=True, action="always") as caught:
            run = Run(clients[timeout_ms], program)
            try:
                await run.task
                response: dict[str, Any] = {"results": run.results}
            except (Exception, asyncio.CancelledError) as error:
                response = {"error": name_of(error), "message": repr(error)}
        warned = [str(each.message) for each in caught] + [each.getMessage() for each in log.buffer]
        log.flush()
        print(json.dumps(response | {"warned": warned, "woke": run.woke}), flush=True)


asyncio.run(main(*sys.argv[1:]))
