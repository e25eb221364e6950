"""Watches of typed maps."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from typing import Generic, Literal

from ._coding import Coding, K, V
from ._types import Change, Changes
from ._watch import AsyncWatch, Watch


class TypedChange(Generic[K, V]):
    """What happened to a key. `key` and `value` raise `DecodeError`, so one bad entry does not hide the others."""

    def __init__(self, change: Change, coding: Coding[K, V]) -> None:
        self._change, self._coding = change, coding
        self.kind: Literal["put", "extended", "deleted", "expired"] = change.kind
        #: Of the write that changed it.
        self.revision = change.revision
        #: When the key expires, in milliseconds since 1970 by the cluster's clock; `None`: never, or it is gone.
        self.expires_at_ms = change.entry.expires_at_ms if change.entry else None

    @property
    def key(self) -> K:
        return self._coding.read_key(self._change.key)

    @property
    def value(self) -> V | None:
        """The value from then on; `None` if the key was deleted or has expired."""
        return self._coding.read(self._change.entry) if self._change.entry else None

    def __repr__(self) -> str:
        return f"<TypedChange: {self.kind} {self._coding.describe(self._change.key)} at revision {self.revision}>"


@dataclass(frozen=True)
class TypedChanges(Generic[K, V]):
    """All that changed up to one revision since the last time; see `Changes`."""

    reset: bool
    changes: list[TypedChange[K, V]]
    revision: int
    time_ms: int


def _typed(changes: Changes, coding: Coding[K, V]) -> TypedChanges[K, V]:
    typed = [TypedChange(change, coding) for change in changes.changes]
    return TypedChanges(changes.reset, typed, changes.revision, changes.time_ms)


class TypedWatch(Iterator[TypedChanges[K, V]]):
    """Iterates over the changes of a typed map, like `Watch`."""

    def __init__(self, watch: Watch, coding: Coding[K, V]) -> None:
        self._watch, self._coding = watch, coding

    def __next__(self) -> TypedChanges[K, V]:
        return _typed(next(self._watch), self._coding)

    def close(self) -> None:
        self._watch.close()

    def __enter__(self) -> TypedWatch[K, V]:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()


class AsyncTypedWatch(AsyncIterator[TypedChanges[K, V]]):
    """The same for `async for`."""

    def __init__(self, watch: AsyncWatch, coding: Coding[K, V]) -> None:
        self._watch, self._coding = watch, coding

    async def __anext__(self) -> TypedChanges[K, V]:
        return _typed(await anext(self._watch), self._coding)

    async def close(self) -> None:
        await self._watch.close()

    async def __aenter__(self) -> AsyncTypedWatch[K, V]:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.close()
