"""The cluster's time, as a mirror estimates it between two messages. Pure: its own time is an argument.

A message has the time of the last write, not the current one. If a key is set at 0 to expire at 10, an idle cluster
still says 0 at 9. So the estimate runs on through such a message, and the key is gone at 10 even if no other follows.
"""

from typing import NamedTuple

from .._types import Changes


class MirrorClock(NamedTuple):
    #: The time in the last message, and the estimate at its arrival.
    told_ms: int = 0
    estimate_ms: float = 0
    #: In seconds of `uptime`.
    arrived_at: float = 0

    def time_ms(self, now: float) -> float:
        return self.estimate_ms + (now - self.arrived_at) * 1000

    def after(self, page: Changes, now: float, *, is_prompt: bool) -> MirrorClock:
        """A page `is_prompt` if the mirror was waiting for it, so that its changes have only just happened."""
        estimate = self.time_ms(now)
        if page.reset or (is_prompt and page.changes):
            # The cluster's time can stall or be corrected. An estimate that stayed ahead would hide renewed keys.
            estimate = page.time_ms
        elif page.time_ms > self.told_ms:
            # A write to other keys, since the last message.
            estimate = min(max(estimate, page.time_ms), page.time_ms + (now - self.arrived_at) * 1000)
        return MirrorClock(page.time_ms, estimate, now)
