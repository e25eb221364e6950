"""What each call does, with both clients."""

import inspect
from datetime import timedelta
from typing import Any

import pytest
from servers import Servers, until

from raftmap import (
    AsyncClient,
    Client,
    Entry,
    NotApplied,
    absent,
    add,
    delete,
    extend,
    get,
    has_revision,
    has_value,
    present,
    put,
)


def test_keys_and_values_are_text_or_bytes(client: Any) -> None:
    revision = client.put("grüße", "hallo")
    assert client.get("grüße".encode()) == Entry("grüße".encode(), b"hallo", revision)
    client.put(b"\x00\xff", b"\xfe")
    assert client.get(b"\x00\xff").value == b"\xfe"
    assert (client.get("grüße").value_text, client.get("grüße").key_text) == ("hallo", "grüße")
    assert client.get("grüße").text == "hallo", "the manual of 0.5.0 shows this name"
    client.put("empty", "")
    assert client.get("empty").value == b""
    assert client.get("missing") is None


@pytest.mark.parametrize("wrong", [3, None, 1.5])
def test_a_number_is_no_key_and_no_value(client: Any, wrong: Any) -> None:
    with pytest.raises(TypeError, match="str or bytes"):
        client.put("a", wrong)
    with pytest.raises(TypeError, match="str or bytes"):
        client.get(wrong)
    with pytest.raises(TypeError, match="several keys"):
        client.get_many("abc")


def test_delete_tells_whether_the_key_existed(client: Any) -> None:
    client.put("a", "1")
    assert client.delete("a") is True
    assert client.delete("a") is False


def test_several_keys_are_read_and_written_at_once(client: Any) -> None:
    revision = client.put_many({"a": "1", "b": b"2"})
    assert client.put_many([("c", "3"), (b"d", "4")]) > revision
    entries = client.get_many(["b", "missing", b"a"])
    assert entries == [Entry(b"b", b"2", revision), None, Entry(b"a", b"1", revision)]
    assert client.delete_many(["a", "b", "missing"]) == 2
    assert client.get_many(["a", "b"]) == [None, None]


def test_replaced_entries_are_returned(client: Any) -> None:
    first = client.exchange("a", "1")
    assert first.previous is None
    second, previous = client.exchange("a", "2")
    assert previous == Entry(b"a", b"1", first.revision)
    assert client.pop("a") == Entry(b"a", b"2", second)
    assert client.pop("a") is None


@pytest.mark.parametrize("ttl", [0.05, timedelta(milliseconds=50)])
def test_keys_expire(client: Any, ttl: Any) -> None:
    client.put("a", "1", ttl=ttl)
    client.put_many({"b": "1"}, ttl=ttl)
    client.exchange("c", "1", ttl=ttl)
    client.compare_and_swap("d", 0, "1", ttl=ttl)
    client.transact([], [put("e", "1", ttl=ttl), put("stays", "1")])
    until("all keys to expire", lambda: client.get_many(["a", "b", "c", "d", "e"]) == [None] * 5)
    assert client.get("stays").expires_at_ms is None


def test_a_put_without_a_ttl_removes_an_earlier_one(client: Any) -> None:
    client.put("a", "1", ttl=3600)
    assert client.get("a").expires_at_ms > 0
    client.put("a", "1")
    assert client.get("a").expires_at_ms is None


@pytest.mark.parametrize("ttl", [0, -1, float("inf"), float("nan"), timedelta(0)])
def test_a_ttl_that_means_nothing_is_refused(client: Any, ttl: Any) -> None:
    with pytest.raises(ValueError, match="ttl"):
        client.put("a", "1", ttl=ttl)


def test_compare_and_swap_writes_only_what_was_read(client: Any) -> None:
    first = client.compare_and_swap("a", 0, "1")
    assert client.compare_and_swap("a", 0, "2") is None
    second = client.compare_and_swap("a", first, "2")
    assert client.get("a") == Entry(b"a", b"2", second)


def test_a_transaction_runs_the_branch_that_its_conditions_choose(client: Any) -> None:
    revision = client.put("a", "1")
    for condition, holds in [
        (absent("a"), False),
        (absent("missing"), True),
        (present("a"), True),
        (present("missing"), False),
        (has_revision("a", revision), True),
        (has_revision("a", revision - 1), False),
        (has_revision("missing", 0), True),
        (has_value("a", "1"), True),
        (has_value("a", b"2"), False),
    ]:
        done = client.transact([condition], [put("ran", "then")], [put("ran", "otherwise")])
        assert done.succeeded is holds, condition
        assert client.get("ran") == Entry(b"ran", b"then" if holds else b"otherwise", done.revision)


def test_a_transaction_returns_what_its_operations_did(client: Any) -> None:
    before = client.put("a", "1")
    done = client.transact([], [get("a"), put("a", "2"), get("a"), delete("a"), get("a")])
    old, new = Entry(b"a", b"1", before), Entry(b"a", b"2", done.revision)
    assert done.entries == [old, new, None]
    assert [result.previous for result in done.results] == [None, old, None, new, None]
    assert [result.deleted for result in done.results] == [False, False, False, True, False]


