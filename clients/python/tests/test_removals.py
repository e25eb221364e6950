"""A pop or a range delete is whole, or removes nothing."""

import itertools
import json
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any

import pytest
from servers import PATIENCE, Servers

from raftmap import Client, DecodeError, NotApplied
from raftmap._protocol import transaction_calls


def connect(servers: Servers, kind: Any = Client) -> Any:
    return kind(servers.endpoints, certs=servers.certs, timeout=PATIENCE, map="removals")


@pytest.fixture
def raw(servers: Servers) -> Iterator[Client]:
    with connect(servers) as client:
        yield client
        client.clear()


@pytest.fixture
def client(kind: Any, servers: Servers, raw: Client) -> Iterator[Any]:
    with connect(servers, kind) as client:
        yield client


@contextmanager
def repeating(write: Callable[[int], object]) -> Iterator[None]:
    is_over = threading.Event()
    with ThreadPoolExecutor(1) as threads:
        write(0)
        writing = threads.submit(lambda: any((write(number), is_over.is_set())[1] for number in itertools.count(1)))
        try:
            yield
        finally:
            is_over.set()
        writing.result()


def fill(raw: Client, count: int) -> None:
    for numbers in itertools.batched(range(count), 10_000, strict=False):
        raw.put_many({f"k{number:05}": "0" for number in numbers})


def test_a_pop_that_fails_has_removed_nothing(client: Any, raw: Client) -> None:
    jobs = client.typed("removals", str, int)
    raw.put_many({"a": '"new form"', "b": "2"})
    for pop in (lambda: jobs.pop("a"), jobs.popitem):
        with pytest.raises(DecodeError) as error:
            pop()
    assert client.map(error.value.map).delete(error.value.key)
    assert (jobs.popitem(), jobs.count()) == (("b", 2), 0)


@pytest.mark.parametrize("pop", [lambda jobs: jobs.pop("a"), lambda jobs: jobs.popitem()[1]])
def test_a_pop_returns_the_value_that_it_removes(client: Any, raw: Client, pop: Any) -> None:
    def decode(data: bytes) -> int:
        if (number := json.loads(data)) < 2:
            raw.put("a", str(number + 1))
        return number

    raw.put("a", "0")
    assert (pop(client.typed("removals", str, SimpleNamespace(encode=None, decode=decode))), raw.get("a")) == (2, None)


def test_many_clients_pop_each_item_once(servers: Servers, raw: Client) -> None:
    def work(_: int) -> list[str]:
        with connect(servers) as client:
            return [client.typed("removals", str, int).popitem()[0] for _ in range(10)]

    fill(raw, 80)
    with ThreadPoolExecutor(8) as workers:
        assert len({key for keys in workers.map(work, range(8)) for key in keys}) == 80


def test_a_range_delete_is_one_write_beside_a_busy_writer(client: Any, raw: Client) -> None:
    fill(raw, 2000)
    with raw.watch(after=raw.put("k", "0")) as watch, repeating(lambda number: raw.put(f"k0/{number}", "0")):
        deleted = client.typed("removals", str, int).delete_range(prefix="k")
        batches = ([change for change in batch.changes if change.kind == "deleted"] for batch in watch)
        changes = next(filter(None, batches))
    assert (len(changes), len({change.revision for change in changes})) == (deleted, 1)
    # No key from before the delete is left.
    assert all(entry.revision > changes[0].revision for entry in raw.scan())


def test_a_range_delete_reads_neither_values_nor_the_type_of_keys(client: Any, raw: Client) -> None:
    for number in range(5):
        raw.put(b"k\xff%d" % number, "x" * 1_000_000)
    assert client.typed("removals", str, int).delete_range(prefix="k") == 5


def test_a_range_that_does_not_fit_is_refused_early(client: Any, raw: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    fill(raw, 30_000)
    keys, page, asked = client.typed("removals", str, int), transaction_calls.page, []
    monkeypatch.setattr(transaction_calls, "page", lambda *options: (asked.append(options[1]), page(*options))[1])
    with pytest.raises(NotApplied, match=r"nothing was deleted: pass a `limit`.*until it returns 0"):
        keys.delete_range(prefix="k")
    assert sum(asked) < keys.count() == 30_000
    assert [keys.delete_range(prefix="k", limit=10_000) for _ in range(4)] == [10_000] * 3 + [0]


@pytest.mark.parametrize(("limit", "count"), [(100, 101), (12_000, 11_000)])
def test_the_limit_of_the_servers_decides(start: Callable[..., Servers], limit: int, count: int) -> None:
    servers = start(size=1, options=("--operations-max", str(limit)))
    with connect(servers) as client:
        keys = client.typed("removals", int, int)
        for numbers in itertools.batched(range(count), limit, strict=False):
            keys.update(dict.fromkeys(numbers, 0))
        if count > limit:
            with pytest.raises(NotApplied, match="pass a `limit`"):
                keys.delete_range(0)
        assert keys.delete_range(0, limit) == min(count, limit)


def test_a_range_delete_whose_only_bound_is_none_is_refused(client: Any, raw: Client) -> None:
    fill(raw, 5)
    keys = client.typed("removals", str, int)
    with pytest.raises(TypeError, match="`prefix` is None"):
        keys.delete_range(prefix=None, limit=1000)
    with pytest.raises(TypeError, match="`start` is None"):
        raw.transact(lambda tx: tx[raw.typed("removals", str, int)].delete_range(None))
    assert keys.count() == 5
    assert [keys.delete_range(reverse=True, limit=1), keys.delete_range("k", None)] == [1, 4]
