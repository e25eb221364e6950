"""The calls: what each sends, and what its response means."""

from binascii import a2b_base64, b2a_base64
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from .._arguments import MISSING, check_flag, check_integer, check_seconds
from .._types import (
    Cleared,
    Committed,
    Condition,
    Entry,
    Members,
    Operation,
    Written,
    has_revision,
    put,
    to_bytes,
    to_ttl_ms,
)
from . import messages
from .messages import encode, extended

type Text = str | bytes
type Message = Mapping[str, Any]


@dataclass(slots=True)
class Call[T]:
    """A request that has one response."""

    method: str
    #: In JSON. Attempts add the map and the session.
    request: bytes
    read: Callable[[Message], T]
    is_write: bool = False
    #: Whether the leader is not needed.
    any_server: bool = False
    #: Of a call that asks for nothing: what a server would say.
    response: Message | None = None


#: What follows from a write of nothing: it has no revision.
NOTHING: Message = {"revision": "0"}
MEMBERS: Call[Members] = Call("Cluster/Members", b"{}", messages.members)
#: The ID of the session, and how many writes it can have in flight.
OPEN_SESSION: Call[tuple[str, int]] = Call(
    "Map/OpenSession", b"{}", lambda response: (response["sessionId"], response.get("maxInFlight", 1))
)
MAPS: Call[list[str]] = Call("Map/Maps", b"{}", lambda response: list(response.get("maps", [])))
CLUSTER_TIME: Call[int] = Call("Revert/Time", b"{}", lambda response: int(response["clusterTimeMs"]), any_server=True)
#: The method whose response begins a turn at the leader.
TAKE_TURN = "Turns/Take"
#: The methods that are for the whole cluster, and not for one map.
OF_CLUSTER = {
    MEMBERS.method,
    OPEN_SESSION.method,
    MAPS.method,
    CLUSTER_TIME.method,
    TAKE_TURN,
    "Transactions/Get",
    "Transactions/Commit",
    "RangeTransactions/Get",
    "RangeTransactions/Commit",
}
CLEAR: Call[Cleared] = Call(
    "Map/DropMap", b"{}", lambda response: Cleared(_revision(response), response.get("dropped", False)), is_write=True
)
#: The first entry of the map, and the same without its value.
FIRST_ENTRY: Call[Entry | None] = Call(
    "Map/ScanPage", encode({"limit": 1}), lambda response: messages.entry(response.get("entries", [None])[0])
)
FIRST_KEY = Call(FIRST_ENTRY.method, encode({"limit": 1, "keysOnly": True}), FIRST_ENTRY.read)
#: The most frequent request bypasses the JSON encoder.
_GET = b'{"keys":["%s"]}'
_RETURN_PREVIOUS = b'"returnPrevious":true'


def freshness(stale: bool, min_revision: int) -> Message:
    check_flag("stale", stale)
    check_integer("min_revision", min_revision)
    return {
        **({"consistency": "STALE"} if stale else {}),
        **({"minRevision": str(min_revision)} if min_revision else {}),
    }


def get_many(keys: Iterable[Text], stale: bool, min_revision: int) -> Call[list[Entry | None]]:
    encoded = [messages.base64(to_bytes(key)) for key in _several(keys)]
    request = encode({"keys": encoded, **freshness(stale, min_revision)})
    return Call(
        "Map/Get",
        request,
        lambda response: messages.entries(response.get("results", []), len(encoded)),
        any_server=stale,
        response=None if encoded else {},
    )


def get(key: Text, stale: bool, min_revision: int) -> Call[Entry | None]:
    if stale is not False or type(min_revision) is not int or min_revision:
        request = encode({"keys": [messages.base64(to_bytes(key))], **freshness(stale, min_revision)})
        return Call("Map/Get", request, _only_entry, any_server=stale)
    return Call("Map/Get", _GET % b2a_base64(to_bytes(key), newline=False), _only_entry)


