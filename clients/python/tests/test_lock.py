"""Waiting transactions, locks and elections, at real servers."""

import asyncio
import math
import multiprocessing
import os
import signal
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from typing import Any

import pytest
from mock_server import MockServer
from servers import PATIENCE, Servers, until

from raftmap import AsyncClient, Client, NotApplied, NotFree, absent, get, has_value, present, put
from raftmap._core import core

type Start = Callable[..., Servers]


def test_waiting_transactions_are_woken_at_once(client: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """Two players pass a ball, and each waits for the other. If a server woke one only at the end of a wait, that would
    take longer than all of the game."""
    monkeypatch.setattr(core, "WAIT_AT_ONCE", PATIENCE - 5)

    def play(own: str, other: str) -> int:
        return sum(
            client.transact([has_value("ball", own)], [put("ball", other)], wait=PATIENCE).succeeded for _ in range(20)
        )

    began = time.monotonic()
    with ThreadPoolExecutor(2) as players:
        games = [players.submit(play, "a", "b"), players.submit(play, "b", "a")]
        client.put("ball", "a")
        assert [game.result() for game in games] == [20, 20]
    assert time.monotonic() - began < PATIENCE / 2


def test_a_transaction_that_waited_in_vain_says_so(client: Any) -> None:
    began = time.monotonic()
    waited = client.transact([present("a")], [put("b", "1")], wait=0.3)
    assert time.monotonic() - began >= 0.3
    assert (waited.succeeded, waited.results, client.get("b")) == (False, [], None)
    assert client.transact([absent("a")], [put("a", "1")], wait=PATIENCE).succeeded
    with pytest.raises(ValueError, match="no other branch"):
        client.transact([present("a")], [], [get("a")], wait=1)
    for wrong in (-1, float("nan")):
        with pytest.raises(ValueError, match="0 seconds or more"):
            client.transact([present("a")], [], wait=wrong)


def test_a_waiting_transaction_ends_with_the_client(
    servers: Servers, kind: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(core, "WAIT_AT_ONCE", 0.5)
    with kind(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client, ThreadPoolExecutor(1) as threads:
        waiting = threads.submit(client.transact, [present("never")], [], wait=float("inf"))
        client.get("never")
        client.close()
        with pytest.raises(RuntimeError, match="closed"):
            waiting.result(PATIENCE)


def test_one_at_a_time_has_a_lock(servers: Servers, kind: Any) -> None:
    """All increment a number that they read before: without exclusion, increments would be lost."""
    tokens: list[int] = []

    def count(client: Any) -> None:
        for _ in range(5):
            with client.lock("lock/count", wait=PATIENCE) as lock:
                tokens.append(lock.token)
                entry = client.get("count")
                client.put("count", str(int(entry.value_text) + 1 if entry else 1))

    with (
        kind(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as one,
        kind(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as other,
        ThreadPoolExecutor(6) as threads,
    ):
        for counting in [threads.submit(count, client) for client in (one, other) * 3]:
            counting.result()
        assert one.pop("count").value_text == "30"
        assert tokens == sorted(set(tokens))
        assert one.get("lock/count") is None


def test_a_lock_that_is_held_is_not_free(client: Any) -> None:
    with client.lock("lock", value="ann") as lock:
        assert (client.get("lock").value_text, client.get("lock").revision) == ("ann", lock.token)
        for wait in (0, 0.1):
            with pytest.raises(NotFree, match=f"'lock' was not free within {wait} s"):
                client.lock("lock", wait=wait).acquire()
        with pytest.raises(RuntimeError, match="in use"):
            lock.acquire()
        assert lock.transact([put("a", "1")]).succeeded
        assert not lock.is_lost
    assert client.get("lock") is None
    assert lock.transact([put("a", "2")]).succeeded is False
    assert client.get("a").value_text == "1"
    # It can be used again.
    first = lock.token
    assert lock.acquire().token > first
    lock.release()
    lock.release()
    with pytest.raises(RuntimeError, match="not been acquired"):
        print(client.lock("lock").token)
    with pytest.raises(ValueError, match="0 seconds or more"):
        client.lock("lock", wait=-1)


def test_a_lock_is_renewed_and_handed_over(client: Any) -> None:
    """Also to somebody who has waited for longer than the lock would have lived."""
    ttl = 6
    holder = client.lead("office", "ann", ttl=ttl).acquire()
    with ThreadPoolExecutor(1) as threads:
        waiting = threads.submit(client.lead("office", "bob", ttl=ttl, wait=PATIENCE).acquire)
        first = client.get("office").expires_at_ms
        until("renewals", lambda: client.get("office").expires_at_ms > first + 1000 * ttl)
        assert not waiting.done()
        assert holder.lost.wait(0) is False
        holder.release()
        assert holder.lost.wait() is False
        heir = waiting.result(PATIENCE)
    assert client.get("office").value_text == "bob"
    assert heir.token > holder.token
    # It is renewed, too.
    first = client.get("office").expires_at_ms
    until("a renewal", lambda: client.get("office").expires_at_ms > first)
    assert not heir.is_lost
    heir.release()


def test_a_lock_that_somebody_took_away_is_lost(client: Any) -> None:
    with client.lock("lock", ttl=3) as lock:
        client.put("lock", "stolen")
        assert lock.lost.wait(PATIENCE)
        assert lock.is_lost
        assert lock.lost.is_set()
        assert lock.transact([put("a", "1")]).succeeded is False
        assert client.get("a") is None
    assert client.get("lock").value_text == "stolen"


@pytest.mark.parametrize("is_known", [False, True], ids=["the release finds it", "the client knows"])
def test_a_loss_that_the_program_has_not_seen_fails_the_block(client: Any, is_known: bool) -> None:
    def work(error: Exception | None = None) -> None:
        with client.lock("lock", ttl=600) as lock:
            assert not any([lock.is_lost, lock.lost.is_set(), lock.lost.wait(0)])
            client.delete("lock")
            if is_known:
                lock.transact([put("a", "1")])
            if error:
                raise error

    with pytest.raises(NotApplied, match="the lock 'lock' is lost"):
        work()
    with pytest.raises(KeyError):
        work(KeyError())


@pytest.mark.parametrize(
    "look", [lambda lock: lock.is_lost, lambda lock: lock.lost.is_set(), lambda lock: lock.lost.wait(0), None]
)
def test_a_release_reports_only_a_loss_that_the_program_has_not_seen(client: Any, suspend: Any, look: Any) -> None:
    lock = client.lock("lock", ttl=3600).acquire()
    client.put("lock", "next")
    suspend(3600)
    with nullcontext() if look and look(lock) else pytest.raises(NotApplied, match="is lost"):
        lock.release()
    lock.release()
    assert client.get("lock").value_text == "next"


def test_a_lock_that_was_held_to_the_end_does_not_raise(client: Any, suspend: Any) -> None:
    """Its renewals are overdue, but the release finds its token."""
    with client.lock("lock", ttl=3600):
        suspend(3000)
    assert client.get("lock") is None


def test_a_lock_that_expires_during_its_release_does_not_raise(kind: Any, suspend: Any) -> None:
    def respond(request: Any) -> Any:
        if "delete" not in request["then"][0]:
            return {"revision": "5", "succeeded": True, "results": [{}]}
        suspend(3600)
        return {"revision": "6"}

    with MockServer(Txn=respond) as server, kind(server.address, timeout=math.inf) as client:
        client.lock("lock", ttl=3600).acquire().release()


def test_a_lock_is_lost_while_no_server_responds(start: Start, kind: Any) -> None:
    servers = start()
    with kind(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
        lock = client.lock("lock", ttl=6).acquire()
        for id in (1, 2, 3):
            servers.signal(id, signal.SIGSTOP)
        assert lock.lost.wait(PATIENCE)
        assert lock.is_lost
        for id in (1, 2, 3):
            servers.signal(id, signal.SIGCONT)
        # It stays lost, although nobody else has had it.
        assert lock.is_lost
        with client.lock("lock", wait=PATIENCE) as next:
            assert next.token > lock.token
            lock.release()
            assert client.get("lock").revision == next.token


@pytest.fixture
def suspend(monkeypatch: pytest.MonkeyPatch) -> Callable[[float], None]:
    """Suspends the machine for so many seconds, as this process sees it."""
    clock = time.clock_gettime
    return lambda seconds: monkeypatch.setattr(time, "clock_gettime", lambda which: clock(which) + seconds)


def test_a_lock_whose_time_is_over_is_lost_when_the_machine_wakes_up(client: Any, suspend: Any) -> None:
    lock = client.lead("lock", "ann", ttl=3600).acquire()
    before = client.get("lock").expires_at_ms
    with ThreadPoolExecutor(1) as threads:
        losing = threads.submit(lock.lost.wait)
        suspend(3600)
        assert lock.is_lost
        assert lock.lost.is_set()
        assert losing.result(PATIENCE)
    assert client.get("lock").expires_at_ms == before, "it was renewed as if it were held"
    lock.release()


def test_what_waits_for_others_notices_a_suspension(client: Any, suspend: Any) -> None:
    with client.lock("lock", ttl=7200), ThreadPoolExecutor(2) as threads:
        locking = threads.submit(client.lock("lock", wait=3600).acquire)
        waiting = threads.submit(client.transact, [present("never")], [], wait=3600)
        time.sleep(0.2)
        suspend(3700)
        assert waiting.result(PATIENCE).succeeded is False
        with pytest.raises(NotFree):
            locking.result(PATIENCE)


def test_a_lock_whose_acquisition_was_cancelled_is_free(servers: Servers) -> None:
    async def main() -> None:
        async with AsyncClient(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
            for steps in range(60):
                taking = asyncio.ensure_future(client.lock("lock/cancelled", ttl=3600).acquire())
                for _ in range(steps):
                    await asyncio.sleep(0)
                taking.cancel()
                await asyncio.gather(taking, return_exceptions=True)
                if not taking.cancelled():
                    await taking.result().release()
            async with client.lock("lock/cancelled", wait=PATIENCE):
                pass

    asyncio.run(main())


# Python warns of what this test is about.
@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_process_does_not_hold_the_locks_of_its_parent(servers: Servers) -> None:
    with Client(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
        context = multiprocessing.get_context("fork")
        results = context.Queue()
        lock = client.lock("lock/forked")

        def work() -> None:
            try:
                told = [lock.is_lost, lock.lost.wait(), lock.transact([put("forked", "1")]).succeeded]
                lock.release()
                results.put([*told, client.get("lock/forked").revision])
                with lock:
                    results.put(lock.token)
            except Exception as error:
                results.put(repr(error))

        with lock:
            process = context.Process(target=work)
            process.start()
            assert results.get(timeout=PATIENCE) == [True, True, False, lock.token]
            assert not lock.is_lost
            assert lock.transact([put("forked", "2")]).succeeded
        # The child waits for it like anybody else.
        assert results.get(timeout=PATIENCE) > lock.token
        process.join(PATIENCE)


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_process_does_not_renew_the_locks_of_its_parent(servers: Servers) -> None:
    reader, writer = os.pipe()
    holder = os.fork()
    if holder == 0:
        try:
            client = Client(servers.endpoints, certs=servers.certs, timeout=PATIENCE)
            client.lock("lock/orphan", ttl=6).acquire()
            if os.fork() == 0:
                # It lives for as long as the test.
                os.close(writer)
                os.read(reader, 1)
            else:
                signal.pause()
        finally:
            os._exit(0)
    with Client(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
        until("the lock to be held", lambda: client.get("lock/orphan"))
        first = client.get("lock/orphan").expires_at_ms
        until("a renewal", lambda: client.get("lock/orphan").expires_at_ms > first)
        os.kill(holder, signal.SIGKILL)
        os.waitpid(holder, 0)
        with client.lock("lock/orphan", wait=PATIENCE):
            pass
    os.close(reader)
    os.close(writer)
