"""Looks up the addresses of host names, in threads that nobody has to wait for.

The system's lookup cannot be interrupted, and takes many seconds if no name server responds. The threads of an event
loop would keep the program from exiting meanwhile.
"""

from __future__ import annotations

import socket
import threading
from concurrent.futures import Future

from ._clock import now
from ._forks import renew_in_children
from ._io import Address

#: Seconds for which addresses are used: whoever has looked them up may have given up a moment before.
KEPT = 1.0


class Lookups:
    """The lookups of this process, of which there is one at a time for each name."""

    def __init__(self) -> None:
        self._renew()
        renew_in_children(self)

    def _renew(self) -> None:
        self._lock = threading.Lock()
        self._latest: dict[tuple[str, int], Lookup] = {}

    def start(self, host: str, port: int) -> Future[list[Address]]:
        with self._lock:
            latest = self._latest.get((host, port))
            if latest and not latest.is_old:
                return latest.found
            latest = self._latest[host, port] = Lookup(host, port)
        # With gevent, this lets others run, which would block the whole process on a lock from before the patching.
        latest.start()
        return latest.found


class Lookup:
    def __init__(self, host: str, port: int) -> None:
        self._host, self._port = host, port
        self._ended = float("inf")
        self.found: Future[list[Address]] = Future()
        # Those who give up cannot cancel it for others.
        self.found.set_running_or_notify_cancel()

    def start(self) -> None:
        try:
            threading.Thread(target=self._run, name="raftmap lookup", daemon=True).start()
        except RuntimeError:
            self._run()

    @property
    def is_old(self) -> bool:
        return now() > self._ended + KEPT

    def _run(self) -> None:
        try:
            found = socket.getaddrinfo(self._host, self._port, type=socket.SOCK_STREAM)
        except Exception as error:
            self._ended = now()
            self.found.set_exception(error)
        else:
            self._ended = now()
            self.found.set_result(list(found))


def literal(host: str, port: int) -> list[Address]:
    """The address that `host` is, if it is no name."""
    try:
        return list(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST))
    except socket.gaierror:
        return []


LOOKUPS = Lookups()
