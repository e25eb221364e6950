"""Watches of typed maps."""

from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from typing import Literal, cast

from .._closing import AsyncClosing, Closing
from .._coding.coding import Coding
from .._coding.keys import Key
from .._types import Change, Changes
from .._watch.watch import AsyncWatch, Watch


class TypedChange[K: Key, V]:
    """A change of one key of a typed map.

    It is a `TypedPut` or a `TypedRemoval`. Type checkers tell them apart by `kind`, and then know the type of `value`.

    A key or value of another type does not end the watch: only reading `key` or `value` raises `DecodeError`.
    """

    def __init__(self, change: Change, coding: Coding[K, V]) -> None:
        self._change, self._coding = change, coding
        self.kind: Literal["put", "extended", "deleted", "expired"] = change.kind
        """`put` if the key was set, or existed when the watch began; `extended` if only its expiry has changed."""
        self.revision = change.revision
        """The revision of the write that changed the key."""
        self.expires_at_ms = change.entry.expires_at_ms if change.entry else None
        """When the key expires, in milliseconds since 1970 by the cluster's clock; `None` if never, or if it is gone.
        """

    @property
    def key(self) -> K:
        """The key."""
        return self._coding.read_key(self._change.key)

    @property
    def value(self) -> V | None:
        """The value from then on; `None` if the key was deleted or has expired."""
        return self._coding.read(self._change.entry) if self._change.entry else None

    def __repr__(self) -> str:
        return f"<TypedChange: {self.kind} {self._coding.describe(self._change.key)} at revision {self.revision}>"


class TypedPut[K: Key, V](TypedChange[K, V]):
    """A `TypedChange` of the `kind` `put` or `extended`. Its `value` is a `V`."""

    kind: Literal["put", "extended"]
    """`put` if the key was set, or existed when the watch began; `extended` if only its expiry has changed."""

    @property
    def value(self) -> V:
        """The value from then on."""
        return cast("V", super().value)


class TypedRemoval[K: Key, V](TypedChange[K, V]):
    """A `TypedChange` of the `kind` `deleted` or `expired`. Its `value` is `None`."""

    kind: Literal["deleted", "expired"]
    """Why the key is gone."""

    @property
    def value(self) -> None:
        """A key that is gone has no value."""
        return None


@dataclass(frozen=True)
class TypedChanges[K: Key, V]:
    """A batch of a typed map's watch: all changes up to one revision since the last batch."""

    reset: bool
    """Whether the batch has all entries, so that it replaces your copy.

    That holds for the first batch, and if the servers have discarded changes that the watch needs.
    """
    changes: list[TypedPut[K, V] | TypedRemoval[K, V]]
    """The changes, in order."""
    revision: int
    """Nothing is missing up to this revision. Pass it as `after` to continue in another watch."""
    time_ms: int
    """The cluster's time, in milliseconds since 1970. Treat entries that expire by then as gone."""


def _typed[K: Key, V](changes: Changes, coding: Coding[K, V]) -> TypedChanges[K, V]:
    typed = [TypedPut(change, coding) if change.entry else TypedRemoval(change, coding) for change in changes.changes]
    return TypedChanges(changes.reset, typed, changes.revision, changes.time_ms)


class TypedWatch[K: Key, V](Iterator[TypedChanges[K, V]], Closing):
    """Iterates over batches of `TypedChanges`, like `Watch`. `with` closes it."""

    def __init__(self, watch: Watch, coding: Coding[K, V]) -> None:
        self._watch, self._coding = watch, coding

    def __next__(self) -> TypedChanges[K, V]:
        return _typed(next(self._watch), self._coding)

    def close(self) -> None:
        """Ends the watch and its loop, also from another thread. So does closing the client."""
        self._watch.close()


class AsyncTypedWatch[K: Key, V](AsyncIterator[TypedChanges[K, V]], AsyncClosing):
    """Like `TypedWatch`, for `async for` and `async with`. Await `close`."""

    def __init__(self, watch: AsyncWatch, coding: Coding[K, V]) -> None:
        self._watch, self._coding = watch, coding

    async def __anext__(self) -> TypedChanges[K, V]:
        return _typed(await anext(self._watch), self._coding)

    async def close(self) -> None:
        """Ends the watch and its loop. So does closing the client."""
        await self._watch.close()
