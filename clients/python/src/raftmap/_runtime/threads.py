"""The library's threads, none of which keeps a program from exiting."""

import threading
from collections.abc import Callable
from contextlib import suppress
from functools import cache

#: How to stop the running threads that are no daemons.
_stops: dict[threading.Thread, Callable[[], object]] = {}


class _Thread(threading.Thread):
    def _delete(self) -> None:
        # With gevent, a thread survives a fork. `threading` forgets it there, and would print an error at its end.
        with suppress(KeyError):
            super()._delete()  # type: ignore[misc]


def start_thread(name: str, work: Callable[[], object], stop: Callable[[], object] | None = None) -> None:
    """Runs `work` in the background. Raises `RuntimeError` if there can be no thread.

    `stop` makes it end soon. Work that does so anyway needs none.
    """

    def run() -> None:
        try:
            work()
        finally:
            _stops.pop(thread, None)

    thread = _Thread(target=run, name=f"raftmap {name}")
    try:
        thread.daemon = True
    except RuntimeError:
        # A subinterpreter allows no daemons, and waits for all threads when it exits.
        if stop:
            _stop_at_exit()
            _stops[thread] = stop
    thread.start()


@cache
def _stop_at_exit() -> None:
    def stop_all() -> None:
        for stop in reversed(_stops.copy().values()):
            stop()

    # The functions of `atexit` run only after that wait. `concurrent.futures` stops its threads in the same way.
    threading._register_atexit(stop_all)  # type: ignore[attr-defined]
