"""Ranges and additions in `client.transact`."""

import asyncio
import itertools
import random
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, contextmanager, suppress
from typing import Any

import pytest
from mock_server import MockServer
from servers import PATIENCE, Servers, until

from raftmap import AsyncClient, Client, DecodeError, NotApplied, OutcomeUnknown, TypedMap
from raftmap._protocol.listing import Page, Query, Span, merge
from raftmap._types import Entry

CALLERS = 64


def connect(servers: Servers, kind: Any = Client) -> Any:
    return kind(servers.endpoints, certs=servers.certs, timeout=PATIENCE)


@pytest.fixture
def other(servers: Servers) -> Iterator[TypedMap[int, int]]:
    """The map of `numbers`, through another client."""
    with connect(servers) as client:
        numbers = client.typed("ranges", int, int)
        numbers.update({10: 1, 20: 2, 30: 3})
        yield numbers
        numbers.clear()


@pytest.fixture
def client(servers: Servers, other: TypedMap[int, int]) -> Iterator[Client]:
    with connect(servers) as client:
        yield client


@pytest.fixture
def numbers(client: Client) -> TypedMap[int, int]:
    return client.typed("ranges", int, int)


@contextmanager
def writing(write: Callable[[], object]) -> Iterator[Callable[[], None]]:
    """Two threads write all the time. The result waits until they have written more."""
    is_over, done = threading.Event(), []

    def repeat() -> None:
        while not is_over.is_set():
            done.append(write())

    def wait_for_writes() -> None:
        least = len(done) + 4
        until("writes", lambda: len(done) > least)

    with ThreadPoolExecutor(2) as threads:
        writers = [threads.submit(repeat) for _ in range(2)]
        try:
            yield wait_for_writes
        finally:
            is_over.set()
    assert [writer.result() for writer in writers] == [None, None]


def test_pages_show_the_merged_keys_and_depend_on_exactly_those_up_to_the_last() -> None:
    keys = [b"a", b"b", b"c"]
    states = itertools.product(itertools.product([False, True], [None, False, True]), repeat=len(keys))
    for state, reverse, size, limit in itertools.product(states, [False, True], [1, 3], [None, 1, 2]):
        stored = sorted((key for key, (is_stored, _) in zip(keys, state, strict=True) if is_stored), reverse=reverse)
        written = {key: exists for key, (_, exists) in zip(keys, state, strict=True) if exists is not None}
        query, seen, read = Query(Span("", b"", b""), reverse, limit), [], []
        while query:
            left = [Entry(key, b"", 1) for key in stored if query.span.has(key)]
            listing = merge(query, Page(1, left[:size], len(left) > size), written)
            assert list(listing.stored) == list(filter(listing.read.has, stored))
            query, seen, read = listing.rest, seen + listing.seen, [*read, listing.read]
        assert seen == sorted((key for key in keys if written.get(key, key in stored)), reverse=reverse)[:limit]
        for key in keys:
            is_needed = len(seen) != limit or (key >= seen[-1] if reverse else key <= seen[-1])
            assert any(span.has(key) for span in read) == is_needed


def test_the_calls_of_a_map_see_the_writes_of_the_function(client: Client, numbers: TypedMap[int, int]) -> None:
    def change(tx: Any) -> None:
        view = tx[numbers]
        view[15], view[30] = 5, 4
        del view[20]
        view.add(40, 7)
        assert list(view) == list(view.keys()) == list(reversed(view))[::-1] == [10, 15, 30, 40]
        assert (list(view.values()), next(reversed(view.items()))) == ([1, 5, 4, 7], (40, 7))
        assert (len(view), bool(view)) == (4, True)
        assert (dict(view.range(15, 40)), list(view.keys(after=10, limit=2))) == ({15: 5, 30: 4}, [15, 30])
        with pytest.raises(ValueError, match="pass the last key as `end`"):
            view.keys(after=10, reverse=True)
        assert (view.count(11, 40), view.count(limit=3), view.count(limit=0), view.count(9, 9)) == (2, 3, 0, 0)
        assert (view.delete_range(end=40, reverse=True, limit=2), len(view)) == (2, 2)

    client.transact(change)
    assert (dict(numbers.range()), numbers.count(limit=1), numbers.count(limit=3)) == ({10: 1, 40: 7}, 1, 2)


