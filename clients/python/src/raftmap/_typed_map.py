"""The typed map for threads."""

from __future__ import annotations

from collections.abc import Callable, ItemsView, Iterable, Iterator, Mapping, MutableMapping, ValuesView
from datetime import timedelta
from typing import TYPE_CHECKING, Any, TypeVar, overload

from ._blocking import run
from ._calls import Message
from ._coding import Coding, K, V
from ._typed import ALL_ENTRIES, ALL_KEYS, MISSING, TypedCalls, natural
from ._typed_mirror import TypedMirror
from ._typed_watch import TypedWatch
from ._types import Entry

if TYPE_CHECKING:
    from _typeshed import SupportsKeysAndGetItem

    from ._client import Client

T = TypeVar("T")


class TypedMap(MutableMapping[K, V]):
    """A map of the cluster that is used like a `dict`, in key order. `Client.typed` creates it.

    Each method is atomic, and has the client's timeout. Values are copies: to change one, use `update`. A stored key or
    value of another type raises `DecodeError`.
    """

    def __init__(self, client: Client, coding: Coding[K, V]) -> None:
        self._client, self._coding = client, coding
        self._calls = TypedCalls(client._open_core, coding)

    def __getitem__(self, key: K) -> V:
        stored = self._coding.key(key)
        value = run(self._calls.get(stored))
        if value is None:
            raise KeyError(key)
        return self._coding.read_value(stored, value)

    def __setitem__(self, key: K, value: V) -> None:
        run(self._calls.put(key, value, None))

    def __delitem__(self, key: K) -> None:
        if not run(self._calls.delete(key)):
            raise KeyError(key)

    def __contains__(self, key: Any) -> bool:
        return run(self._calls.contains(key))

    def __iter__(self) -> Iterator[K]:
        return self._scan(ALL_KEYS, lambda entry: self._coding.read_key(entry.key))

    def __len__(self) -> int:
        """Scans all keys."""
        return run(self._calls.count())

    def __bool__(self) -> bool:
        return not run(self._calls.is_empty())

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Mapping):
            return NotImplemented
        if other is self:
            return True
        rest = dict(iter(other.items()))
        return all(rest.pop(key, MISSING) == value for key, value in self.items()) and not rest

    def __repr__(self) -> str:
        return f"<TypedMap {self._coding.name!r}>"

    @overload
    def get(self, key: K, /) -> V | None: ...
    @overload
    def get(self, key: K, /, default: V | T) -> V | T: ...
    def get(self, key: K, /, default: Any = None) -> Any:
        stored = self._coding.key(key)
        value = run(self._calls.get(stored))
        return default if value is None else self._coding.read_value(stored, value)

    def put(self, key: K, value: V, *, ttl: float | timedelta | None = None) -> None:
        """Sets a key. It expires after `ttl` (seconds); without it, it does not expire."""
        run(self._calls.put(key, value, ttl))

    def expire(self, key: K, ttl: float | timedelta | None) -> bool:
        """Lets a key expire `ttl` seconds from now; with `None`, never. Returns whether the key exists."""
        return run(self._calls.expire(key, ttl))

    @overload
    def pop(self, key: K, /) -> V: ...
    @overload
    def pop(self, key: K, /, default: V | T) -> V | T: ...
    def pop(self, key: K, /, default: Any = MISSING) -> Any:
        return run(self._calls.pop(key, default))

    def popitem(self) -> tuple[K, V]:
        """Removes the first key, and returns it with its value. No other caller gets the same entry."""
        return run(self._calls.popitem())

    def setdefault(self, key: K, default: V, /) -> V:
        return run(self._calls.setdefault(key, default))

    def clear(self) -> None:
        run(self._calls.clear())

    def items(self) -> ItemsView[K, V]:
        return _Items(self)

    def values(self) -> ValuesView[V]:
        return _Values(self)

    def range(
        self, start: K | None = None, end: K | None = None, *, reverse: bool = False, limit: int | None = None
    ) -> Iterator[tuple[K, V]]:
        """Iterates over the keys from `start` (inclusive) to `end` (exclusive) and their values, at one revision."""
        request = self._calls.range(start, end, reverse, limit)
        return self._scan(request, self._coding.read_item) if request else iter(())

    @overload
    def update(self, key: K, function: Callable[[V], V], /, *, default: V) -> V: ...
    @overload
    def update(self, key: K, function: Callable[[V | None], V], /) -> V: ...
    @overload
    def update(self, entries: SupportsKeysAndGetItem[K, V] | Iterable[tuple[K, V]], /) -> None: ...
    @overload
    def update(
        self: TypedMap[str, V], entries: SupportsKeysAndGetItem[str, V] | Iterable[tuple[str, V]] = (), /, **more: V
    ) -> None: ...
    def update(self, first: Any = (), function: Any = MISSING, /, **keywords: Any) -> Any:
        """With a key and a function: replaces the value by the function's result, and returns that.

        stock.update("apples", lambda count: count + 1, default=0)

        If the key does not exist, the function gets `default`, or `None`. The rules of `transact` apply.

        With a mapping: sets all its keys in one atomic step.
        """
        return run(self._calls.update(first, function, keywords))

    def transact(self, keys: Iterable[K], function: Callable[[dict[K, V]], T]) -> T:
        """Gives the function a dict of those `keys` that exist, writes what it changes there, and returns its result.

        The change is atomic and applied once, and the keys keep their expiry. If another client changes one of the keys
        meanwhile, the function runs again. If it raises, nothing is written.
        """
        return run(self._calls.transact(keys, function))

    def watch(self, *, after: int = 0) -> TypedWatch[K, V]:
        """Returns the entries, and then every change to them, like `Client.watch`."""
        return TypedWatch(self._client.watch(after=natural("after", after)), self._coding)

    def mirror(self) -> TypedMirror[K, V]:
        """Keeps a copy of the map in memory. Returns once it is complete."""
        return TypedMirror(self._client.mirror(), self._coding)

    def _scan(self, request: Message, read: Callable[[Entry], T]) -> Iterator[T]:
        pages = run(self._calls.scan(request))
        try:
            while (page := run(pages.next())) is not None:
                for entry in page:
                    yield read(entry)
        finally:
            pages.close()


class _Items(ItemsView[K, V]):
    """The inherited view would send a get for each key."""

    _mapping: TypedMap[K, V]

    def __iter__(self) -> Iterator[tuple[K, V]]:
        return self._mapping.range()


class _Values(ValuesView[V]):
    _mapping: TypedMap[Any, V]

    def __iter__(self) -> Iterator[V]:
        return self._mapping._scan(ALL_ENTRIES, self._mapping._coding.read)

    def __contains__(self, value: object) -> bool:
        return any(each == value for each in self)
