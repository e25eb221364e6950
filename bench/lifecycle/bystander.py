"""A client that writes five times a second, whatever else happens."""

import itertools
import threading
import time

from .cluster import Cluster
from .failure import Failure

# Its own map, so that the large one can be counted and dropped.
MAP = "bystander"
INTERVAL_SECONDS = 0.2
RETRY_SECONDS = 0.01


class Bystander:
    def __init__(self, cluster: Cluster) -> None:
        self.longest_wait = 0.0
        self._cluster = cluster
        self._acknowledged: list[str] = []
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._write)
        self._thread.start()

    def _write(self) -> None:
        apis = itertools.cycle([self._cluster.api(server) for server in self._cluster.servers])
        api = next(apis)
        while not self._stopped.is_set():
            began, key = time.monotonic(), str(time.time_ns())
            while not self._stopped.is_set():
                try:
                    api.put(MAP, key, key)
                    self._acknowledged.append(key)
                    break
                except Failure:
                    api = next(apis)
                    time.sleep(RETRY_SECONDS)
            waited = time.monotonic() - began
            self.longest_wait = max(self.longest_wait, waited)
            self._stopped.wait(INTERVAL_SECONDS - waited)

    def stop(self) -> None:
        self._stopped.set()
        self._thread.join()

    def lost_writes(self) -> int:
        entries = self._cluster.api(self._cluster.servers[0]).get(MAP, self._acknowledged)
        return sum(key not in entries or entries[key].value != key.encode() for key in self._acknowledged)
