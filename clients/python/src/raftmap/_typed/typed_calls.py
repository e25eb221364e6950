"""What the two typed maps share: the call behind each method."""

from collections.abc import Callable, Coroutine, Iterable
from datetime import timedelta
from functools import partial
from typing import Any, TypedDict

from .._arguments import MISSING, bounds_to_delete, check_flag
from .._coding.coding import Coding, Original
from .._coding.keys import Bound, Key
from .._core.core import Core
from .._core.functions import check_function, check_not_escaping, check_not_nested, check_result
from .._core.loops import Loop
from .._protocol import calls, transaction_calls
from .._protocol.calls import Call
from .._protocol.listing import Query, Span
from .._transactions import shared_updates
from .._transactions.map_transact import MapTransact
from .._transactions.pops import Pop
from .._transactions.transact import Transact
from .._types import absent, extend, get, put, to_ttl_ms


class RangeOptions[K: Key](TypedDict, total=False):
    """The arguments of `TransactionMap.range`."""

    start: Bound[K]
    end: Bound[K]
    after: Bound[K]
    prefix: Bound[K]
    reverse: bool
    limit: int | None


class LoopOptions[K: Key](RangeOptions[K], total=False):
    """The arguments of `TypedMap.range`."""

    resume: bool


#: As keywords of `update(mapping)`, these would be stored as keys.
_OPTIONS = ("timeout", "default")
#: No map has the empty key, so a program can look for one, such as a missing cookie, without an error.
_NO_VALUE: Call[bytes | None] = Call("Map/Get", b"{}", lambda _: None, response={})


class TypedCalls[K: Key, V]:
    def __init__(self, core: Callable[[], Core], coding: Coding[K, V], *, is_stale: bool = False) -> None:
        """`core` returns the current one of the map, or raises `ClientClosed`."""
        self._core, self._coding = core, coding
        #: For gets, loops and counts. A read on which a write depends uses `_core`.
        self._reader: Callable[[], Core] = (lambda: core().stale()) if is_stale else core

    def get(self, stored: bytes) -> Coroutine[Any, Any, bytes | None]:
        """The caller decodes the value, which saves the most frequent call a coroutine."""
        check_not_escaping(self._core, "get")
        return self._reader().call(calls.get_value(stored) if stored else _NO_VALUE, None)

    async def get_many[T](self, keys: Iterable[K], default: T) -> list[V | T]:
        stored = [self._coding.key(key) for key in several(keys)]
        check_not_escaping(self._core, "get_many")
        entries = await self._reader().call(calls.get_many({key for key in stored if key}, False, 0), None)
        found = {entry.key: entry for entry in entries if entry}
        return [self._coding.read(found[key]) if key in found else default for key in stored]

    async def ttl(self, key: K) -> float | None:
        place = self._coding.name, self._coding.key(key)
        check_not_escaping(self._core, "before")
        read = await self._core().call(transaction_calls.get([place] if place[1] else []), None)
        if not (entry := read.found.get(place)):
            raise KeyError(key)
        return None if entry.expires_at_ms is None else max(0, entry.expires_at_ms - read.time_ms) / 1000

    async def contains(self, key: K) -> bool:
        return await self.get(self._coding.key(key)) is not None

    async def put(self, key: K, value: V, ttl: float | timedelta | None) -> None:
        stored = self._coding.key(key)
        await self._write("put", [stored], calls.put_many([(stored, self._coding.value(key, value))], ttl))

    async def delete(self, key: K) -> bool:
        stored = self._coding.key(key)
        return bool(stored) and await self._write("pop", [stored], calls.delete(stored))

    async def pop[T](self, key: K, default: T) -> V | T:
        stored = self._coding.key(key)
        if stored and (value := await Pop(self._core, self._coding).pop(stored)) is not MISSING:
            return value
        if default is MISSING:
            raise KeyError(key)
        return default

    async def popitem(self) -> tuple[K, V]:
        return await Pop(self._core, self._coding).pop_first()

    async def setdefault(self, key: K, default: V, ttl: float | timedelta | None) -> V:
        stored = self._coding.key(key)
        insert = put(stored, self._coding.value(key, default), ttl=ttl)
        check_not_escaping(self._core, "setdefault")
        # A read is cheaper than a transaction, and usually the key exists.
        entry = await self._core().call(calls.get(stored, False, 0), None)
        if not entry:
            done = await self._write("setdefault", [stored], calls.transact([absent(stored)], [insert], [get(stored)]))
            entry = None if done.succeeded else done.entries[0]
        return self._coding.read(entry) if entry else default

    async def expire(self, key: K, ttl: float | timedelta | None) -> bool:
        stored = self._coding.key(key)
        call = calls.transact([], [extend(stored, ttl=ttl)])
        return bool(stored) and (await self._write("expire", [stored], call)).results[0].entry is not None

    async def clear(self) -> None:
        check_not_escaping(self._core, "delete_range")
        await self._core().call(calls.CLEAR, None)

    async def is_empty(self) -> bool:
        check_not_escaping(self._core, "count(limit=1)")
        return await self._reader().call(calls.FIRST_KEY, None) is None

    def watched(self, start: Bound[K], end: Bound[K], prefix: Bound[K]) -> tuple[bytes, bytes]:
        if bounds := self._coding.keys.bounds(start, end, None, prefix):
            return bounds
        raise ValueError("there is no key in the range to watch")

    async def count(
        self,
        start: Bound[K] = None,
        end: Bound[K] = None,
        after: Bound[K] = None,
        prefix: Bound[K] = None,
        limit: int | None = None,
    ) -> int:
        if not (query := query_of(self._coding, start=start, end=end, after=after, prefix=prefix, limit=limit)):
            return 0
        check_not_escaping(self._core, "count")
        if query.limit is None:
            return await self._reader().count(query.span.start, query.span.end)
        loop, keys = _loop(self._reader, query, keys_only=True), 0
        try:
            while (page := await loop.next()) is not None:
                keys += len(page)
        finally:
            loop.close()
        return keys

    async def delete_range(
        self, start: Bound[K], end: Bound[K], after: Bound[K], prefix: Bound[K], reverse: bool, limit: int | None
    ) -> int:
        bounds = bounds_to_delete(start=start, end=end, after=after, prefix=prefix)
        if limit is None and self._coding.keys.bounds(**bounds) == (b"", b""):
            raise ValueError("this range has all keys: to delete them, use `clear`")
        query = query_of(self._coding, **bounds, reverse=reverse, limit=limit)
        if not query:
            return 0
        check_not_escaping(self._core, "delete_range")
        return await Transact(self._core, None).run(lambda attempt: attempt.delete_range(self._coding, query))

    def loop(self, *, resume: bool = False, keys_only: bool = False, **options: Any) -> Loop | None:
        """`None` if no key can be in the range."""
        check_flag("resume", resume)
        query = query_of(self._coding, **options)
        return query and _loop(self._reader, query, keys_only=keys_only, resume=resume)

    async def update(self, first: Any, function: Any, keywords: dict[str, Any]) -> Any:
        """Both forms of `update`."""
        if function is MISSING:
            return await self._put_all(first, keywords)
        default, milliseconds = keywords.pop("default", MISSING), to_ttl_ms(keywords.pop("ttl", None))
        if keywords:
            raise TypeError(f"update(key, function) has no argument {min(keywords)!r}")
        check_function(function)
        coding = self._coding
        key, encoded = coding.key(first), None if default is MISSING else coding.value(first, default)

        def change(stored: bytes | None) -> tuple[V, bytes]:
            original: Original | None = None
            if stored is not None:
                current, original = coding.open(key, stored)
            # Each run gets its own copy of the default, which it may change.
            given = current if original else None if encoded is None else coding.copy(encoded)
            value = check_result(function, function(given))
            if (
                value is None
                and given is not None
                and coding.encoded(given) != (original.encoded if original else encoded)
            ):
                raise TypeError("the function has changed its argument, but returned None: return the new value")
            return value, coding.replacement(first, value, original)

        return await shared_updates.update(self._core, coding, key, change, milliseconds)

    async def transact[T](
        self, keys: Iterable[K], function: Callable[[dict[K, V]], T], ttl: float | timedelta | None
    ) -> T:
        named, milliseconds = several(keys), to_ttl_ms(ttl)
        check_function(function)
        call = MapTransact(self._core, self._coding, named, milliseconds)
        return await call.run(partial(call.run_on_dict, function))

    async def _put_all(self, entries: Any, keywords: dict[str, Any]) -> None:
        if isinstance(entries, (str, bytes, int)):
            raise TypeError("update takes a key and a function, or a mapping")
        for name in (*_OPTIONS, "ttl") if entries is MISSING else _OPTIONS:
            if name in keywords:
                raise TypeError(f"update(mapping) has no argument {name!r}; to set such a key, put it in the mapping")
        ttl = keywords.pop("ttl", None)
        if entries is MISSING:
            entries = ()
        if hasattr(entries, "items"):
            entries = entries.items()
        elif hasattr(entries, "keys"):
            entries = [(key, entries[key]) for key in entries.keys()]  # noqa: SIM118
        pairs: list[tuple[Any, Any]] = [*calls.pairs(entries), *keywords.items()]
        encoded = {self._coding.key(key): self._coding.value(key, value) for key, value in pairs}
        await self._write("put", encoded, calls.put_many(encoded, ttl))

    async def _write[T](self, instead: str, keys: Iterable[bytes], call: Call[T]) -> T:
        core = self._core()
        check_not_nested(core.key_queues, self._coding, keys)
        check_not_escaping(self._core, instead)
        return await core.call(call, None)


