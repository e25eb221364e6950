"""A scan that runs at one server.

All its pages are from one revision. In a paced scan, the reader asks for each page, and the pages grow: 4 KiB, 32 KiB,
256 KiB, and then 1 MiB each. So a loop that ends after one entry costs about as much as a get.
"""

from collections import deque

from .._protocol import messages
from .._protocol.retry import Failed
from .._types import Entry
from .stream import Stream

#: The first page costs what a get does. Each further one is so many times larger, up to the maximum.
PAGE_BYTES_FIRST, PAGE_GROWTH, PAGE_BYTES_MAX = 4 << 10, 8, 1 << 20


class Pages:
    """The pages of `Map/Scan`, all at one revision. The server sends them as fast as it can."""

    def __init__(self, stream: Stream) -> None:
        self._stream = stream
        self._pages: deque[list[Entry]] = deque()
        self._is_done = False
        self.revision = 0
        #: After the last page: whether entries remain beyond the limit.
        self.more = False

    async def load(self, ahead_bytes: float, deadline: float) -> None:
        """Reads the first page, and then until there are so many bytes."""
        await self._read(deadline)
        while not self._is_done and self._stream.received < ahead_bytes:
            await self._read(deadline)

    async def next(self, deadline: float) -> list[Entry] | None:
        """The next page, which can be empty; `None` after the last one. Raises `Failed`."""
        if not (self._pages or self._is_done):
            await self._read(deadline)
        return self._pages.popleft() if self._pages else None

    def report_progress(self) -> None:
        """Tells the server that the reader is still at work."""

    def close(self) -> None:
        self._stream.close()

    async def _read(self, deadline: float) -> None:
        message = await self._stream.next(deadline)
        try:
            self.revision = int(message.get("revision", self.revision))
            self._pages.append([entry for part in message.get("entries", []) if (entry := messages.entry(part))])
        except AttributeError, LookupError, TypeError, ValueError:
            self.close()
            raise Failed.mismatch(self._stream.server.name) from None
        if message.get("done"):
            self._is_done, self.more = True, message.get("more", False)
            await self._stream.finish()


class PacedPages(Pages):
    """The pages of `Ranges/Read`. The server sends one response for each request."""

    def __init__(self, stream: Stream) -> None:
        super().__init__(stream)
        self._page_bytes = PAGE_BYTES_FIRST
        #: For each request without a response: whether it asks for a page.
        self._asked = deque([True])

    @staticmethod
    def first_request(scan: bytes) -> bytes:
        return b'{"scan":%s,"pageBytes":%d}' % (scan, PAGE_BYTES_FIRST)

    def report_progress(self) -> None:
        if not self._is_done:
            self._asked.append(False)
            self._stream.send(b"{}")

    async def _read(self, deadline: float) -> None:
        if not any(self._asked):
            self._ask()
        await super()._read(deadline)
        was_page = self._asked.popleft()
        # A reader that wants a second page probably wants all, so the next one arrives while it works.
        if was_page and self._page_bytes > PAGE_BYTES_FIRST and not self._is_done:
            self._ask()

    def _ask(self) -> None:
        self._page_bytes = min(PAGE_GROWTH * self._page_bytes, PAGE_BYTES_MAX)
        self._asked.append(True)
        self._stream.send(b'{"pageBytes":%d}' % self._page_bytes)
