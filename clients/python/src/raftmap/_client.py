"""The client for threads."""

import math
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from copy import copy
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Self, TypeForm, overload

from ._arguments import MISSING, check_flag, check_leader_value, check_map_name
from ._closing import Closing
from ._coding.coding import Codec, Coding
from ._coding.keys import Key
from ._coding.pydantic import Adapter
from ._core.base_client import BaseClient
from ._core.core import Core
from ._core.functions import check_not_escaping
from ._core.loops import Loop, Scanning, iterate
from ._errors import ClientClosed
from ._lock.lock import Lock
from ._network.pages import Pages
from ._network.settings import Settings
from ._protocol import calls
from ._protocol.calls import Call, Text
from ._runtime.blocking import BlockingIo, run
from ._runtime.forks import renew_in_children
from ._transactions.transact import Transact
from ._typed.map import TypedMap
from ._typed.transaction import Transaction
from ._types import Cleared, Committed, Condition, Entry, Members, Operation, Written
from ._watch.mirror import Mirror
from ._watch.watch import Watch


class Client(BaseClient, Closing):
    """A client of one cluster, for all threads of a program.

    `typed` returns a map that converts keys and values. The client's own calls work with bytes and revisions: their
    keys and values are `str`, which is stored as UTF-8, or `bytes`. Each takes a `timeout` in seconds, which includes
    its retries; the default is the client's. A failed call raises `NotApplied` or `OutcomeUnknown`.

    An argument of the wrong type raises `TypeError`, and nothing is sent.

    At most 64 calls run at once, and at most 64 transactions wait at the servers for their conditions. Further calls
    wait in a queue. Up to 256 calls and watches share a connection; beyond that, the client opens another one.

    A client stays with the first cluster that it reaches. While its endpoints lead only to another one, such as a
    restored one, calls fail with the code `NODE_UNFIT`. They work again when its own cluster returns.

    A forked process can use the client of its parent: it gets its own connections and its own session.
    """

    def _start(self) -> None:
        self._core = Core(self._settings, BlockingIo())
        self._watches: weakref.WeakSet[Watch] = weakref.WeakSet()
        renew_in_children(self)

    def map(self, name: str) -> Self:
        """Returns a client for another map of the same cluster. The default map has the name `""`.

        It has the settings of this client and shares its connections. Closing it ends only its own watches.
        """
        self._open_core()
        check_map_name(name)
        other = copy(self)
        other._owner, other._map, other._watches = self._owner or self, name, weakref.WeakSet()
        return other

    if TYPE_CHECKING:
        # Older type checkers know only the first form, which excludes unions.
        @overload
        def typed[K: Key, V](
            self, name: str, keys: type[K], values: type[V] | Codec[V] | Adapter[V]
        ) -> TypedMap[K, V]: ...
        @overload
        def typed[K: Key, V](self, name: str, keys: type[K], values: TypeForm[V]) -> TypedMap[K, V]: ...

    def typed[K: Key](self, name: str, keys: type[K], values: object) -> TypedMap[K, Any]:
        """Returns the map `name` with typed keys and values. The default map has the name `""`.

        ```python
        stock = client.typed("stock", str, int)
        ```

        `keys` is `str`, `bytes`, `int` (from -2⁶³ to 2⁶⁴ - 1), `UUID`, `date`, or a tuple of these, such as
        `tuple[str, int]`. `values` is a `Codec`, or one of these types, which are stored as JSON:

        - `None`, `bool`, `int`, `str` and `Literal`. A `bool` is not an `int`.
        - `float`, which must be finite. An `int` is accepted if it converts exactly.
        - `datetime`, `date`, `time` and `timedelta`, as ISO 8601 text. A time keeps its offset, but not the name of its
          zone.
        - `UUID` and `Decimal`, as text. A `Decimal` must be finite, and is also read from a number, exactly.
        - Enums, by value.
        - `bytes`, as base64 text. They are also read from an array of numbers.
        - `list[T]`, `tuple`, `NamedTuple`, `set[T]` and `frozenset[T]`, as arrays. Sets are sorted. A tuple is not a
          list.
        - `dict[K, T]`, where `K` is `str`, `int`, or a type that is stored as one of these.
        - Dataclasses and `TypedDict`. A missing field of a dataclass gets its default. A `TypedDict` can have
          `extra_items`. With `closed=True`, a write refuses further keys, and a read skips them.
        - Models of pydantic 2, or a `TypeAdapter`. pydantic converts and checks them, also at each write. A value that
          it would not read back, such as a `SecretStr`, is refused.
        - Unions whose members differ in JSON: `int | None`, but not `datetime | str`. At most one member can be an
          array, and at most one an object, so pass a `TypeAdapter` for a union of models. A stored `None` differs from
          a missing key.
        - `Any`, for any JSON.
        - Aliases from `type` statements, unless they have parameters or contain themselves.

        A read skips the fields that its type does not know, unless a model forbids them. Updates and transactions keep
        these fields, or raise `ValueError` if they cannot.

        If your type checker does not support `TypeForm` (PEP 747), annotate a map of a union yourself:
        `TypedMap[str, int | None]`.
        """
        coding: Coding[K, Any] = Coding(name, keys, values)
        client = self.map(name)
        return TypedMap(client, client.watch, coding)

    def maps(self, *, timeout: float | None = None) -> list[str]:
        """Returns the names of the maps that have keys, as far as this client may read any of them.

        The default map has the name `""`.
        """
        return self._call("before", calls.MAPS, timeout)

    def get(
        self, key: Text, *, stale: bool = False, min_revision: int = 0, timeout: float | None = None
    ) -> Entry | None:
        """Returns the entry of `key`; `None` if the key does not exist.

        A read sees all writes that succeeded before it. With `stale`, any server responds with what it has, which can
        be old. `min_revision` waits until the server has that revision.
        """
        return self._call("get", calls.get(key, stale, min_revision), timeout)

    def get_many(
        self, keys: Iterable[Text], *, stale: bool = False, min_revision: int = 0, timeout: float | None = None
    ) -> list[Entry | None]:
        """Returns the entries of several keys, in their order, all read at one revision."""
        return self._call("get_many", calls.get_many(keys, stale, min_revision), timeout)

    def put(self, key: Text, value: Text, *, ttl: float | timedelta | None = None, timeout: float | None = None) -> int:
        """Sets a key, and returns the revision.

        The key expires after `ttl` (seconds). Without it, the key does not expire, even if it had a `ttl` before.
        """
        return self._call("put", calls.put_many([(key, value)], ttl), timeout)

    def put_many(
        self,
        entries: Mapping[str, Text] | Mapping[bytes, Text] | Iterable[tuple[Text, Text]],
        *,
        ttl: float | timedelta | None = None,
        timeout: float | None = None,
    ) -> int:
        """Sets several keys in one atomic step, and returns the revision."""
        return self._call("put", calls.put_many(entries, ttl), timeout)

    def exchange(
        self, key: Text, value: Text, *, ttl: float | timedelta | None = None, timeout: float | None = None
    ) -> Written:
        """Sets a key, and returns the revision and the entry that it replaced."""
        return self._call("put", calls.exchange(key, value, ttl), timeout)

    def delete(self, key: Text, *, timeout: float | None = None) -> bool:
        """Deletes a key, and returns whether it existed."""
        return self._call("pop", calls.delete(key), timeout)

    def delete_many(self, keys: Iterable[Text], *, timeout: float | None = None) -> int:
        """Deletes several keys in one atomic step, and returns how many existed."""
        return self._call("pop", calls.delete_many(keys), timeout)

    def pop(self, key: Text, *, timeout: float | None = None) -> Entry | None:
        """Deletes a key, and returns its last entry; `None` if the key did not exist."""
        return self._call("pop", calls.pop(key), timeout)

    def clear(self, *, timeout: float | None = None) -> Cleared:
        """Removes all keys of this client's map at once, however many there are."""
        return self._call("delete_range", calls.CLEAR, timeout)

    def compare_and_swap(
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
        return self._call("update", calls.compare_and_swap(key, revision, value, ttl), timeout)

    @overload
    def transact[T](self, function: Callable[[Transaction], T], /, *, timeout: float | None = None) -> T: ...
    @overload
    def transact(
        self,
        conditions: Iterable[Condition],
        then: Iterable[Operation],
        otherwise: Iterable[Operation] = (),
        *,
        wait: float = 0.0,
        timeout: float | None = None,
    ) -> Committed: ...
    def transact(
        self,
        conditions: Any,
        then: Any = MISSING,
        otherwise: Any = (),
        *,
        wait: float = 0.0,
        timeout: float | None = None,
    ) -> Any:
        """Runs a function as one transaction, or runs operations if conditions hold.

        The function reads and writes any typed maps of this client through its argument, a `Transaction`. The call
        returns its result. The writes are atomic and applied once. If another writer changes a key or a range that the
        function has read, it runs again, even if it catches the exception that interrupts it. If it raises, nothing is
        written. `timeout` includes all runs and waits: once it is over, reads raise `NotApplied`, and nothing is
        written.

        With conditions, the call runs `then` if all of them hold, and else `otherwise`, in one atomic step:

        ```python
        client.transact([absent("seat/1")], [put("seat/1", "ann")], [get("seat/1")])
        ```

        Without `otherwise`, the transaction can wait until the conditions hold, for up to `wait` seconds beyond the
        timeout. If they never do, `succeeded` is false.
        """
        if calls.is_function_form(conditions, then, otherwise, wait):
            running = Transact(self._open_core, timeout).run(
                lambda attempt: Transaction(self, attempt)._run(conditions)
            )
            return run(running)
        call = calls.transact(conditions, then, otherwise, wait)
        check_not_escaping(self._open_core, "transact")
        return run(self._open_core().transact(call, wait, timeout))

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
    ) -> Scan:
        """Returns the entries whose keys begin with `prefix`, in key order, all at one revision.

        `start` (inclusive) and `end` (exclusive) narrow the range. With `keys_only`, the values are empty. The entries
        are loaded while you iterate over them. With `resume`, the iteration continues at a later revision if its
        server fails.
        """
        check_flag("resume", resume)
        request = calls.scan(prefix, start, end, limit, reverse, keys_only, stale, min_revision)

        def load() -> Pages:
            check_not_escaping(self._open_core, "range")
            return run(self._open_core().scan(request, timeout))

        return Scan(lambda: Loop(self._open_core, request, timeout, resume=resume), load)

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
    ) -> Watch:
        """Returns the entries whose keys begin with `prefix`, and then every change to them, as it happens.

        `start` (inclusive) and `end` (exclusive) narrow the range. `keys` are watched beside it, or alone. With
        `after`, the revision of earlier changes or of a read, only later changes follow. If the servers do not remember
        all of them, the entries come again, with `reset`.

        If a server fails, the watch continues at another one. It raises `NotApplied` if no server allows it, or if none
        has responded for `timeout` seconds, also later on. To continue, iterate again.
        """
        self._open_core()
        watch = Watch(self._open_core, calls.watch(prefix, keys, start, end, keys_only), after, timeout)
        self._watches.add(watch)
        return watch

    def mirror(self, prefix: Text = b"", *, timeout: float | None = None) -> Mirror:
        """Keeps a copy of the entries whose keys begin with `prefix` in memory. Returns once it is complete."""
        return Mirror(self.watch(prefix, timeout=timeout))

    def lock(
        self,
        key: Text,
        *,
        ttl: float | timedelta = 15,
        value: Text | None = None,
        wait: float | None = None,
    ) -> Lock:
        """Returns a lock, which a `with` block acquires and releases.

        The client renews the lock while it is held. If this program fails, others can take the lock after `ttl`
        seconds. The key holds `value` for others to read, by default a random one. If the lock is not free within
        `wait` seconds, acquiring it raises `NotFree`. Without `wait`, there is no limit.
        """
        return Lock(self, key, value, ttl, wait)

    def lead(self, key: Text, value: Text, *, ttl: float | timedelta = 15, wait: float | None = None) -> Lock:
        """Returns a lock that elects a leader: the program that acquires it leads until it releases or loses it.

        The key holds the leader's `value`. Others `get` the key to find the leader, or `watch` it.
        """
        check_leader_value(value)
        return self.lock(key, ttl=ttl, value=value, wait=wait)

    def members(self, *, timeout: float | None = None) -> Members:
        """Returns the servers of the cluster, as one of them knows them."""
        return run(self._open_core().call(calls.MEMBERS, timeout))

    def close(self) -> None:
        """Closes the connections. The client cannot be used after that."""
        self._is_closed = True
        for watch in list(self._watches):
            watch.close()
        if not self._owner:
            self._core.close()

    def _open_core(self) -> Core:
        owner = self._owner or self
        if self._is_closed or owner._is_closed:
            raise ClientClosed
        return owner._core.of_map(self._map) if self._map else owner._core

    def _call[T](self, instead: str, call: Call[T], timeout: float | None) -> T:
        check_not_escaping(self._open_core, instead)
        return run(self._open_core().call(call, timeout))

    def _move(self, settings: Settings, map: str) -> None:
        left = self._core
        self._core, self._settings, self._map = Core(settings, BlockingIo()), settings, map
        left.leave()

    def _renew(self) -> None:
        self._core.abandon()
        self._core = Core(self._settings, BlockingIo())