def query_of[K: Key](
    coding: Coding[K, Any],
    *,
    start: Bound[K] = None,
    end: Bound[K] = None,
    after: Bound[K] = None,
    prefix: Bound[K] = None,
    reverse: bool = False,
    limit: int | None = None,
    **unknown: object,
) -> Query | None:
    """`None` if no key can be in the range."""
    if unknown:
        raise TypeError(f"this range has no option {min(unknown)!r}")
    check_flag("reverse", reverse)
    if reverse and after is not None:
        raise ValueError(
            "`after` is ambiguous with `reverse`: pass the last key as `end` to continue, or `start` for a lower bound"
        )
    if limit is not None and natural("limit", limit) >= 2**32:
        limit = None
    bounds = coding.keys.bounds(start, end, after, prefix)
    return Query(Span(coding.name, *bounds), reverse, limit) if bounds and limit != 0 else None


def _loop(core: Callable[[], Core], query: Query, *, keys_only: bool, resume: bool = False) -> Loop:
    request = calls.scan(b"", query.span.start, query.span.end, query.limit, query.reverse, keys_only, False, 0)
    return Loop(core, request, resume=resume)


def several[K: Key](keys: Iterable[K]) -> list[K]:
    if isinstance(keys, (str, bytes, bytearray, int)) or calls.is_function(keys):
        raise TypeError(f"several keys are a list, not {type(keys).__name__}")
    return list(keys)


def natural(name: str, number: int) -> int:
    if not isinstance(number, int) or isinstance(number, bool):
        raise TypeError(f"`{name}` must be an int, not {type(number).__name__}")
    if number < 0:
        raise ValueError(f"`{name}` must not be negative: {number}")
    return number
