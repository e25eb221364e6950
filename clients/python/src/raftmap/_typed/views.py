"""The results of `keys()`, `items()` and `values()`. The inherited views would send a get for each key."""

from collections.abc import ItemsView, Iterator, KeysView, ValuesView
from typing import Any, Protocol

from .._coding.keys import Key


class Ordered[K, V](Protocol):
    """A typed map, within a transaction or outside."""

    def __reversed__(self) -> Iterator[K]: ...

    def range(self, *, reverse: bool = False) -> Iterator[tuple[K, V]]: ...

    def values(self, *, reverse: bool) -> Iterator[V]: ...


class Keys[K: Key](KeysView[K]):
    _mapping: Ordered[K, Any]

    def __reversed__(self) -> Iterator[K]:
        return reversed(self._mapping)


class Items[K: Key, V](ItemsView[K, V]):
    _mapping: Ordered[K, V]

    def __iter__(self) -> Iterator[tuple[K, V]]:
        return self._mapping.range()

    def __reversed__(self) -> Iterator[tuple[K, V]]:
        return self._mapping.range(reverse=True)


class Values[V](ValuesView[V]):
    _mapping: Ordered[Any, V]

    def __iter__(self) -> Iterator[V]:
        return self._mapping.values(reverse=False)

    def __reversed__(self) -> Iterator[V]:
        return self._mapping.values(reverse=True)

    def __contains__(self, value: object) -> bool:
        return any(each == value for each in self)
