"""The calls that read keys, and write them if they are unchanged: in one map, or in several."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from . import _messages as messages
from ._calls import TAKE_TURN, Call, Message
from ._listing import Page, Query, Span
from ._messages import encode
from ._types import Entry

#: The name of a map, and a key in it.
Place = tuple[str, bytes]
Found = dict[Place, Entry | None]


class Write(NamedTuple):
    """What happens to a key."""

    #: `None`: it keeps its value.
    value: bytes | None = None
    #: 0: it never expires. `None`: it keeps the expiry with which it was found.
    ttl_ms: int | None = None
    deletes: bool = False
    #: The key whose expiry it keeps, instead of its own.
    moved_from: Place | None = None
    #: What the server adds to its number.
    amount: int | None = None

    @property
    def keeps_expiry(self) -> bool:
        return self.value is not None and self.ttl_ms is None


DELETE = Write(deletes=True)


class RangeState(NamedTuple):
    keys: int
    newest_revision: int


class RangeCondition(NamedTuple):
    """The range has so many keys, and unless it was only counted, none was set after this revision."""

    span: Span
    keys: int
    revision: int
    count_only: bool = False

    def holds(self, now: RangeState) -> bool:
        return now.keys == self.keys and (self.count_only or now.newest_revision <= self.revision)


class Snapshot(NamedTuple):
    """Keys and ranges at one revision."""

    revision: int
    found: Found
    time_ms: int = 0
    #: Until a commit names it, other writes to the keys wait.
    turn: int = 0
    ranges: Sequence[RangeState] = ()


def get_in_map(name: str, keys: Collection[bytes]) -> Call[Snapshot]:
    """For the `Core` of that map."""
    places = [(name, key) for key in keys]
    request = encode({"keys": [messages.base64(key) for key in keys]})
    return Call("Map/Get", request, lambda response: _snapshot(places, response), response=None if keys else {})


def entries_in_map(name: str, keys: Collection[bytes]) -> Call[Found]:
    """The same without the revision and the time."""
    places = [(name, key) for key in keys]
    return Call("Map/Get", encode({"keys": list(map(messages.base64, keys))}), partial(_found, places))


def get(places: Iterable[Place], spans: Sequence[Span] = ()) -> Call[Snapshot]:
    ordered = sorted(places)
    method = "Transactions/Get"
    request = {"maps": [{"map": name, "keys": keys} for name, keys in _by_map(ordered).items()]}
    if spans:
        method, request["ranges"] = "RangeTransactions/Get", [{"map": span.map, **_bounds(span)} for span in spans]
    return Call(
        method,
        encode(request),
        lambda response: _snapshot(ordered, response, len(spans)),
        response=None if ordered or spans else {},
    )


def take(turn: int, read: Iterable[Place], written: Iterable[Place], spans: Iterable[Span]) -> Call[Snapshot]:
    """Like `get`, but the server first waits for a turn, which gets this ID."""
    ordered = sorted(read)
    reads, writes = _by_map(ordered), _by_map(sorted(written))
    maps: dict[str, dict[str, Any]] = {
        name: {"map": name, "read": reads.get(name, []), "written": writes.get(name, [])} for name in reads | writes
    }
    for span in spans:
        maps.setdefault(span.map, {"map": span.map}).setdefault("ranges", []).append(_bounds(span))
    request = encode({"turn": str(turn), "maps": list(maps.values())})
    return Call(TAKE_TURN, request, lambda response: _snapshot(ordered, response))


def page(query: Query, keys: int, keys_only: bool) -> Call[Page]:
    """For the `Core` of that map."""

    def read(response: Message) -> Page:
        entries = [entry for each in response.get("entries", []) if (entry := messages.entry(each))]
        return Page(int(response.get("revision", 0)), entries, response.get("more", False))

    request = {**_bounds(query.span), "limit": keys, "reverse": query.reverse, "keysOnly": keys_only}
    return Call("Map/ScanPage", encode(request), read)


def _bounds(span: Span) -> dict[str, Any]:
    return {"start": messages.base64(span.start), "end": messages.base64(span.end)}


def _by_map(places: Iterable[Place]) -> dict[str, list[str]]:
    maps: dict[str, list[str]] = {}
    for name, key in places:
        maps.setdefault(name, []).append(messages.base64(key))
    return maps


def _snapshot(places: list[Place], response: Message, spans: int = 0) -> Snapshot:
    numbers = [int(response.get(name, 0)) for name in ("revision", "clusterTimeMs", "turn")]
    ranges = [
        RangeState(int(each.get("keys", 0)), int(each.get("newestRevision", 0))) for each in response.get("ranges", ())
    ]
    if len(ranges) != spans:
        raise ValueError(f"{len(ranges)} results for {spans} ranges")
    return Snapshot(numbers[0], _found(places, response), numbers[1], numbers[2], ranges)


def _found(places: Collection[Place], response: Message) -> Found:
    return dict(zip(places, messages.entries(response.get("results", []), len(places)), strict=True))


def replace(found: Found, writes: Mapping[Place, Write]) -> Call[Found | None]:
    """The same as `commit`, for the `Core` of the only map. After a conflict, it returns the current entries."""
    (changes,) = _changes(found, writes).values()
    request = encode({**changes, "otherwise": [{"get": messages.base64(key)} for _, key in found]})
    return Call(
        "Map/Txn",
        request,
        lambda response: None if response.get("succeeded") else _found(found, response),
        is_write=True,
    )


def commit(found: Found, writes: Mapping[Place, Write], turn: int, ranges: Sequence[RangeCondition]) -> Call[bool]:
    """Writes if all keys and ranges are still as they were found, and returns whether they were."""
    maps = [{"map": name, **changes} for name, changes in _changes(found, writes).items()]
    method, request = "Transactions/Commit", {"maps": maps, "turn": str(turn)}
    if ranges:
        method, request["ranges"] = "RangeTransactions/Commit", list(map(_range_condition, ranges))
    return Call(method, encode(request), lambda response: response.get("succeeded", False), is_write=True)


def _range_condition(condition: RangeCondition) -> dict[str, Any]:
    span, keys, revision, count_only = condition
    return {"map": span.map, **_bounds(span), "keys": str(keys), "revision": str(revision), "countOnly": count_only}


def release(turn: int) -> Call[None]:
    """Ends a turn. It is safe to repeat, so it needs no session."""
    return Call("Transactions/Commit", encode({"turn": str(turn)}), lambda _: None)


def _changes(found: Found, writes: Mapping[Place, Write]) -> dict[str, dict[str, list[Any]]]:
    maps: dict[str, dict[str, list[Any]]] = {name: {"conditions": [], "then": []} for name, _ in (*found, *writes)}
    for (name, key), entry in found.items():
        maps[name]["conditions"].append({"key": messages.base64(key), "revision": str(entry.revision if entry else 0)})
    for (name, key), write in writes.items():
        then, encoded = maps[name]["then"], messages.base64(key)
        if write.deletes:
            then.append({"delete": encoded})
        elif write.amount is not None:
            then.append({"add": {"key": encoded, "amount": str(write.amount)}})
        elif write.value is None:
            then.append({"extend": {"key": encoded, "ttlMs": str(write.ttl_ms)}})
        else:
            then.append({"put": messages.put_entry(key, write.value, write.ttl_ms or 0)})
            source = write.moved_from or (name, key)
            if write.keeps_expiry and (entry := found.get(source)):
                # A new expiry does not change the revision.
                expiry = {"key": messages.base64(source[1]), "expiresAtMs": str(entry.expires_at_ms or 0)}
                maps[source[0]]["conditions"].append(expiry)
                if entry.expires_at_ms:
                    then.append({"expireAt": {"key": encoded, "timeMs": str(entry.expires_at_ms)}})
    return maps
