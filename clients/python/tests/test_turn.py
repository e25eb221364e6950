"""A call takes a turn after two conflicts, and leaves none behind."""

import asyncio
from collections.abc import Awaitable
from typing import Any

import pytest
from fakes import LOST, SILENT, failure
from mock_server import MockServer
from servers import PATIENCE, until

from raftmap import AsyncClient, Client, NotApplied, RaftmapError, outside_transaction

ENTRY = {"entry": {"key": "YQ==", "value": "MQ==", "revision": "3"}}
FOUND: Any = {"revision": "3", "results": [ENTRY]}
CALLS = ["client.transact", "map.transact", "update"]


def granted(request: Any) -> Any:
    return {**FOUND, "turn": request["turn"]}


def busy_server(**calls: Any) -> MockServer:
    """Only a commit in a turn succeeds."""
    usual = {
        "Get": FOUND,
        "Txn": FOUND,
        "Take": granted,
        "Commit": lambda request: {"revision": "5", "succeeded": request["turn"] != "0"},
    }
    return MockServer(**usual | calls)


def taken(server: MockServer) -> list[str]:
    return [request["turn"] for request in server.requests_of("Take")]


def released(server: MockServer) -> list[str]:
    return [request["turn"] for request in server.requests_of("Commit") if "maps" not in request]


def increment(client: Any, call: str, function: Any = lambda count: count + 1) -> Any:
    stock = client.typed("stock", str, int)

    async def in_task(tx: Any) -> None:
        tx[stock]["a"] = function(await tx[stock]["a"])

    if call == "update":
        return stock.update("a", function)
    if call == "map.transact":
        return stock.transact(["a"], lambda found: found.update(a=function(found["a"])))
    if isinstance(client, Client):
        return client.transact(lambda tx: tx[stock].put("a", function(tx[stock]["a"])))
    return client.transact(in_task)


def eventually(what: str, condition: Any) -> Awaitable[None]:
    return asyncio.to_thread(until, what, condition)


def test_a_turn_names_the_keys_that_are_read_and_those_that_are_written() -> None:
    with busy_server() as server, Client(server.address, timeout=PATIENCE) as client:
        prices, sales = client.typed("prices", str, int), client.typed("log", str, int)
        client.transact(lambda tx: tx[sales].put("b", tx[prices]["a"]))
    (request,) = server.requests_of("Take")
    assert request["maps"] == [
        {"map": "prices", "read": ["YQ=="], "written": []},
        {"map": "log", "read": [], "written": ["Yg=="]},
    ]
    assert [each["turn"] for each in server.requests_of("Commit")] == ["0", "0", request["turn"]]


@pytest.mark.parametrize("call", CALLS)
def test_a_call_that_is_cancelled_before_the_response_releases_its_turn(call: str) -> None:
    async def main() -> None:
        async with AsyncClient(server.address, timeout=PATIENCE) as client:
            running = asyncio.ensure_future(increment(client, call))
            await eventually("the request", lambda: taken(server) or running.done())
            running.cancel()
            await asyncio.wait([running])
            assert running.cancelled()
            await eventually("the release", lambda: released(server) == taken(server))

    with busy_server(Take=SILENT) as server:
        asyncio.run(main())


@pytest.mark.parametrize("call", CALLS)
def test_a_call_whose_time_ends_before_the_response_releases_its_turn(call: str) -> None:
    with busy_server(Take=SILENT) as server, Client(server.address, timeout=2) as client:
        with pytest.raises(NotApplied):
            increment(client, call)
        until("the release", lambda: sorted(released(server)) == sorted(taken(server)))
    assert taken(server)


def test_each_request_for_a_turn_has_its_own_id_and_a_failed_one_is_released() -> None:
    failures = iter([LOST, failure("OVERLOADED", field="turn"), failure("TOO_LARGE")])
    server = busy_server(Take=lambda request: next(failures, None) or granted(request))
    with server, Client(server.address, timeout=PATIENCE) as client:
        assert increment(client, "update") == 2
        until("the releases", lambda: set(released(server)) == set(taken(server)[:-1]))
    assert len(set(taken(server))) == 4
    assert [request["maps"][0]["written"] for request in server.requests_of("Take")] == [["YQ=="]] * 3 + [[]]


@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize("ending", ["raises", "closes", "is refused"])
def test_a_call_that_fails_in_its_turn_releases_it(call: str, ending: str) -> None:
    def function(count: int) -> int:
        if taken(server) and ending == "raises":
            raise KeyError
        if taken(server) and ending == "closes":
            client.close()
        return count + 1

    server = busy_server(Commit=lambda request: {} if request["turn"] == "0" else failure("DENIED"))
    error = {"raises": KeyError, "closes": RuntimeError, "is refused": NotApplied}[ending]
    with server, Client(server.address, timeout=PATIENCE) as client:
        with pytest.raises(error):
            increment(client, call, function)
        until("the release", lambda: released(server) == taken(server))
    assert len(taken(server)) == 1


def test_the_timeout_of_another_call_does_not_close_the_connection_of_a_turn() -> None:
    def function(count: int) -> int:
        if taken(server):
            server.calls["Get"] = SILENT
            ((connection,),) = client._core._network._connections.values()
            with pytest.raises(RaftmapError), outside_transaction():
                client.get("b", timeout=0.05)
            states.append((connection.has_room, connection._channel._is_closed))
        return count + 1

    states: list[tuple[bool, bool]] = []
    with busy_server() as server, Client(server.address, timeout=PATIENCE) as client:
        increment(client, "update", function)
        assert states == [(False, False)]
        until("the end of that connection", lambda: server.open < server.accepted)
