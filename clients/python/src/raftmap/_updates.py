"""Read, change and write back: the calls of a typed map that retry on conflicts. Both clients share this code."""

from __future__ import annotations

import inspect
import math
import random
import threading
from collections.abc import Callable, Iterable
from typing import Any, Generic, TypeVar

from . import _calls as calls
from ._calls import Call
from ._coding import Coding, K, V
from ._core import Core
from ._errors import NotApplied, RaftmapError
from ._home import Home
from ._key_turns import KeyTurns, Turn
from ._types import Committed, Entry

T = TypeVar("T")

#: The longest pause after conflicts: in round trips, and as a share of the timeout.
PAUSE_ROUND_TRIPS, PAUSE_SHARE = 64, 0.1
#: The calls of `pop_first` take turns for this key, which no map has.
_FIRST_KEY = b""


class _Functions(threading.local):
    """The keys of the functions that run on this thread, each with its client and its map."""

    keys: frozenset[tuple[KeyTurns, str, bytes]] = frozenset()


_functions = _Functions()


def check_not_nested(core: Core, coding: Coding[Any, Any], keys: Iterable[bytes]) -> None:
    """A write from within a function would wait for that function, or make it conflict forever."""
    if held := _functions.keys:
        for key in keys:
            if (core.key_turns, coding.name, key) in held:
                raise RuntimeError(
                    f"cannot write the key {coding.describe(key)} from the function that updates it: "
                    "return the new value, or in `transact`, change the dict"
                )


class Conflicts:
    """When a call pauses. It makes 2 attempts in a row, then 3, then 4, with a random pause after each series.

    An attempt that follows a conflict at once needs no read, so it beats new calls, and a longer series beats shorter
    ones. Pauses are measured in round trips, so that slow servers and distant clients do not drown in failed attempts.
    """

    def __init__(self, timeout: float) -> None:
        self.count = 0
        self._series = self._pause_at = 2
        self._round_trip, self._pause_max = math.inf, timeout * PAUSE_SHARE

    def record(self, seconds: float) -> float | None:
        """Takes in a conflict whose transaction took so long. Returns the longest pause, if one is due."""
        self.count += 1
        # The shortest one, because others may include an election.
        self._round_trip = min(self._round_trip, seconds)
        if self.count < self._pause_at:
            return None
        self._series += 1
        self._pause_at += self._series
        return min(PAUSE_ROUND_TRIPS * self._round_trip, self._pause_max)