def test_asyncio_has_the_same_calls(servers: Servers, other: TypedMap[int, int]) -> None:
    async def main() -> None:
        async def change(tx: Any) -> Any:
            view = tx[numbers]
            await view.add(10, 5)
            assert [key async for key in view] == [10, 20, 30]
            assert [item async for item in view.range(10, 30, reverse=True)] == [(20, 2), (10, 6)]
            assert await asyncio.gather(view.len(), view.count(after=10), view.is_empty()) == [3, 2, False]
            assert await view.delete_range(20) == 2
            assert [value async for value in view.values()] == [6]
            return view.items()

        async with connect(servers, AsyncClient) as client:
            numbers = client.typed("ranges", int, int)
            with pytest.raises(RuntimeError, match="transaction is over"):
                await anext(await client.transact(change))

    asyncio.run(main())
    assert dict(other.range()) == {10: 6}


def test_a_loop_of_many_pages_ignores_new_keys_and_skips_deleted_ones(
    client: Client, numbers: TypedMap[int, int]
) -> None:
    numbers.update(dict.fromkeys(range(0, 3000, 2), 0))

    def change(tx: Any) -> Iterator[int]:
        for key in tx[numbers].keys(limit=2000):
            tx[numbers][key + 1001] = 1
            if key == 0:
                del tx[numbers][2], tx[numbers][2000]
            yield key

    assert client.transact(lambda tx: list(change(tx))) == [0, *range(4, 2000, 2), *range(2002, 3000, 2)]


@pytest.mark.parametrize("reverse", [False, True])
def test_a_function_lists_more_keys_than_a_commit_can_name(
    client: Client, numbers: TypedMap[int, int], other: TypedMap[int, int], reverse: bool
) -> None:
    for first in range(0, 25_000, 5000):
        numbers.update(dict.fromkeys(range(first, first + 5000), 1))
    runs = itertools.count()

    def total(tx: Any) -> None:
        tx[numbers][-1] = sum(tx[numbers].values(start=0, reverse=reverse))
        if not next(runs):
            other[24_999 if reverse else 0] = 2

    client.transact(total)
    assert numbers[-1] == 25_001


@pytest.mark.parametrize(
    ("read", "write", "conflicts"),
    [
        (lambda view: list(view.range(10, 30)), lambda other: other.put(15, 0), True),
        (lambda view: list(view.range(10, 30)), lambda other: other.put(20, 0), True),
        (lambda view: list(view.range(10, 30)), lambda other: other.pop(20), True),
        (lambda view: list(view.range(40)), lambda other: other.put(50, 0), True),
        (lambda view: list(view.keys(limit=2)), lambda other: other.put(19, 0), True),
        (lambda view: list(view.keys(limit=2)), lambda other: other.put(21, 0), False),
        (lambda view: list(view.keys(limit=2, reverse=True)), lambda other: other.put(21, 0), True),
        (lambda view: list(view.keys(limit=2, reverse=True)), lambda other: other.put(19, 0), False),
        (lambda view: view.count(), lambda other: other.put(15, 0), True),
        (lambda view: view.count(), lambda other: other.put(20, 0), False),
        (lambda view: (view.put(5, 0), view.count()), lambda other: other.put(20, 0), False),
        (lambda view: (view.put(5, 0), view.count()), lambda other: other.put(5, 0), True),
        (lambda view: view.count(limit=1), lambda other: other.put(15, 0), False),
        (lambda view: view.delete_range(10, 30), lambda other: other.put(15, 0), True),
        (lambda view: view.add(10, 1), lambda other: other.put(10, 0), False),
        (lambda view: (view.add(10, 1), view[10]), lambda other: other.put(10, 0), True),
    ],
)
@pytest.mark.parametrize("then", ["commit", "get", "range"])
def test_what_a_read_depends_on(
    client: Client,
    numbers: TypedMap[int, int],
    other: TypedMap[int, int],
    read: Any,
    write: Any,
    conflicts: bool,
    then: str,
) -> None:
    runs, notes = itertools.count(), client.typed("ranges-notes", str, int)

    def function(tx: Any) -> None:
        read(tx[numbers])
        if not next(runs):
            write(other)
        if then == "commit":
            tx[notes]["a"] = 1
        elif then == "get":
            tx[notes].get("absent")
        else:
            list(tx[notes].range())

    client.transact(function)
    notes.clear()
    assert next(runs) == 1 + conflicts


