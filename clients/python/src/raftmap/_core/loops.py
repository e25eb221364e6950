"""Loops over a range of keys, which run at their reader's pace."""

import math
from collections.abc import AsyncIterator, Callable, Iterator

from .._errors import NotApplied
from .._network.pages import Pages
from .._protocol import messages
from .._protocol.calls import Message
from .._protocol.retry import Failed
from .._runtime.blocking import run
from .._runtime.clock import now
from .._types import Entry
from .core import Core, pinned
from .functions import check_not_escaping

#: Seconds between two signs of progress. Proxies end a stream that is silent for a minute.
REPORT_INTERVAL = 5.0


class Loop:
    """One pass over a range. It opens when its first page is needed."""

    def __init__(
        self, core: Callable[[], Core], request: Message, timeout: float | None = None, *, resume: bool = False
    ) -> None:
        """`core` returns the current one, or raises `ClientClosed`."""
        self._core, self._request, self._timeout, self._resumes = core, request, timeout, resume
        self.pages: Pages | None = None
        self._last_key, self._count = b"", 0
        #: When the reader is to call `report`.
        self.report_at = math.inf

    async def next(self) -> list[Entry] | None:
        """The next page; `None` after the last one."""
        if not self.pages:
            check_not_escaping(self._core, "keys" if self._request["keysOnly"] else "range")
            self._core = pinned(self._core, self._core(), only_reads=True)
            self.pages = await self._open(self._request)
        while True:
            try:
                page = await self.pages.next(self._io.now() + self._wait_max)
            except Failed as failed:
                if not self._resumes:
                    raise _interrupted(failed) from None
                if not (rest := self._rest(self.pages.revision)):
                    return None
                self.pages = await self._open(rest)
                continue
            if page:
                self._last_key, self._count = page[-1].key, self._count + len(page)
            return page

    async def report(self) -> None:
        self.report_at = now() + REPORT_INTERVAL
        if self.pages:
            self.pages.report_progress()
        # A body that never waits would keep an event loop from responding to the server's pings.
        await self._io.sleep(0.001)

    def close(self) -> None:
        if self.pages:
            self.pages.close()

    async def _open(self, request: Message) -> Pages:
        core = self._core()
        self._io, self._wait_max = core.io, core.timeout if self._timeout is None else self._timeout
        pages = await core.scan(request, self._timeout, is_paced=True)
        self.report_at = now() + REPORT_INTERVAL
        return pages

    def _rest(self, revision: int) -> Message | None:
        """The request for the entries that the reader has not seen, if there can be any."""
        rest = {**self._request, "minRevision": str(revision)}
        if limit := int(rest["limit"]):
            if limit <= self._count:
                return None
            rest["limit"] = limit - self._count
        if self._last_key and rest["reverse"]:
            rest["end"] = messages.base64(self._last_key)
        elif self._last_key:
            rest["start"] = messages.base64(self._last_key + b"\0")
        return rest


class Scanning:
    """What both kinds of scans share."""

    def __init__(self, open: Callable[[], Loop]) -> None:
        self._open = open
        self._source: Loop | Pages | None = None

    @property
    def _pages(self) -> Pages | None:
        return self._source.pages if isinstance(self._source, Loop) else self._source

    @property
    def revision(self) -> int:
        """The revision of all entries, once the first one is loaded; 0 before that."""
        return self._pages.revision if self._pages else 0

    @property
    def more(self) -> bool:
        """After the last entry: whether others remain beyond the limit."""
        return self._pages.more if self._pages else False


def _interrupted(failed: Failed) -> Exception:
    hint = "start a new one after the last key, or pass `resume=True` to continue at a later revision"
    reason, code = f"the scan was interrupted: {failed.reason}; {hint}", failed.code or "SCAN_LOST"
    return NotApplied(reason, code=code, field=failed.field, limit=failed.limit, server=failed.server, attempts=1)


def iterate[T](loop: Loop | None, read: Callable[[Entry], T]) -> Iterator[T]:
    """Without a loop, there are no entries."""
    if not loop:
        return
    try:
        while (page := run(loop.next())) is not None:
            for entry in page:
                if now() >= loop.report_at:
                    run(loop.report())
                yield read(entry)
    finally:
        loop.close()


async def iterate_async[T](loop: Loop | None, read: Callable[[Entry], T]) -> AsyncIterator[T]:
    if not loop:
        return
    try:
        while (page := await loop.next()) is not None:
            for entry in page:
                if now() >= loop.report_at:
                    await loop.report()
                yield read(entry)
    finally:
        loop.close()
