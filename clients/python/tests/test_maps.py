"""Clients for other maps of the same cluster."""

import asyncio
from typing import Any

import pytest
from fakes import LOST
from mock_server import MockServer
from servers import PATIENCE, Servers, until

from raftmap import AsyncClient, Client, absent, put

ENTRY = {"entry": {"key": "YQ==", "value": "MQ==", "revision": "5"}}
RESPONSES: dict[str, Any] = {
    "Get": {"results": [ENTRY]},
    "Put": {"revision": "5", "previous": [ENTRY]},
    "Delete": {"revision": "5", "deleted": "1", "previous": [ENTRY]},
    "DropMap": {"revision": "5", "dropped": True},
    "Txn": {"revision": "5", "succeeded": True, "results": [{}]},
    "WatchPage": {"through": "5", "reset": True},
    "Read": {"revision": "5", "entries": [ENTRY["entry"]], "done": True},
}


def use(client: Any) -> None:
    """Makes each kind of call."""
    client.get("a")
    client.put("a", "1")
    client.exchange("a", "1")
    client.pop("a")
    client.delete("a")
    client.compare_and_swap("a", 5, "1")
    client.transact([absent("a")], [put("a", "1")], wait=5)
    with client.lock("a") as lock:
        lock.transact([put("b", "1")])
    next(client.watch("a"))
    assert [entry.value for entry in client.scan("a")] == [b"1"]
    assert client.clear() == (5, True)
    assert client.maps() == ["", "carts"]


@pytest.mark.parametrize("name", ["carts", "", "Wägen/1"])
def test_each_request_names_its_map(kind: Any, name: str) -> None:
    with (
        MockServer(**RESPONSES, Maps={"maps": ["", "carts"]}) as server,
        kind(server.address, timeout=PATIENCE) as client,
    ):
        use(client.map("other").map(name))
        named = {(method, request.get("scan", request).get("map", "")) for method, request in server.requests}
        cluster = {("Members", ""), ("OpenSession", ""), ("Maps", "")}
        assert named - cluster == {(method, name) for method in RESPONSES}
        server.requests.clear()
        client.get("a")
        assert {request.get("map", "") for _, request in server.requests} == {""}


@pytest.mark.parametrize("name", ["carts", ""])
def test_the_environment_names_the_map(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        async with AsyncClient.from_environment(timeout=PATIENCE) as client:
            await client.get("a")
            await client.map("").get("a")

    with MockServer(**RESPONSES) as server:
        for variable, value in {"ENDPOINTS": server.address, "INSECURE": "true", "MAP": name}.items():
            monkeypatch.setenv(f"RAFTMAP_{variable}", value)
        with Client.from_environment(timeout=PATIENCE) as client:
            client.get("a")
            client.map("").get("a")
        until("the connection to be closed", lambda: server.open == 0)
        asyncio.run(main())
        assert [request.get("map", "") for request in server.requests_of("Get")] == [name, "", name, ""]


def test_maps_share_connections_and_sessions_but_not_their_end(kind: Any) -> None:
    with MockServer(**RESPONSES) as server, kind(server.address, timeout=PATIENCE) as client:
        client.put("a", "1")
        with client.map("carts") as carts:
            carts.put("a", "1")
            watch = carts.watch("a")
            next(watch)
        with pytest.raises(RuntimeError, match="closed"):
            carts.get("a")
        assert list(watch) == []
        client.put("a", "1")
        tags = [request["session"]["sequence"] for request in server.requests_of("Put")]
        assert (server.accepted, tags, len(server.requests_of("OpenSession"))) == (1, ["1", "2", "3"], 1)
        other = client.map("carts")
        client.close()
        with pytest.raises(RuntimeError, match="closed"):
            other.get("a")


def test_maps_are_apart(servers: Servers, kind: Any) -> None:
    with kind(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
        carts = client.map("carts")
        carts.put("maps/a", "in carts")
        client.put("maps/a", "in the default map")
        assert carts.get("maps/a").value_text == "in carts"
        assert client.get("maps/a").value_text == "in the default map"
        assert [entry.value_text for entry in carts.scan("maps/")] == ["in carts"]
        assert next(carts.watch("maps/")).changes[0].entry.value_text == "in carts"
        with client.lock("maps/lock", wait=0), carts.lock("maps/lock", wait=0):
            pass
        for each in (carts, client):
            each.delete("maps/a")


def test_a_map_is_listed_until_it_is_cleared(client: Any) -> None:
    carts = client.map("carts")
    revision = carts.put_many({"a": "1", "b": "2"})
    client.put("a", "in the default map")
    assert client.maps() == carts.maps() == ["", "carts"]
    cleared = carts.clear()
    assert (cleared.had_keys, cleared.revision > revision, list(carts.scan())) == (True, True, [])
    assert client.get("a").value_text == "in the default map"
    assert client.maps() == [""]
    assert carts.clear().had_keys is False
    assert client.clear().had_keys is True
    assert (client.get("a"), client.maps()) == (None, [])


def test_a_repeated_clear_has_the_same_tag(kind: Any) -> None:
    responses = iter([LOST, RESPONSES["DropMap"]])
    with MockServer(DropMap=lambda _: next(responses)) as server, kind(server.address, timeout=PATIENCE) as client:
        assert client.map("carts").clear().had_keys is True
        first, second = server.requests_of("DropMap")
        assert first == second
        assert first["session"]["sequence"] == "1"
