"""What the large map must contain."""

import random

from .api import Entry
from .cluster import Cluster
from .failure import Failure

KEY_BYTES = 16
SAMPLES = 1000
RANGE_KEYS = 100_000


def key(number: int) -> str:
    """A key of `raftmap bench`."""
    return f"rbench/{number:09}"


class Contents:
    """`raftmap bench` writes random values, so a sample of them is read, and must not change without a write."""

    def __init__(self, cluster: Cluster, keys: int, value_bytes: int) -> None:
        self.keys, self.value_bytes, self._cluster = keys, value_bytes, cluster
        self._sampled = [key(number) for number in {0, keys - 1, *random.choices(range(keys), k=SAMPLES)}]
        self.sample: dict[str, Entry] = {}
        # Whether clients have written since the sample was read.
        self.was_written = False

    @property
    def gb(self) -> float:
        return self.keys * (KEY_BYTES + self.value_bytes) / 1e9

    def check_values(self) -> None:
        """Reads the sample from each server."""
        for server in self._cluster.servers:
            found = self._cluster.api(server).get("", self._sampled)
            wrong = [key for key in self._sampled if not self._is_right(key, found.get(key))]
            self.sample, self.was_written = found, False
            if wrong:
                raise Failure(f"server {server.id} has {len(wrong)} sampled keys missing or wrong, such as {wrong[0]}")

    def _is_right(self, key: str, found: Entry | None) -> bool:
        if found is None or len(found.value) != self.value_bytes:
            return False
        earlier = self.sample.get(key, found)
        return found.value == earlier.value or (self.was_written and found.revision > earlier.revision)

    def check_count(self) -> None:
        """Counts all keys, which reads the whole map."""
        self._expect_count("", "", self.keys)

    def check_range(self) -> None:
        """Counts a random range, after a step that has left the files as they were."""
        keys = min(RANGE_KEYS, self.keys - 1)
        first = random.randrange(self.keys - keys)
        self._expect_count(key(first), key(first + keys), keys)

    def check_empty(self) -> None:
        self._expect_count("", "", 0)
        for server in self._cluster.servers:
            if left := self._cluster.api(server).get("", self._sampled):
                raise Failure(f"server {server.id} still has {len(left)} sampled keys")

    def _expect_count(self, start: str, end: str, expected: int) -> None:
        # The steps put the server that they have restarted or added last.
        server = self._cluster.servers[-1]
        if (found := self._cluster.api(server).count(start, end)) != expected:
            raise Failure(f"server {server.id} counts {found} keys from {start!r} to {end!r}, not {expected}")