class Scan(Scanning, Sequence[Entry]):
    """The entries of `Client.scan`, as a sequence.

    Each iteration loads them anew, page by page. `list()`, `len()` and indexing load and keep all of them, and start
    again by themselves if the server fails.
    """

    def __init__(self, open: Callable[[], Loop], load: Callable[[], Pages]) -> None:
        super().__init__(open)
        self._load_pages = load
        self._all: list[Entry] | None = None

    def __iter__(self) -> Iterator[Entry]:
        if self._all is not None:
            yield from self._all
            return
        self._source = self._open()
        yield from iterate(self._source, lambda entry: entry)

    def __len__(self) -> int:
        return len(self._load())

    @overload
    def __getitem__(self, place: int) -> Entry: ...
    @overload
    def __getitem__(self, place: slice) -> list[Entry]: ...
    def __getitem__(self, place: int | slice) -> Entry | list[Entry]:
        return self._load()[place]

    def __eq__(self, other: object) -> bool:
        return self._load() == (other._load() if isinstance(other, Scan) else other)

    def __repr__(self) -> str:
        return f"<Scan of {len(self._all)} entries>" if self._all is not None else "<Scan>"

    def _load(self) -> list[Entry]:
        """All entries. If a server fails meanwhile, another one starts again."""
        if self._all is None:
            pages = self._source = self._load_pages()
            loaded: list[Entry] = []
            while (page := run(pages.next(math.inf))) is not None:
                loaded += page
            self._all = loaded
        return self._all