def test_a_lock_is_renewed_and_a_number_added_to(client: Any) -> None:
    token = client.put("lock", "ann", ttl=3600)
    before = client.get("lock").expires_at_ms
    renewed = client.transact([has_revision("lock", token)], [extend("lock", ttl=7200), extend("other", ttl=5)])
    entry, missing = (result.entry for result in renewed.results)
    assert (entry.value, entry.revision, missing) == (b"ann", token, None)
    assert entry.expires_at_ms > before
    assert client.get("lock") == Entry(b"lock", b"ann", token, entry.expires_at_ms)
    client.transact([], [extend("lock")])
    assert client.get("lock").expires_at_ms is None

    sums = client.transact([], [add("n", 5), add("n", -7)])
    assert ([result.entry.value_text for result in sums.results], sums.entries) == (["5", "-2"], [])
    with pytest.raises(TypeError):
        add("n", 2.9)
    with pytest.raises(NotApplied, match="not a whole number") as raised:
        client.transact([], [put("x", "1"), add("lock", 1)])
    assert (raised.value.code, client.get("x")) == ("NOT_A_NUMBER", None)


def test_a_scan_has_the_range_that_was_asked_for(client: Any) -> None:
    client.put_many({"a": "0", "b/1": "1", "b/2": "2", "b/3": "3", "c": "4", b"\xff\xff": "5"})

    def keys(*args: Any, **options: Any) -> list[str]:
        return [entry.key.decode("latin-1") for entry in client.scan(*args, **options)]

    assert keys() == ["a", "b/1", "b/2", "b/3", "c", "\xff\xff"]
    assert keys("b/") == ["b/1", "b/2", "b/3"]
    assert keys(b"\xff") == ["\xff\xff"]
    assert keys("b/", limit=2) == ["b/1", "b/2"]
    assert keys("b/", reverse=True) == ["b/3", "b/2", "b/1"]
    assert keys(start="b/2", end="c") == ["b/2", "b/3"]
    assert keys("b/", start="a", end="b/3") == ["b/1", "b/2"]
    assert keys("b/", start=b"b/1\0") == ["b/2", "b/3"]
    assert keys("missing") == []
    assert [entry.value for entry in client.scan("b/", keys_only=True)] == [b"", b"", b""]
    assert [entry.value_text for entry in client.scan("b/")] == ["1", "2", "3"]
    with pytest.raises(ValueError, match="limit"):
        client.scan(limit=0)


def test_a_scan_that_was_begun_does_not_see_later_writes(servers: Servers) -> None:
    with Client(servers.endpoints, certs=servers.certs, timeout=60, attempt_timeout=60) as client:
        value = b"x" * (1 << 20)
        for number in range(7):
            client.put(f"large/{number}", value)
        scan = client.scan("large/")
        entries = iter(scan)
        assert next(entries).key == b"large/0"
        revision = client.put("large/6", "new")
        assert [len(entry.value) for entry in entries] == [1 << 20] * 6
        assert 0 < scan.revision < revision
        assert client.delete_many(entry.key for entry in client.scan("large/", keys_only=True)) == 7


def test_a_scan_is_a_list_for_those_who_want_one(servers: Servers) -> None:
    with Client(servers.endpoints, certs=servers.certs) as client:
        client.put_many({"list/1": "1", "list/2": "2"})
        scan = client.scan("list/")
        assert len(scan) == 2
        assert scan[-1].value_text == "2"
        assert scan == list(client.scan("list/"))
        assert not client.scan("missing/")
        limited = client.scan("list/", limit=1)
        assert len(limited) == 1
        assert limited.more
        assert not scan.more


def test_a_stale_read_sees_the_revision_that_it_asks_for(client: Any) -> None:
    revision = client.put("a", "1")
    assert client.get("a", stale=True, min_revision=revision).value_text == "1"
    assert client.get_many(["a"], stale=True, min_revision=revision)[0].value_text == "1"
    assert [entry.value_text for entry in client.scan("a", stale=True, min_revision=revision)] == ["1"]


def test_an_error_has_the_reason_and_the_code_of_the_server(client: Any) -> None:
    with pytest.raises(NotApplied, match="key is empty") as invalid:
        client.put("", "1")
    assert (invalid.value.code, invalid.value.field, invalid.value.is_final) == ("INVALID", "entries.key", True)
    assert invalid.value.maybe_applied is False
    with pytest.raises(NotApplied) as large:
        client.put("a", b"x" * ((1 << 20) + 1))
    assert (large.value.code, large.value.limit) == ("TOO_LARGE", 1 << 20)
    assert client.get("a") is None


def test_both_clients_have_the_same_methods() -> None:
    def signatures(kind: type) -> dict[str, list[str]]:
        return {
            name: [str(parameter) for parameter in inspect.signature(method).parameters.values()]
            for name, method in inspect.getmembers(kind, callable)
            if not name.startswith("_")
        }

    assert signatures(AsyncClient) == signatures(Client)
