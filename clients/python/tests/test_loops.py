"""Loops run at their reader's pace."""

import asyncio
import gc
import subprocess
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from fakes import SILENT, FakeIo, FakeServer, core, members
from servers import PATIENCE, Servers, until

from raftmap import AsyncClient, Client, NotApplied
from raftmap._core import loops
from raftmap._core.core import CALLS_MAX
from raftmap._runtime.blocking import run

PAGE: Any = {"revision": "5", "entries": [{"key": "YQ==", "value": "MQ=="}], "done": True}
ROWS = 3000


def fill(client: Client, name: str) -> None:
    for first in range(0, ROWS, 1000):
        client.typed(name, int, str).update(dict.fromkeys(range(first, first + 1000), "x" * 2000))


@pytest.fixture(scope="module")
def rows(servers: Servers) -> Iterator[Client]:
    """A client of a cluster with the map `rows`, of 6 MB."""
    with Client(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
        fill(client, "rows")
        yield client
        client.map("rows").clear()


def test_ranges_have_prefix_reverse_and_limit(client: Any) -> None:
    words = client.typed("", str, int)
    words.update({"a": 0, "b/1": 1, "b/2": 2, "b/3": 3, "b0": 4})
    assert list(words.keys(prefix="b/", reverse=True, limit=2)) == ["b/3", "b/2"]
    assert list(words.values(prefix="b", resume=True)) == [1, 2, 3, 4]
    assert list(words.items(reverse=True, limit=1)) == [("b0", 4)]
    assert list(words.range("b/2", prefix="b/")) == [("b/2", 2), ("b/3", 3)]
    assert list(words.range("c", prefix="b")) == list(words.keys(limit=0)) == []
    with pytest.raises(TypeError, match="have no prefix"):
        client.typed("", int, int).range(prefix=1)
    if isinstance(client, Client):
        assert [next(reversed(each)) for each in (words, words.keys(), words.values())] == ["b0", "b0", 4]
        assert next(reversed(words.items())) == ("b0", 4)


def test_the_first_entry_loads_one_small_page(rows: Client) -> None:
    scan = rows.map("rows").scan()
    entries = iter(scan)
    next(entries)
    stream = scan._pages._stream
    rows.members()
    assert (stream.received < 10_000, list(stream._exchange.parts)) == (True, [])
    assert sum(1 for _ in entries) == ROWS - 1 == len(rows.typed("rows", int, str)) - 1


def test_open_loops_do_not_block_calls(rows: Client) -> None:
    table = rows.typed("rows", int, str)
    loops = [iter(table) for _ in range(CALLS_MAX + 1)]
    assert {next(loop) for loop in loops} == {0}
    assert (len(table[7]), sum(1 for _ in table), next(loops[0])) == (2000, ROWS, 1)


def test_the_collector_can_close_a_loop_while_the_connection_is_locked(rows: Client) -> None:
    cycle: list[Any] = [iter(rows.typed("rows", int, str).items())]
    cycle.append(cycle)
    next(cycle[0])
    (connection,) = [each for pool in rows._core._network._connections.values() for each in pool if each.expects_data]
    with connection.lock:
        del cycle
        gc.collect()
    until("the end of the stream", lambda: not connection.expects_data)


def test_a_slow_loop_keeps_its_revision(slow_loops: subprocess.Popen[str]) -> None:
    _, errors = slow_loops.communicate(timeout=2 * PATIENCE)
    assert slow_loops.returncode == 0, errors


def test_a_loop_continues_after_a_failover_only_with_resume(
    start: Callable[..., Servers], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(loops, "REPORT_INTERVAL", 0.02)
    servers = start(tls=False)

    async def main(client: Client) -> None:
        table, leader = client.typed("rows", int, str), servers.leader()
        async with AsyncClient(servers.endpoints, timeout=PATIENCE) as other:
            plain, forward = iter(table), table.items(resume=True)
            backward = other.typed("rows", int, str).items(reverse=True, limit=ROWS - 100, resume=True)
            raw = iter(client.map("rows").scan(resume=True))
            firsts = next(plain), next(forward)[0], (await anext(backward))[0], int(next(raw).key)
            assert firsts == (0, 0, ROWS - 1, 0)
            servers.kill(leader)
            with pytest.raises(NotApplied, match="resume=True") as error:
                list(plain)
            assert not error.value.is_final
            assert [key for key, _ in forward] == [int(entry.key) for entry in raw] == list(range(1, ROWS))
            assert [key async for key, _ in backward] == list(range(ROWS - 2, 99, -1))

    with Client(servers.endpoints, timeout=PATIENCE) as client:
        fill(client, "rows")
        asyncio.run(main(client))


@pytest.mark.parametrize("response", [{"error": []}, SILENT], ids=["a proxy that refuses", "a proxy that buffers"])
@pytest.mark.parametrize("timeout", [10, 1])
def test_a_server_that_cannot_pace_is_asked_again_after_a_minute(response: Any, timeout: float) -> None:
    server = FakeServer(Members=members(1, 1, "a:1", leader="a:1"), Read=response, Scan=PAGE)
    io = FakeIo({"a:1": server})
    client = core(io, "a:1")
    for pause in (0, 1, 60):
        io.run(pause)
        assert run(client.scan({}, timeout, is_paced=True)).revision == 5
    assert [name for name, _ in server.requests if name != "Members"] == ["Read", "Scan", "Scan", "Read", "Scan"]


def test_a_dead_connection_is_no_reason_to_stop_pacing() -> None:
    server = FakeServer(Members=members(1, 1, "a:1", leader="a:1"), Read=PAGE)
    io = FakeIo({"a:1": server})
    client = core(io, "a:1")
    run(client.scan({}, None, is_paced=True))
    io.channels[0].is_closed = True
    assert (run(client.scan({}, None, is_paced=True)).revision, server.requests_of("Scan")) == (5, [])


def test_a_count_is_repeated_if_it_breaks_off() -> None:
    responses = iter([{"keys": "1"}, {"keys": "7", "done": True}])
    server = FakeServer(Count=lambda _: next(responses))
    assert run(core(FakeIo({"a:1": server}), "a:1").count(b"", b"")) == 7
