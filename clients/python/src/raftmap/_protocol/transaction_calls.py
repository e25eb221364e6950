"""The calls that read keys, and write them if they are unchanged: in one map, or in several."""

from binascii import b2a_base64
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from .._types import Entry
from . import messages
from .calls import TAKE_TURN, Call, Message
from .listing import Page, Query, Span
from .messages import encode, extended

#: The name of a map, and a key in it.
type Place = tuple[str, bytes]
type Found = dict[Place, Entry | None]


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

# Each transaction sends these parts, and the JSON encoder would take a tenth of its time. Base64 needs no escapes.
_base64 = partial(b2a_base64, newline=False)
_HAS_REVISION = b'{"key":"%s","revision":"%d"}'
_HAS_EXPIRY = b'{"key":"%s","expiresAtMs":"%d"}'
_GET = b'{"get":"%s"}'
_PUT = b'{"put":{"key":"%s","value":"%s","ttlMs":"%d"}}'
_DELETE = b'{"delete":"%s"}'
_ADD = b'{"add":{"key":"%s","amount":"%d"}}'
_EXTEND = b'{"extend":{"key":"%s","ttlMs":"%d"}}'
_EXPIRE_AT = b'{"expireAt":{"key":"%s","timeMs":"%d"}}'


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
    """The `Core` of that map must send this call."""
    places = [(name, key) for key in keys]
    return Call("Map/Get", _keys(keys), partial(_snapshot, places), response=None if keys else {})


def entries_in_map(name: str, keys: Collection[bytes]) -> Call[Found]:
    """Like `get_in_map`, without the revision and the time."""
    places = [(name, key) for key in keys]
    return Call("Map/Get", _keys(keys), partial(_found, places), response=None if keys else {})


def _keys(keys: Iterable[bytes]) -> bytes:
    return b'{"keys":["%s"]}' % b'","'.join(map(_base64, keys))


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
    """The `Core` of that map must send this call."""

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
    results = zip(places, response.get("results", ()), strict=True)
    return {place: messages.entry(result.get("entry")) for place, result in results}


def replace(found: Found, writes: Mapping[Place, Write]) -> Call[Found | None]:
    """Like `commit`, for the `Core` of the only map. After a conflict, it returns the current entries."""
    (changes,) = _changes(found, writes).values()
    request = b'{%s,"otherwise":[%s]}' % (changes, b",".join([_GET % _base64(key) for _, key in found]))
    return Call(
        "Map/Txn",
        request,
        lambda response: None if response.get("succeeded") else _found(found, response),
        is_write=True,
    )


def commit(found: Found, writes: Mapping[Place, Write], turn: int, ranges: Sequence[RangeCondition]) -> Call[bool]:
    """Writes if all keys and ranges are still as they were found, and returns whether they were."""
    maps = [b'{"map":%s,%s}' % (encode(name), changes) for name, changes in _changes(found, writes).items()]
    method, request = "Transactions/Commit", b'{"maps":[%s],"turn":"%d"}' % (b",".join(maps), turn)
    if ranges:
        method = "RangeTransactions/Commit"
        request = extended(request, b'"ranges":%s' % encode(list(map(_range_condition, ranges))))
    return Call(method, request, lambda response: response.get("succeeded", False), is_write=True)


def _range_condition(condition: RangeCondition) -> dict[str, Any]:
    span, keys, revision, count_only = condition
    return {"map": span.map, **_bounds(span), "keys": str(keys), "revision": str(revision), "countOnly": count_only}


def release(turn: int) -> Call[None]:
    """Ends a turn. It is safe to repeat, so it needs no session."""
    return Call("Transactions/Commit", encode({"turn": str(turn)}), lambda _: None)


def _changes(found: Found, writes: Mapping[Place, Write]) -> dict[str, bytes]:
    """For each map: its conditions and its operations, as fields in JSON."""
    maps: dict[str, tuple[list[bytes], list[bytes]]] = {name: ([], []) for name, _ in (*found, *writes)}
    for (name, key), entry in found.items():
        maps[name][0].append(_HAS_REVISION % (_base64(key), entry.revision if entry else 0))
    for place, write in writes.items():
        then, key = maps[place[0]][1], _base64(place[1])
        if write.deletes:
            then.append(_DELETE % key)
        elif write.amount is not None:
            then.append(_ADD % (key, write.amount))
        elif write.value is None:
            then.append(_EXTEND % (key, write.ttl_ms or 0))
        else:
            then.append(_PUT % (key, _base64(write.value), write.ttl_ms or 0))
            source = write.moved_from or place
            if write.keeps_expiry and (entry := found.get(source)):
                # A new expiry does not change the revision.
                maps[source[0]][0].append(_HAS_EXPIRY % (_base64(source[1]), entry.expires_at_ms or 0))
                if entry.expires_at_ms:
                    then.append(_EXPIRE_AT % (key, entry.expires_at_ms))
    return {
        name: b'"conditions":[%s],"then":[%s]' % (b",".join(conditions), b",".join(then))
        for name, (conditions, then) in maps.items()
    }
