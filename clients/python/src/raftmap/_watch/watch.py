"""Watches: the entries of some keys, then every change to them."""

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import suppress
from copy import copy
from typing import Self

from .._arguments import check_integer, check_seconds
from .._closing import AsyncClosing, Closing
from .._core.core import Core
from .._errors import ClientClosed
from .._network.exchange import Interrupted
from .._network.home import Home
from .._network.poll import Poll
from .._protocol.calls import Call, Message
from .._protocol.messages import encode
from .._runtime.blocking import run
from .._runtime.clock import uptime
from .._types import Changes
from .resume import Resume

#: Seconds that a server waits for a change before it responds that there is none. If it does not respond, the watch
#: moves to another server after a further `attempt_timeout`.
WAIT = 3.0


class Watching:
    """What both kinds of watches share. No server knows of it between two calls of `_next`."""

    def __init__(self, core: Callable[[], Core], request: Message, after: int, timeout: float | None = None) -> None:
        # `core` returns the current one, or raises `ClientClosed`.
        check_integer("after", after)
        check_seconds("timeout", timeout)
        self._core, self._request, self._timeout = core, request, timeout
        self._resume, self._poll = Resume(after), Poll()
        self._confirmed = uptime()
        #: The cluster in which the position is valid. A test's fixture can redirect the client.
        self._home: Home | None = None

    @property
    def revision(self) -> int:
        """Nothing is missing up to this revision. It also rises while nothing changes."""
        return self._resume.revision

    @property
    def time_ms(self) -> int:
        """The cluster's time, as in `Changes.time_ms`. It also rises while nothing changes."""
        return self._resume.time_ms

    @property
    def age(self) -> float:
        """Seconds since a server has confirmed that nothing is missing up to `revision`."""
        return uptime() - self._confirmed

    @property
    def has_ended(self) -> bool:
        """Whether the watch or its client is closed."""
        if not self._poll.has_ended:
            try:
                self._core()
            except ClientClosed:
                return True
        return self._poll.has_ended

    def _replace(self) -> Self:
        """In a forked process: ends this watch, and returns one that begins with the entries again."""
        if self._poll.has_ended:
            return self
        # Not `end`, which takes a lock that a thread of the parent process may hold.
        self._poll.has_ended = True
        other = copy(self)
        other._resume, other._poll = Resume(0), Poll()
        return other

    async def _next(self) -> Changes | None:
        """The next changes; `None` once the watch or the client is closed."""
        while changes := await self._next_page(WAIT):
            if changes.changes or changes.reset:
                break
        return changes

    async def _next_page(self, wait: float) -> Changes | None:
        """Like `_next`, but also returns a server's confirmation that nothing has changed for `wait` seconds."""
        while not self._poll.has_ended:
            try:
                core = self._core()
            except ClientClosed:
                break
            if self._home not in (None, core.home):
                self._resume.start_over()
            self._home = core.home
            request = {**self._request, **self._resume.place(), "waitMs": int(wait * 1000)}
            call = Call("Map/WatchPage", encode(request), self._resume.take, any_server=True)
            with suppress(Interrupted):
                if changes := await core.poll(call, self._poll, wait, self._timeout):
                    self._confirmed = uptime()
                    return changes
        return None


class Watch(Watching, Iterator[Changes], Closing):
    """Iterates over batches of `Changes`, and waits for the next one without a time limit.

    After an error, and in a forked process, the next iteration continues without missing a change. `with` closes it.
    """

    def __next__(self) -> Changes:
        if changes := run(self._next()):
            return changes
        raise StopIteration

    def close(self) -> None:
        """Ends the watch and its loop, also from another thread. So does closing the client."""
        self._poll.end()


class AsyncWatch(Watching, AsyncIterator[Changes], AsyncClosing):
    """Like `Watch`, for `async for` and `async with`. Await `close`."""

    async def __anext__(self) -> Changes:
        if changes := await self._next():
            return changes
        raise StopAsyncIteration

    async def close(self) -> None:
        """Ends the watch and its loop. So does closing the client."""
        self._poll.end()
