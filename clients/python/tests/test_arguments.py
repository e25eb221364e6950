"""The calls on bytes refuse an argument of the wrong type."""

from collections.abc import Iterator
from datetime import timedelta
from decimal import Decimal
from enum import IntEnum
from typing import Any

import pytest
from mock_server import MockServer
from servers import PATIENCE, Servers

from raftmap import Client, ConfigurationError, Entry, absent, add, has_revision, put
from raftmap._core.core import CALLS_MAX


@pytest.fixture(scope="module")
def server() -> Iterator[MockServer]:
    written = {"revision": "5", "succeeded": True, "results": [{}]}
    with MockServer(Get={"results": [{}]}, Put=written, Txn=written, Scan={"done": True}) as server:
        yield server


@pytest.mark.parametrize(
    ("misuse", "reason"),
    [
        (lambda client: client.compare_and_swap("a", b"5", "1"), "revision"),
        (lambda client: has_revision("a", True), "revision"),
        (lambda client: has_revision("a", 5.5), "revision"),
        (lambda client: client.get("a", min_revision="5"), "min_revision"),
        (lambda client: client.get("a", stale="false"), "stale"),
        (lambda client: client.get("a", timeout=True), "timeout"),
        (lambda client: client.put("a", "1", ttl=True), "ttl"),
        (lambda client: client.scan(reverse="false"), "reverse"),
        (lambda client: client.scan(limit=2.0), "limit"),
        (lambda client: client.watch(after="5"), "after"),
        (lambda client: client.watch(keys_only="no"), "keys_only"),
        (lambda client: client.transact([absent("a")], [put("a", "1")], wait=True), "wait"),
        (lambda client: client.lock("a", wait=True), "wait"),
        (lambda client: client.lead("a", None), "value"),
        (lambda client: client.map(None), "default map"),
        (lambda client: add("a", True), "amount"),
        (lambda client: Client("127.0.0.1:1", discover="false"), "discover"),
        (lambda client: Client("127.0.0.1:1", map=None), "default map"),
        (lambda client: Client("127.0.0.1:1", timeout=None), "timeout"),
        (lambda client: client.get("a", stale=True, min_revision=None), "min_revision"),
        (lambda client: client.get("a", min_revision=None), "min_revision"),
        (lambda client: client.get("a", stale=None), "stale"),
        (lambda client: client.watch(None, keys=["a"]), "str or bytes"),
        (lambda client: client.lock("a", ttl=None), "ttl"),
        (lambda client: client.put_many([Entry(b"a", b"1", 5, 9000)]), "would lose its expiry"),
        (lambda client: client.put_many([{"key": "a", "value": "1"}]), "pairs of key and value"),
        (lambda client: client.put_many(("k1", "v1")), "pairs of key and value"),
        (lambda client: client.put("a", "1", ttl="60"), "`ttl` must be a number of seconds"),
        (lambda client: client.transact([put("a", "1")], []), "`conditions` must be a list of Conditions"),
        (lambda client: client.transact([], [absent("a")]), "`then` must be a list of Operations"),
        (lambda client: client.transact(absent("a"), []), "in brackets"),
        (lambda client: client.map(7), "must be a str"),
    ],
)
def test_a_wrong_type_raises_and_sends_nothing(kind: Any, server: MockServer, misuse: Any, reason: str) -> None:
    server.requests.clear()
    with kind(server.address, timeout=PATIENCE) as client, pytest.raises(TypeError, match=reason):
        misuse(client)
    assert not server.requests


def test_what_converts_exactly_is_accepted(kind: Any, server: MockServer) -> None:
    with kind(server.address, timeout=PATIENCE) as client:
        assert client.map("").compare_and_swap("a", IntEnum("Revision", "FIRST").FIRST, "1", ttl=Decimal("1.5")) == 5
        assert client.transact([absent("a")], [put("a", "1")], wait=False).succeeded
        assert client.put_many([["a", bytearray(b"1")]], ttl=timedelta(1)) == 5


def test_a_name_that_would_be_ignored_is_refused(servers: Servers) -> None:
    with pytest.raises(ConfigurationError, match="remove one of them"):
        Client(servers.endpoints, certs=servers.certs, name="app", token="secret")
    Client(servers.endpoints, certs=servers.certs, token="secret").close()


def test_a_timeout_of_the_wrong_type_uses_up_no_place(kind: Any, server: MockServer) -> None:
    with kind(server.address, timeout=PATIENCE) as client:
        for _ in range(CALLS_MAX):
            with pytest.raises(TypeError, match="`timeout` must be a number of seconds"):
                client.get("a", timeout=timedelta(seconds=1))
        assert client.get("a") is None
