"""Mirrors: an up-to-date copy of some entries in the program's memory."""

import asyncio
import logging
import math
import threading
from contextlib import suppress
from copy import copy
from itertools import chain
from typing import Self

from .._arguments import check_seconds
from .._closing import AsyncClosing, Closing
from .._errors import ClientClosed, NotApplied
from .._protocol.calls import CLUSTER_TIME, Text
from .._protocol.retry import is_of_other_cluster
from .._runtime.blocking import BlockingGate, BlockingIo, run
from .._runtime.clock import now, uptime
from .._runtime.event_loop import AsyncioIo, within
from .._runtime.forks import renew_in_children
from .._runtime.io import Io
from .._runtime.threads import start_thread
from .._types import Changes, Entry, to_bytes
from .mirror_clock import MirrorClock
from .watch import WAIT, AsyncWatch, Watch, Watching

#: Seconds until a mirror tries again after an error. A refusal returns at once.
RETRY_PAUSE = 0.5
#: A message counts as prompt if it arrives at most so many seconds after the end of the watch's wait.
PROMPT_MARGIN = 1.0
#: Seconds to ask for the cluster's time.
TIME_TIMEOUT = 1.0

_log = logging.getLogger("raftmap")


class Mirrored:
    """What both kinds of mirrors share. To read from them takes no network."""

    def __init__(self, watching: Watching, io: Io) -> None:
        self._watching, self._io = watching, io
        self._lock, self._closed = threading.Lock(), io.flag()
        self._entries: dict[bytes, Entry] = {}
        self._revision = 0
        self._clock = MirrorClock()
        #: Whether the clock may be behind, because the last messages may have told of old writes.
        self._needs_time = False
        #: How many times something has changed, and how many of these `changed` has told.
        self._changes = self._told = 0
        #: What `changed` raises next, and what reads raise until the copy is current again.
        self._error: NotApplied | None = None
        self._refusal: NotApplied | None = None
        self._is_failing = False
        renew_in_children(self)

    def _renew(self) -> None:
        self._lock, self._closed = threading.Lock(), self._io.flag()

    def _resume(self) -> None:
        """Resumes the updates if a fork has stopped them, or raises if that is not possible."""

    async def _notify(self) -> None:
        """Wakes the callers of `changed`."""
        raise NotImplementedError

    def get(self, key: Text) -> Entry | None:
        """Returns the entry of `key`; `None` if the key does not exist."""
        self._check_readable()
        with self._lock:
            entry = self._entries.get(to_bytes(key))
            return entry if entry and (entry.expires_at_ms is None or entry.expires_at_ms > self._time_ms()) else None

    def entries(self) -> list[Entry]:
        """Returns all entries, in key order."""
        return sorted(self._unexpired(), key=lambda entry: entry.key)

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

    def _unexpired(self) -> list[Entry]:
        self._check_readable()
        with self._lock:
            time_ms, entries = self._time_ms(), self._entries.values()
            return [entry for entry in entries if entry.expires_at_ms is None or entry.expires_at_ms > time_ms]

    def _time_ms(self) -> float:
        return self._clock.time_ms(uptime())

    def _check_readable(self) -> None:
        self._resume()
        if refusal := self._refusal:
            # The same object would collect the tracebacks of all reads.
            raise copy(refusal)

    async def _load(self) -> None:
        if not await self._advance(self._watching):
            raise ClientClosed
        self._told = self._changes

    async def _follow(self, watching: Watching) -> None:
        """With gevent, this survives a fork. It must then leave the copy to the watch that has replaced its own."""
        while not watching.has_ended:
            if not await self._try_advance(watching):
                await self._closed.wait(RETRY_PAUSE)

    async def _try_advance(self, watching: Watching) -> bool:
        """Keeps any error for the program, and returns whether there was none."""
        try:
            await self._advance(watching)
        except Exception as error:
            if watching is self._watching:
                self._fail(error if isinstance(error, NotApplied) else NotApplied(repr(error), is_final=True))
        if self._has_news:
            await self._notify()
        return not self._is_failing

    async def _advance(self, watching: Watching) -> bool:
        """Takes in the next message. Returns `False` if the mirror is closed instead."""
        # After an error, reads may be waiting for the confirmation that nothing has changed.
        if not (page := await watching._next_page(0 if self._is_failing else WAIT)):
            return False
        arrived_at = uptime()
        is_prompt = not (page.reset or self._is_failing) and arrived_at - self._clock.arrived_at < WAIT + PROMPT_MARGIN
        clock = self._clock.after(page, arrived_at, is_prompt=is_prompt)
        self._needs_time |= not is_prompt
        if self._needs_time:
            clock = await self._synchronized(clock, page)
        if watching is self._watching:
            self._apply(page, clock)
        return True

    def _apply(self, page: Changes, clock: MirrorClock) -> None:
        with self._lock:
            if page.reset:
                self._entries = {}
            for change in page.changes:
                if change.entry:
                    self._entries[change.key] = change.entry
                else:
                    self._entries.pop(change.key, None)
            self._clock, self._refusal, self._is_failing = clock, None, False
            if page.reset or page.changes:
                self._revision, self._error = page.revision, None
                self._changes += 1

    async def _synchronized(self, clock: MirrorClock, page: Changes) -> MirrorClock:
        """Asks for the cluster's time if any entry expires. After a failure, it asks at the next message."""
        self._needs_time = False
        entries = chain(self._entries.values(), (change.entry for change in page.changes))
        if not any(entry and entry.expires_at_ms for entry in entries):
            return clock
        try:
            time_ms = await self._watching._core().call_at_once(CLUSTER_TIME, TIME_TIMEOUT)
        except (NotApplied, ClientClosed) as error:
            self._needs_time = isinstance(error, NotApplied) and not error.is_final
            return clock
        return MirrorClock(page.time_ms, time_ms, uptime())

    def _fail(self, error: NotApplied) -> None:
        if not self._is_failing:
            _log.warning("a mirror is not being updated, and keeps trying: %s", error)
        if error.is_final or error.code in ("UNAUTHENTICATED", "DENIED") or is_of_other_cluster(error):
            self._refusal = error
        self._error, self._is_failing = error, True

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


