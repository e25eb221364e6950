"""One attempt at one server to open a scan or to count."""

import math

from .._protocol import messages
from .._protocol.messages import Envelopes
from .._protocol.retry import Failed, Run
from .._runtime.io import Io
from .cluster import Server
from .network import Network
from .pages import PacedPages, Pages
from .stream import Stream

#: How much of an unpaced scan is read before its first entry is returned. Until then, a failure only delays it.
SCAN_AHEAD_BYTES = 4 << 20
#: Seconds for which loops use `Map/Scan` at an address whose proxy does not pass `Ranges/Read`.
UNPACED_FOR = 60.0


class Scans:
    """Each method gets the `extra` seconds that the server has beyond the usual time, and raises `Failed`."""

    def __init__(self, network: Network, io: Io, attempt_timeout: float) -> None:
        self._network, self._io, self._attempt_timeout = network, io, attempt_timeout

    async def load(
        self, request: bytes, server: Server, run: Run, extra: float, ahead_bytes: float = math.inf
    ) -> Pages:
        """Reads all entries, or the first `ahead_bytes` of them."""
        pages = Pages(await self._post("Map/Scan", request, server, run.deadline, extra))
        await pages.load(ahead_bytes, run.deadline)
        return pages

    async def open(self, request: bytes, server: Server, run: Run, extra: float) -> Pages:
        """Reads the first entries."""
        if self._io.uptime() < server.unpaced_until:
            return await self.load(request, server, run, extra, SCAN_AHEAD_BYTES)
        if not (pages := await self._paced(request, server, run, extra)):
            pages = await self.load(request, server, run, extra, SCAN_AHEAD_BYTES)
            server.unpaced_until = self._io.uptime() + UNPACED_FOR
        return pages

    async def count(self, request: bytes, server: Server, run: Run, extra: float) -> int:
        """Each message renews the time of the call."""
        stream = await self._post("Ranges/Count", request, server, run.deadline, extra)
        while not (message := await stream.next(run.deadline)).get("done"):
            run.deadline = self._io.now() + run.timeout
        await stream.finish()
        return int(message.get("keys", 0))

    async def _paced(self, request: bytes, server: Server, run: Run, extra: float) -> Pages | None:
        """`None` if a proxy refuses the open request, or waits for its end."""
        await self._network.connect(server, run.deadline, extra)
        # Half of the time is left for the other call.
        until = self._io.now() + min(self._attempt_timeout * run.time_factor, (run.deadline - self._io.now()) / 2)
        stream = await self._post(
            "Ranges/Read", PacedPages.first_request(request), server, until, extra, stays_open=True
        )
        pages = PacedPages(stream)
        try:
            await pages.load(0, until)
        except Failed as failed:
            if failed.is_refused_by_proxy or stream.is_stalled:
                return None
            raise
        return pages

    async def _post(
        self, method: str, request: bytes, server: Server, deadline: float, extra: float, *, stays_open: bool = False
    ) -> Stream:
        body = Envelopes.wrap(request)
        exchange = await self._network.post(server, method, messages.STREAM, body, deadline, extra, stays_open)
        return Stream(self._network, self._io, server, exchange, len(body), extra)
