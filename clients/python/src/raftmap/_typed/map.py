"""The typed map for threads."""

from collections.abc import Callable, ItemsView, Iterable, Iterator, KeysView, Mapping, MutableMapping, ValuesView
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Unpack, overload

from .._arguments import MISSING
from .._coding.coding import Coding
from .._coding.keys import Bound, Key
from .._core.base_client import BaseClient
from .._core.loops import iterate
from .._runtime.blocking import run
from .._watch.mirror import Mirror
from .._watch.watch import Watch
from .mirror import TypedMirror
from .typed_calls import LoopOptions, TypedCalls, natural
from .views import Items, Keys, Values
from .watch import TypedWatch

if TYPE_CHECKING:
    from _typeshed import SupportsKeysAndGetItem


class TypedMap[K: Key, V](MutableMapping[K, V]):
    """A map of the cluster that is used like a `dict`, in key order. `Client.typed` creates it.

    It is a `MutableMapping`, with `m[key]`, `m[key] = value`, `del m[key]`, `in`, `for`, `reversed`, `len` and `bool`.
    `m[key] = value` removes an expiry. `len` lets the server count all keys, whereas `bool` reads only one.

    Each call is atomic, and has the client's timeout. Values are copies: to change one, use
    `update`. Writing a key or value of another type raises `TypeError` or `ValueError`, and sends nothing. Reading one
    raises `DecodeError`. No map has the empty key: reading it finds nothing, and setting it raises `NotApplied`.
    """

    def __init__(self, client: BaseClient, watch: Callable[..., Watch], coding: Coding[K, V]) -> None:
        self._client, self._watch, self._coding = client, watch, coding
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
        return self._keys()

    def __reversed__(self) -> Iterator[K]:
        return self._keys(reverse=True)

    def __len__(self) -> int:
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

    def stale(self) -> TypedMap[K, V]:
        """Returns the same map, but its gets, loops and counts read the copy of one server, without asking the leader.

        They can miss recent writes of other clients, but none that was acknowledged to this one. Updates and
        transactions stay linearizable.
        """
        other = TypedMap(self._client, self._watch, self._coding)
        other._calls = TypedCalls(self._client._open_core, self._coding, is_stale=True)
        return other

    @overload
    def get(self, key: K, /) -> V | None: ...
    @overload
    def get[T](self, key: K, /, default: V | T) -> V | T: ...
    def get(self, key: K, /, default: Any = None) -> Any:
        """Returns the value of a key, or `default` if the key does not exist."""
        stored = self._coding.key(key)
        value = run(self._calls.get(stored))
        return default if value is None else self._coding.read_value(stored, value)

    @overload
    def get_many(self, keys: Iterable[K], /) -> list[V | None]: ...
    @overload
    def get_many[T](self, keys: Iterable[K], /, default: V | T) -> list[V | T]: ...
    def get_many(self, keys: Iterable[K], /, default: Any = None) -> Any:
        """Returns the values of several keys, in their order, all at one revision. A missing key gives `default`."""
        return run(self._calls.get_many(keys, default))

    def ttl(self, key: K) -> float | None:
        """Returns the seconds until a key expires; `None` if it never does. Raises `KeyError` if it is absent."""
        return run(self._calls.ttl(key))

    def put(self, key: K, value: V, *, ttl: float | timedelta | None = None) -> None:
        """Sets a key. It expires after `ttl` (seconds); without it, it does not expire."""
        run(self._calls.put(key, value, ttl))

    def expire(self, key: K, ttl: float | timedelta | None) -> bool:
        """Lets a key expire `ttl` seconds from now; with `None`, never. Returns whether the key exists."""
        return run(self._calls.expire(key, ttl))

    @overload
    def pop(self, key: K, /) -> V: ...
    @overload
    def pop[T](self, key: K, /, default: V | T) -> V | T: ...
    def pop(self, key: K, /, default: Any = MISSING) -> Any:
        """Deletes a key, and returns its value. If it does not exist, returns `default` or else raises `KeyError`.

        After a `DecodeError`, the key is still there.
        """
        return run(self._calls.pop(key, default))

    def popitem(self) -> tuple[K, V]:
        """Removes the first key, and returns it with its value. No other caller gets the same entry.

        If the map is empty, it raises `KeyError`. After a `DecodeError`, the entry is still the first one. To drop it,
        call `client.map(error.map).delete(error.key)`.
        """
        return run(self._calls.popitem())

    def setdefault(self, key: K, default: V, /, *, ttl: float | timedelta | None = None) -> V:
        """Sets a key with this `ttl` if it is absent, and returns its value. An existing key stays as it is."""
        return run(self._calls.setdefault(key, default, ttl))

    def clear(self) -> None:
        """Removes all keys at once, however many there are."""
        run(self._calls.clear())

    @overload
    def keys(self) -> KeysView[K]: ...
    @overload
    def keys(self, **options: Unpack[LoopOptions[K]]) -> Iterator[K]: ...
    def keys(self, **options: Any) -> Any:
        """Returns a view of the keys. With any options of `range`, it returns an iterator instead."""
        return self._keys(**options) if options else Keys(self)

    @overload
    def values(self) -> ValuesView[V]: ...
    @overload
    def values(self, **options: Unpack[LoopOptions[K]]) -> Iterator[V]: ...
    def values(self, **options: Any) -> Any:
        """Returns a view of the values. With any options of `range`, it returns an iterator instead."""
        return self._values(**options) if options else Values(self)

    @overload
    def items(self) -> ItemsView[K, V]: ...
    @overload
    def items(self, **options: Unpack[LoopOptions[K]]) -> Iterator[tuple[K, V]]: ...
    def items(self, **options: Any) -> Any:
        """Returns a view of the keys with their values. With any options of `range`, it returns an iterator instead."""
        return self.range(**options) if options else Items(self)

    def range(
        self,
        start: Bound[K] = None,
        end: Bound[K] = None,
        *,
        after: Bound[K] = None,
        prefix: Bound[K] = None,
        reverse: bool = False,
        limit: int | None = None,
        resume: bool = False,
    ) -> Iterator[tuple[K, V]]:
        """Iterates over the keys of a range and their values, in key order and at one revision.

        It loads the entries as you read them. The body of the loop can be slow, and can call the client. With asyncio
        or gevent, one pass of it must not block the event loop for 20 s, or the server may close the connection.

        Args:
            start: The first key, inclusive. If keys are tuples, each bound can also be their first parts.
            end: The end of the range, exclusive.
            after: Only the keys after this one, for paging. With `reverse`, pass the last key as `end` instead.
            prefix: Only the keys that begin with it. Integers, UUIDs and dates have no prefix.
            reverse: Whether to begin with the last key.
            limit: The largest number of entries.
            resume: If the server fails, continue after the last key, at a later revision. Without it, the loop raises
                `NotApplied`.
        """
        loop = self._calls.loop(
            start=start, end=end, after=after, prefix=prefix, reverse=reverse, limit=limit, resume=resume
        )
        return iterate(loop, self._coding.read_item)

    def count(
        self,
        start: Bound[K] = None,
        end: Bound[K] = None,
        *,
        after: Bound[K] = None,
        prefix: Bound[K] = None,
        limit: int | None = None,
    ) -> int:
        """Returns the number of keys in a range, at one revision. It stops counting at `limit`."""
        return run(self._calls.count(start, end, after, prefix, limit))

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
        """Deletes the keys of a range in one atomic step, and returns their number.

        They must fit one request, by default 10,000 keys. Otherwise the call raises `NotApplied`, and deletes nothing.
        To delete a larger range in steps, pass a `limit`, and repeat the call until it returns 0.
        """
        return run(self._calls.delete_range(start, end, after, prefix, reverse, limit))

    @overload
    def update(
        self, key: K, function: Callable[[V], V], /, *, default: V, ttl: float | timedelta | None = None
    ) -> V: ...
    @overload
    def update(self, key: K, function: Callable[[V | None], V], /, *, ttl: float | timedelta | None = None) -> V: ...
    @overload
    def update(
        self, entries: SupportsKeysAndGetItem[K, V] | Iterable[tuple[K, V]], /, *, ttl: float | timedelta | None = None
    ) -> None: ...
    @overload
    def update(
        self: TypedMap[str, V], entries: SupportsKeysAndGetItem[str, V] | Iterable[tuple[str, V]] = (), /, **more: V
    ) -> None: ...
    def update(self, first: Any = MISSING, function: Any = MISSING, /, **keywords: Any) -> Any:
        """Replaces the value of a key by a function's result, or sets all keys of a mapping, in one atomic step.

        The function gets the current value. If the key does not exist, it gets `default`, or `None`. The call returns
        the new value. The rules of `transact` apply to the function. If it changes its argument and returns `None`, as
        `list.append` does, the call raises `TypeError`.

        Concurrent updates of one key share a read and a commit, and the timeout includes the wait for the others. Each
        function runs on its caller's thread, or with a copy of its task's context variables.

        The keys expire after `ttl`. Without it, a function keeps the expiry, and a mapping removes it.
        """
        return run(self._calls.update(first, function, keywords))

    def transact[T](
        self, keys: Iterable[K], function: Callable[[dict[K, V]], T], *, ttl: float | timedelta | None = None
    ) -> T:
        """Gives the function a dict of those `keys` that exist, writes what it changes there, and returns its result.

        The change is atomic and applied once. The keys that it sets expire after `ttl`, or keep their expiry. If the
        function raises, or sets a key that is not in `keys`, nothing is written.

        If another client changes one of the keys meanwhile, the function runs again. If conflicts or the function last
        for the client's timeout, the call raises `NotApplied`. The function must not be `async` or a generator. If it
        reads or writes through the map or its client, that raises `RuntimeError`.

        Calls of one client queue for each key. This call counts as writing all its keys, so use the client's `transact`
        if many calls only read a key.
        """
        return run(self._calls.transact(keys, function, ttl))

    def watch(
        self, *, start: Bound[K] = None, end: Bound[K] = None, prefix: Bound[K] = None, after: int = 0
    ) -> TypedWatch[K, V]:
        """Returns the entries of a range, then every change to them, like the client's `watch`.

        With `after`, the revision of an earlier batch, it continues there.
        """
        first, behind = self._calls.watched(start, end, prefix)
        return TypedWatch(self._watch(start=first, end=behind, after=natural("after", after)), self._coding)

    def mirror(self, *, start: Bound[K] = None, end: Bound[K] = None, prefix: Bound[K] = None) -> TypedMirror[K, V]:
        """Keeps a copy of the map, or of a range, in memory. Returns once it is complete."""
        first, behind = self._calls.watched(start, end, prefix)
        return TypedMirror(Mirror(self._watch(start=first, end=behind)), self._coding)

    def _keys(self, **options: Unpack[LoopOptions[K]]) -> Iterator[K]:
        loop = self._calls.loop(**options, keys_only=True)
        return iterate(loop, lambda entry: self._coding.read_key(entry.key))

    def _values(self, **options: Unpack[LoopOptions[K]]) -> Iterator[V]:
        return iterate(self._calls.loop(**options, keys_only=False), self._coding.read)
