"""Scans keep the guarantees of Redis while others write.

A scan returns each name that exists from its start to its end, and none that never existed meanwhile. If the number of
names stays bounded, it ends. SEEDS is the number of runs of each random test (1).
"""

from __future__ import annotations

import itertools
import json
import os
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from fnmatch import fnmatchcase
from random import Random

import pytest
from connection import Address, Command, Connection

SEEDS = range(int(os.environ.get("SEEDS", "1")))
#: The name of the nth arrival.
ORDERS: dict[str, Callable[[int, Random], str]] = {
    "rising": lambda n, _: f"{n:08}",
    "falling": lambda n, _: f"{99_999_999 - n:08}",
    "random": lambda _, random: f"{random.getrandbits(64):x}",
}
#: Each passes a cursor through the 14 digits of a Lua number, on its way in or out.
SCRIPTS = {
    "tostring": "ARGV[at] = tostring(tonumber(ARGV[at])) return redis.call(unpack(ARGV, 2))",
    "cjson": "local page = redis.call(unpack(ARGV, 2)) return {cjson.encode(tonumber(page[1])), page[2]}",
}
ROUTES = ["direct", "transaction", *SCRIPTS]
KEY = "collection"


@dataclass(frozen=True)
class Kind:
    """What a command scans, and how to change that."""

    scan: Command
    add: Callable[[str], Command]
    remove: Command
    words_per_name: int


def add_key(name: str) -> Command:
    return ["HSET", name, "field", "1"] if is_hash(name) else ["SET", name, "1"]


def is_hash(name: str) -> bool:
    return name[-1] in "012"


KINDS = {
    "SCAN": Kind(["SCAN"], add_key, ["DEL"], 1),
    "HSCAN": Kind(["HSCAN", KEY], lambda name: ["HSET", KEY, name, "1"], ["HDEL", KEY], 2),
    "SSCAN": Kind(["SSCAN", KEY], lambda name: ["SADD", KEY, name], ["SREM", KEY], 1),
    "ZSCAN": Kind(["ZSCAN", KEY], lambda name: ["ZADD", KEY, str(len(name)), name], ["ZREM", KEY], 2),
}
#: Hashes, sets and sorted sets share their cursors.
COMMANDS = ["SCAN", "HSCAN", *(pytest.param(command, marks=pytest.mark.thorough) for command in ("SSCAN", "ZSCAN"))]


