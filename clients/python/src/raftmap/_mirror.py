"""Mirrors: an up-to-date copy of some entries in the program's memory."""

from __future__ import annotations

import asyncio
import math
import threading
from contextlib import suppress
from types import TracebackType
from typing import TypeVar

from ._arguments import check_seconds
from ._asyncio import within
from ._blocking import BlockingGate, run
from ._calls import Text
from ._clock import now
from ._errors import NotApplied
from ._forks import renew_in_children
from ._types import Changes, Entry, to_bytes
from ._watch import AsyncWatch, Watch, Watching

M = TypeVar("M", bound="Mirror")
A = TypeVar("A", bound="AsyncMirror")


class Mirrored:
    """What both kinds of mirrors share. To read from them takes no network."""

    def __init__(self, watching: Watching) -> None:
        self._watching = watching
        self._lock = threading.Lock()
        self._entries: dict[bytes, Entry] = {}
        self._revision = 0
        #: How many times something has changed, and how many of these `changed` has told.
        self._changes = self._told = 0
        self._error: NotApplied | None = None
        renew_in_children(self)

    def _renew(self) -> None:
        self._lock = threading.Lock()

    def _resume(self) -> None:
        """Resumes the updates if a fork has stopped them, or raises if that is not possible."""

    def get(self, key: Text) -> Entry | None:
        """Returns the entry of `key`; `None` if the key does not exist."""
        self._resume()
        with self._lock:
            entry = self._entries.get(to_bytes(key))
            return entry if entry and self._exists(entry) else None

    def entries(self) -> list[Entry]:
        """Returns all entries, in key order."""
        self._resume()
        with self._lock:
            return sorted(filter(self._exists, self._entries.values()), key=lambda entry: entry.key)

    @property
    def revision(self) -> int:
        """The revision of the last change in this copy."""
        self._resume()
        return self._revision

    @property
    def age(self) -> float:
        """Seconds since a server last confirmed that the copy is complete: a few, while the servers can be reached."""
        self._resume()
        return self._watching.age

    def _count(self) -> int:
        self._resume()
        with self._lock:
            return sum(map(self._exists, self._entries.values()))

    def _exists(self, entry: Entry) -> bool:
        return entry.expires_at_ms is None or entry.expires_at_ms > self._watching.time_ms

    def _apply(self, changes: Changes) -> None:
        with self._lock:
            if changes.reset:
                self._entries = {}
            for change in changes.changes:
                if change.entry:
                    self._entries[change.key] = change.entry
                else:
                    self._entries.pop(change.key, None)
            self._revision, self._error = changes.revision, None
            self._changes += 1

    def _take_news(self) -> int:
        """What `changed` returns, or raises."""
        error, self._error = self._error, None
        if error:
            raise error
        self._told = self._changes
        return self._revision

    @property
    def _has_news(self) -> bool:
        return self._error is not None or self._changes > self._told


class Mirror(Mirrored):
    """A copy of the entries under a prefix, which a thread keeps up to date until `close()` or the end of `with`.

    In a forked process, the first use waits until it has loaded the entries again.
    """

    def __init__(self, watch: Watch) -> None:
        self._watch = watch
        self._news = threading.Condition()
        super().__init__(watch)
        self._apply(next(watch))
        self._told = self._changes
        self._start_thread()

    def _start_thread(self) -> None:
        threading.Thread(target=self._follow, name="raftmap mirror", daemon=True).start()
        self._has_thread = True

    def _renew(self) -> None:
        super()._renew()
        self._news, self._has_thread, self._resuming = threading.Condition(), False, BlockingGate(1)
        # The parent's thread may have received changes that it had not applied yet.
        self._watch._start_over()

    def _resume(self) -> None:
        if self._has_thread:
            return
        run(self._resuming.enter(math.inf))
        try:
            if self._has_thread:
                return
            try:
                if entries := next(self._watch, None):
                    self._apply(entries)
            except NotApplied as error:
                self._error = error
            self._start_thread()
        finally:
            self._resuming.leave()

    def changed(self, *, timeout: float | None = None) -> int | None:
        """Waits until something has changed since the last call, and returns the revision.

        It returns `None` after `timeout` seconds, or once the mirror is closed.

        Raises:
            NotApplied: If no server responds. The mirror keeps what it has, and continues when one does.
        """
        check_seconds("timeout", timeout)
        self._resume()
        with self._news:
            self._news.wait_for(lambda: self._has_news or self._watch.has_ended, timeout)
            return self._take_news() if self._has_news else None

    def close(self) -> None:
        """Stops updating the copy."""
        self._watch.close()
        with self._news:
            self._news.notify_all()

    def _follow(self) -> None:
        while not self._watch.has_ended:
            try:
                for changes in self._watch:
                    self._apply(changes)
                    with self._news:
                        self._news.notify_all()
            except NotApplied as error:
                self._error = error
                if error.is_final:
                    self._watch.close()
            with self._news:
                self._news.notify_all()

    def __enter__(self: M) -> M:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()


class AsyncMirror(Mirrored):
    """Like `Mirror`, but a task keeps it up to date. Await `changed` and `close`; reads need no `await`.

    It belongs to its event loop. In a forked process, its use raises `RuntimeError`.
    """

    _is_inherited = False

    def __init__(self, watch: AsyncWatch, first: Changes) -> None:
        super().__init__(watch)
        self._watch = watch
        self._news = asyncio.Condition()
        self._apply(first)
        self._told = self._changes
        self._following = asyncio.ensure_future(self._follow())

    def _renew(self) -> None:
        super()._renew()
        self._is_inherited = True

    def _resume(self) -> None:
        if self._is_inherited:
            raise RuntimeError("this mirror is updated by the event loop of another process: create it after the fork")

    async def changed(self, *, timeout: float | None = None) -> int | None:
        """Waits until something has changed since the last call, and returns the revision.

        It returns `None` after `timeout` seconds, or once the mirror is closed.

        Raises:
            NotApplied: If no server responds. The mirror keeps what it has, and continues when one does.
        """
        check_seconds("timeout", timeout)
        self._resume()

        async def wait() -> None:
            async with self._news:
                await self._news.wait_for(lambda: self._has_news or self._watch.has_ended)

        with suppress(TimeoutError):
            await within(wait(), math.inf if timeout is None else now() + timeout)
        return self._take_news() if self._has_news else None

    async def close(self) -> None:
        """Stops updating the copy."""
        await self._watch.close()
        await self._following

    async def _follow(self) -> None:
        while not self._watch.has_ended:
            try:
                async for changes in self._watch:
                    self._apply(changes)
                    await self._notify()
            except NotApplied as error:
                self._error = error
                if error.is_final:
                    await self._watch.close()
            await self._notify()

    async def _notify(self) -> None:
        async with self._news:
            self._news.notify_all()

    async def __aenter__(self: A) -> A:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()
