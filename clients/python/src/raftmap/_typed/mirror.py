"""Mirrors of typed maps."""

from collections.abc import ItemsView, Iterator, Mapping, ValuesView
from typing import Any

from .._closing import AsyncClosing, Closing
from .._coding.coding import Coding
from .._coding.keys import Key
from .._watch.mirror import AsyncMirror, Mirror, Mirrored


class TypedMirrored[K: Key, V](Mapping[K, V]):
    """What both kinds share. A value is decoded when it is read, so one bad entry does not hide the others."""

    _mirror: Mirrored

    def __init__(self, mirror: Mirrored, coding: Coding[K, V]) -> None:
        self._mirror, self._coding = mirror, coding

    @property
    def revision(self) -> int:
        """The revision of the last change in this copy."""
        return self._mirror.revision

    @property
    def age(self) -> float:
        """Seconds since a server last confirmed that the copy is complete: a few, while the servers can be reached."""
        return self._mirror.age

    def __getitem__(self, key: K) -> V:
        if entry := self._mirror.get(self._coding.key(key)):
            return self._coding.read(entry)
        raise KeyError(key)

    def __contains__(self, key: Any) -> bool:
        return self._mirror.get(self._coding.key(key)) is not None

    def __iter__(self) -> Iterator[K]:
        return (self._coding.read_key(entry.key) for entry in self._mirror.entries())

    def __len__(self) -> int:
        return len(self._mirror._unexpired())

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._coding.name!r}>"

    def items(self) -> ItemsView[K, V]:
        """Returns a view of the keys with their values, in key order."""
        return _Items(self)

    def values(self) -> ValuesView[V]:
        """Returns a view of the values, in key order."""
        return _Values(self)


class _Items[K: Key, V](ItemsView[K, V]):
    """The inherited view would fail if a key is deleted during the iteration."""

    _mapping: TypedMirrored[K, V]

    def __iter__(self) -> Iterator[tuple[K, V]]:
        return map(self._mapping._coding.read_item, self._mapping._mirror.entries())


class _Values[V](ValuesView[V]):
    _mapping: TypedMirrored[Any, V]

    def __iter__(self) -> Iterator[V]:
        return map(self._mapping._coding.read, self._mapping._mirror.entries())

    def __contains__(self, value: object) -> bool:
        return any(each == value for each in self)


class TypedMirror[K: Key, V](TypedMirrored[K, V], Closing):
    """A copy of a typed map in memory, as a read-only `Mapping`. It is kept up to date like a `Mirror`.

    A value of another type fails only the reads that include it.
    """

    _mirror: Mirror

    def changed(self, *, timeout: float | None = None) -> int | None:
        """Waits until something has changed since the last call, and returns the revision.

        It returns `None` after `timeout` seconds, or once the mirror is closed.

        Raises:
            NotApplied: If no server responds, or the servers refuse the mirror. It keeps trying.
        """
        return self._mirror.changed(timeout=timeout)

    def close(self) -> None:
        """Stops updating the copy."""
        self._mirror.close()


class AsyncTypedMirror[K: Key, V](TypedMirrored[K, V], AsyncClosing):
    """Like `TypedMirror`, but kept up to date like an `AsyncMirror`. Await `changed` and `close`."""

    _mirror: AsyncMirror

    async def changed(self, *, timeout: float | None = None) -> int | None:
        """Waits until something has changed since the last call, and returns the revision.

        It returns `None` after `timeout` seconds, or once the mirror is closed.

        Raises:
            NotApplied: If no server responds, or the servers refuse the mirror. It keeps trying.
        """
        return await self._mirror.changed(timeout=timeout)

    async def close(self) -> None:
        """Stops updating the copy."""
        await self._mirror.close()
