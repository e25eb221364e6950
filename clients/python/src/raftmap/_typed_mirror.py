"""Mirrors of typed maps."""

from __future__ import annotations

from collections.abc import ItemsView, Iterator, Mapping, ValuesView
from typing import Any

from ._coding import Coding, K, V
from ._mirror import AsyncMirror, Mirror, Mirrored
from ._typed import seconds


class TypedMirrored(Mapping[K, V]):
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
        """Seconds since a server has confirmed that nothing is missing."""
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
        return self._mirror._count()

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._coding.name!r}>"

    def items(self) -> ItemsView[K, V]:
        return _Items(self)

    def values(self) -> ValuesView[V]:
        return _Values(self)


class _Items(ItemsView[K, V]):
    """The inherited view would fail if a key is deleted during the iteration."""

    _mapping: TypedMirrored[K, V]

    def __iter__(self) -> Iterator[tuple[K, V]]:
        return map(self._mapping._coding.read_item, self._mapping._mirror.entries())


class _Values(ValuesView[V]):
    _mapping: TypedMirrored[Any, V]

    def __iter__(self) -> Iterator[V]:
        return map(self._mapping._coding.read, self._mapping._mirror.entries())

    def __contains__(self, value: object) -> bool:
        return any(each == value for each in self)


class TypedMirror(TypedMirrored[K, V]):
    """A read-only copy of a typed map, which a thread keeps up to date until `close()`; see `Mirror`."""

    _mirror: Mirror

    def changed(self, *, timeout: float | None = None) -> int | None:
        """Waits for a change, like `Mirror.changed`."""
        return self._mirror.changed(timeout=seconds("timeout", timeout))

    def close(self) -> None:
        self._mirror.close()

    def __enter__(self) -> TypedMirror[K, V]:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()


class AsyncTypedMirror(TypedMirrored[K, V]):
    """The same for `asyncio`. Reads need no `await`."""

    _mirror: AsyncMirror

    async def changed(self, *, timeout: float | None = None) -> int | None:
        return await self._mirror.changed(timeout=seconds("timeout", timeout))

    async def close(self) -> None:
        await self._mirror.close()

    async def __aenter__(self) -> AsyncTypedMirror[K, V]:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.close()