class Update(Generic[K, V]):
    """One call. `core` returns the current one, or raises `ClientClosed`."""

    def __init__(self, core: Callable[[], Core], coding: Coding[K, V]) -> None:
        self._core, self._coding = core, coding
        first = core()
        self._io, self._turns, self._timeout = first.io, first.key_turns, first.timeout
        self._turn = Turn()

    async def transact(self, keys: Iterable[K], function: Callable[[dict[K, V]], T]) -> T:
        if isinstance(keys, (str, bytes, bytearray, int)):
            raise TypeError(f"several keys are a list, not {type(keys).__name__}")
        named = {self._coding.key(key): key for key in keys}
        check_function(function)
        check_not_nested(self._core(), self._coding, named)
        try:
            timeout = await self._take_turn(named)
            return await self._repeat(named, function, timeout)
        finally:
            self._turns.end(self._turn)

    async def pop_first(self) -> tuple[K, V]:
        try:
            timeout = await self._take_turn([_FIRST_KEY])
            began = self._io.now()
            while first := await self._call(calls.FIRST_KEY, timeout):
                key = self._coding.read_key(first.key)
                check_not_nested(self._core(), self._coding, [first.key])
                if entry := await self._call(calls.pop(first.key)):
                    return key, self._coding.read_value(entry.key, entry.value, is_removed=True)
                if self._io.now() >= began + self._timeout:
                    raise NotApplied(f"others kept removing the first key of the map {self._coding.name!r}")
            raise KeyError(f"the map {self._coding.name!r} is empty")
        finally:
            self._turns.end(self._turn)

    async def _take_turn(self, keys: Iterable[bytes]) -> float:
        # A call from within a function does not queue: two of them could wait for each other.
        places = [] if _functions.keys else [(self._coding.name, key) for key in keys]
        return await self._turns.take(self._turn, places, self._timeout)

    async def _repeat(self, named: dict[bytes, K], function: Callable[[dict[K, V]], T], timeout: float) -> T:
        began, conflicts = self._io.now(), Conflicts(self._timeout)
        read = calls.get_many(named, False, 0)
        # In another cluster, the same revision of a key can have another value.
        home = self._core().home
        entries = await self._call(read, timeout)
        while True:
            found = dict(zip(named, entries, strict=True))
            result, changes = self._apply(named, found, function)
            if not changes:
                return result
            sent = self._io.now()
            try:
                committed = await self._commit(found, changes, home)
            except NotApplied:
                if not home.is_left:
                    raise
                home = self._core().home
                entries = await self._call(read)
                continue
            if committed.succeeded:
                return result
            entries, pause = committed.entries, conflicts.record(self._io.now() - sent)
            if self._io.now() >= began + self._timeout:
                keys = ", ".join(repr(key) for key in list(named.values())[:10]) + (", ..." if len(named) > 10 else "")
                reason = f"other writers kept changing the keys {keys} of the map {self._coding.name!r}"
                raise NotApplied(f"{reason}; gave up after {self._timeout:g} s", attempts=conflicts.count)
            if pause is not None:
                await self._io.sleep(random.random() * pause)
                entries = await self._call(read)

    def _apply(
        self, named: dict[bytes, K], found: dict[bytes, Entry | None], function: Callable[[dict[K, V]], T]
    ) -> tuple[T, dict[bytes, bytes | None]]:
        """Runs the function. Returns its result, and the new value of each key that it changed; `None`: deleted."""
        coding = self._coding
        values = {named[stored]: coding.read(entry) for stored, entry in found.items() if entry}
        before = {coding.key(key): self._encoded_again(key, value) for key, value in values.items()}
        outer = _functions.keys
        _functions.keys = outer | {(self._turns, coding.name, stored) for stored in named}
        self._turn.running_since = self._io.now()
        try:
            result = check_result(function(values))
        finally:
            _functions.keys, self._turn.running_since = outer, None
        after = {coding.key(key): coding.value(key, value) for key, value in values.items()}
        if unnamed := after.keys() - named.keys():
            raise ValueError(f"the function set the key {coding.describe(min(unnamed))}: add it to the list of keys")
        return result, {stored: after.get(stored) for stored in named if after.get(stored) != before.get(stored)}

    def _encoded_again(self, key: K, value: V) -> object:
        """A value that was read, as this client writes it. If it cannot, the function can still replace it."""
        try:
            return self._coding.value(key, value)
        except (TypeError, ValueError):
            return object()

    async def _commit(
        self, found: dict[bytes, Entry | None], changes: dict[bytes, bytes | None], home: Home
    ) -> Committed:
        try:
            return await self._call(calls.replace(found, changes, checks_expiry=True).only_in(home))
        except NotApplied as error:
            # The first release has no conditions on expiry.
            is_old = error.code == "UNSUPPORTED" or (error.code == "INVALID" and error.field.startswith("conditions"))
            if not is_old or any(entry and entry.expires_at_ms for entry in found.values()):
                raise
        return await self._call(calls.replace(found, changes, checks_expiry=False).only_in(home))

    async def _call(self, call: Call[T], timeout: float | None = None) -> T:
        if call.response is not None:
            return call.read(call.response)
        began = self._io.now()
        try:
            result = await self._core().call(call, timeout)
        except RaftmapError as error:
            if not error.is_final:
                self._turns.timed_out(began, error)
            raise
        self._turns.responded()
        return result


def check_function(function: object) -> None:
    if not callable(function):
        raise TypeError(f"the second argument must be a function, not {type(function).__name__}")


def check_result(result: T) -> T:
    """Refuses the result of a function whose body has not run."""
    if inspect.isawaitable(result):
        if inspect.iscoroutine(result):
            result.close()
        raise TypeError("the function must not be async: it can run several times, and other updates wait for it")
    return result