@pytest.mark.parametrize("options", [{"end": 31}, {"limit": 3}])
def test_heavy_writes_elsewhere_cause_no_second_run(
    client: Client, numbers: TypedMap[int, int], other: TypedMap[int, int], options: dict[str, int]
) -> None:
    runs = itertools.count()

    def total(tx: Any) -> None:
        next(runs)
        values = list(tx[numbers].values(**options))
        wait_for_writes()
        tx[numbers][10] = sum(values) + tx[numbers].get(5, 0)

    with writing(lambda: other.put(random.randrange(31, 99), 0)) as wait_for_writes:
        client.transact(total)
    assert (numbers[10], next(runs)) == (6, 1)


@pytest.mark.parametrize("read", [len, lambda view: len(list(view.keys(start=0)))], ids=["count", "loop"])
def test_heavy_writes_inside_do_not_starve_a_slow_function(
    client: Client, numbers: TypedMap[int, int], other: TypedMap[int, int], read: Any
) -> None:
    runs, keys = itertools.count(), itertools.count(100)

    def slowly(tx: Any) -> None:
        next(runs)
        count = read(tx[numbers])
        time.sleep(0.3)
        tx[numbers][10] = count

    with writing(lambda: other.put(next(keys), 0)) as wait_for_writes:
        wait_for_writes()
        client.transact(slowly)
    entries = list(client.map("ranges").scan())
    assert sum(entry.revision <= entries[0].revision for entry in entries) == numbers[10]
    assert next(runs) <= 4


def test_a_turn_claims_the_ranges_without_their_limits_and_ends_with_a_cancellation() -> None:
    async def main() -> None:
        async def change(tx: Any) -> None:
            assert [key async for key in tx[stock].keys(prefix="a", limit=1)] == ["a"]
            tx[stock].add("b", 1)
            if server.requests_of("Take"):
                call.cancel()
                await asyncio.sleep(PATIENCE)

        async with AsyncClient(server.address, timeout=PATIENCE) as client:
            stock = client.typed("stock", str, int)
            call = asyncio.ensure_future(client.transact(change))
            await asyncio.wait([call])
            assert call.cancelled()

    page = {"revision": "3", "entries": [{"key": "YQ==", "revision": "3"}], "more": True}
    state = {"revision": "3", "ranges": [{"keys": "1", "newestRevision": "3"}]}
    with MockServer(ScanPage=page, Get=state, Take={"revision": "3", "turn": "9"}, Commit={"revision": "5"}) as server:
        asyncio.run(main())
    claimed = {"map": "stock", "read": [], "written": ["Yg=="], "ranges": [{"start": "YQ==", "end": "Yg=="}]}
    assert [each["maps"] for each in server.requests_of("Take")] == [[claimed]]
    assert server.requests_of("Commit")[2:] == [{"turn": "9"}]


def test_concurrent_additions_run_once_and_keep_the_expiry(servers: Servers, other: TypedMap[int, int]) -> None:
    runs = itertools.count()

    async def main() -> None:
        async def order(tx: Any) -> None:
            tx[numbers].add(10, -1)
            tx[numbers][100 + next(runs)] = 1

        async with connect(servers, AsyncClient) as client:
            numbers = client.typed("ranges", int, int)
            updates = (numbers.update(10, lambda count: count + 1000) for _ in range(10))
            await asyncio.gather(*updates, *(client.transact(order) for _ in range(400)))

    other.expire(10, 5000)
    asyncio.run(main())
    assert (other[10], other.count(100), next(runs), round(other.ttl(10) / 1000)) == (9601, 400, 400, 5)


def test_too_many_ranges_fail_even_if_nobody_else_writes(client: Client, numbers: TypedMap[int, int]) -> None:
    with pytest.raises(NotApplied, match="TOO_LARGE"):
        client.transact(lambda tx: [list(tx[numbers].keys(start=key, end=key + 1)) for key in range(1001)])


