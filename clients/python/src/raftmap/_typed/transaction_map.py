"""A typed map within a transaction: what both clients share, and the form for threads."""

from collections.abc import AsyncIterator, Callable, ItemsView, Iterable, Iterator, KeysView, ValuesView
from datetime import timedelta
from typing import Any, Unpack, overload

from .._arguments import MISSING, bounds_to_delete
from .._coding.coding import Coding
from .._coding.keys import Bound, Key
from .._core.base_client import BaseClient
from .._protocol.listing import Query
from .._runtime.blocking import run
from .._transactions.attempt import Attempt, Listed
from .._types import to_ttl_ms
from .map import TypedMap
from .typed_calls import RangeOptions, query_of, several
from .views import Items, Keys, Values


class View[K: Key, V]:
    """What both kinds of views share."""

    def __init__(self, client: BaseClient, attempt: Attempt, coding: Coding[K, V]) -> None:
        self._client, self._attempt, self._coding = client, attempt, coding

    def __setitem__(self, key: K, value: V) -> None:
        self._attempt.put(self._coding, key, value, 0)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._coding.name!r}>"

    async def _get_many(self, keys: Iterable[K], default: Any) -> list[Any]:
        slots = await self._attempt.load(self._coding, several(keys))
        return [self._attempt.slots.value(self._coding, slot) if slot.exists else default for slot in slots]

    async def _get(self, key: K, default: Any) -> Any:
        (value,) = await self._get_many([key], default)
        if value is MISSING:
            raise KeyError(key)
        return value

    async def _contains(self, key: K) -> bool:
        (slot,) = await self._attempt.load(self._coding, [key])
        return slot.exists

    async def _delete(self, key: K) -> bool:
        (slot,) = await self._attempt.load(self._coding, [key])
        if existed := slot.exists:
            self._attempt.delete(self._coding, key)
        return existed

    async def _move(self, key: K, target: Coding[Any, Any], target_key: Any) -> bool:
        target.key(target_key)
        if exists := await self._contains(key):
            self._attempt.move(self._coding, key, target, target_key)
        return exists

    async def _pop(self, key: K, default: Any) -> Any:
        value = await self._get(key, default)
        await self._delete(key)
        return value

    async def _setdefault(self, key: K, default: V, ttl: float | timedelta | None) -> Any:
        milliseconds = to_ttl_ms(ttl)
        if not await self._contains(key):
            self._attempt.put(self._coding, key, default, milliseconds)
        return await self._get(key, MISSING)

    async def _expire(self, key: K, ttl: float | timedelta | None) -> bool:
        milliseconds = to_ttl_ms(ttl)
        (slot,) = await self._attempt.load(self._coding, [key])
        if slot.exists:
            slot.ttl_ms = milliseconds
        return slot.exists

    def _query(self, **options: Any) -> Query | None:
        self._attempt.reads.check()
        return query_of(self._coding, **options)

    async def _count(self, query: Query | None) -> int:
        return await self._attempt.count(self._coding, query) if query else 0

    async def _is_empty(self) -> bool:
        return not await self._count(self._query(limit=1))

    async def _delete_range(self, query: Query | None) -> int:
        return await self._attempt.delete_range(self._coding, query) if query else 0

    async def _loop[T](
        self, query: Query | None, read: Callable[[Listed], T], keys_only: bool = False
    ) -> AsyncIterator[T]:
        if query:
            async for page in self._attempt.pages(query, keys_only=keys_only):
                for listed in page:
                    if self._attempt.exists((self._coding.name, listed[0])):
                        yield read(listed)

    def _read_key(self, listed: Listed) -> K:
        return self._coding.read_key(listed[0])

    def _read_item(self, listed: Listed) -> tuple[K, V]:
        key = self._read_key(listed)
        return key, self._attempt.slots.value(self._coding, self._attempt.open(self._coding, key, listed))

    def _read_value(self, listed: Listed) -> V:
        return self._read_item(listed)[1]


