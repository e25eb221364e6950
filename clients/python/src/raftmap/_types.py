"""What calls take and return."""

import math
from dataclasses import dataclass, field
from datetime import timedelta
from enum import IntEnum
from typing import Literal, NamedTuple

from ._arguments import check_integer, check_seconds

#: The longest time to live, in milliseconds: what fits into the protocol's 64 bits.
_TTL_MS_MAX = 2**64 - 1


@dataclass(frozen=True)
class Entry:
    """A key with its value."""

    key: bytes
    """The key, as it is stored."""
    value: bytes
    """The value, as it is stored; empty with `keys_only`."""
    revision: int
    """The revision of the write that set the value."""
    expires_at_ms: int | None = None
    """When the key expires, in milliseconds since 1970 by the cluster's clock; `None` if never."""

    @property
    def key_text(self) -> str:
        """The key as text. It must be UTF-8."""
        return self.key.decode()

    @property
    def value_text(self) -> str:
        """The value as text. It must be UTF-8."""
        return self.value.decode()

    @property
    def text(self) -> str:
        """Deprecated: the earlier name of `value_text`."""
        return self.value_text


class Written(NamedTuple):
    """The result of `exchange`."""

    revision: int
    """The revision of the write."""
    previous: Entry | None
    """The entry that was replaced; `None` if the key did not exist."""


class Cleared(NamedTuple):
    """The result of `clear`."""

    revision: int
    """The revision from which on the keys are gone."""
    had_keys: bool
    """Whether the map had any keys."""


@dataclass(frozen=True)
class OperationResult:
    """What one operation of a transaction did."""

    entry: Entry | None = None
    """The entry that a `get` or an `extend` found, or the entry with the sum of an `add`."""
    deleted: bool = False
    """Whether a `delete` found the key."""
    previous: Entry | None = None
    """The entry that a `put` or a `delete` replaced."""


@dataclass(frozen=True)
class Committed:
    """The result of a transaction with conditions and operations."""

    succeeded: bool
    """Whether all conditions held, so that `then` ran, and not `otherwise`."""
    revision: int
    """The revision of the transaction."""
    entries: list[Entry | None]
    """The result of each `get` that ran, in order."""
    results: list[OperationResult] = field(default_factory=list)
    """The result of each operation that ran, in order."""


@dataclass(frozen=True)
class Change:
    """A change of one key."""

    key: bytes
    """The key."""
    kind: Literal["put", "extended", "deleted", "expired"]
    """`put` if the key was set, or existed when the watch began; `extended` if only its expiry has changed."""
    entry: Entry | None
    """The entry after the change; `None` if the key was deleted or has expired."""
    revision: int
    """The revision of the write that changed the key."""

    @property
    def key_text(self) -> str:
        """The key as text. It must be UTF-8."""
        return self.key.decode()


@dataclass(frozen=True)
class Changes:
    """A batch of a watch: all changes up to one revision since the last batch."""

    reset: bool
    """Whether the batch has all entries, so that it replaces your copy.

    That holds for the first batch, and if the servers have discarded changes that the watch needs.
    """
    changes: list[Change]
    """The changes, in order."""
    revision: int
    """Nothing is missing up to this revision. Pass it as `after` to continue in another watch."""
    time_ms: int = 0
    """The cluster's time, in milliseconds since 1970. Treat entries that expire by then as gone."""


class Role(IntEnum):
    """What a member of the cluster does."""

    ROLE_UNSPECIFIED = 0
    """The role is not known."""
    VOTER = 1
    """The server votes, and can become the leader."""
    LEARNER = 2
    """The server receives the log, but does not vote."""


@dataclass(frozen=True)
class Member:
    """A server of the cluster. What the responding server does not know is empty."""

    id: int
    """The ID of the server."""
    client_address: str
    """`host:port` for clients."""
    role: Role
    """Whether the server votes."""
    leader: bool
    """Whether the server is the leader."""
    version: str
    """The version of raftmap that the server runs."""
    peer_address: str
    """`host:port` for the other servers."""


