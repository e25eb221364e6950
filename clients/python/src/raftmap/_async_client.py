"""The client for `asyncio`."""

import asyncio
import threading
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from copy import copy
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Self, TypeForm, overload

from ._arguments import MISSING, check_flag, check_leader_value, check_map_name
from ._closing import AsyncClosing
from ._coding.coding import Codec, Coding
from ._coding.keys import Key
from ._coding.pydantic import Adapter
from ._core.base_client import BaseClient
from ._core.core import Core
from ._core.functions import check_not_escaping
from ._core.loops import Loop, Scanning, iterate_async
from ._errors import ClientClosed
from ._lock.lock import AsyncLock
from ._network.settings import Settings
from ._protocol import calls
from ._protocol.calls import Call, Text
from ._runtime.event_loop import AsyncioIo
from ._runtime.forks import renew_in_children
from ._transactions.transact import Transact
from ._typed.async_map import AsyncTypedMap
from ._typed.transaction import AsyncTransaction
from ._types import Cleared, Committed, Condition, Entry, Members, Operation, Written
from ._watch.mirror import AsyncMirror
from ._watch.watch import AsyncWatch


class AsyncClient(BaseClient, AsyncClosing):
    """The client for `asyncio`. It has the arguments and methods of `Client`, and returns the `Async` classes.

    Await every method except `map`, `typed`, `scan`, `watch`, `lock` and `lead`. The function of `transact` is `async`.
    If a call is cancelled, its write may have been applied, or may still be.

    Calls that start in one iteration of the event loop share a message, but each keeps its own timeout, retries and
    outcome. The client works in several event loops and threads; each loop gets its own connections and session.
    """

    def _start(self) -> None:
        # By event loop: sockets and locks belong to one.
        self._cores: dict[asyncio.AbstractEventLoop, Core] = {}
        #: Each thread can have a loop. Reentrant: a task of a closed loop can use the client while it is destroyed.
        self._cores_lock = threading.RLock()
        self._watches: weakref.WeakSet[AsyncWatch] = weakref.WeakSet()
        renew_in_children(self)

    def map(self, name: str) -> Self:
        """Returns a client for another map of the same cluster. The default map has the name `""`.

        It has the settings of this client and shares its connections. Closing it ends only its own watches.
        """
        self._check_open()
        check_map_name(name)
        other = copy(self)
        other._owner, other._map, other._watches = self._owner or self, name, weakref.WeakSet()
        return other

    if TYPE_CHECKING:
        # Older type checkers know only the first form, which excludes unions.
        @overload
        def typed[K: Key, V](
            self, name: str, keys: type[K], values: type[V] | Codec[V] | Adapter[V]
        ) -> AsyncTypedMap[K, V]: ...
        @overload
        def typed[K: Key, V](self, name: str, keys: type[K], values: TypeForm[V]) -> AsyncTypedMap[K, V]: ...

    def typed[K: Key](self, name: str, keys: type[K], values: object) -> AsyncTypedMap[K, Any]:
        """Returns the map `name` with typed keys and values. The default map has the name `""`.

        ```python
        stock = client.typed("stock", str, int)
        ```

        `keys` is `str`, `bytes`, `int`, `UUID`, `date`, or a tuple of these, such as `tuple[str, int]`. `values` is a
        `Codec`, or a type that is stored as JSON. `Client.typed` lists these types.
        """
        coding: Coding[K, Any] = Coding(name, keys, values)
        client = self.map(name)
        return AsyncTypedMap(client, client.watch, coding)

    async def maps(self, *, timeout: float | None = None) -> list[str]:
        """Returns the names of the maps that have keys, as far as this client may read any of them.

        The default map has the name `""`.
        """
        return await self._call("before", calls.MAPS, timeout)

    async def get(
        self, key: Text, *, stale: bool = False, min_revision: int = 0, timeout: float | None = None
    ) -> Entry | None:
        """Returns the entry of `key`; `None` if the key does not exist.

        A read sees all writes that succeeded before it. With `stale`, any server responds with what it has, which can
        be old. `min_revision` waits until the server has that revision.
        """
        return await self._call("get", calls.get(key, stale, min_revision), timeout)

    async def get_many(
        self, keys: Iterable[Text], *, stale: bool = False, min_revision: int = 0, timeout: float | None = None
    ) -> list[Entry | None]:
        """Returns the entries of several keys, in their order, all read at one revision."""
        return await self._call("get_many", calls.get_many(keys, stale, min_revision), timeout)

    async def put(
        self, key: Text, value: Text, *, ttl: float | timedelta | None = None, timeout: float | None = None
    ) -> int:
        """Sets a key, and returns the revision.

        The key expires after `ttl` (seconds). Without it, the key does not expire, even if it had a `ttl` before.
        """
        return await self._call("put", calls.put_many([(key, value)], ttl), timeout)

    async def put_many(
        self,
        entries: Mapping[str, Text] | Mapping[bytes, Text] | Iterable[tuple[Text, Text]],
        *,
        ttl: float | timedelta | None = None,
        timeout: float | None = None,
    ) -> int:
        """Sets several keys in one atomic step, and returns the revision."""
        return await self._call("put", calls.put_many(entries, ttl), timeout)

    async def exchange(
        self, key: Text, value: Text, *, ttl: float | timedelta | None = None, timeout: float | None = None
    ) -> Written:
        """Sets a key, and returns the revision and the entry that it replaced."""
        return await self._call("put", calls.exchange(key, value, ttl), timeout)

    async def delete(self, key: Text, *, timeout: float | None = None) -> bool:
        """Deletes a key, and returns whether it existed."""
        return await self._call("pop", calls.delete(key), timeout)

    async def delete_many(self, keys: Iterable[Text], *, timeout: float | None = None) -> int:
        """Deletes several keys in one atomic step, and returns how many existed."""
        return await self._call("pop", calls.delete_many(keys), timeout)

    async def pop(self, key: Text, *, timeout: float | None = None) -> Entry | None:
        """Deletes a key, and returns its last entry; `None` if the key did not exist."""
        return await self._call("pop", calls.pop(key), timeout)

    async def clear(self, *, timeout: float | None = None) -> Cleared:
        """Removes all keys of this client's map at once, however many there are."""
        return await self._call("delete_range", calls.CLEAR, timeout)

    async def compare_and_swap(
        self,
        key: Text,
        revision: int,
        value: Text,
        *,
        ttl: float | timedelta | None = None,
        timeout: float | None = None,
    ) -> int | None:
        """Sets a key if its last write has this revision (0: if the key does not exist).

        Returns the new revision; `None` if the key was not as expected.
        """
        return await self._call("update", calls.compare_and_swap(key, revision, value, ttl), timeout)

    @overload
    async def transact[T](
        self, function: Callable[[AsyncTransaction], Awaitable[T]], /, *, timeout: float | None = None
    ) -> T: ...
    @overload
    async def transact(
        self,
        conditions: Iterable[Condition],
        then: Iterable[Operation],
        otherwise: Iterable[Operation] = (),
        *,
        wait: float = 0.0,
        timeout: float | None = None,
    ) -> Committed: ...
    async def transact(
        self,
        conditions: Any,
        then: Any = MISSING,
        otherwise: Any = (),
        *,
        wait: float = 0.0,
        timeout: float | None = None,
    ) -> Any:
        """Runs an `async` function as one transaction, or runs operations if conditions hold.

        The function reads and writes any typed maps of this client through its argument, an `AsyncTransaction`. The
        call returns its result. The writes are atomic and applied once. After a conflict, the function runs again. If
        it raises, nothing is written. Once `timeout` is over, it is cancelled.

        With conditions, the call runs `then` if all of them hold, and else `otherwise`, in one atomic step. Without
        `otherwise`, it can wait until they hold, for up to `wait` seconds beyond the timeout.
        """
        if calls.is_function_form(conditions, then, otherwise, wait):
            running = Transact(self._open_core, timeout).run(
                lambda attempt: AsyncTransaction(self, attempt)._run(conditions)
            )
            return await running
        call = calls.transact(conditions, then, otherwise, wait)
        check_not_escaping(self._open_core, "transact")
        return await self._open_core().transact(call, wait, timeout)

    def scan(
        self,
        prefix: Text = b"",
        *,
        start: Text = b"",
        end: Text = b"",
        limit: int | None = None,
        reverse: bool = False,
        keys_only: bool = False,
        stale: bool = False,
        min_revision: int = 0,
        resume: bool = False,
        timeout: float | None = None,
    ) -> AsyncScan:
        """Returns the entries whose keys begin with `prefix`, in key order, all at one revision.

        `start` (inclusive) and `end` (exclusive) narrow the range. With `keys_only`, the values are empty. The entries
        are loaded while you iterate over them. With `resume`, the iteration continues at a later revision if its
        server fails.
        """
        check_flag("resume", resume)
        request = calls.scan(prefix, start, end, limit, reverse, keys_only, stale, min_revision)
        return AsyncScan(lambda: Loop(self._open_core, request, timeout, resume=resume))

    def watch(
        self,
        prefix: Text = b"",
        *,
        keys: Iterable[Text] | None = None,
        start: Text = b"",
        end: Text = b"",
        after: int = 0,
        keys_only: bool = False,
        timeout: float | None = None,
    ) -> AsyncWatch:
        """Returns the entries whose keys begin with `prefix`, and then every change to them, as it happens.

        `start` (inclusive) and `end` (exclusive) narrow the range. `keys` are watched beside it, or alone. With
        `after`, the revision of earlier changes or of a read, only later changes follow. If the servers do not remember
        all of them, the entries come again, with `reset`.

        If a server fails, the watch continues at another one. It raises `NotApplied` if no server allows it, or if none
        has responded for `timeout` seconds, also later on. To continue, iterate again.
        """
        self._check_open()
        watch = AsyncWatch(self._open_core, calls.watch(prefix, keys, start, end, keys_only), after, timeout)
        self._watches.add(watch)
        return watch

    async def mirror(self, prefix: Text = b"", *, timeout: float | None = None) -> AsyncMirror:
        """Keeps a copy of the entries whose keys begin with `prefix` in memory. Returns once it is complete."""
        return await AsyncMirror(self.watch(prefix, timeout=timeout))._start()

    def lock(
        self,
        key: Text,
        *,
        ttl: float | timedelta = 15,
        value: Text | None = None,
        wait: float | None = None,
    ) -> AsyncLock:
        """Returns a lock, which an `async with` block acquires and releases.

        The client renews the lock while it is held. If this program fails, others can take the lock after `ttl`
        seconds. The key holds `value` for others to read, by default a random one. If the lock is not free within
        `wait` seconds, acquiring it raises `NotFree`. Without `wait`, there is no limit.
        """
        return AsyncLock(self, key, value, ttl, wait)

    def lead(self, key: Text, value: Text, *, ttl: float | timedelta = 15, wait: float | None = None) -> AsyncLock:
        """Returns a lock that elects a leader: the program that acquires it leads until it releases or loses it.

        The key holds the leader's `value`. Others `get` the key to find the leader, or `watch` it.
        """
        check_leader_value(value)
        return self.lock(key, ttl=ttl, value=value, wait=wait)

    async def members(self, *, timeout: float | None = None) -> Members:
        """Returns the servers of the cluster, as one of them knows them."""
        return await self._open_core().call(calls.MEMBERS, timeout)

    async def close(self) -> None:
        """Closes the connections. The client cannot be used after that."""
        self._is_closed = True
        for watch in list(self._watches):
            await watch.close()
        if not self._owner:
            with self._cores_lock:
                for core in self._cores.values():
                    core.close()

    def _call[T](self, instead: str, call: Call[T], timeout: float | None) -> Awaitable[T]:
        check_not_escaping(self._open_core, instead)
        return self._open_core().call(call, timeout)

    def _check_open(self) -> None:
        if self._is_closed or (self._owner and self._owner._is_closed):
            raise ClientClosed

    def _open_core(self) -> Core:
        # An update asks seven times, so the usual way calls no other method of this class.
        owner, loop = self._owner or self, asyncio.get_running_loop()
        if self._is_closed or owner._is_closed:
            raise ClientClosed
        core = owner._cores.get(loop) or owner._add_core(loop)
        return core.of_map(self._map) if self._map else core

    def _add_core(self, loop: asyncio.AbstractEventLoop) -> Core:
        with self._cores_lock:
            if loop not in self._cores:
                for ended in [other for other in self._cores if other.is_closed()]:
                    self._cores.pop(ended).abandon()
                self._cores[loop] = Core(self._settings, AsyncioIo())
            return self._cores[loop]

    def _move(self, settings: Settings, map: str) -> None:
        with self._cores_lock:
            left = self._cores
            self._cores, self._settings, self._map = {}, settings, map
        for loop, core in left.items():
            if loop.is_closed():
                core.abandon()
            else:
                core.leave()

    def _renew(self) -> None:
        for core in self._cores.values():
            core.abandon()
        self._cores, self._cores_lock = {}, threading.RLock()


class AsyncScan(Scanning):
    """Like `Scan`, but only for `async for`. Each iteration loads the entries anew, page by page."""

    def __aiter__(self) -> AsyncIterator[Entry]:
        self._source = self._open()
        return iterate_async(self._source, lambda entry: entry)
