"""A stale map reads one server's copy, but never one that lacks the client's own writes."""

import asyncio
import itertools
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from conftest import _collect
from mock_server import MockServer
from servers import PATIENCE

from raftmap import AsyncClient, Client

ENTRY = {"key": "YQ==", "value": "MQ==", "revision": "1"}
PAGE = {"revision": "1", "entries": [ENTRY], "done": True}


@pytest.fixture
def server() -> Iterator[MockServer]:
    """Acknowledges its writes with the revisions 10, 11 and so on."""
    revisions = itertools.count(10)

    def write(request: Any) -> Any:
        results = [{}] * len(request.get("then", ()))
        return {"revision": str(next(revisions)), "succeeded": True, "deleted": "1", "results": results}

    def get(request: Any) -> Any:
        return {"revision": "1", "ranges": [{"keys": "1"}]} if "ranges" in request else {"results": [{"entry": ENTRY}]}

    reads = {"Get": get, "Read": PAGE, "ScanPage": PAGE, "Count": {"keys": 1, "done": True}}
    with MockServer(**reads, **dict.fromkeys(["Put", "Delete", "Txn", "DropMap", "Commit"], write)) as server:
        yield server


def freshness(server: MockServer) -> set[tuple[str | None, int]]:
    """Of the reads since the last call."""
    reads = [request for name, request in server.requests if name in ("Get", "ScanPage", "Count")]
    reads += [request["scan"] for request in server.requests_of("Read")]
    server.requests.clear()
    return {(request.get("consistency"), int(request.get("minRevision", 0))) for request in reads}


def test_each_read_is_stale_and_includes_the_last_write(kind: Any, server: MockServer) -> None:
    with kind(server.address, timeout=PATIENCE) as client:
        exact = client.typed("m", str, int)
        stale = exact.stale()
        client.put("a", "1")
        reads: list[Callable[[Any], object]] = [
            lambda map: map.get("a"),
            lambda map: map.get_many(["a"]),
            lambda map: "a" in map if kind is Client else map.contains("a"),
            lambda map: bool(map) if kind is Client else not map.is_empty(),
            lambda map: map.count(),
            lambda map: map.count(limit=5),
            lambda map: list(map.range()),
            lambda map: list(map.keys(prefix="a")),
        ]
        for read in reads:
            assert read(stale)
            assert freshness(server) == {("STALE", 10)}
            assert read(exact)
            assert freshness(server) == {(None, 0)}


def test_each_kind_of_write_counts_and_reads_linearizably(server: MockServer) -> None:
    with Client(server.address, timeout=PATIENCE) as client:
        stale = client.typed("m", str, int).stale()
        writes: list[Callable[[], object]] = [
            lambda: client.map("other").put("a", "1"),
            lambda: client.delete("a"),
            stale.clear,
            lambda: stale.update("a", lambda count: count + 1, default=0),
            lambda: stale.transact(["a"], lambda found: found.update(a=2)),
            lambda: client.transact(lambda tx: tx[stale].put("a", tx[stale]["a"] + 1)),
            lambda: stale.pop("a"),
            lambda: stale.delete_range(prefix="a"),
        ]
        assert stale.setdefault("a", 2) == 1
        for revision, write in enumerate(writes, 10):
            write()
            assert freshness(server) <= {(None, 0)}
            assert stale["a"] == 1
            assert freshness(server) == {("STALE", revision)}
        server.calls["Put"] = {"revision": "3"}
        stale["a"] = 1
        assert stale["a"] == 1
        assert freshness(server) == {("STALE", revision)}


def test_a_write_in_another_event_loop_counts(server: MockServer) -> None:
    client = AsyncClient(server.address, timeout=PATIENCE)
    stale = client.typed("m", str, int).stale()

    async def read() -> None:
        async with client:
            assert await asyncio.gather(stale.get("a"), stale.count(), _collect(stale)) == [1, 1, ["a"]]

    asyncio.run(stale.put("a", 1))
    asyncio.run(read())
    assert freshness(server) == {("STALE", 10)}