class Writer:
    """Keeps `size` names. A quarter of them stay, and new ones replace the oldest of the others."""

    def __init__(self, connection: Connection, kind: Kind, order: str, size: int, random: Random) -> None:
        self._connection, self._kind = connection, kind
        self._arrivals = (f"{random.choice('aaab')}:{ORDERS[order](n, random)}" for n in itertools.count())
        first = self._add(size)
        self.permanent = set(random.sample(first, size // 4))
        self._passing = deque(name for name in first if name not in self.permanent)
        self.ever, self.always = set(first), set(first)

    def _add(self, count: int) -> list[str]:
        names = list(itertools.islice(self._arrivals, count))
        self._connection.call_all([self._kind.add(name) for name in names])
        return names

    def replace(self, count: int) -> None:
        new = self._add(count)
        self._passing += new
        old = [self._passing.popleft() for _ in range(count)]
        self._connection.call(*self._kind.remove, *old)
        self.ever.update(new)
        self.always.difference_update(old)


def next_page(connection: Connection, route: str, kind: Kind, cursor: int, options: Command) -> tuple[int, list[str]]:
    command = [*kind.scan, str(cursor), *options]
    if route == "direct":
        page = connection.call(*command)
    elif route == "transaction":
        [page] = connection.call_all([["MULTI"], command, ["EXEC"]])[-1]
    else:
        script = f"local at = tonumber(ARGV[1]) {SCRIPTS[route]}"
        page = connection.call("EVAL", script, 0, len(kind.scan) + 2, *command)
    return int(json.loads(page[0])), page[1][:: kind.words_per_name]


@pytest.fixture
def connections(store: list[Address]) -> Iterator[list[Connection]]:
    with ExitStack() as stack:
        yield [stack.enter_context(Connection(server)) for server in store]


def check_scan(connections: list[Connection], kind: Kind, order: str, routes: list[str], random: Random) -> None:
    """Takes each page by a random one of the connections and routes."""
    size, count = random.choice([(40, 5), (200, 20), (300, 50)])
    pattern = random.choice(["*", "a:*", "?:*[0-7]"])
    only_hashes = kind.scan == ["SCAN"] and random.random() < 0.3
    options = ["COUNT", str(count), *(["MATCH", pattern] if pattern != "*" else []), *["TYPE", "hash"] * only_hashes]
    connections[0].call("FLUSHDB")
    writer = Writer(connections[0], kind, order, size, random)

    cursor, found, calls_max = 0, set(), 10 * size // count
    for _ in range(calls_max):
        cursor, names = next_page(random.choice(connections), random.choice(routes), kind, cursor, options)
        found.update(names)
        if cursor == 0:
            break
        # The writer is faster than the scan.
        writer.replace(random.randint(count, 2 * count))
    case = f"{size} names, {' '.join(options)}"
    assert cursor == 0, f"the scan has not ended after {calls_max} calls: {case}"
    selected = {name for name in writer.ever if fnmatchcase(name, pattern) and (is_hash(name) or not only_hashes)}
    assert found - selected == set(), f"these never existed, or do not match: {case}"
    assert (writer.always & selected) - found == set(), f"these were skipped: {case}"


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("servers", [1, 3], ids=["one server", "any server"])
@pytest.mark.parametrize("order", ORDERS)
@pytest.mark.parametrize("command", COMMANDS)
def test_a_scan_beside_a_writer(
    connections: list[Connection], command: str, order: str, servers: int, seed: int
) -> None:
    random = Random(f"{command} {order} {servers} {seed}")
    # The cursors of keys depend on more than those of a collection: on the route, and on what a server remembers.
    for routes in [["direct"], list(SCRIPTS), ROUTES] if command == "SCAN" else [ROUTES]:
        check_scan(random.sample(connections, servers), KINDS[command], order, routes, random)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("servers", [1, 3], ids=["one server", "any server"])
@pytest.mark.parametrize("command", COMMANDS)
def test_scans_of_several_databases_with_short_names(
    store: list[Address], command: str, servers: int, seed: int
) -> None:
    kind, random = KINDS[command], Random(f"{command} {servers} {seed}")
    short = [f"{start}{n}" for start in ("", "id:1") for n in range(150)]
    names = {database: set(random.sample(short, 280)) for database in (0, 1, 2, random.randint(3, 15))}
    cursors, found = dict.fromkeys(names, 0), {database: set() for database in names}
    with ExitStack() as stack:
        connections = [stack.enter_context(Connection(server)) for server in random.sample(store, servers)]
        for database, added in names.items():
            connections[0].call_all([["SELECT", str(database)], *map(kind.add, added)])
        for _ in range(2000):
            database, connection = random.choice(list(cursors)), random.choice(connections)
            connection.call("SELECT", database)
            options = ["COUNT", str(random.randint(1, 8))]
            cursors[database], page = next_page(connection, random.choice(ROUTES), kind, cursors[database], options)
            found[database].update(page)
            cursors = {database: cursor for database, cursor in cursors.items() if cursor or not found[database]}
            if not cursors:
                break
    assert (cursors, found) == ({}, names)


@pytest.mark.parametrize("route", SCRIPTS)
@pytest.mark.parametrize("command", COMMANDS)
def test_a_cursor_survives_a_lua_number(client: Connection, command: str, route: str) -> None:
    kind = KINDS[command]
    names = Writer(client, kind, "rising", 600, Random(0)).ever
    cursor, found = 0, set()
    for _ in names:
        cursor, page = next_page(client, route, kind, cursor, [])
        assert cursor < 10**14, "Lua rounds this cursor"
        found.update(page)
        if cursor == 0:
            break
    assert (cursor, names - found) == (0, set())


@pytest.mark.parametrize("order", ["rising", "falling"])
def test_a_script_that_adds_keys_while_it_scans_ends(client: Connection, order: str) -> None:
    script = """
        local cursor, oldest, calls, kept = 0, 0, 0, {}
        local function name(n) return string.format('id:%08d', 50000000 + n * ARGV[1]) end
        for n = 0, 99 do redis.call('mset', name(n), 1, 'kept:' .. n, 1) end
        repeat
            local page = redis.call('scan', tostring(cursor), 'count', 10)
            cursor, calls = tonumber(page[1]), calls + 1
            for _, key in ipairs(page[2]) do kept[key] = true end
            for n = oldest, oldest + 14 do redis.call('rename', name(n), name(n + 100)) end
            oldest = oldest + 15
        until cursor == 0 or calls == 200
        local missing = 0
        for n = 0, 99 do missing = missing + (kept['kept:' .. n] and 0 or 1) end
        return {cursor, missing}
    """
    assert client.call("EVAL", script, 0, 1 if order == "rising" else -1) == [0, 0]
