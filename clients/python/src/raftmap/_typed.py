"""What the two typed maps share: the call behind each method."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterable
from datetime import timedelta
from numbers import Real
from typing import Any, Generic, TypeVar

from . import _calls as calls
from ._calls import Call, Message
from ._coding import Coding, K, V
from ._core import Core
from ._pages import Pages
from ._types import absent, extend, get, put
from ._updates import Update, check_function, check_not_nested, check_result

T = TypeVar("T")

#: An argument that was not given.
MISSING: Any = object()
#: As keywords of `update(mapping)`, these would be stored as keys.
_OPTIONS = ("ttl", "timeout", "default")
ALL_KEYS, ALL_ENTRIES = (calls.scan(b"", b"", b"", None, False, keys_only, False, 0) for keys_only in (True, False))


class TypedCalls(Generic[K, V]):
    def __init__(self, core: Callable[[], Core], coding: Coding[K, V]) -> None:
        """`core` returns the current one of the map, or raises `ClientClosed`."""
        self._core, self._coding = core, coding

    def get(self, stored: bytes) -> Coroutine[Any, Any, bytes | None]:
        """The caller decodes the value, which saves the most frequent call a coroutine."""
        return self._core().call(calls.get_value(stored), None)

    async def contains(self, key: K) -> bool:
        return await self.get(self._coding.key(key)) is not None

    async def put(self, key: K, value: V, ttl: float | timedelta | None) -> None:
        stored = self._coding.key(key)
        await self._write([stored], calls.put_many([(stored, self._coding.value(key, value))], _ttl(ttl)))

    async def delete(self, key: K) -> bool:
        stored = self._coding.key(key)
        return await self._write([stored], calls.delete(stored))

    async def pop(self, key: K, default: T) -> V | T:
        stored = self._coding.key(key)
        if entry := await self._write([stored], calls.pop(stored)):
            return self._coding.read_value(stored, entry.value, is_removed=True)
        if default is MISSING:
            raise KeyError(key)
        return default

    async def popitem(self) -> tuple[K, V]:
        return await Update(self._core, self._coding).pop_first()

    async def setdefault(self, key: K, default: V) -> V:
        stored, value = self._coding.key(key), self._coding.value(key, default)
        # A read is cheaper than a transaction, and usually the key exists.
        entry = await self._core().call(calls.get(stored, False, 0), None)
        if not entry:
            done = await self._write([stored], calls.transact([absent(stored)], [put(stored, value)], [get(stored)]))
            entry = None if done.succeeded else done.entries[0]
        return self._coding.read(entry) if entry else default

    async def expire(self, key: K, ttl: float | timedelta | None) -> bool:
        stored = self._coding.key(key)
        done = await self._write([stored], calls.transact([], [extend(stored, ttl=_ttl(ttl))]))
        return done.results[0].entry is not None

    async def clear(self) -> None:
        await self._core().call(calls.CLEAR, None)

    async def is_empty(self) -> bool:
        return await self._core().call(calls.FIRST_KEY, None) is None

    async def count(self) -> int:
        pages, count = await self.scan(ALL_KEYS), 0
        try:
            while (page := await pages.next()) is not None:
                count += len(page)
        finally:
            pages.close()
        return count

    async def scan(self, request: Message) -> Pages:
        return await self._core().scan(request, None)

    def range(self, start: K | None, end: K | None, reverse: bool, limit: int | None) -> Message | None:
        """The request of a scan; `None` if no key can be in the range."""
        if not isinstance(reverse, bool):
            raise TypeError(f"`reverse` must be True or False, not {type(reverse).__name__}")
        if limit is not None and natural("limit", limit) >= 2**32:
            limit = None
        first = b"" if start is None else self._coding.key(start)
        behind = None if end is None else self._coding.key(end)
        if limit == 0 or (behind is not None and first >= behind):
            return None
        return calls.scan(b"", first, behind or b"", limit, reverse, False, False, 0)

    async def update(self, first: Any, function: Any, keywords: dict[str, Any]) -> Any:
        """Both forms of `update`."""
        if function is MISSING:
            return await self._put_all(first, keywords)
        default = keywords.pop("default", MISSING)
        if keywords:
            raise TypeError(f"update(key, function) has no argument {min(keywords)!r}")
        check_function(function)
        coding = self._coding
        encoded = None if default is MISSING else coding.value(first, default)

        def change(values: dict[K, V]) -> V:
            # Each run gets its own copy of the default, which it may change.
            current = values[first] if values else None if encoded is None else coding.copy(encoded)
            value: V = check_result(function(current))
            values[first] = value
            return value

        return await self.transact([first], change)

    async def transact(self, keys: Iterable[K], function: Callable[[dict[K, V]], T]) -> T:
        return await Update(self._core, self._coding).transact(keys, function)

    async def _put_all(self, entries: Any, keywords: dict[str, Any]) -> None:
        if isinstance(entries, (str, bytes, int)):
            raise TypeError("update takes a key and a function, or a mapping")
        for name in _OPTIONS:
            if name in keywords:
                raise TypeError(f"update(mapping) has no argument {name!r}; to set such a key, put it in the mapping")
        if hasattr(entries, "items"):
            entries = entries.items()
        elif hasattr(entries, "keys"):
            entries = [(key, entries[key]) for key in entries.keys()]  # noqa: SIM118
        pairs: list[tuple[Any, Any]] = [*calls.pairs(entries), *keywords.items()]
        encoded = {self._coding.key(key): self._coding.value(key, value) for key, value in pairs}
        await self._write(encoded, calls.put_many(encoded, None))

    async def _write(self, keys: Iterable[bytes], call: Call[T]) -> T:
        core = self._core()
        check_not_nested(core, self._coding, keys)
        return await core.call(call, None)


def natural(name: str, number: int) -> int:
    if not isinstance(number, int) or isinstance(number, bool):
        raise TypeError(f"`{name}` must be an int, not {type(number).__name__}")
    if number < 0:
        raise ValueError(f"`{name}` must not be negative: {number}")
    return number


def seconds(name: str, value: T) -> T:
    if isinstance(value, bool) or not (value is None or isinstance(value, Real)):
        raise TypeError(f"`{name}` must be a number of seconds, not {type(value).__name__}")
    return value


def _ttl(ttl: float | timedelta | None) -> float | timedelta | None:
    return ttl if isinstance(ttl, timedelta) else seconds("ttl", ttl)
