"""The two clocks. Neither uses `time.monotonic`, which tests of applications replace to freeze the time.

`uptime` is for all that ages while the machine is suspended: leases, idle connections, what is known of the servers.
`now` leaves out a suspension, as timers do. The timeouts of calls go by it: a call that was interrupted by a suspension
still has the rest of its time.
"""

import time
from collections.abc import Callable
from functools import partial

#: Seconds until a lock that is held notices that the machine was suspended.
NOTICED_WITHIN = 0.1
#: Seconds that a server has after a suspension to send what it owes. It has probably closed the connection meanwhile.
AWAKE_TIMEOUT = 1.0


def _first_of(*names: str) -> int | None:
    return next((getattr(time, name) for name in names if hasattr(time, name)), None)


# `CLOCK_MONOTONIC` stops during a suspension on Linux, but not on macOS. Windows has none of these.
_AWAKE, _SINCE_BOOT = _first_of("CLOCK_UPTIME_RAW", "CLOCK_MONOTONIC"), _first_of("CLOCK_BOOTTIME", "CLOCK_MONOTONIC")

# freezegun replaces the attributes of modules, but does not look into a partial.
now: Callable[[], float] = partial(time.monotonic) if _AWAKE is None else partial(time.clock_gettime, _AWAKE)


def uptime() -> float:
    """Seconds since the machine was started."""
    return now() if _SINCE_BOOT is None else time.clock_gettime(_SINCE_BOOT)
