"""A client stays with its cluster."""

import asyncio
import itertools
import json
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from fakes import SILENT, FakeIo, FakeServer, core, failure, members
from servers import PATIENCE, Servers, until

from raftmap import AsyncClient, Client, NotApplied, put
from raftmap._network.home import ABSENT, Home, Mark, Sighting
from raftmap._protocol import calls
from raftmap._protocol.retry import HEADER
from raftmap._runtime.blocking import run

CASES = json.loads((Path(__file__).parents[3] / "crates/client/tests/affinity.json").read_text())["cases"]
GET = calls.get("a", False, 0)


@pytest.mark.parametrize("case", CASES.values(), ids=CASES.keys())
def test_the_cases_of_all_clients_hold(case: Any) -> None:
    home = Home(case["given"])
    for response in itertools.chain.from_iterable(case["rounds"]):
        server, name, identity, _, verdict = response.split()
        seen = Sighting(server, Mark(identity.replace("absent", ABSENT), name), list("abc"))
        assert home.judge(seen).name.lower() == verdict, seen


def test_a_learned_address_that_leads_to_another_cluster_is_not_used(kind: Any, start: Callable[..., Servers]) -> None:
    near = start(size=1, tls=False)
    far = start(size=1, tls=False, named=near.address(1))
    with kind(far.endpoints) as client, Client(near.endpoints) as neighbor:
        neighbor.put("mine", "1")
        client.clear()
        client.put("theirs", "2")
        far.kill(1)
        with pytest.raises(NotApplied, match="another cluster") as error:
            client.get("mine", timeout=2)
        assert not error.value.code, "its own cluster is only down"
        assert [entry.key for entry in neighbor.scan()] == [b"mine"]


@pytest.mark.parametrize("from_backup", [False, True], ids=["new", "restored"])
def test_calls_fail_in_another_cluster_and_work_again_in_their_own(
    kind: Any, start: Callable[..., Servers], from_backup: bool
) -> None:
    servers = start(size=1, tls=False)
    with kind(servers.endpoints, timeout=PATIENCE) as client, client.watch("key/") as watch:
        client.put("key/old", "1")
        assert next(watch).reset
        with client.lock("lock", ttl=600) as lock:
            servers.replace(from_backup=from_backup)
            for call in (
                lambda: client.put("key/new", "2", timeout=1),
                lambda: client.get("key/old", stale=True, timeout=1),
                lambda: list(client.scan(timeout=1)),
                lambda: next(client.watch(timeout=1)),
                lambda: lock.transact([put("key/new", "2")], timeout=1),
            ):
                assert_is_refused(call)
            with Client(servers.endpoints, timeout=PATIENCE) as restarted:
                assert restarted.get("key/new") is None
            servers.bring_back()
            assert lock.transact([put("key/new", "3")]).succeeded
        # After its restart, the server may send all entries again, perhaps before the write.
        changes = (change for batch in watch for change in batch.changes)
        assert next(change.entry.value for change in changes if change.key == b"key/new") == b"3"


def assert_is_refused(call: Callable[[], object]) -> None:
    def is_refused() -> bool:
        with pytest.raises(NotApplied) as error:
            call()
        # On a busy machine, the call can end before any server responds.
        return "stays with its own: if the cluster was restored or replaced on purpose, restart" in str(error.value)

    until("the refusal", is_refused)


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_fork_and_another_event_loop_stay_with_the_cluster(start: Callable[..., Servers]) -> None:
    servers = start(size=1, tls=False)
    async_client = AsyncClient(servers.endpoints, timeout=PATIENCE)
    asyncio.run(async_client.put("a", "1"))
    with Client(servers.endpoints, timeout=PATIENCE) as client:
        client.get("a")
        servers.replace(from_backup=False)
        assert_is_refused(lambda: asyncio.run(async_client.get("a", timeout=1)))
        if not (child := os.fork()):
            try:
                assert_is_refused(lambda: client.get("a", timeout=1))
                os._exit(0)
            finally:
                os._exit(1)
        assert os.waitpid(child, 0)[1] == 0
    asyncio.run(async_client.close())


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


@pytest.mark.parametrize("stranger", [fake("2", "b:1"), FakeServer(Members=failure("UNAUTHENTICATED"))])
def test_one_foreign_endpoint_fails_no_call(stranger: FakeServer) -> None:
    own = fake("1", "a:1")
    client = core(FakeIo({"a:1": own, "b:1": stranger}), "a:1,b:1")
    client._cluster._current = client._cluster.servers()[0]
    responses = iter([failure("NO_LEADER"), {"results": [{}]}])
    own.calls["Get"] = lambda _: next(responses)
    assert run(client.call(GET, None)) is None
    assert {name for name, _ in stranger.requests} == {"Members"}


def test_behind_one_connection_the_client_waits_for_its_cluster() -> None:
    proxy = fake("1", "proxy:1", "a:1", "b:1")
    client = core(FakeIo({"proxy:1": proxy, "a:1": SILENT, "b:1": SILENT}), "proxy:1")
    run(client.call(GET, None))
    found, proxy.headers[HEADER] = proxy.calls["Get"], "2"
    proxy.calls["Get"] = failure("NODE_UNFIT", field=HEADER)
    with pytest.raises(NotApplied, match="the servers at proxy:1 belong to another cluster") as error:
        run(client.call(GET, None))
    assert (error.value.code, error.value.field) == ("NODE_UNFIT", HEADER)
    proxy.calls["Get"], proxy.headers[HEADER] = found, "1"
    assert run(client.call(GET, 60)) is None
