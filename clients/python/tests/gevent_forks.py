"""Programs for `test_runtimes.py` that fork while greenlets use the client. The argument names one."""

from gevent import monkey

monkey.patch_all()

# ruff: noqa: E402
import gc
import os
import sys
from collections.abc import Callable
from typing import Any

import gevent.event
from servers import PATIENCE, until

from raftmap import Client, RaftmapError


def in_worker(work: Callable[[], object]) -> None:
    """Forks a worker, and waits for its success."""
    if not (worker := os.fork()):
        work()
        os._exit(0)
    assert os.waitpid(worker, 0)[1] == 0


def mirror_after_a_fork() -> None:
    client = Client.from_environment()
    settings = client.typed("forked-settings", str, int)
    settings["limit"] = 3
    mirror, lock = settings.mirror(), client.lock("forked/held").acquire()
    follower = gevent.spawn(mirror.changed)
    greenlets = [each for each in gc.get_objects() if isinstance(each, gevent.Greenlet) and each.gr_frame]
    assert len(greenlets) >= 3
    gevent.idle()

    def work() -> None:
        # The worker is idle until the library's greenlets from the parent have ended.
        until("their end", lambda: all(each.dead for each in greenlets))
        assert follower.get(timeout=PATIENCE)
        assert (mirror["limit"], lock.is_lost) == (3, True)
        settings["limit"] = 4
        until("the change", lambda: mirror["limit"] == 4)

    in_worker(work)
    until("the change", lambda: mirror["limit"] == 4)
    lock.release()


def calls_during_a_fork() -> None:
    client = Client.from_environment()
    counts = client.typed("forked-counts", str, int)
    has_read, proceed = gevent.event.Event(), gevent.event.Event()

    def add(tx: Any) -> None:
        tx[counts]["transaction"] = tx[counts].get("transaction", 0) + 1
        has_read.set()
        proceed.wait()

    def outcome(call: Callable[..., object], *arguments: object) -> object:
        try:
            return call(*arguments)
        except RaftmapError as error:
            return error

    holder, lock = client.lock("forked/wanted").acquire(), client.lock("forked/wanted")
    watch = client.watch("forked/watched")
    next(watch)
    watcher = gevent.spawn(next, watch)
    calls = [gevent.spawn(outcome, client.transact, add), gevent.spawn(outcome, lock.acquire)]
    has_read.wait()
    # More than the client admits at once, so that some have no sequence yet.
    calls += [gevent.spawn(outcome, counts.put, f"put {number}", number) for number in range(100)]
    gevent.sleep(0)
    unfinished = [call for call in calls if not call.dead]

    def work() -> None:
        proceed.set()
        for call in unfinished:
            assert "only in the parent process" in str(call.get(timeout=PATIENCE))
        client.put("forked/watched", "1")
        assert watcher.get(timeout=PATIENCE).changes

    in_worker(work)
    proceed.set()
    holder.release()
    assert not any(isinstance(call.get(), RaftmapError) for call in calls)
    assert (counts["transaction"], len(counts)) == (1, 101)
    lock.release()


globals()[sys.argv[1]]()
