"""A typed map within a transaction, for `asyncio`."""

from collections.abc import AsyncIterator, Awaitable, Coroutine, Generator, Iterable
from datetime import timedelta
from typing import TYPE_CHECKING, Any, NoReturn, Unpack, overload

from .._arguments import MISSING, bounds_to_delete
from .._coding.coding import Coding
from .._coding.keys import Bound, Key
from .._core.base_client import BaseClient
from .._transactions.attempt import Attempt
from .._types import to_ttl_ms
from .async_map import AsyncTypedMap
from .transaction_map import View, check_map
from .typed_calls import RangeOptions


class _Done:
    """The result of a call that needs no `await`, but allows it."""

    def __await__(self) -> Generator[Any]:
        yield from ()


class AsyncTransactionMap[K: Key, V](View[K, V]):
    """Like `TransactionMap`, but methods replace `in`, `del`, `len` and `bool`.

    `[]=`, `put`, `replace` and `add` take effect at once, with or without `await`. Use `async for` for loops, and await
    all other calls, also `[]`. If you forget an `await`, the transaction raises `TypeError` and writes nothing.
    """

    def __init__(self, client: BaseClient, attempt: Attempt, coding: Coding[K, V], begun: list[Begun]) -> None:
        super().__init__(client, attempt, coding)
        self._begun = begun

    def _note[T](self, name: str, call: Coroutine[Any, Any, T]) -> Coroutine[Any, Any, T]:
        self._begun.append((name, call))
        return call

    def __getitem__(self, key: K) -> Coroutine[Any, Any, V]:
        return self._note("[]", self._get(key, MISSING))

    def __aiter__(self) -> AsyncIterator[K]:
        return self.keys()

    def __bool__(self) -> NoReturn:
        raise TypeError("a truth value cannot be awaited: use `await tx[map].is_empty()`")

    if not TYPE_CHECKING:

        def __iter__(self):
            raise TypeError("`for` cannot be awaited: use `async for`")

        def __len__(self):
            raise TypeError("`len` cannot be awaited: use `await tx[map].len()`")

        def __contains__(self, key):
            raise TypeError("`in` cannot be awaited: use `await tx[map].contains(key)`")

        def __delitem__(self, key):
            raise TypeError("`del` cannot be awaited: use `await tx[map].delete(key)`")

    @overload
    def get(self, key: K, /) -> Coroutine[Any, Any, V | None]: ...
    @overload
    def get[T](self, key: K, /, default: V | T) -> Coroutine[Any, Any, V | T]: ...
    def get(self, key: K, /, default: Any = None) -> Any:
        """Returns the value of a key, or `default` if the key does not exist."""
        return self._note("get", self._get(key, default))

    @overload
    def get_many(self, keys: Iterable[K], /) -> Coroutine[Any, Any, list[V | None]]: ...
    @overload
    def get_many[T](self, keys: Iterable[K], /, default: V | T) -> Coroutine[Any, Any, list[V | T]]: ...
    def get_many(self, keys: Iterable[K], /, default: Any = None) -> Any:
        """Returns the values of several keys, in their order. A missing key gives `default`."""
        return self._note("get_many", self._get_many(keys, default))

    def contains(self, key: K) -> Coroutine[Any, Any, bool]:
        """Returns whether a key exists."""
        return self._note("contains", self._contains(key))

    def put(self, key: K, value: V, *, ttl: float | timedelta | None = None) -> Awaitable[None]:
        """Sets a key with the commit. It expires after `ttl` (seconds).

        If the transaction has read the key, it keeps its unknown fields, and without `ttl` also its expiry. Otherwise
        it is replaced.
        """
        self._attempt.put(self._coding, key, value, to_ttl_ms(ttl))
        return _Done()

    def replace(self, key: K, value: V, *, ttl: float | timedelta | None = None) -> Awaitable[None]:
        """Sets a key to exactly this value. Unlike `put`, it keeps no unknown fields and no expiry."""
        self._attempt.put(self._coding, key, value, to_ttl_ms(ttl), replaces=True)
        return _Done()

    def move[L: Key](self, key: K, target: AsyncTypedMap[L, Any], target_key: L) -> Coroutine[Any, Any, bool]:
        """Moves a value, with its unknown fields and its expiry, and returns whether `key` existed.

        It replaces what `target` has at `target_key`. If the type of `target` cannot read it, it raises `DecodeError`.
        """
        check_map(self._client, self._attempt, target, AsyncTypedMap, "`move`")
        return self._note("move", self._move(key, target._coding, target_key))

    def expire(self, key: K, ttl: float | timedelta | None) -> Coroutine[Any, Any, bool]:
        """Lets a key expire `ttl` seconds after the commit; with `None`, never. Returns whether the key exists."""
        return self._note("expire", self._expire(key, ttl))

    def delete(self, key: K) -> Coroutine[Any, Any, bool]:
        """Deletes a key with the commit, and returns whether it existed."""
        return self._note("delete", self._delete(key))

    @overload
    def pop(self, key: K, /) -> Coroutine[Any, Any, V]: ...
    @overload
    def pop[T](self, key: K, /, default: V | T) -> Coroutine[Any, Any, V | T]: ...
    def pop(self, key: K, /, default: Any = MISSING) -> Any:
        """Deletes a key, and returns its value. If it does not exist, returns `default` or else raises `KeyError`."""
        return self._note("pop", self._pop(key, default))

    def setdefault(self, key: K, default: V, /, *, ttl: float | timedelta | None = None) -> Coroutine[Any, Any, V]:
        """Sets a key with this `ttl` if it is absent, and returns its value. An existing key stays as it is."""
        return self._note("setdefault", self._setdefault(key, default, ttl))

    def add(self: AsyncTransactionMap[K, int], key: K, amount: int) -> Awaitable[None]:
        """Adds to a number without reading it, so other writes to it cause no conflict.

        An absent key counts as 0. The key keeps its expiry.
        """
        self._attempt.add(self._coding, key, amount)
        return _Done()

    def keys(self, **options: Unpack[RangeOptions[K]]) -> AsyncIterator[K]:
        """Iterates over the keys, in order. It takes the options of `range`."""
        return self._loop(self._query(**options), self._read_key, keys_only=True)

    def values(self, **options: Unpack[RangeOptions[K]]) -> AsyncIterator[V]:
        """Iterates over the values, in key order. It takes the options of `range`."""
        return self._loop(self._query(**options), self._read_value)

    def items(self, **options: Unpack[RangeOptions[K]]) -> AsyncIterator[tuple[K, V]]:
        """Iterates over the keys with their values, in key order. It takes the options of `range`."""
        return self._loop(self._query(**options), self._read_item)

    def range(
        self,
        start: Bound[K] = None,
        end: Bound[K] = None,
        *,
        after: Bound[K] = None,
        prefix: Bound[K] = None,
        reverse: bool = False,
        limit: int | None = None,
    ) -> AsyncIterator[tuple[K, V]]:
        """Iterates over the keys of a range and their values. It takes the options of a typed map, except `resume`.

        The transaction commits only if no key has come, gone or changed in the range, up to its `limit`. Prefer `limit`
        to `break`, after which the commit also depends on the keys that were loaded ahead.
        """
        return self.items(start=start, end=end, after=after, prefix=prefix, reverse=reverse, limit=limit)

    def len(self) -> Coroutine[Any, Any, int]:
        """Returns the number of keys."""
        return self._note("len", self._count(self._query()))

    def is_empty(self) -> Coroutine[Any, Any, bool]:
        """Returns whether the map has no keys. It reads at most one."""
        return self._note("is_empty", self._is_empty())

    def count(
        self,
        start: Bound[K] = None,
        end: Bound[K] = None,
        *,
        after: Bound[K] = None,
        prefix: Bound[K] = None,
        limit: int | None = None,
    ) -> Coroutine[Any, Any, int]:
        """Returns the number of keys in a range, but at most `limit`.

        The transaction commits only if the range still has so many keys. With a `limit`, it depends on the keys
        themselves, as after `range`.
        """
        query = self._query(start=start, end=end, after=after, prefix=prefix, limit=limit)
        return self._note("count", self._count(query))

    def delete_range(
        self,
        start: Bound[K] = MISSING,
        end: Bound[K] = MISSING,
        *,
        after: Bound[K] = MISSING,
        prefix: Bound[K] = MISSING,
        reverse: bool = False,
        limit: int | None = None,
    ) -> Coroutine[Any, Any, int]:
        """Deletes the keys of a range with the commit, and returns their number. They must fit one request."""
        bounds = bounds_to_delete(start=start, end=end, after=after, prefix=prefix)
        query = self._query(**bounds, reverse=reverse, limit=limit)
        return self._note("delete_range", self._delete_range(query))


#: A call that has to be awaited, and the name of its method.
type Begun = tuple[str, Coroutine[Any, Any, Any]]
