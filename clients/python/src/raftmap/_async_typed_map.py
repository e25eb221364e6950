"""The typed map for `asyncio`."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Generic, NoReturn, TypeVar, overload

from ._calls import Message
from ._coding import Coding, K, V
from ._typed import ALL_ENTRIES, ALL_KEYS, MISSING, TypedCalls, natural
from ._typed_mirror import AsyncTypedMirror
from ._typed_watch import AsyncTypedWatch
from ._types import Entry

if TYPE_CHECKING:
    from ._async_client import AsyncClient

T = TypeVar("T")


class AsyncTypedMap(Generic[K, V]):
    """The same as `TypedMap`, which describes the methods. Operators cannot be awaited, so methods replace them."""

    def __init__(self, client: AsyncClient, coding: Coding[K, V]) -> None:
        self._client, self._coding = client, coding
        self._calls = TypedCalls(client._core, coding)

    def __aiter__(self) -> AsyncIterator[K]:
        return self.keys()

    def __bool__(self) -> NoReturn:
        raise TypeError("an AsyncTypedMap has no truth value: use `await map.is_empty()`")

    def __repr__(self) -> str:
        return f"<AsyncTypedMap {self._coding.name!r}>"

    @overload
    async def get(self, key: K, /) -> V | None: ...
    @overload
    async def get(self, key: K, /, default: V | T) -> V | T: ...
    async def get(self, key: K, /, default: Any = None) -> Any:
        stored = self._coding.key(key)
        value = await self._calls.get(stored)
        return default if value is None else self._coding.read_value(stored, value)

    async def contains(self, key: K) -> bool:
        return await self._calls.contains(key)

    async def len(self) -> int:
        return await self._calls.count()

    async def is_empty(self) -> bool:
        return await self._calls.is_empty()

    async def put(self, key: K, value: V, *, ttl: float | timedelta | None = None) -> None:
        await self._calls.put(key, value, ttl)

    async def expire(self, key: K, ttl: float | timedelta | None) -> bool:
        return await self._calls.expire(key, ttl)

    async def delete(self, key: K) -> bool:
        """Deletes a key, and returns whether it existed."""
        return await self._calls.delete(key)

    @overload
    async def pop(self, key: K, /) -> V: ...
    @overload
    async def pop(self, key: K, /, default: V | T) -> V | T: ...
    async def pop(self, key: K, /, default: Any = MISSING) -> Any:
        return await self._calls.pop(key, default)

    async def popitem(self) -> tuple[K, V]:
        return await self._calls.popitem()

    async def setdefault(self, key: K, default: V, /) -> V:
        return await self._calls.setdefault(key, default)

    async def clear(self) -> None:
        await self._calls.clear()

    def keys(self) -> AsyncIterator[K]:
        return self._scan(ALL_KEYS, lambda entry: self._coding.read_key(entry.key))

    def items(self) -> AsyncIterator[tuple[K, V]]:
        return self.range()

    def values(self) -> AsyncIterator[V]:
        return self._scan(ALL_ENTRIES, self._coding.read)

    def range(
        self, start: K | None = None, end: K | None = None, *, reverse: bool = False, limit: int | None = None
    ) -> AsyncIterator[tuple[K, V]]:
        return self._scan(self._calls.range(start, end, reverse, limit), self._coding.read_item)

    @overload
    async def update(self, key: K, function: Callable[[V], V], /, *, default: V) -> V: ...
    @overload
    async def update(self, key: K, function: Callable[[V | None], V], /) -> V: ...
    @overload
    async def update(self, entries: Mapping[K, V] | Iterable[tuple[K, V]], /) -> None: ...
    async def update(self, first: Any, function: Any = MISSING, /, **keywords: Any) -> Any:
        return await self._calls.update(first, function, keywords)

    async def transact(self, keys: Iterable[K], function: Callable[[dict[K, V]], T]) -> T:
        return await self._calls.transact(keys, function)

    def watch(self, *, after: int = 0) -> AsyncTypedWatch[K, V]:
        return AsyncTypedWatch(self._client.watch(after=natural("after", after)), self._coding)

    async def mirror(self) -> AsyncTypedMirror[K, V]:
        return AsyncTypedMirror(await self._client.mirror(), self._coding)

    async def _scan(self, request: Message | None, read: Callable[[Entry], T]) -> AsyncIterator[T]:
        if request is None:
            return
        pages = await self._calls.scan(request)
        try:
            while (page := await pages.next()) is not None:
                for entry in page:
                    yield read(entry)
        finally:
            pages.close()
