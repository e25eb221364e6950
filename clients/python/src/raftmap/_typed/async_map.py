"""The typed map for `asyncio`."""

from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from datetime import timedelta
from typing import Any, NoReturn, Unpack, overload

from .._arguments import MISSING
from .._coding.coding import Coding
from .._coding.keys import Bound, Key
from .._core.base_client import BaseClient
from .._core.loops import iterate_async
from .._watch.mirror import AsyncMirror
from .._watch.watch import AsyncWatch
from .mirror import AsyncTypedMirror
from .typed_calls import LoopOptions, TypedCalls, natural
from .watch import AsyncTypedWatch


class AsyncTypedMap[K: Key, V]:
    """Like `TypedMap`, but operators cannot be awaited, so methods replace them.

    Use `async for` with the map, `keys`, `values`, `items`, `range` and `watch`. Await all other methods except
    `stale`. The functions of `update` and `transact` are not `async`.
    """

    def __init__(self, client: BaseClient, watch: Callable[..., AsyncWatch], coding: Coding[K, V]) -> None:
        self._client, self._watch, self._coding = client, watch, coding
        self._calls = TypedCalls(client._open_core, coding)

    def __aiter__(self) -> AsyncIterator[K]:
        return self.keys()

    def __bool__(self) -> NoReturn:
        raise TypeError("an AsyncTypedMap has no truth value: use `await map.is_empty()`")

    def __repr__(self) -> str:
        return f"<AsyncTypedMap {self._coding.name!r}>"

    def stale(self) -> AsyncTypedMap[K, V]:
        """Returns the same map, but its gets, loops and counts read the copy of one server, without asking the leader.

        They can miss recent writes of other clients, but none that was acknowledged to this one. Updates and
        transactions stay linearizable.
        """
        other = AsyncTypedMap(self._client, self._watch, self._coding)
        other._calls = TypedCalls(self._client._open_core, self._coding, is_stale=True)
        return other

    @overload
    async def get(self, key: K, /) -> V | None: ...
    @overload
    async def get[T](self, key: K, /, default: V | T) -> V | T: ...
    async def get(self, key: K, /, default: Any = None) -> Any:
        """Returns the value of a key, or `default` if the key does not exist."""
        stored = self._coding.key(key)
        value = await self._calls.get(stored)
        return default if value is None else self._coding.read_value(stored, value)

    async def contains(self, key: K) -> bool:
        """Returns whether a key exists."""
        return await self._calls.contains(key)

    async def len(self) -> int:
        """Returns the number of keys."""
        return await self._calls.count()

    async def is_empty(self) -> bool:
        """Returns whether the map has no keys. It reads at most one."""
        return await self._calls.is_empty()

    @overload
    async def get_many(self, keys: Iterable[K], /) -> list[V | None]: ...
    @overload
    async def get_many[T](self, keys: Iterable[K], /, default: V | T) -> list[V | T]: ...
    async def get_many(self, keys: Iterable[K], /, default: Any = None) -> Any:
        """Returns the values of several keys, in their order, all at one revision. A missing key gives `default`."""
        return await self._calls.get_many(keys, default)

    async def ttl(self, key: K) -> float | None:
        """Returns the seconds until a key expires; `None` if it never does. Raises `KeyError` if it is absent."""
        return await self._calls.ttl(key)

    async def put(self, key: K, value: V, *, ttl: float | timedelta | None = None) -> None:
        """Sets a key. It expires after `ttl` (seconds); without it, it does not expire."""
        await self._calls.put(key, value, ttl)

    async def expire(self, key: K, ttl: float | timedelta | None) -> bool:
        """Lets a key expire `ttl` seconds from now; with `None`, never. Returns whether the key exists."""
        return await self._calls.expire(key, ttl)

    async def delete(self, key: K) -> bool:
        """Deletes a key, and returns whether it existed."""
        return await self._calls.delete(key)

    @overload
    async def pop(self, key: K, /) -> V: ...
    @overload
    async def pop[T](self, key: K, /, default: V | T) -> V | T: ...
    async def pop(self, key: K, /, default: Any = MISSING) -> Any:
        """Deletes a key, and returns its value. If it does not exist, returns `default` or else raises `KeyError`.

        After a `DecodeError`, the key is still there.
        """
        return await self._calls.pop(key, default)

    async def popitem(self) -> tuple[K, V]:
        """Removes the first key, and returns it with its value. No other caller gets the same entry.

        If the map is empty, it raises `KeyError`. After a `DecodeError`, the entry is still the first one. To drop it,
        call `client.map(error.map).delete(error.key)`.
        """
        return await self._calls.popitem()

    async def setdefault(self, key: K, default: V, /, *, ttl: float | timedelta | None = None) -> V:
        """Sets a key with this `ttl` if it is absent, and returns its value. An existing key stays as it is."""
        return await self._calls.setdefault(key, default, ttl)

    async def clear(self) -> None:
        """Removes all keys at once, however many there are."""
        await self._calls.clear()

    def keys(self, **options: Unpack[LoopOptions[K]]) -> AsyncIterator[K]:
        """Iterates over the keys, in order. It takes the options of `range`."""
        loop = self._calls.loop(**options, keys_only=True)
        return iterate_async(loop, lambda entry: self._coding.read_key(entry.key))

    def items(self, **options: Unpack[LoopOptions[K]]) -> AsyncIterator[tuple[K, V]]:
        """Iterates over the keys with their values, in key order. It takes the options of `range`."""
        return iterate_async(self._calls.loop(**options, keys_only=False), self._coding.read_item)

    def values(self, **options: Unpack[LoopOptions[K]]) -> AsyncIterator[V]:
        """Iterates over the values, in key order. It takes the options of `range`."""
        return iterate_async(self._calls.loop(**options, keys_only=False), self._coding.read)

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
    ) -> AsyncIterator[tuple[K, V]]:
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
        return iterate_async(loop, self._coding.read_item)

    async def count(
        self,
        start: Bound[K] = None,
        end: Bound[K] = None,
        *,
        after: Bound[K] = None,
        prefix: Bound[K] = None,
        limit: int | None = None,
    ) -> int:
        """Returns the number of keys in a range, at one revision. It stops counting at `limit`."""
        return await self._calls.count(start, end, after, prefix, limit)

    async def delete_range(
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
        return await self._calls.delete_range(start, end, after, prefix, reverse, limit)

    @overload
    async def update(
        self, key: K, function: Callable[[V], V], /, *, default: V, ttl: float | timedelta | None = None
    ) -> V: ...
    @overload
    async def update(
        self, key: K, function: Callable[[V | None], V], /, *, ttl: float | timedelta | None = None
    ) -> V: ...
    @overload
    async def update(
        self, entries: Mapping[K, V] | Iterable[tuple[K, V]], /, *, ttl: float | timedelta | None = None
    ) -> None: ...
    async def update(self, first: Any, function: Any = MISSING, /, **keywords: Any) -> Any:
        """Replaces the value of a key by a function's result, or sets all keys of a mapping, in one atomic step.

        The function gets the current value. If the key does not exist, it gets `default`, or `None`. The call returns
        the new value. The rules of `transact` apply to the function. If it changes its argument and returns `None`, as
        `list.append` does, the call raises `TypeError`.

        Concurrent updates of one key share a read and a commit, and the timeout includes the wait for the others. Each
        function runs on its caller's thread, or with a copy of its task's context variables.

        The keys expire after `ttl`. Without it, a function keeps the expiry, and a mapping removes it.
        """
        return await self._calls.update(first, function, keywords)

    async def transact[T](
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
        return await self._calls.transact(keys, function, ttl)

    def watch(
        self, *, start: Bound[K] = None, end: Bound[K] = None, prefix: Bound[K] = None, after: int = 0
    ) -> AsyncTypedWatch[K, V]:
        """Returns the entries of a range, then every change to them, like the client's `watch`.

        With `after`, the revision of an earlier batch, it continues there.
        """
        first, behind = self._calls.watched(start, end, prefix)
        return AsyncTypedWatch(self._watch(start=first, end=behind, after=natural("after", after)), self._coding)

    async def mirror(
        self, *, start: Bound[K] = None, end: Bound[K] = None, prefix: Bound[K] = None
    ) -> AsyncTypedMirror[K, V]:
        """Keeps a copy of the map, or of a range, in memory. Returns once it is complete."""
        first, behind = self._calls.watched(start, end, prefix)
        watch = self._watch(start=first, end=behind)
        return AsyncTypedMirror(await AsyncMirror(watch)._start(), self._coding)
