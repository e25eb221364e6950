"""What each call of a typed map does."""

import asyncio
import itertools
import json
import pickle
import threading
import zlib
from collections.abc import Iterator, MutableMapping
from concurrent.futures import ThreadPoolExecutor
from datetime import date, datetime, timedelta
from pathlib import Path
from typing import Any
from uuid import UUID

import freezegun
import pytest
from mock_server import MockServer
from servers import PATIENCE, Servers, until

from raftmap import AsyncClient, Client, DecodeError, outside_transaction

STORED = json.loads((Path(__file__).parents[3] / "tests/typed/stored.json").read_text(encoding="utf-8"))
TUPLES = json.loads((Path(__file__).parents[3] / "tests/typed/tuple-keys.json").read_text(encoding="utf-8"))
_numbers = itertools.count()


@pytest.fixture
def raw(servers: Servers, name: str) -> Iterator[Client]:
    """Another client, for the bytes of the test's map."""
    with Client(servers.endpoints, certs=servers.certs, timeout=PATIENCE, map=name) as client:
        yield client
        client.clear()


@pytest.fixture
def name() -> str:
    return f"typed-{next(_numbers)}"


@pytest.fixture
def typed(kind: Any, servers: Servers, name: str, raw: Client) -> Iterator[Any]:
    """Makes the test's map with some types, with both clients."""
    with kind(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
        yield lambda keys, values: client.typed(name, keys, values)


def test_integer_keys_are_stored_as_in_all_languages(typed: Any, raw: Client) -> None:
    numbers, cases = typed(int, int), STORED["integer_keys"]
    numbers.update({int(case["number"]): place for place, case in enumerate(cases)})
    assert [entry.key_text for entry in raw.scan()] == [case["stored"] for case in cases]
    assert list(numbers.items()) == [(int(case["number"]), place) for place, case in enumerate(cases)]
    for beyond in (-(2**63) - 1, 2**64):
        with pytest.raises(ValueError, match="range from"):
            numbers.get(beyond)
    # No map has the empty key.
    for stored in filter(None, STORED["no_integer_keys"]):
        raw.clear()
        raw.put(stored, "1")
        with pytest.raises(DecodeError, match="not an integer") as error:
            list(numbers.keys())
        assert stored in str(error.value)


def test_tuple_keys_are_stored_as_in_all_languages(typed: Any, raw: Client) -> None:
    def parts(texts: list[str]) -> tuple[Any, ...]:
        return tuple(read(text) for read, text in zip((str, int, bytes.fromhex, UUID), texts, strict=False))

    tuples, cases = typed(tuple[str, int, bytes, UUID], int), TUPLES["keys"]
    keys = [parts(case["key"]) for case in cases]
    tuples.update(dict.fromkeys(keys, 0))
    stored = [case["stored"].encode() if "stored" in case else bytes.fromhex(case["stored_hex"]) for case in cases]
    assert [entry.key for entry in raw.scan()] == stored
    assert list(tuples.keys()) == keys == sorted(keys)
    for case in [{"prefix": [], "count": len(keys)}, *TUPLES["prefixes"]]:
        bound = parts(case["prefix"])
        assert tuples.count(prefix=bound) == case["count"], bound
        assert list(tuples.keys(start=bound)) == [key for key in keys if key >= bound]
        assert list(tuples.keys(after=bound)) == [key for key in keys if key > bound]
        assert list(tuples.keys(end=bound)) == [key for key in keys if key < bound]
    for other in TUPLES["no_keys"]:
        raw.clear()
        raw.put(other, "1")
        with pytest.raises(DecodeError, match=r"not a tuple\[str, int, bytes, UUID\]"):
            list(tuples.keys())


def test_uuids_and_dates_are_keys_and_parts(typed: Any, raw: Client) -> None:
    day, number = date(2027, 1, 5), UUID(int=0xABC << 100)
    for keys, key, stored in [
        (UUID, number, "0000abc0-0000-0000-0000-000000000000"),
        (date, date(987, 6, 5), "0987-06-05"),
        (tuple[str, date, int], ("hall", day, 600), "hall 2027-01-05 00000000000000000600"),
    ]:
        raw.clear()
        each = typed(keys, int)
        each.update(key, lambda count: count + 1, default=0)
        each.transact([key], lambda found, key=key: found.update({key: found[key] + 1}))
        assert (list(each.items()), raw.get(stored).value) == ([(key, 2)], b"2")
    for wrong in [
        ("hall", day),
        ("hall", day, 1, 1),
        ["hall", day, 1],
        ("a", datetime(2027, 1, 5), 1),
        ("a", day, True),
    ]:
        with pytest.raises(TypeError, match=r"are tuple\[str, date, int\], not"):
            each.get(wrong)
    with pytest.raises(TypeError, match="not str"):
        each.count(prefix="hall")
    for keys in (tuple, tuple[str], tuple[str, ...], tuple[str, float], datetime):
        with pytest.raises(TypeError, match="the key type must be"):
            typed(keys, int)
    with freezegun.freeze_time(day):
        assert typed(tuple[str, date, int], int).get(("hall", date.today(), 600)) == 2


def test_a_range_is_paged_counted_and_deleted(typed: Any) -> None:
    numbers = typed(int, int)
    numbers.update({number: number for number in range(-5, 1000)})
    assert list(numbers.range(after=-1, limit=2)) == [(0, 0), (1, 1)]
    assert list(numbers.keys(after=3, start=0, end=6)) == [4, 5]
    assert list(numbers.keys(after=None, end=6, reverse=True, limit=2)) == [5, 4]
    for call in (numbers.keys, numbers.delete_range):
        with pytest.raises(ValueError, match="pass the last key as `end`"):
            call(after=3, reverse=True)
    assert (list(numbers.values(after=3, start=998)), list(numbers.items(after=999))) == ([998, 999], [])
    assert [numbers.count(), numbers.count(0, 10), numbers.count(after=990), numbers.count(5, 5)] == [1005, 10, 9, 0]
    assert [numbers.delete_range(0, 998), numbers.delete_range(0, 998), numbers.delete_range(5, 5)] == [998, 0, 0]
    assert numbers.delete_range(reverse=True, limit=1) == 1
    with pytest.raises(ValueError, match="use `clear`"):
        numbers.delete_range()
    assert list(numbers.keys(after=-3)) == [-2, -1, 998]


def test_a_prefix_is_watched_mirrored_counted_and_deleted(typed: Any) -> None:
    words = typed(str, int)
    words.update({"a": 0, "b/1": 1, "c": 0})
    with words.watch(prefix="b/") as watch, words.mirror(prefix="b/") as mirror, words.mirror(end="b") as first:
        assert [change.key for change in next(watch).changes] == ["b/1"]
        words.update({"b0": 0, "b/2": 2})
        assert [change.key for change in next(watch).changes] == ["b/2"]
        until("the mirror has the change", lambda: dict(mirror.items()) == {"b/1": 1, "b/2": 2})
        assert list(first.keys()) == ["a"]
    assert (words.count(prefix="b/"), words.delete_range(prefix="b/"), list(words.keys())) == (2, 2, ["a", "b0", "c"])
    with pytest.raises(ValueError, match="use `clear`"):
        words.delete_range(prefix="")
    with pytest.raises(ValueError, match="no key in the range"):
        words.watch(end="")


def test_values_are_stored_as_in_all_languages(typed: Any, raw: Client) -> None:
    values = typed(str, Any)
    for stored in STORED["values"]:
        raw.put("theirs", stored)
        assert values.get("theirs", "missing") == json.loads(stored)
        values.put("ours ä", json.loads(stored))
        assert raw.get("ours ä").value_text == stored


def test_the_map_for_threads_is_a_mutable_mapping(raw: Client, name: str) -> None:
    stock = raw.typed(name, str, int | None)
    assert isinstance(stock, MutableMapping)
    assert not stock
    stock["b"], stock["a"] = None, 1
    assert (stock["b"], "b" in stock, "c" in stock, len(stock), bool(stock)) == (None, True, False, 2, True)
    assert (list(stock), list(stock.values()), stock.keys() & {"a", "c"}) == (["a", "b"], [1, None], {"a"})
    assert (("a", 1) in stock.items(), 1 in stock.values(), 2 in stock.values()) == (True, True, False)
    assert stock == {"a": 1, "b": None} == dict(stock)
    for other in ({"a": 1}, {"a": 1, "b": 2}, {"a": 1, "b": None, "c": 3}, ["a", "b"]):
        assert stock != other
    stock.update([("c", 2), ("c", 3)], d=4)
    del stock["a"]
    assert stock == {"b": None, "c": 3, "d": 4}
    for missing in (stock.__getitem__, stock.__delitem__):
        with pytest.raises(KeyError, match="a"):
            missing("a")


def test_the_map_for_asyncio_has_methods_instead_of_operators(servers: Servers, raw: Client, name: str) -> None:
    async def main() -> None:
        async with AsyncClient(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
            stock = client.typed(name, bytes, int)
            assert await stock.is_empty()
            await stock.put(b"\xff", 1)
            assert (await stock.len(), await stock.is_empty(), [key async for key in stock]) == (1, False, [b"\xff"])
            assert (await stock.contains(b"\xff"), await stock.contains(b"a")) == (True, False)
            assert (await stock.delete(b"\xff"), await stock.delete(b"\xff")) == (True, False)
            with pytest.raises(TypeError, match="is_empty"):
                bool(stock)

    asyncio.run(main())


def test_keys_are_removed_and_defaults_set(typed: Any) -> None:
    stock = typed(str, int)
    assert (stock.setdefault("b", 1), stock.setdefault("b", 2), stock.get("a"), stock.get("a", 7)) == (1, 1, None, 7)
    stock.update({"a": 0, "c": 3})
    assert (stock.popitem(), stock.pop("b"), stock.pop("b", None)) == (("a", 0), 1, None)
    stock.clear()
    for remove in (lambda: stock.pop("c"), stock.popitem):
        with pytest.raises(KeyError):
            remove()


def test_clients_that_race_do_not_get_the_same_entry(servers: Servers, raw: Client, name: str) -> None:
    raw.typed(name, int, int).update({number: number for number in range(40)})
    together = threading.Barrier(4)

    def race(worker: int) -> tuple[list[int], list[int]]:
        with Client(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
            jobs = client.typed(name, int, int)
            popped = [jobs.popitem()[0] for _ in range(10)]
            together.wait(PATIENCE)
            return popped, [jobs.setdefault(key, worker) for key in range(10)]

    with ThreadPoolExecutor(4) as threads:
        popped, defaults = zip(*threads.map(race, range(4)), strict=True)
    assert sorted(itertools.chain(*popped)) == list(range(40))
    assert all(each == defaults[0] for each in defaults)


def test_no_method_asks_for_more_than_it_needs() -> None:
    page: Any = {"entries": [{"key": "YQ==", "value": "MQ=="}, {"key": "Yg==", "value": "Mg=="}], "done": True}
    with (
        MockServer(Read=page, Count={"keys": "2", "done": True}, ScanPage=page, DropMap={"revision": "5"}) as server,
        Client(server.address) as client,
    ):
        stock = client.typed("stock", str, int)
        client.members()
        for action, expected in [
            (lambda: [item for item in stock.items()], [("Read", False)]),  # noqa: C416
            (lambda: 2 in stock.values(), [("Read", False)]),
            (lambda: stock == {"a": 1, "b": 2}, [("Read", False)]),
            (lambda: len(stock), [("Count", None)]),
            (lambda: bool(stock), [("ScanPage", True)]),
            (lambda: repr(stock), []),
            (stock.clear, [("OpenSession", None), ("DropMap", None)]),
        ]:
            server.requests.clear()
            action()
            assert [
                (name, sent.get("scan", sent).get("keysOnly")) for name, sent in server.requests if name != "Members"
            ] == expected


def test_a_range_is_in_key_order(typed: Any) -> None:
    squares = typed(int, int)
    squares.update({number: number**2 for number in (10, -2, 0, 9)})
    assert list(squares.range(-2, 10)) == [(-2, 4), (0, 0), (9, 81)]
    assert list(squares.range(end=0)) == [(-2, 4)]
    assert list(squares.range(0, reverse=True, limit=2)) == [(10, 100), (9, 81)]
    assert list(squares.range(9, 0)) == list(squares.range(limit=0)) == list(typed(str, int).range(end="")) == []


def test_leaving_a_loop_ends_its_scan(servers: Servers, raw: Client, name: str) -> None:
    def is_scanning(client: Any) -> bool:
        return any(each.expects_data for pool in client._network._connections.values() for each in pool)

    async def main() -> None:
        async with AsyncClient(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
            async for _ in client.typed(name, int, str).items():
                assert is_scanning(client._open_core())
                break
            core = client._open_core()
            await asyncio.to_thread(until, "the end of the scan", lambda: not is_scanning(core))

    large = raw.typed(name, int, str)
    for key in range(7):
        large[key] = "x" * ((1 << 20) - 2)
    for _ in large.items():
        assert is_scanning(raw._core)
        break
    assert not is_scanning(raw._core)
    asyncio.run(main())


def test_keys_expire(typed: Any, raw: Client) -> None:
    logins = typed(str, int)
    logins.put("a", 1, ttl=3600)
    assert raw.get("a").expires_at_ms
    assert (logins.expire("a", None), logins.expire("b", 1), raw.get("a").expires_at_ms) == (True, False, None)
    logins.expire("a", 0.01)
    until("the key to expire", lambda: logins.get("a") is None)


def test_every_write_can_set_an_expiry(typed: Any) -> None:
    hits = typed(str, int)
    hits.update({"same": 1, "assigned": 1, "read": 1, "exists": 1})
    hits.update({"mapping": 1}, ttl=timedelta(hours=1))
    hits.update("new", lambda count: count + 1, default=0, ttl=3600)
    hits.update("new", lambda count: count + 1)
    hits.update("same", abs, ttl=3600)
    hits.transact(["assigned", "read", "added"], lambda found: found.update(assigned=1, added=1), ttl=3600)
    assert (hits.setdefault("absent", 2, ttl=3600), hits.setdefault("exists", 2, ttl=3600)) == (2, 1)
    left = {key: hits.ttl(key) for key in list(hits.keys())}
    assert (left.pop("read"), left.pop("exists"), len(left)) == (None, None, 6)
    assert all(3600 - 2 * PATIENCE < seconds <= 3600 for seconds in left.values())
    with pytest.raises(KeyError):
        hits.ttl("missing")


def test_several_keys_are_read_at_once_and_the_empty_key_is_absent(typed: Any) -> None:
    stock = typed(str, int | None)
    stock.update({"a": 1, "b": None})
    assert stock.get_many(iter(["b", "c", "a", "", "a"]), default=0) == [None, 0, 1, 0, 1]
    assert (stock.get_many([]), stock.get(""), stock.pop("", 5), stock.expire("", 1)) == ([], None, 5, False)


def test_a_value_of_another_type_names_its_key(typed: Any, raw: Client, name: str) -> None:
    stock = typed(str, int)
    raw.put_many({"bad": '"x"', "good": "1"})
    for read in (lambda: stock.get("bad"), lambda: list(stock.items()), lambda: stock.update("bad", lambda _: 1)):
        with pytest.raises(DecodeError, match=f"key 'bad' of the map '{name}': value must be int, not str") as error:
            read()
    assert list(stock.keys()) == ["bad", "good"]
    with pytest.raises(DecodeError, match="cannot read the key 'bad'") as error:
        stock.pop("bad")
    sent = pickle.loads(pickle.dumps(error.value))
    assert (sent.map, sent.key, sent.value, sent.is_removed) == (name, b"bad", b'"x"', False)


def test_a_watch_and_a_mirror_continue_after_a_value_of_another_type(typed: Any, raw: Client) -> None:
    stock = typed(str, int)
    raw.put_many({"bad": "x", "good": "1"})
    with stock.watch() as watch, stock.mirror() as mirror:
        first = next(watch)
        bad, good = first.changes
        assert (first.reset, bad.key, good.kind, good.key, good.value) == (True, "bad", "put", "good", 1)
        for read in (lambda: bad.value, lambda: mirror.get("bad")):
            with pytest.raises(DecodeError, match="'bad'"):
                read()
        assert (mirror.get("good"), mirror.get("missing"), list(mirror.keys())) == (1, None, ["bad", "good"])
        raw.delete("bad")
        assert [(each.kind, each.key, each.value) for each in next(watch).changes] == [("deleted", "bad", None)]
        assert mirror.changed(timeout=PATIENCE) == mirror.revision
        assert (list(mirror.items()), list(mirror.values())) == ([("good", 1)], [1])
    with stock.watch(after=first.revision) as later:
        assert [each.kind for each in next(later).changes] == ["deleted"]


def test_a_codec_replaces_json(typed: Any, raw: Client) -> None:
    class Compressed:
        encode, decode = staticmethod(zlib.compress), staticmethod(zlib.decompress)

    files = typed(str, Compressed())
    assert files.update("a", lambda data: data + b"\xff", default=b"") == files.get("a") == b"\xff"
    assert zlib.decompress(raw.get("a").value) == b"\xff"
    raw.put("a", "plain")
    with pytest.raises(DecodeError, match="'a'"):
        files.get("a")


def test_a_transaction_writes_what_its_function_changed(typed: Any, raw: Client) -> None:
    lists = typed(str, list[int])
    before = raw.put_many({"grows": "[1]", "goes": "[]", "stays": "[ 1 ]"})

    def change(found: dict[str, list[int]]) -> list[str]:
        keys = list(found)
        found["grows"].append(2)
        found["new"] = found.pop("goes")
        return keys

    assert lists.transact(["stays", "grows", "goes", "new", "grows"], change) == ["stays", "grows", "goes"]
    assert dict(lists.items()) == {"grows": [1, 2], "new": [], "stays": [1]}
    assert raw.get("stays").revision == before
    assert (lists.transact([], len), lists.update("other", lambda found: [found is None and 7])) == (0, [7])


def test_a_function_that_fails_writes_nothing(typed: Any) -> None:
    stock = typed(str, int)
    stock.put("a", 1)

    async def later(found: Any) -> None:
        found["a"] = 2

    for function, error, reason in [
        (lambda found: (found.update(a=2), 1 / 0), ZeroDivisionError, "division"),
        (lambda found: found.update(a=2, b=2), ValueError, "set the key 'b': add it"),
        (lambda found: found.update(a="2"), TypeError, "key 'a'.* must be int"),
        (later, TypeError, "must not be async"),
    ]:
        with pytest.raises(error, match=reason):
            stock.transact(["a"], function)
    with pytest.raises(TypeError, match="must not be async"):
        stock.update("a", later)
    assert dict(stock.items()) == {"a": 1}


@pytest.mark.parametrize("ttl", [None, 3600])
def test_an_update_keeps_an_expiry_that_is_set_meanwhile(typed: Any, raw: Client, name: str, ttl: int | None) -> None:
    stock, seen = typed(str, int), []
    stock.put("a", 1, ttl=ttl)

    def increment(count: int) -> int:
        if not seen:
            raw.typed(name, str, int).expire("a", 7200)
        seen.append(raw.get("a").expires_at_ms)
        return count + 1

    assert stock.update("a", increment) == 2
    assert seen == [raw.get("a").expires_at_ms] * 2


def test_each_run_of_a_function_gets_its_own_default(typed: Any, raw: Client) -> None:
    lists, default, runs = typed(str, list[int]), [], itertools.count()

    def append(found: list[int]) -> list[int]:
        found.append(1)
        if next(runs) == 0:
            raw.put("a", "[5]")
        return found

    assert (lists.update("a", append, default=default), default) == ([5, 1], [])


def test_a_function_cannot_write_its_own_key(raw: Client, name: str) -> None:
    stock, same = raw.typed(name, str, int), raw.typed(name, str, int)
    for nested in (lambda _: same.update("a", lambda _: 1), lambda _: same.put("a", 1), lambda _: same.pop("a", 1)):
        with pytest.raises(RuntimeError, match="key 'a' from the function that updates it"):
            stock.update("a", nested)
    meant = outside_transaction()
    assert stock.update("a", meant(lambda _: same.update("b", meant(lambda _: same.get("a", 5))))) == 5


@pytest.mark.parametrize(
    "misuse",
    [
        lambda stock: stock.get(1),
        lambda stock: stock.get(b"a"),
        lambda stock: stock.put("a", "1"),
        lambda stock: stock.put("a", 1, 60),
        lambda stock: stock.put("a", 1, ttl=True),
        lambda stock: stock.expire("a", "60"),
        lambda stock: stock.setdefault("a", None),
        lambda stock: stock.update("a"),
        lambda stock: stock.update("a", 1),
        lambda stock: stock.update("a", abs, 0),
        lambda stock: stock.update("a", abs, default="0"),
        lambda stock: stock.update("a", abs, default=0, ttl="60"),
        lambda stock: stock.update({"a": 1}, abs),
        lambda stock: stock.update({"a": 1}, default=60),
        lambda stock: stock.update(ttl=60),
        lambda stock: stock.setdefault("a", 1, ttl=True),
        lambda stock: stock.get_many("ab"),
        lambda stock: stock.keys(prefix=b"a"),
        lambda stock: stock.items(resume=1),
        lambda stock: stock.update({"a": 1, "b": "2"}),
        lambda stock: stock.transact("ab", len),
        lambda stock: stock.transact(len, ["a"]),
        lambda stock: stock.range(0),
        lambda stock: stock.range(limit=True),
        lambda stock: stock.range(reverse="no"),
        lambda stock: stock.watch("a"),
        lambda stock: stock.watch(after="5"),
    ],
)
def test_a_wrong_argument_raises_before_anything_is_sent(kind: Any, misuse: Any) -> None:
    with kind("127.0.0.1:1", timeout=0.01) as client, pytest.raises(TypeError):
        misuse(client.typed("stock", str, int))


@pytest.mark.parametrize("arguments", [(None, str, int), (str, int, "stock"), ("stock", float, int), ("s", bool, int)])
def test_a_map_needs_a_name_and_a_key_type(arguments: Any) -> None:
    with Client("127.0.0.1:1") as client, pytest.raises(TypeError, match="must be"):
        client.typed(*arguments)


def test_an_update_replaces_a_value_that_can_be_read_but_not_written(client: Any) -> None:
    """JSON can escape half of a surrogate pair, which UTF-8 lacks. A codec may also read forms that it never writes."""
    names = client.typed("", str, str)
    client.put_many({"a": '"\\ud83c"', "b": '"\\ud83c"', "c": '"\\ud83c"'})
    assert names.update("a", lambda name: name.encode(errors="replace").decode()) == "?"
    names.transact(["b"], lambda values: values.clear())
    assert (names.get("a"), names.get("b")) == ("?", None)
    with pytest.raises(ValueError, match="cannot write the key 'c'"):
        names.update("c", lambda name: name + "!")
