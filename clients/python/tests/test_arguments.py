"""The calls on bytes never ignore an argument of the wrong type."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta
from typing import Any

import pytest
from mock_server import MockServer
from servers import PATIENCE, Servers

from raftmap import Client, absent, add, has_revision, put
from raftmap._core import CALLS_MAX


@pytest.fixture(scope="module")
def address() -> Iterator[str]:
    written = {"revision": "5", "succeeded": True, "results": [{}]}
    with MockServer(Get={"results": [{}]}, Put=written, Txn=written, Scan={"done": True}) as server:
        yield server.address


def test_a_revision_as_text_still_works_and_warns_at_the_line_of_the_call(servers: Servers) -> None:
    with Client(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
        revision = client.put("swapped", "1")
        with pytest.warns(UserWarning, match="`revision` must be an int, not str.*has_value") as warned:
            assert client.compare_and_swap("swapped", str(revision), "2")
        assert [warning.filename for warning in warned] == [__file__]


@pytest.mark.parametrize(
    ("misuse", "name"),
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
    ],
)
def test_what_a_program_may_rely_on_warns(kind: Any, address: str, misuse: Any, name: str) -> None:
    with kind(address, timeout=PATIENCE) as client, pytest.warns(UserWarning, match=name):
        misuse(client)


def test_a_name_that_is_ignored_warns(servers: Servers) -> None:
    with pytest.warns(UserWarning, match="`name` is ignored"):
        Client(servers.endpoints, certs=servers.certs, name="app", token="secret")


@pytest.mark.parametrize(
    ("misuse", "reason"),
    [
        (lambda client: client.put_many(("k1", "v1")), "pairs of key and value"),
        (lambda client: client.put("a", "1", ttl="60"), "`ttl` must be a number of seconds"),
        (lambda client: client.transact([put("a", "1")], []), "`conditions` must be a list of Conditions"),
        (lambda client: client.transact([], [absent("a")]), "`then` must be a list of Operations"),
        (lambda client: client.transact(absent("a"), []), "in brackets"),
        (lambda client: client.map(7), "must be a str"),
    ],
)
def test_what_never_worked_raises(kind: Any, address: str, misuse: Any, reason: str) -> None:
    with kind(address, timeout=PATIENCE) as client, pytest.raises(TypeError, match=reason):
        misuse(client)


def test_a_timeout_of_the_wrong_type_uses_up_no_turn(kind: Any, address: str) -> None:
    with kind(address, timeout=PATIENCE) as client:
        for _ in range(CALLS_MAX):
            with pytest.raises(TypeError, match="`timeout` must be a number of seconds"):
                client.get("a", timeout=timedelta(seconds=1))
        assert client.get("a") is None
