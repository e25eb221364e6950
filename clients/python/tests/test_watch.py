"""Watches, at real servers."""

import multiprocessing
import signal
import threading
import time
from collections.abc import Callable
from itertools import chain
from typing import Any

import pytest
from servers import PATIENCE, Servers, until

from raftmap import Client, Entry, NotApplied, extend

type Start = Callable[..., Servers]


def told(changes: Any) -> tuple[bool, list[tuple[str, str, str | None]]]:
    """Changes as text: whether they are all, and what happened to each key."""
    return changes.reset, [
        (change.key_text, change.kind, change.entry.value_text if change.entry else None) for change in changes.changes
    ]


def next_changes(watch: Any, count: int) -> list[Any]:
    """So many changes to what is known, which may come together or not."""
    all: list[Any] = []
    while len(all) < count:
        changes = next(watch)
        assert not changes.reset
        all += changes.changes
    return all


def test_a_watch_has_the_entries_and_then_every_change(client: Any) -> None:
    client.put_many({"w/a": "1", "w/b": "2", "x": "0"})
    with client.watch("w/") as watch:
        entries = next(watch)
        assert told(entries) == (True, [("w/a", "put", "1"), ("w/b", "put", "2")])
        assert entries.revision == watch.revision
        revision = client.put("w/a", "3", ttl=3600)
        client.put("x", "4")
        client.transact([], [extend("w/a")])
        client.delete("w/b")
        client.put("w/c", "5", ttl=0.05)
        changes = next_changes(watch, 5)
    assert [(change.key_text, change.kind) for change in changes] == [
        ("w/a", "put"),
        ("w/a", "extended"),
        ("w/b", "deleted"),
        ("w/c", "put"),
        ("w/c", "expired"),
    ]
    assert changes[1].entry == Entry(b"w/a", b"3", revision)
    assert (changes[0].revision, changes[2].entry, changes[4].entry) == (revision, None, None)
    assert changes[1].revision > revision


def test_a_watch_has_the_range_that_was_asked_for(client: Any) -> None:
    client.put_many({"a": "0", "b/1": "1", "b/2": "2", "c": "3", "c2": "4"})

    def keys(*args: Any, **options: Any) -> list[str]:
        with client.watch(*args, **options) as watch:
            return [change.key_text for change in next(watch).changes]

    assert keys() == ["a", "b/1", "b/2", "c", "c2"]
    assert keys("b/", start="b/2") == ["b/2"]
    assert keys(start="b", end="c") == ["b/1", "b/2"]
    assert keys(keys=["c", "a"]) == ["a", "c"]
    assert keys("b/", keys=["c"]) == ["b/1", "b/2", "c"]
    assert keys("missing/") == []
    with client.watch("b/", keys_only=True) as watch:
        assert [change.entry.value for change in next(watch).changes] == [b"", b""]
    with pytest.raises(TypeError, match="several keys"):
        client.watch(keys="abc")
    for empty in ({"keys": []}, {"start": "c", "end": "b"}, {"start": "c", "end": "c"}):
        with pytest.raises(ValueError, match="no key"):
            client.watch(**empty)


def test_a_watch_can_begin_after_a_revision(client: Any) -> None:
    client.put("a", "1")
    revision = client.put("a", "2")
    client.put("a", "3")
    with client.watch("a", after=revision) as watch:
        assert told(next(watch)) == (False, [("a", "put", "3")])


def test_entries_that_take_several_messages_come_at_once(client: Any) -> None:
    values = {f"large/{number}": bytes([number]) * (1 << 20) for number in range(6)}
    for key, value in values.items():
        client.put(key, value)
    with client.watch("large/") as watch:
        entries = next(watch)
        assert entries.reset
        assert {change.key_text: change.entry.value for change in entries.changes} == values
    client.delete_many(values)


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGSTOP])
def test_a_watch_continues_at_another_server(start: Start, kind: Any, how: signal.Signals) -> None:
    servers = start()
    with kind(servers.address(1), certs=servers.certs, timeout=PATIENCE) as client:
        client.put("a", "1")
        watch = client.watch()
        assert told(next(watch)) == (True, [("a", "put", "1")])
        servers.signal(1, how)
        client.put("a", "2")
        client.put("b", "3")
        changes = next_changes(watch, 2)
        assert [(change.key_text, change.entry.value_text) for change in changes] == [("a", "2"), ("b", "3")]


@pytest.mark.parametrize("closes", ["watch", "client"])
def test_a_watch_can_be_closed_while_it_waits(
    servers: Servers, kind: Any, closes: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftmap._watch.watch.WAIT", PATIENCE - 5)
    with kind(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
        client.put("closing", "1")
        watch = client.watch("closing")
        came: list[Any] = []
        thread = threading.Thread(target=lambda: came.extend(watch))
        thread.start()
        poll = (watch if isinstance(client, Client) else watch._awaited)._poll
        until("the watch to wait", lambda: watch.revision and poll._asking)
        began = time.monotonic()
        (watch if closes == "watch" else client).close()
        thread.join(PATIENCE)
        assert not thread.is_alive()
        assert time.monotonic() - began < PATIENCE / 2, "it waited for the server"
        assert [told(changes) for changes in came] == [(True, [("closing", "put", "1")])]
        assert list(watch) == []
        if closes == "watch":
            client.put("closing", "2")
            # Nobody holds the end of the watch against its server.
            assert all(server.aside_until < 0 for server in _servers_of(client))


def _servers_of(client: Any) -> list[Any]:
    cores = [client._core] if isinstance(client, Client) else client._awaited._cores.values()
    return list(chain.from_iterable(core._cluster.servers() for core in cores))


def test_a_watch_that_no_server_allows_says_so(client: Any) -> None:
    watch = client.watch(keys=[str(number) for number in range(101)])
    with pytest.raises(NotApplied, match="limit is 100") as error:
        next(watch)
    assert (error.value.code, error.value.is_final) == ("TOO_LARGE", True)


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_process_can_continue_a_watch(servers: Servers) -> None:
    with Client(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
        client.put("forked", "1")
        watch = client.watch("forked")
        next(watch)
        context = multiprocessing.get_context("fork")
        results = context.Queue()
        process = context.Process(target=lambda: results.put(told(next(watch))))
        process.start()
        client.put("forked", "2")
        assert results.get(timeout=PATIENCE) == (False, [("forked", "put", "2")])
        assert told(next(watch)) == (False, [("forked", "put", "2")])
        process.join(PATIENCE)