def get_value(key: bytes) -> Call[bytes | None]:
    """A get without the rest of the entry."""
    return Call("Map/Get", _GET % b2a_base64(key, newline=False), _only_value)


def put_many(
    entries: Mapping[Text, Text] | Mapping[str, Text] | Mapping[bytes, Text] | Iterable[tuple[Text, Text]],
    ttl: float | timedelta | None,
) -> Call[int]:
    items = entries.items() if isinstance(entries, Mapping) else pairs(entries)
    ttl_ms = to_ttl_ms(ttl)
    encoded = [messages.put_entry(to_bytes(key), to_bytes(value), ttl_ms) for key, value in items]
    request = encode({"entries": encoded})
    return Call("Map/Put", request, _revision, is_write=True, response=None if encoded else NOTHING)


def pairs[T](entries: Iterable[T]) -> Iterator[T]:
    for pair in entries:
        if isinstance(pair, Entry):
            raise TypeError("an Entry would lose its expiry: pass pairs of key and value, and a `ttl` if they expire")
        # Two letters, or the names of two fields, would be taken for a key and a value.
        if isinstance(pair, (str, bytes, Mapping, Set)):
            raise TypeError(f"entries are a mapping or pairs of key and value, but one is a {type(pair).__name__}")
        yield pair


def exchange(key: Text, value: Text, ttl: float | timedelta | None) -> Call[Written]:
    request = extended(put_many([(key, value)], ttl).request, _RETURN_PREVIOUS)
    return Call(
        "Map/Put",
        request,
        lambda response: Written(_revision(response), messages.entries(response["previous"], 1)[0]),
        is_write=True,
    )


def delete_many(keys: Iterable[Text]) -> Call[int]:
    encoded = [messages.base64(to_bytes(key)) for key in _several(keys)]
    return Call(
        "Map/Delete",
        encode({"keys": encoded}),
        lambda response: int(response.get("deleted", 0)),
        is_write=True,
        response=None if encoded else {},
    )


def delete(key: Text) -> Call[bool]:
    several = delete_many([key])
    return Call(several.method, several.request, lambda response: several.read(response) > 0, is_write=True)


def pop(key: Text) -> Call[Entry | None]:
    request = extended(delete_many([key]).request, _RETURN_PREVIOUS)
    return Call("Map/Delete", request, lambda response: messages.entries(response["previous"], 1)[0], is_write=True)


def is_function(given: object) -> bool:
    return callable(given) and not isinstance(given, Iterable)


def is_function_form(first: object, then: object, otherwise: object, wait: float) -> bool:
    """Tells the two forms of `transact` apart."""
    if not is_function(first):
        if then is MISSING:
            raise TypeError("transact takes a function, or conditions and operations")
        return False
    if then is not MISSING or otherwise or wait:
        raise TypeError("transact(function) takes no further arguments, except `timeout`")
    return True


def transact(
    conditions: Iterable[Condition], then: Iterable[Operation], otherwise: Iterable[Operation] = (), wait: float = 0.0
) -> Call[Committed]:
    branches = {False: _all_of(Operation, "otherwise", otherwise), True: _all_of(Operation, "then", then)}
    check_seconds("wait", wait, is_optional=False)
    if not wait >= 0:
        raise ValueError(f"a wait must be 0 seconds or more: {wait}")
    if wait and branches[False]:
        raise ValueError("a transaction that waits has no other branch: omit either `wait` or `otherwise`")

    def read(response: Message) -> Committed:
        succeeded = response.get("succeeded", False)
        results = [messages.operation_result(result) for result in response.get("results", [])]
        ran = branches[succeeded]
        if len(results) != len(ran):
            raise ValueError(f"{len(results)} results for {len(ran)} operations")
        gets = [result.entry for operation, result in zip(ran, results, strict=True) if operation.kind == "get"]
        return Committed(succeeded, _revision(response), gets, results)

    request = {
        "conditions": [messages.condition(condition) for condition in _all_of(Condition, "conditions", conditions)],
        "then": [messages.operation(operation) for operation in branches[True]],
        "otherwise": [messages.operation(operation) for operation in branches[False]],
    }
    response = None if any(request.values()) else {**NOTHING, "succeeded": True}
    return Call("Map/Txn", encode(request), read, is_write=True, response=response)


