"""The results of `keys()`, `items()` and `values()`. The inherited views would send a get for each key."""

from __future__ import annotations

from collections.abc import ItemsView, Iterator, KeysView, ValuesView
from typing import Any, Protocol

from .._coding.coding import K, V


class Ordered[K, V](Protocol):
    """A typed map, within a transaction or outside."""

    def __reversed__(self) -> Iterator[K]: ...

    def range(self, *, reverse: bool = False) -> Iterator[tuple[K, V]]: ...

    def values(self, *, reverse: bool) -> Iterator[V]: ...


class Keys(KeysView[K]):
    _mapping: Ordered[K, Any]

    def __reversed__(self) -> Iterator[K]:
        return reversed(self._mapping)


class Items(ItemsView[K, V]):
    _mapping: Ordered[K, V]

    def __iter__(self) -> Iterator[tuple[K, V]]:
        return self._mapping.range()

    def __reversed__(self) -> Iterator[tuple[K, V]]:
        return self._mapping.range(reverse=True)


class Values(ValuesView[V]):
    _mapping: Ordered[Any, V]

    def __iter__(self) -> Iterator[V]:
        return self._mapping.values(reverse=False)

    def __reversed__(self) -> Iterator[V]:
        return self._mapping.values(reverse=True)

    def __contains__(self, value: object) -> bool:
        return any(each == value for each in self)
