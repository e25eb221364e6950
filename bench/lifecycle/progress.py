"""Measures how long a user waits without a sign of progress."""

import itertools
import time


class Progress:
    def __init__(self) -> None:
        self._times = [time.monotonic()]
        self._signs: dict[str, object] = {}

    def restart(self) -> None:
        """Measures from now on. The signs so far are not news afterwards."""
        self._times = [time.monotonic()]

    def see(self, source: str, sign: object) -> None:
        """A sign counts if it differs from the last one of its source."""
        if self._signs.get(source) != sign:
            self._signs[source] = sign
            self._times.append(time.monotonic())

    def longest_silence(self) -> float:
        """In seconds, up to now."""
        times = [*sorted(self._times), time.monotonic()]
        return max(later - earlier for earlier, later in itertools.pairwise(times))