def compare_and_swap(key: Text, revision: int, value: Text, ttl: float | timedelta | None) -> Call[int | None]:
    swap = transact([has_revision(key, revision)], [put(key, value, ttl=ttl)], [])

    def read(response: Message) -> int | None:
        done = swap.read(response)
        return done.revision if done.succeeded else None

    return Call(swap.method, swap.request, read, is_write=True)


def scan(
    prefix: Text,
    start: Text,
    end: Text,
    limit: int | None,
    reverse: bool,
    keys_only: bool,
    stale: bool,
    min_revision: int,
) -> Message:
    """The request of a scan."""
    if limit is not None:
        check_integer("limit", limit)
        if limit < 1:
            raise ValueError(f"a limit must be at least 1: {limit}")
    check_flag("reverse", reverse)
    check_flag("keys_only", keys_only)
    first, behind = bounds(prefix, start, end)
    return {
        "start": messages.base64(first),
        "end": messages.base64(behind),
        "limit": limit or 0,
        "reverse": reverse,
        "keysOnly": keys_only,
        **freshness(stale, min_revision),
    }


def watch(prefix: Text, keys: Iterable[Text] | None, start: Text, end: Text, keys_only: bool) -> Message:
    """The request of a watch, without the place where it continues."""
    check_flag("keys_only", keys_only)
    ranges = [(key, key + b"\0") for key in map(to_bytes, _several(() if keys is None else keys))]
    span = bounds(prefix, start, end)
    if keys is None or prefix or start or end:
        ranges.append(span)
    # To the servers, no range is all keys.
    if not ranges or any(behind and first >= behind for first, behind in ranges):
        raise ValueError("there is no key in the range to watch")
    encoded = [{"start": messages.base64(first), "end": messages.base64(behind)} for first, behind in ranges]
    return {"ranges": encoded, "keysOnly": keys_only}


def bounds(prefix: Text, start: Text, end: Text) -> tuple[bytes, bytes]:
    """What a prefix and limits have in common: the first key, and the first one behind it."""
    first, behind = to_bytes(prefix), _end_of_prefix(to_bytes(prefix))
    ends = [bound for bound in (behind, to_bytes(end)) if bound]
    return max(first, to_bytes(start)), min(ends, default=b"")


def _end_of_prefix(prefix: bytes) -> bytes:
    """The first key after those that begin with `prefix`; empty if there is none."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1]) if stem else b""


def _only_entry(response: Message) -> Entry | None:
    (result,) = response["results"]
    return messages.entry(result.get("entry"))


def _only_value(response: Message) -> bytes | None:
    (result,) = response["results"]
    entry = result.get("entry")
    return None if entry is None else a2b_base64(entry.get("value", ""))


def _several(keys: Iterable[Text]) -> Sequence[Text]:
    # A string would be taken for a list of its letters.
    if isinstance(keys, (str, bytes)) or is_function(keys):
        raise TypeError(f"several keys are a list, not {type(keys).__name__}")
    return list(keys)


def _all_of[T](kind: type[T], name: str, given: Iterable[T]) -> list[T]:
    if isinstance(given, kind):
        raise TypeError(f"`{name}` must be a list: put the {kind.__name__} in brackets")
    if is_function(given):
        raise TypeError(f"`{name}` must be a list of {kind.__name__}s, not a function")
    items = list(given)
    for item in items:
        if not isinstance(item, kind):
            raise TypeError(f"`{name}` must be a list of {kind.__name__}s, but contains a {type(item).__name__}")
    return items


def _revision(response: Message) -> int:
    return int(response["revision"])