class Mirror(Mirrored, Closing):
    """A copy of the entries under a prefix, which a thread keeps up to date until `close()` or the end of `with`.

    It never returns an expired entry, and it continues after any error. While no server responds, reads return the
    copy, and `age` grows. While the servers refuse the client or belong to another cluster, reads raise `NotApplied`.

    In a forked process, the first use waits until it has loaded the entries again.
    """

    def __init__(self, watch: Watch) -> None:
        self._news = threading.Condition()
        self._has_thread = True
        super().__init__(watch, BlockingIo())
        run(self._load())
        self._start_thread()

    def _start_thread(self) -> None:
        watching, news = self._watching, self._news

        def follow() -> None:
            run(self._follow(watching))
            with news:
                news.notify_all()

        start_thread("mirror", follow, self.close)
        self._has_thread = True

    def _renew(self) -> None:
        super()._renew()
        self._news, self._has_thread, self._resuming = threading.Condition(), False, BlockingGate(1)
        # The parent's thread may have received changes that it had not applied yet.
        self._watching = self._watching._replace()

    def _resume(self) -> None:
        if self._has_thread:
            return
        run(self._resuming.enter(math.inf))
        try:
            if self._has_thread:
                return
            run(self._try_advance(self._watching))
            self._start_thread()
        finally:
            self._resuming.leave()

    def changed(self, *, timeout: float | None = None) -> int | None:
        """Waits until something has changed since the last call, and returns the revision.

        It returns `None` after `timeout` seconds, or once the mirror is closed.

        Raises:
            NotApplied: If no server responds, or the servers refuse the mirror. It keeps trying.
        """
        check_seconds("timeout", timeout)
        self._resume()
        news, watching, began = self._news, self._watching, now()
        with news:
            news.wait_for(lambda: self._has_news or watching.has_ended, timeout)
            if watching is self._watching:
                return self._take_news() if self._has_news else None
        # With gevent, this call has survived a fork.
        return self.changed(timeout=None if timeout is None else max(0.0, began + timeout - now()))

    def close(self) -> None:
        """Stops updating the copy."""
        self._watching._poll.end()
        self._closed.set()
        run(self._notify())

    async def _notify(self) -> None:
        with self._news:
            self._news.notify_all()


class AsyncMirror(Mirrored, AsyncClosing):
    """Like `Mirror`, but a task keeps it up to date. Await `changed` and `close`; reads need no `await`.

    It belongs to its event loop. In a forked process, or once that loop has ended, its use raises `RuntimeError`.
    """

    _is_inherited = False

    def __init__(self, watch: AsyncWatch) -> None:
        super().__init__(watch, AsyncioIo())
        self._watch = watch
        self._news = asyncio.Condition()

    async def _start(self) -> Self:
        await self._load()

        async def follow() -> None:
            await self._follow(self._watch)
            await self._notify()

        self._following = asyncio.ensure_future(follow())
        return self

    def _renew(self) -> None:
        super()._renew()
        self._is_inherited = True

    def _resume(self) -> None:
        if self._is_inherited:
            raise RuntimeError("this mirror is updated by the event loop of another process: create it after the fork")
        task = self._following
        is_stopped = task.cancelled() if task.done() else task.get_loop().is_closed()
        if is_stopped and not self._watch._poll.has_ended:
            raise RuntimeError(
                "the task that updated this mirror has ended: create it in an event loop that keeps running"
            )

    async def changed(self, *, timeout: float | None = None) -> int | None:
        """Waits until something has changed since the last call, and returns the revision.

        It returns `None` after `timeout` seconds, or once the mirror is closed.

        Raises:
            NotApplied: If no server responds, or the servers refuse the mirror. It keeps trying.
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
        if not (self._following.done() or self._following.get_loop().is_closed()):
            self._closed.set()
            await self._following

    async def _notify(self) -> None:
        async with self._news:
            self._news.notify_all()
