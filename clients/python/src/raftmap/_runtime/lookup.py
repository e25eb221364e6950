"""Looks up the addresses of host names, in threads that nobody has to wait for.

The system's lookup cannot be interrupted, and takes many seconds if no name server responds. The threads of an event
loop would keep the program from exiting meanwhile. An answer is kept until a newer one replaces it, so only the first
lookup of a name is waited for.
"""

import socket
import threading
from concurrent.futures import Future

from .clock import now
from .forks import renew_in_children
from .io import Address, LookupTimeout
from .threads import start_thread

#: Seconds after a lookup until the next one starts at the earliest.
REUSED_FOR = 1.0
#: Seconds for which a running lookup holds back the earlier answer. A working name server responds sooner.
REFRESH_WAIT = 0.1


class Lookups:
    """The lookups of this process, of which there is one at a time for each name."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._latest: dict[tuple[str, int], Lookup] = {}
        renew_in_children(self)

    def _renew(self) -> None:
        self._lock = threading.Lock()
        # Their threads are not in this process.
        self._latest = {key: lookup.ended() for key, lookup in self._latest.items()}

    def start(self, host: str, port: int) -> Lookup:
        with self._lock:
            latest = self._latest.get((host, port))
            if latest and not latest.is_old:
                return latest
            latest = self._latest[host, port] = Lookup(host, port, latest.known if latest else [])
        # With gevent, this lets others run, which would block the whole process on a lock from before the patching.
        latest.start()
        return latest

    def start_ahead(self, host: str, port: int) -> None:
        """Looks up a name that has no address yet. The name servers may be gone when it is needed."""
        latest = self._latest.get((host, port))
        if not (latest and latest.known) and not literal(host, port):
            self.start(host, port)


class Lookup:
    def __init__(self, host: str, port: int, known: list[Address]) -> None:
        self._host, self._port = host, port
        #: From the last lookup of the name that has succeeded.
        self.known = known
        self._error: Exception | None = None
        self._began = now()
        self._ended = float("inf")
        self.over: Future[None] = Future()
        # Those who give up cannot cancel it for others.
        self.over.set_running_or_notify_cancel()

    def start(self) -> None:
        try:
            start_thread("lookup", self._run)
        except RuntimeError:
            self._run()

    def ended(self) -> Lookup:
        """One that only passes on the known addresses to the next."""
        lookup = Lookup(self._host, self._port, self.known)
        lookup._ended = -float("inf")
        return lookup

    @property
    def is_old(self) -> bool:
        return now() > self._ended + REUSED_FOR

    def awaited_until(self, until: float) -> float:
        """How long a caller waits for `over` if it has time until `until`."""
        return min(until, self._began + REFRESH_WAIT) if self.known else until

    def addresses(self) -> list[Address]:
        """The latest addresses. Fails if the name has never had one."""
        if self.known:
            return self.known
        raise self._error or LookupTimeout

    def _run(self) -> None:
        try:
            self.known = list(socket.getaddrinfo(self._host, self._port, type=socket.SOCK_STREAM))
        except Exception as error:
            self._error = error
        self._ended = now()
        self.over.set_result(None)


def literal(host: str, port: int) -> list[Address]:
    """The address that `host` is, if it is no name."""
    try:
        return list(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST))
    except socket.gaierror:
        return []


LOOKUPS = Lookups()
