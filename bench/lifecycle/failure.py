"""The error of a step, and waits that can fail."""

import time
from collections.abc import Callable


class Failure(Exception):
    """A step cannot continue. The later ones still run."""


def wait_until(what: str, is_done: Callable[[], bool], seconds_max: float = 600) -> None:
    deadline = time.monotonic() + seconds_max
    while not is_done():
        if time.monotonic() > deadline:
            raise Failure(f"waited {seconds_max:.0f} s for {what}")
        time.sleep(0.02)