def test_an_addition_that_cannot_be_read_is_not_dropped(client: Client, numbers: TypedMap[int, int]) -> None:
    def swallow(tx: Any) -> None:
        tx[numbers].add(10, 1)
        tx[numbers][20] = 0
        with pytest.raises(DecodeError):
            tx[numbers].get(10)

    client.typed("ranges", int, str)[10] = "text"
    with pytest.raises(NotApplied, match="NOT_A_NUMBER"):
        client.transact(swallow)
    assert numbers[20] == 2


def test_no_bookings_overlap_and_nobody_starves_while_leaders_are_killed(start: Callable[..., Servers]) -> None:
    """Half of the callers are threads and half are tasks, of three clients each. All want the same hours of a day."""
    servers, is_over, day = start(tls=False), threading.Event(), [0]
    told: list[list[tuple[tuple[int, int], str, bool]]] = [[] for _ in range(CALLERS)]

    def wishes(caller: int) -> Iterator[tuple[tuple[int, int], str]]:
        while not is_over.is_set():
            yield (day[0], random.randrange(600)), f"{caller}/{len(told[caller])}"

    def book(view: Any, others: list[Any], key: tuple[int, int], guest: str) -> bool:
        """It finds its own booking after an unknown outcome."""
        if not others:
            view[key] = guest
        return others in ([], [guest])

    def around(key: tuple[int, int]) -> dict[str, Any]:
        return {"start": (key[0], key[1] - 59), "end": (key[0], key[1] + 60)}

    def thread(client: Client, caller: int) -> None:
        bookings = client.typed("bookings", tuple[int, int], str)
        for key, guest in wishes(caller):

            def place(tx: Any, key: Any = key, guest: str = guest) -> bool:
                return book(tx[bookings], list(tx[bookings].values(**around(key))), key, guest)

            is_booked = None
            while is_booked is None:
                with suppress(OutcomeUnknown):
                    is_booked = client.transact(place)
            note(caller, key, guest, is_booked)

    async def task(client: AsyncClient, caller: int) -> None:
        bookings = client.typed("bookings", tuple[int, int], str)
        for key, guest in wishes(caller):

            async def place(tx: Any, key: Any = key, guest: str = guest) -> bool:
                return book(tx[bookings], [each async for each in tx[bookings].values(**around(key))], key, guest)

            is_booked = None
            while is_booked is None:
                with suppress(OutcomeUnknown):
                    is_booked = await client.transact(place)
            note(caller, key, guest, is_booked)

    def note(caller: int, key: tuple[int, int], guest: str, is_booked: bool) -> None:
        told[caller].append((key, guest, is_booked))
        day[0] = sum(map(len, told)) // CALLERS

    async def tasks() -> None:
        async with AsyncExitStack() as stack:
            clients = [await stack.enter_async_context(AsyncClient(servers.endpoints, timeout=PATIENCE)) for _ in "abc"]
            await asyncio.gather(*(task(clients[n % 3], n) for n in range(CALLERS // 2, CALLERS)))

    with ExitStack() as stack:
        clients = [stack.enter_context(Client(servers.endpoints, timeout=PATIENCE)) for _ in "abc"]
        with ThreadPoolExecutor(CALLERS) as threads:
            callers = [threads.submit(thread, clients[caller % 3], caller) for caller in range(CALLERS // 2)]
            callers.append(threads.submit(asyncio.run, tasks()))

            def until_each_is_told_more() -> None:
                before = list(map(len, told))
                until(
                    "an outcome for each caller",
                    lambda: (
                        all(map(int.__gt__, map(len, told), before, strict=True))
                        or any(each.done() for each in callers)
                    ),
                )

            try:
                for _ in range(2):
                    until_each_is_told_more()
                    servers.kill(killed := servers.leader())
                    servers.leader()
                    servers.start(killed)
                until_each_is_told_more()
            finally:
                is_over.set()
        for each in callers:
            each.result()
        stored = dict(clients[0].typed("bookings", tuple[int, int], str).range())
    assert stored == {key: guest for own in told for key, guest, is_booked in own if is_booked}
    assert [(one, next) for one, next in itertools.pairwise(stored) if next < (one[0], one[1] + 60)] == []
    assert len(stored) > day[0] > 1
