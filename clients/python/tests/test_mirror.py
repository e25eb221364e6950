"""Mirrors, at real servers and at one that leaves."""

import asyncio
import multiprocessing
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest
from fakes import DELAY, SILENT, failure
from mock_server import MockServer
from servers import PATIENCE, Servers, until

from raftmap import AsyncClient, AsyncMirror, Change, Changes, Client, NotApplied
from raftmap._watch.mirror_clock import MirrorClock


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


def loaded(**entry: str) -> dict[str, Any]:
    change = {"cause": "PUT", "revision": "5", "entry": {"key": "YQ==", "value": "MQ==", "revision": "5", **entry}}
    return {"through": "5", "reset": True, "clusterTimeMs": "1000", "changes": [change]}


def succeeds(read: Callable[[], object]) -> bool:
    with suppress(NotApplied):
        return bool(read())
    return False


@pytest.mark.parametrize("later", [SILENT, {"through": "5", "clusterTimeMs": "1000", DELAY: 0.1}], ids=["cut", "idle"])
def test_an_entry_expires_without_a_message(kind: Any, later: Any) -> None:
    """It was set long before the mirror has loaded, and nothing was written since."""
    page = loaded(expiresAtMs="3600000")
    with (
        MockServer(
            WatchPage=lambda request: page if request["after"] == "0" else later, Time={"clusterTimeMs": "3599000"}
        ) as server,
        kind(server.address, timeout=PATIENCE) as client,
        client.typed("m", str, int).mirror() as mirror,
    ):
        until("the expiry", lambda: mirror.get("a") is None)
        assert list(mirror.items()) == []


def test_the_clock_runs_on_but_follows_the_cluster() -> None:
    def page(time_ms: int, *changes: Change) -> Changes:
        return Changes(False, list(changes), 5, time_ms)

    clock = MirrorClock(1000, 1000, 0).after(page(1000), 60, is_prompt=True)
    assert clock.time_ms(61) == 62_000
    assert clock.after(page(62_000), 63, is_prompt=True).time_ms(63) == 64_000
    # The cluster's time has stalled.
    assert clock.after(page(2000), 63, is_prompt=True).time_ms(63) == 5000
    assert clock.after(page(2000, Change(b"a", "deleted", None, 5)), 63, is_prompt=True).time_ms(63) == 2000


def test_a_key_that_is_renewed_stays(client: Any) -> None:
    with client.lock("m/lock", ttl=6), client.mirror("m/") as mirror:
        first = mirror.get("m/lock").expires_at_ms
        until("renewals beyond the first expiry", lambda: mirror.get("m/lock").expires_at_ms > first + 6000)


@pytest.mark.parametrize("code", ["DENIED", "UNAUTHENTICATED"])
def test_a_refused_mirror_raises_until_it_is_current_again(
    kind: Any, code: str, caplog: pytest.LogCaptureFixture
) -> None:
    responses = [failure(code)]
    with (
        MockServer(WatchPage=lambda request: loaded() if request["after"] == "0" else responses[-1]) as server,
        kind(server.address, timeout=PATIENCE) as client,
        client.typed("m", str, int).mirror() as mirror,
    ):
        began = time.monotonic()
        for read in (lambda: mirror.changed(timeout=PATIENCE), lambda: mirror.get("a"), lambda: list(mirror.items())):
            with pytest.raises(NotApplied, match=code):
                read()
        until("further attempts", lambda: len(server.requests_of("WatchPage")) > 3)
        assert time.monotonic() - began > 0.5, "it does not pause"
        responses.append({"through": "6", DELAY: 0.1})
        until("the mirror is current", lambda: succeeds(lambda: mirror.get("a") == 1))
    assert len([record for record in caplog.records if "a mirror" in record.message]) == 1


def test_a_mirror_waits_for_its_own_cluster(kind: Any, start: Callable[..., Servers]) -> None:
    servers = start(size=1, tls=False)
    with Client(servers.endpoints, timeout=PATIENCE) as owner, kind(servers.endpoints, timeout=3) as client:
        owner.put("a", "1")
        with client.mirror() as mirror:
            servers.replace(from_backup=False)
            until("the refusal", lambda: not succeeds(mirror.entries))
            with pytest.raises(NotApplied, match="another cluster"):
                mirror.get("a")
            servers.bring_back()
            owner.put("a", "2")
            until("the change", lambda: succeeds(lambda: mirror.get("a").value == b"2"))


def test_a_mirror_whose_event_loop_has_ended_says_so(servers: Servers) -> None:
    client = AsyncClient(servers.endpoints, certs=servers.certs, timeout=PATIENCE)
    mirror = asyncio.run(client.mirror("ended/"))
    with pytest.raises(RuntimeError, match="event loop that keeps running"):
        mirror.get("ended/a")
    asyncio.run(mirror.close())
    assert mirror.get("ended/a") is None
    asyncio.run(client.close())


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
