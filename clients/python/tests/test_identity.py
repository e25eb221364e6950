"""A client stays with its cluster."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from fakes import SILENT, FakeIo, FakeServer, core, failure, members
from servers import PATIENCE, Servers, until

from raftmap import Client, NotApplied, put
from raftmap import _calls as calls
from raftmap._blocking import run
from raftmap._home import ABSENT, HEADER, Home, Mark, Sighting

CASES = json.loads((Path(__file__).parents[3] / "crates/client/tests/affinity.json").read_text())["cases"]
GET = calls.get("a", False, 0)


@pytest.mark.parametrize("case", CASES.values(), ids=CASES.keys())
def test_the_cases_of_all_clients_hold(case: Any) -> None:
    home, successor = Home(case["given"], Mark()), None
    for responses in case["rounds"]:
        assert successor is None
        seen = []
        for server, name, identity, leader, verdict in map(str.split, responses):
            seen.append(Sighting(server, Mark(identity.replace("absent", ABSENT), name), leader == "led", list("abc")))
            assert home.judge(seen[-1]).name.lower() == verdict, seen[-1]
        successor = home.successor(seen)
    assert (successor is not None) == case["moves"]


def test_a_learned_address_that_leads_to_another_cluster_is_not_used(kind: Any, start: Callable[..., Servers]) -> None:
    near = start(size=1, tls=False)
    far = start(size=1, tls=False, named=near.address(1))
    with kind(far.endpoints) as client, Client(near.endpoints) as neighbor:
        neighbor.put("mine", "1")
        client.clear()
        client.put("theirs", "2")
        far.kill(1)
        with pytest.raises(NotApplied, match="another cluster"):
            client.get("mine", timeout=2)
        assert [entry.key for entry in neighbor.scan()] == [b"mine"]


@pytest.mark.parametrize("from_backup", [False, True], ids=["new", "restored"])
def test_in_another_cluster_watches_start_again_and_locks_are_lost(
    kind: Any, start: Callable[..., Servers], from_backup: bool
) -> None:
    servers = start(size=1, tls=False)
    with kind(servers.endpoints, timeout=PATIENCE) as client, client.watch("key/") as watch:
        for _ in range(20):
            client.put("key/old", "1")
        assert next(watch).reset
        lock = client.lock("lock", ttl=600)
        lock.acquire()
        servers.replace(from_backup=from_backup)
        assert not lock.transact([put("key/guarded", "1")]).succeeded
        until("the loss of the lock", lambda: lock.is_lost)
        lock.release()
        client.put("key/new", "2")
        changes = next(watch)
        assert changes.reset
        assert [change.key for change in changes.changes] == [b"key/new", b"key/old"][: 1 + from_backup]


def test_an_update_does_not_trust_a_revision_of_the_replaced_cluster(start: Callable[..., Servers]) -> None:
    servers = start(size=1, tls=False)

    def set_first(value: int) -> None:
        with Client(servers.endpoints) as other:
            other.typed("counts", str, int)["n"] = value

    def add(values: dict[str, int]) -> None:
        if values["n"] == 1:
            servers.replace(from_backup=False)
            set_first(100)
        values["n"] += 1

    set_first(1)
    with Client(servers.endpoints, timeout=PATIENCE) as client:
        counts = client.typed("counts", str, int)
        counts.transact(["n"], add)
        assert counts["n"] == 101


def fake(identity: str, *addresses: str) -> FakeServer:
    server = FakeServer(Members=members(1, 1, *addresses, leader=addresses[0]), Get={"results": [{}]})
    server.headers[HEADER] = identity
    return server


@pytest.mark.parametrize("response", [SILENT, failure("UNAUTHENTICATED"), members(9, 9, "a:1", leader="a:1")])
def test_a_silent_refusing_or_older_stranger_gets_no_request(response: Any) -> None:
    stranger = FakeServer(Members=response)
    client = core(FakeIo({"proxy:1": fake("1", "a:1"), "a:1": stranger}), "proxy:1")
    assert run(client.call(GET, None)) is None
    assert {name for name, _ in stranger.requests} == {"Members"}


def test_calls_with_short_timeouts_find_a_new_cluster_behind_one_connection() -> None:
    proxy = fake("1", "proxy:1", "a:1", "b:1")
    client = core(FakeIo({"proxy:1": proxy, "a:1": SILENT, "b:1": SILENT}), "proxy:1")
    run(client.call(GET, None))
    assert proxy.received_headers[HEADER] == "1"
    proxy.headers[HEADER] = "2"
    proxy.calls["Get"] = lambda _: {"results": [{}]} if proxy.received_headers[HEADER] == "2" else failure("NODE_UNFIT")
    for _ in range(20):
        with suppress(NotApplied):
            run(client.call(GET, 0.3))
    assert run(client.call(GET, 0.3)) is None
