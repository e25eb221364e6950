"""Mirrors, at real servers and at one that leaves."""

from __future__ import annotations

import asyncio
import multiprocessing
from typing import Any

import pytest
from mock_server import MockServer
from servers import PATIENCE, Servers

from raftmap import AsyncClient, AsyncMirror, Client, NotApplied


def test_a_mirror_follows_every_change(client: Any) -> None:
    client.put_many({"m/a": "1", "m/b": "2", "n": "3"})
    with client.mirror("m/") as mirror:
        assert [entry.value_text for entry in mirror.entries()] == ["1", "2"]
        assert (mirror.get("m/a").value_text, mirror.get("n")) == ("1", None)
        revision = client.put("m/a", "4")
        assert mirror.changed(timeout=PATIENCE) == revision == mirror.revision
        assert mirror.get("m/a").value_text == "4"
        client.delete("m/b")
        mirror.changed(timeout=PATIENCE)
        assert [entry.key_text for entry in mirror.entries()] == ["m/a"]
        assert mirror.changed(timeout=0) is None
        assert mirror.age < PATIENCE
    assert mirror.changed() is None


def test_a_mirror_keeps_what_it_has_while_no_server_responds() -> None:
    entry = {"key": "YQ==", "value": "MQ==", "revision": "5"}
    page = {"through": "5", "reset": True, "changes": [{"cause": "PUT", "revision": "5", "entry": entry}]}
    with (
        MockServer(WatchPage=lambda request: page if request["after"] == "0" else "no response") as server,
        Client(server.address, timeout=0.5, attempt_timeout=0.2) as client,
        client.map("carts").mirror("a") as mirror,
    ):
        with pytest.raises(NotApplied, match="gave up after"):
            mirror.changed(timeout=PATIENCE)
        entry_kept = mirror.get("a")
        assert entry_kept
        assert entry_kept.value == b"1"
        assert mirror.age > 0.5
        assert {request["map"] for request in server.requests_of("WatchPage")} == {"carts"}


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_process_gets_no_stale_entries_from_an_async_mirror(servers: Servers) -> None:
    """The task that updates the mirror does not run in that process."""
    context = multiprocessing.get_context("fork")
    results = context.Queue()

    def work(mirror: AsyncMirror) -> None:
        try:
            results.put(str(mirror.get("inherited/a")))
        except RuntimeError as error:
            results.put(str(error))

    async def fork() -> None:
        async with AsyncClient(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
            await client.put("inherited/a", "1")
            async with await client.mirror("inherited/") as mirror:
                context.Process(target=work, args=(mirror,), daemon=True).start()
                assert "create it after the fork" in results.get(timeout=PATIENCE)
                assert mirror.get("inherited/a")

    asyncio.run(fork())


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_process_can_use_the_mirror_of_its_parent(servers: Servers) -> None:
    """A web server loads its program, with a mirror of its settings, and then forks its workers."""
    context = multiprocessing.get_context("fork")
    is_changed, results = context.Event(), context.Queue()

    def work() -> None:
        is_changed.wait(PATIENCE)
        results.put([entry.key_text for entry in mirror.entries()])
        revision = client.put("preloaded/c", "3")
        while mirror.revision < revision and mirror.changed(timeout=PATIENCE):
            pass
        results.put([entry.key_text for entry in mirror.entries()])
        mirror.close()

    with Client(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
        client.put("preloaded/a", "1")
        with client.mirror("preloaded/") as mirror:
            worker = context.Process(target=work, daemon=True)
            worker.start()
            client.delete("preloaded/a")
            revision = client.put("preloaded/b", "2")
            is_changed.set()
            assert results.get(timeout=PATIENCE) == ["preloaded/b"]
            assert results.get(timeout=PATIENCE) == ["preloaded/b", "preloaded/c"]
            worker.join(PATIENCE)
            assert worker.exitcode == 0
            while mirror.revision <= revision:
                assert mirror.changed(timeout=PATIENCE)