@dataclass(frozen=True)
class Members:
    """The servers of the cluster, as one of them knows them."""

    term: int
    """The Raft term."""
    members: list[Member]
    """The servers."""
    membership_index: int
    """The log index of the last change of the members or their addresses."""


@dataclass(frozen=True)
class Condition:
    """A condition of a transaction. Create it with `absent`, `present`, `has_revision` or `has_value`."""

    key: bytes
    """The key."""
    expected: bool | int | bytes
    """Whether the key must exist, or its revision, or its value."""


def absent(key: str | bytes) -> Condition:
    """The condition that a key does not exist."""
    return Condition(to_bytes(key), False)


def present(key: str | bytes) -> Condition:
    """The condition that a key exists, with any value."""
    return Condition(to_bytes(key), True)


def has_revision(key: str | bytes, revision: int) -> Condition:
    """The condition that a key was last set at this revision. With 0, the key must not exist."""
    check_integer("revision", revision, ": pass `entry.revision`, or compare a value with `has_value` in `transact`")
    return Condition(to_bytes(key), int(revision))


def has_value(key: str | bytes, value: str | bytes) -> Condition:
    """The condition that a key exists, with this value."""
    return Condition(to_bytes(key), to_bytes(value))


@dataclass(frozen=True)
class Operation:
    """An operation of a transaction. Create it with `put`, `delete`, `get`, `extend` or `add`."""

    kind: str
    """The name of the function that created it."""
    key: bytes
    """The key."""
    value: bytes = b""
    """The value of a `put`."""
    ttl_ms: int = 0
    """The time to live of a `put` or an `extend`, in milliseconds; 0 if the key does not expire."""
    amount: int = 0
    """The amount of an `add`."""


def put(key: str | bytes, value: str | bytes, *, ttl: float | timedelta | None = None) -> Operation:
    """The operation that sets a key. It expires after `ttl` (seconds); without it, it does not expire."""
    return Operation("put", to_bytes(key), to_bytes(value), to_ttl_ms(ttl))


def delete(key: str | bytes) -> Operation:
    """The operation that deletes a key."""
    return Operation("delete", to_bytes(key))


def get(key: str | bytes) -> Operation:
    """The operation that reads a key, as the operations before it left it."""
    return Operation("get", to_bytes(key))


def extend(key: str | bytes, *, ttl: float | timedelta | None = None) -> Operation:
    """The operation that lets a key expire `ttl` seconds from now; without it, never. Value and revision stay.

    The result has no entry if the key does not exist.
    """
    return Operation("extend", to_bytes(key), ttl_ms=to_ttl_ms(ttl))


def add(key: str | bytes, amount: int) -> Operation:
    """The operation that adds to a whole number in decimal digits. A key that does not exist counts as 0.

    The result's entry has the sum. If the value is no number, the transaction fails and changes nothing.
    """
    check_integer("amount", amount)
    return Operation("add", to_bytes(key), amount=int(amount))


def to_bytes(text: str | bytes) -> bytes:
    """A key or a value as the servers store it."""
    if isinstance(text, str):
        return text.encode()
    # `bytes(3)` would be three zeros.
    if isinstance(text, (bytes, bytearray, memoryview)):
        return bytes(text)
    raise TypeError(f"keys and values are str or bytes, not {type(text).__name__}")


def to_ttl_ms(ttl: float | timedelta | None) -> int:
    """A time to live in milliseconds, at least one: to the servers, 0 means that a key does not expire."""
    if ttl is None:
        return 0
    seconds = ttl.total_seconds() if isinstance(ttl, timedelta) else ttl
    check_seconds("ttl", seconds)
    if not 0 < seconds < math.inf:
        raise ValueError(f"a ttl must be more than 0 seconds, and finite: {ttl}")
    return min(max(1, round(seconds * 1000)), _TTL_MS_MAX)
