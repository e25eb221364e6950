"""What calls take and return."""

from __future__ import annotations

import math
import operator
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
    value: bytes
    #: Of the write that set it.
    revision: int
    #: When the key expires, in milliseconds since 1970 by the cluster's clock; `None`: never.
    expires_at_ms: int | None = None

    @property
    def key_text(self) -> str:
        """The key, which must be UTF-8."""
        return self.key.decode()

    @property
    def value_text(self) -> str:
        """The value, which must be UTF-8."""
        return self.value.decode()

    @property
    def text(self) -> str:
        """Deprecated: the earlier name of `value_text`."""
        return self.value_text


class Written(NamedTuple):
    """The result of a put that returns what it replaced."""

    revision: int
    previous: Entry | None


class Cleared(NamedTuple):
    """The result of `clear`."""

    #: From which on the keys are gone.
    revision: int
    #: Whether the map had any keys.
    had_keys: bool


@dataclass(frozen=True)
class OperationResult:
    """What one operation of a transaction did."""

    #: Of a get or an extend: the entry, if the key exists. Of an add: the entry with the sum.
    entry: Entry | None = None
    #: Of a delete: whether the key existed.
    deleted: bool = False
    #: Of a put or a delete: the entry before it.
    previous: Entry | None = None


@dataclass(frozen=True)
class Committed:
    """The result of a transaction."""

    #: Whether all conditions held, so that `then` ran, and not `otherwise`.
    succeeded: bool
    revision: int
    #: One for each get that ran, in order.
    entries: list[Entry | None]
    #: One for each operation that ran, in order.
    results: list[OperationResult] = field(default_factory=list)


@dataclass(frozen=True)
class Change:
    """What happened to a key."""

    key: bytes
    #: `put`: it was set, or was there when the watch began. `extended`: it expires at another time.
    kind: Literal["put", "extended", "deleted", "expired"]
    #: The key as it is from then on; `None`: it is gone.
    entry: Entry | None
    #: Of the write that changed it.
    revision: int

    @property
    def key_text(self) -> str:
        """The key, which must be UTF-8."""
        return self.key.decode()


@dataclass(frozen=True)
class Changes:
    """All that changed up to one revision since the last time."""

    #: Whether these are all entries that exist, so that what was known before counts no more. The first changes of a
    #: watch are that, and those after a break that was too long for the servers.
    reset: bool
    #: In order.
    changes: list[Change]
    #: Nothing is missing up to this revision. A later watch can begin after it.
    revision: int
    #: The cluster's clock there, in milliseconds since 1970: entries that expire up to then do not exist any more, even
    #: if no change has said so yet.
    time_ms: int = 0


class Role(IntEnum):
    """What a member of the cluster does."""

    ROLE_UNSPECIFIED = 0
    VOTER = 1
    LEARNER = 2


@dataclass(frozen=True)
class Member:
    """A server of the cluster. What the responding server does not know is empty."""

    id: int
    client_address: str
    role: Role
    leader: bool
    version: str
    peer_address: str


@dataclass(frozen=True)
class Members:
    """The servers of the cluster, as one of them knows them."""

    term: int
    members: list[Member]
    #: The log index of the last change of the members or their addresses.
    membership_index: int


@dataclass(frozen=True)
class Condition:
    """What must hold of a key; see `absent`, `present`, `has_revision` and `has_value`."""

    key: bytes
    expected: bool | int | bytes


def absent(key: str | bytes) -> Condition:
    """The key does not exist."""
    return Condition(to_bytes(key), False)


def present(key: str | bytes) -> Condition:
    """The key exists, with any value."""
    return Condition(to_bytes(key), True)


def has_revision(key: str | bytes, revision: int) -> Condition:
    """The key was last set at this revision; 0: it does not exist."""
    check_integer("revision", revision, ": pass `entry.revision`, or compare a value with `has_value` in `transact`")
    return Condition(to_bytes(key), int(revision))


def has_value(key: str | bytes, value: str | bytes) -> Condition:
    """The key exists, with this value."""
    return Condition(to_bytes(key), to_bytes(value))


@dataclass(frozen=True)
class Operation:
    """A step of a transaction; see `put`, `delete`, `get`, `extend` and `add`."""

    kind: str
    key: bytes
    value: bytes = b""
    ttl_ms: int = 0
    amount: int = 0


def put(key: str | bytes, value: str | bytes, *, ttl: float | timedelta | None = None) -> Operation:
    """Sets a key. It expires after `ttl` (seconds); without it, it does not expire."""
    return Operation("put", to_bytes(key), to_bytes(value), to_ttl_ms(ttl))


def delete(key: str | bytes) -> Operation:
    """Deletes a key."""
    return Operation("delete", to_bytes(key))


def get(key: str | bytes) -> Operation:
    """Reads a key, as the operations before it left it."""
    return Operation("get", to_bytes(key))


def extend(key: str | bytes, *, ttl: float | timedelta | None = None) -> Operation:
    """Lets a key expire `ttl` seconds from now on; without it, it does not expire. Value and revision stay.

    The result has no entry if the key does not exist.
    """
    return Operation("extend", to_bytes(key), ttl_ms=to_ttl_ms(ttl))


def add(key: str | bytes, amount: int) -> Operation:
    """Adds to the whole number that a key holds, in decimal digits; a key that does not exist counts as 0.

    The result's entry has the sum. If the value is no number, the transaction fails and changes nothing.
    """
    number = operator.index(amount)
    check_integer("amount", amount)
    return Operation("add", to_bytes(key), amount=number)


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