class TransactionMap[K: Key, V](View[K, V]):
    """A typed map within a transaction, with the operators of `TypedMap`. Reads see the transaction's own writes.

    Each read of a key, also by a loop, returns the same object. If you change that object in place, it is written. A
    loop has the keys that exist when it begins, except those that the function deletes meanwhile.
    """

    def __iter__(self) -> Iterator[K]:
        return self.keys(reverse=False)

    def __reversed__(self) -> Iterator[K]:
        return self.keys(reverse=True)

    def __len__(self) -> int:
        return self.count()

    def __bool__(self) -> bool:
        return not run(self._is_empty())

    def __getitem__(self, key: K) -> V:
        value: V = run(self._get(key, MISSING))
        return value

    def __delitem__(self, key: K) -> None:
        if not run(self._delete(key)):
            raise KeyError(key)

    def __contains__(self, key: K) -> bool:
        return run(self._contains(key))

    @overload
    def get(self, key: K, /) -> V | None: ...
    @overload
    def get[T](self, key: K, /, default: V | T) -> V | T: ...
    def get(self, key: K, /, default: Any = None) -> Any:
        """Returns the value of a key, or `default` if the key does not exist."""
        return run(self._get(key, default))

    @overload
    def get_many(self, keys: Iterable[K], /) -> list[V | None]: ...
    @overload
    def get_many[T](self, keys: Iterable[K], /, default: V | T) -> list[V | T]: ...
    def get_many(self, keys: Iterable[K], /, default: Any = None) -> Any:
        """Returns the values of several keys, in their order. A missing key gives `default`."""
        return run(self._get_many(keys, default))

    def put(self, key: K, value: V, *, ttl: float | timedelta | None = None) -> None:
        """Sets a key with the commit. It expires after `ttl` (seconds).

        If the transaction has read the key, it keeps its unknown fields, and without `ttl` also its expiry. Otherwise
        it is replaced.
        """
        self._attempt.put(self._coding, key, value, to_ttl_ms(ttl))

    def replace(self, key: K, value: V, *, ttl: float | timedelta | None = None) -> None:
        """Sets a key to exactly this value. Unlike `put`, it keeps no unknown fields and no expiry."""
        self._attempt.put(self._coding, key, value, to_ttl_ms(ttl), replaces=True)

    def move[L: Key](self, key: K, target: TypedMap[L, Any], target_key: L) -> bool:
        """Moves a value, with its unknown fields and its expiry, and returns whether `key` existed.

        It replaces what `target` has at `target_key`. If the type of `target` cannot read it, it raises `DecodeError`.
        """
        check_map(self._client, self._attempt, target, TypedMap, "`move`")
        return run(self._move(key, target._coding, target_key))

    def expire(self, key: K, ttl: float | timedelta | None) -> bool:
        """Lets a key expire `ttl` seconds after the commit; with `None`, never. Returns whether the key exists."""
        return run(self._expire(key, ttl))

    @overload
    def pop(self, key: K, /) -> V: ...
    @overload
    def pop[T](self, key: K, /, default: V | T) -> V | T: ...
    def pop(self, key: K, /, default: Any = MISSING) -> Any:
        """Deletes a key, and returns its value. If it does not exist, returns `default` or else raises `KeyError`."""
        return run(self._pop(key, default))

    def setdefault(self, key: K, default: V, /, *, ttl: float | timedelta | None = None) -> V:
        """Sets a key with this `ttl` if it is absent, and returns its value. An existing key stays as it is."""
        value: V = run(self._setdefault(key, default, ttl))
        return value

    def add(self: TransactionMap[K, int], key: K, amount: int) -> None:
        """Adds to a number without reading it, so other writes to it cause no conflict.

        An absent key counts as 0. The key keeps its expiry.
        """
        self._attempt.add(self._coding, key, amount)

    @overload
    def keys(self) -> KeysView[K]: ...
    @overload
    def keys(self, **options: Unpack[RangeOptions[K]]) -> Iterator[K]: ...
    def keys(self, **options: Any) -> Any:
        """Returns a view of the keys. With any options of `range`, it returns an iterator instead."""
        return _iterate(self._loop(self._query(**options), self._read_key, keys_only=True)) if options else Keys(self)

    @overload
    def values(self) -> ValuesView[V]: ...
    @overload
    def values(self, **options: Unpack[RangeOptions[K]]) -> Iterator[V]: ...
    def values(self, **options: Any) -> Any:
        """Returns a view of the values. With any options of `range`, it returns an iterator instead."""
        return _iterate(self._loop(self._query(**options), self._read_value)) if options else Values(self)

    @overload
    def items(self) -> ItemsView[K, V]: ...
    @overload
    def items(self, **options: Unpack[RangeOptions[K]]) -> Iterator[tuple[K, V]]: ...
    def items(self, **options: Any) -> Any:
        """Returns a view of the keys with their values. With any options of `range`, it returns an iterator instead."""
        return _iterate(self._loop(self._query(**options), self._read_item)) if options else Items(self)

    def range(
        self,
        start: Bound[K] = None,
        end: Bound[K] = None,
        *,
        after: Bound[K] = None,
        prefix: Bound[K] = None,
        reverse: bool = False,
        limit: int | None = None,
    ) -> Iterator[tuple[K, V]]:
        """Iterates over the keys of a range and their values. It takes the options of a typed map, except `resume`.

        The transaction commits only if no key has come, gone or changed in the range, up to its `limit`. Prefer `limit`
        to `break`, after which the commit also depends on the keys that were loaded ahead.
        """
        return self.items(start=start, end=end, after=after, prefix=prefix, reverse=reverse, limit=limit)

    def count(
        self,
        start: Bound[K] = None,
        end: Bound[K] = None,
        *,
        after: Bound[K] = None,
        prefix: Bound[K] = None,
        limit: int | None = None,
    ) -> int:
        """Returns the number of keys in a range, but at most `limit`.

        The transaction commits only if the range still has so many keys. With a `limit`, it depends on the keys
        themselves, as after `range`.
        """
        return run(self._count(self._query(start=start, end=end, after=after, prefix=prefix, limit=limit)))

    def delete_range(
        self,
        start: Bound[K] = MISSING,
        end: Bound[K] = MISSING,
        *,
        after: Bound[K] = MISSING,
        prefix: Bound[K] = MISSING,
        reverse: bool = False,
        limit: int | None = None,
    ) -> int:
        """Deletes the keys of a range with the commit, and returns their number. They must fit one request."""
        bounds = bounds_to_delete(start=start, end=end, after=after, prefix=prefix)
        query = self._query(**bounds, reverse=reverse, limit=limit)
        return run(self._delete_range(query))


def _iterate[T](loop: AsyncIterator[T]) -> Iterator[T]:
    async def step() -> T:
        return await anext(loop, MISSING)

    while (each := run(step())) is not MISSING:
        yield each


def check_map(client: BaseClient, attempt: Attempt, map: Any, kind: type[Any], call: str = "`tx[...]`") -> None:
    attempt.reads.check()
    if not isinstance(map, kind):
        raise TypeError(f"{call} takes a {kind.__name__} from `client.typed`, not {type(map).__name__}")
    if map._client._owner is not (client._owner or client):
        raise ValueError(f"the map {map._coding.name!r} belongs to another client than the transaction")
