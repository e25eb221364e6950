"""Calls of one iteration of the event loop share a message, and nothing else."""

import asyncio
import itertools
import signal
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from fakes import DELAY, LOST, SILENT, failure
from mock_server import MockServer
from servers import PATIENCE, Servers

from raftmap import AsyncClient, NotApplied, OutcomeUnknown, add, has_revision, put

WRITTEN: Any = {"revision": "5"}
#: The keys `a`, `b` and `c`, as they are sent.
A, B, C = "YQ==", "Yg==", "Yw=="


def together(address: Any, calls: Callable[[AsyncClient], list[Awaitable[Any]]], **options: Any) -> list[Any]:
    """The results or errors of calls that start in one iteration, with a client that has its connection and session."""

    async def main() -> list[Any]:
        async with AsyncClient(address, **{"timeout": PATIENCE, **options}) as client:
            await client.delete("first", timeout=PATIENCE)
            return await asyncio.gather(*calls(client), return_exceptions=True)

    return asyncio.run(main())


def by_key(**responses: Any) -> MockServer:
    """Responds to the puts of each key with one response after the other, and then repeats the last."""
    rest = {
        {"a": A, "b": B, "c": C}[key]: itertools.chain(each, itertools.repeat(each[-1]))
        for key, each in responses.items()
    }
    return MockServer(Delete={}, Put=lambda request: next(rest[request["entries"][0]["key"]]))


def puts(client: AsyncClient) -> list[Awaitable[Any]]:
    return [client.put(key, "1") for key in "abc"]


def test_calls_of_one_iteration_share_a_message_but_large_ones_go_alone() -> None:
    def calls(client: AsyncClient) -> list[Awaitable[Any]]:
        return [client.put("a", "1"), client.map("m").get("a"), client.put("a", "x" * 60_000), client.delete("a")]

    with MockServer(Put=WRITTEN, Get={"results": [{}]}, Delete={}) as server:
        assert together(server.address, calls) == [5, None, 5, False]
    (message,) = server.requests_of("Pipeline")
    first, second, third = message["requests"]
    assert ("session" in first["put"], second["get"]["map"], "session" in third["delete"]) == (True, "m", True)


def test_each_call_has_its_own_retries_and_outcome() -> None:
    unknown = failure("LEADERSHIP_LOST", applied=None)
    with by_key(a=[failure("DENIED")], b=[unknown, WRITTEN], c=[unknown, failure("SESSION_UNKNOWN")]) as server:
        denied, written, lost = together(server.address, puts)
    assert (type(denied), denied.code, denied.attempts) == (NotApplied, "DENIED", 1)
    assert (written, type(lost)) == (5, OutcomeUnknown)
    assert len({request["session"]["sequence"] for request in server.requests_of("Put")}) == 3


def test_writes_on_a_lost_connection_are_repeated_with_their_tags() -> None:
    with by_key(a=[WRITTEN], b=[{**WRITTEN, DELAY: PATIENCE}, failure("DENIED")], c=[LOST, WRITTEN]) as server:
        first, denied, last = together(server.address, puts)
    assert (first, type(denied), last) == (5, OutcomeUnknown, 5)
    assert len({request["session"]["sequence"] for request in server.requests_of("Put")}) == 3


def test_a_call_that_stalls_or_is_cancelled_costs_the_others_nothing() -> None:
    async def cancelled(call: Awaitable[Any]) -> None:
        task = asyncio.current_task()
        asyncio.get_running_loop().call_later(0.1, task.cancel)
        await call

    def calls(client: AsyncClient) -> list[Awaitable[Any]]:
        return [client.put("a", "1", timeout=0.2), cancelled(client.put("b", "1")), client.put("c", "1")]

    with by_key(a=[SILENT], b=[SILENT], c=[{**WRITTEN, DELAY: 0.5}]) as server:
        late, ended, written = together(server.address, calls, attempt_timeout=PATIENCE)
    assert (type(late), type(ended), written) == (OutcomeUnknown, asyncio.CancelledError, 5)
    assert len(server.requests_of("Pipeline")) == 1
    assert [request["entries"][0]["key"] for request in server.requests_of("Put")].count(C) == 1


def test_a_request_that_the_server_cannot_parse_fails_alone(servers: Servers) -> None:
    def calls(client: AsyncClient) -> list[Awaitable[Any]]:
        invalid = client.transact([has_revision("batch/n", -1)], [put("batch/n", "x")])
        return [client.transact([], [add("batch/n", 1)]), invalid, client.get("batch/missing")]

    added, invalid, missing = together(servers.endpoints, calls, certs=servers.certs)
    assert (added.results[0].entry.value, type(invalid), invalid.code, missing) == (b"1", NotApplied, "INVALID", None)


@pytest.mark.parametrize(("size", "count"), [(10, 1000), (16 << 10, 64)])
def test_many_calls_get_their_own_responses(servers: Servers, size: int, count: int) -> None:
    async def write_and_read(client: AsyncClient, number: int) -> bool:
        value = b"%d" % number + bytes(size)
        await client.put(f"{number}", value)
        return (await client.pop(f"{number}")).value == value

    def calls(client: AsyncClient) -> list[Awaitable[Any]]:
        return [write_and_read(client.map("batch"), number) for number in range(count)]

    assert together(servers.endpoints, calls, certs=servers.certs) == [True] * count


def test_a_batch_leaves_a_server_that_stops_responding(start: Callable[..., Servers]) -> None:
    servers = start(tls=False)
    leader = servers.leader()

    def calls(client: AsyncClient) -> list[Awaitable[Any]]:
        servers.signal(leader, signal.SIGSTOP)
        return [client.transact([], [add("n", 1)]) for _ in range(20)]

    sums = [int(done.results[0].entry.value) for done in together(servers.endpoints, calls, attempt_timeout=0.5)]
    assert sorted(sums) == list(range(1, 21))
