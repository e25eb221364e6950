"""What the client decides, against servers in memory. No time passes here."""

import math
from binascii import a2b_base64
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from fakes import EARLY, LOST, SILENT, SLOW, FakeIo, FakeServer, OpenGate, Response, core, failure, members

from raftmap import Changes, NotApplied, OutcomeUnknown, Watch, absent, put
from raftmap._core.core import Core
from raftmap._core.session import Session
from raftmap._lock.lease import Lease
from raftmap._lock.locking import Locking
from raftmap._network.connection import IDLE_MAX
from raftmap._protocol import calls, messages
from raftmap._runtime.blocking import run

PUT = calls.put_many([("a", "1")], None)
GET = calls.get("a", False, 0)
WRITTEN = {"revision": "5"}
NOTHING: Any = {"results": [{}]}


def in_order(*responses: Response) -> Callable[[Any], Response]:
    """Responds with one after the other."""
    rest: Iterator[Response] = iter(responses)
    return lambda _: next(rest)


def sequences(server: FakeServer) -> list[tuple[str, str]]:
    return [(put["session"]["sessionId"], put["session"]["sequence"]) for put in server.requests_of("Put")]


def test_a_write_whose_response_is_lost_is_repeated_with_the_same_tag() -> None:
    server = FakeServer(Put=in_order(LOST, SILENT, failure("LEADERSHIP_LOST", applied=None), WRITTEN, WRITTEN))
    client = core(FakeIo({"a:1": server}), "a:1", timeout=60)
    assert run(client.call(PUT, None)) == 5
    assert run(client.call(PUT, None)) == 5
    assert sequences(server) == [("7", "1")] * 4 + [("7", "2")]
    assert [put["session"]["acknowledgedBelow"] for put in server.requests_of("Put")] == ["1"] * 4 + ["2"]


def of_version(version: str) -> FakeServer:
    return FakeServer(Members={"members": [{"id": "1"}, {"id": "2", "version": version}]}, Put=WRITTEN)


@pytest.mark.parametrize("version", ["0.1.0", "0.4.0"])
def test_a_server_before_0_5_gets_no_request(version: str) -> None:
    old = of_version(version)
    with pytest.raises(NotApplied, match=f"runs raftmap {version}: upgrade it to 0.5.0 or later") as error:
        run(core(FakeIo({"a:1": old}), "a:1").call(PUT, None))
    assert (error.value.code, error.value.server, error.value.is_final) == ("UNSUPPORTED", "a:1", True)
    assert {name for name, _ in old.requests} == {"Members"}


@pytest.mark.parametrize("version", ["0.5.0", "0.10.0", "1.0.0-rc.1"])
def test_a_call_passes_from_an_old_server_to_a_newer_one(version: str) -> None:
    old = of_version("0.4.0")
    client = core(FakeIo({"a:1": old, "b:1": of_version(version)}), "a:1,b:1")
    client._cluster._current = client._cluster.servers()[0]
    assert run(client.call(PUT, None)) == 5
    assert {name for name, _ in old.requests} == {"Members"}


def test_a_new_session_takes_a_write_that_was_not_applied() -> None:
    sessions = in_order({"sessionId": "7", "maxInFlight": 9}, {"sessionId": "8", "maxInFlight": 9})
    server = FakeServer(Put=in_order(failure("SESSION_UNKNOWN", applied=None), WRITTEN), OpenSession=sessions)
    assert run(core(FakeIo({"a:1": server}), "a:1").call(PUT, None)) == 5
    assert sequences(server) == [("7", "1"), ("8", "1")]


def test_a_new_session_never_takes_a_write_whose_outcome_is_unknown() -> None:
    sessions = in_order({"sessionId": "7", "maxInFlight": 9}, {"sessionId": "8", "maxInFlight": 9})
    server = FakeServer(Put=in_order(LOST, failure("SESSION_UNKNOWN"), WRITTEN), OpenSession=sessions)
    client = core(FakeIo({"a:1": server}), "a:1")
    with pytest.raises(OutcomeUnknown) as unknown:
        run(client.call(PUT, None))
    assert (unknown.value.code, unknown.value.attempts) == ("SESSION_UNKNOWN", 2)
    assert sequences(server) == [("7", "1")] * 2
    # The next write is in another one.
    assert run(client.call(PUT, None)) == 5
    assert sequences(server)[2:] == [("8", "1")]


def test_a_full_session_is_followed_by_another_one() -> None:
    sessions = in_order({"sessionId": "7", "maxInFlight": 2}, {"sessionId": "8", "maxInFlight": 2})
    server = FakeServer(Put=WRITTEN, OpenSession=sessions)
    client = core(FakeIo({"a:1": server}), "a:1")
    run(client.call(PUT, None))
    slow = client._sessions.current
    assert isinstance(slow, Session)
    assert slow.begin() == 2
    run(client.call(PUT, None))
    run(client.call(PUT, None))
    assert sequences(server) == [("7", "1"), ("7", "3"), ("8", "1")]


@pytest.mark.parametrize(
    ("responses", "error"),
    [
        ([failure("NO_QUORUM")], NotApplied),
        ([LOST, failure("NO_QUORUM")], OutcomeUnknown),
        ([failure("NO_QUORUM"), SILENT], OutcomeUnknown),
        ([failure("DEADLINE", applied=None)], OutcomeUnknown),
    ],
)
def test_a_write_is_not_applied_only_if_no_attempt_was(responses: list[Response], error: type[Exception]) -> None:
    server = FakeServer(Put=in_order(*responses, *[responses[-1]] * 1000))
    io = FakeIo({"a:1": server})
    with pytest.raises(error, match="gave up after 10 s"):
        run(core(io, "a:1").call(PUT, None))
    assert 9 < io.time < 11


def test_a_read_that_fails_is_never_of_unknown_outcome() -> None:
    with pytest.raises(NotApplied):
        run(core(FakeIo({"a:1": FakeServer(Get=SILENT)}), "a:1").call(GET, None))


@pytest.mark.parametrize("code", ["INVALID", "TOO_LARGE", "DENIED", "DISK_FULL", "UNSUPPORTED", "CODE_UNSPECIFIED"])
def test_final_errors_are_not_repeated(code: str) -> None:
    server = FakeServer(Put=failure(code))
    with pytest.raises(NotApplied, match="why") as error:
        run(core(FakeIo({"a:1": server, "b:1": server}), "a:1,b:1").call(PUT, None))
    assert (error.value.code, error.value.attempts, error.value.is_final) == (code, 1, True)


def test_a_server_can_refuse_a_request_before_it_has_read_all_of_it() -> None:
    server = FakeServer(Put={**failure("TOO_LARGE"), EARLY: True})
    with pytest.raises(NotApplied) as error:
        run(core(FakeIo({"a:1": server}), "a:1").call(PUT, None))
    assert (error.value.code, error.value.attempts) == ("TOO_LARGE", 1)


def test_an_overloaded_server_has_the_time_that_it_asks_for() -> None:
    io = FakeIo({"a:1": FakeServer(Put=in_order(failure("OVERLOADED", retry_after_ms=3000), WRITTEN))})
    assert run(core(io, "a:1").call(PUT, None)) == 5
    assert 3 <= io.time < 3.1


def test_a_server_that_stops_responding_is_left_after_two_seconds() -> None:
    known = members(1, 1, "a:1", "b:1", "c:1", leader="a:1")
    leader = FakeServer(Members=known, Put=in_order(WRITTEN, SILENT))
    after = members(2, 1, "a:1", "b:1", "c:1", leader="c:1")
    follower, next_leader = FakeServer(Members=after, Put=SILENT), FakeServer(Members=after, Put=WRITTEN)
    io = FakeIo({"a:1": leader, "b:1": follower, "c:1": next_leader})
    client = core(io, "a:1")
    assert run(client.call(PUT, None)) == 5
    assert io.time == 0
    assert run(client.call(PUT, None)) == 5
    assert io.time == pytest.approx(2.0, abs=0.1)
    # One that accepts no connections any more, either.
    io.servers["c:1"] = SILENT
    follower.calls["Put"] = WRITTEN
    client._network.retire(client._cluster.pick(io.time))
    assert run(client.call(PUT, None)) == 5
    assert io.time == pytest.approx(4.0, abs=0.1)


def test_members_are_learned_and_their_leader_is_asked() -> None:
    known = members(3, 9, "a:1", "b:1", leader="b:1")
    given, leader = FakeServer(Members=known, Get=NOTHING), FakeServer(Members=known, Get=NOTHING)
    io = FakeIo({"a:1": given, "b:1": leader})
    client = core(io, "a:1")
    run(client.call(GET, None))
    assert (len(given.requests_of("Get")), len(leader.requests_of("Get"))) == (0, 1)
    # It is also found when the given one is gone.
    del io.servers["a:1"]
    run(client.call(GET, None))
    unlearned = core(FakeIo({"a:1": given, "b:1": leader}), "a:1", discover=False)
    run(unlearned.call(GET, None))
    assert len(given.requests_of("Get")) == 1


def test_addresses_that_lead_nowhere_replace_no_given_one() -> None:
    known = members(3, 9, "x:1", "y:1", "z:1", leader="x:1")
    given = FakeServer(Members=known, Get=NOTHING)
    io = FakeIo({"a:1": given, "x:1": SILENT, "y:1": SILENT, "z:1": SILENT})
    client = core(io, "a:1")
    run(client.call(GET, None))
    assert io.time <= 1.1, "one attempt at the leader's address"
    for _ in range(600):
        io.time += 1
        run(client.call(GET, None))
    waited = io.time - 600
    assert waited < 10, "the address is tried more and more rarely"
    assert len(given.requests_of("Get")) == 601


@pytest.mark.parametrize("leader", ["a:1", "b:1"])
def test_a_leader_that_was_away_for_long_is_asked_at_once(leader: str) -> None:
    known = members(1, 1, "a:1", "b:1", leader="a:1")
    servers = {address: FakeServer(Members=known, Get=NOTHING) for address in ("a:1", "b:1")}
    io = FakeIo(servers)
    client = core(io, "a:1,b:1")
    client._cluster.connected(client._cluster.servers()[1])
    run(client.call(GET, None))
    io.servers.clear()
    for server in client._cluster.servers():
        client._network.retire(server)
    with pytest.raises(NotApplied):
        run(client.call(GET, 100))
    io.servers.update(servers)
    for server in servers.values():
        server.calls["Members"] = members(2, 1, "a:1", "b:1", leader=leader)
        server.requests.clear()
    run(client.call(GET, None))
    assert len(servers[leader].requests_of("Get")) == 1


def test_nobody_reached_is_said_of_each_server() -> None:
    with pytest.raises(NotApplied) as error:
        run(core(FakeIo({"b:1": SILENT}), "a:1,b:1").call(PUT, None))
    text = str(error.value)
    assert "a:1: cannot connect: Connection refused" in text
    assert "b:1: cannot connect: no response in time" in text
    assert "gave up after 10 s" in text


def test_a_slow_response_is_not_asked_for_again() -> None:
    server = FakeServer(Get={**NOTHING, SLOW: 1.0})
    io = FakeIo({"a:1": server})
    run(core(io, "a:1").call(GET, None))
    assert (len(server.requests_of("Get")), io.time > 5) == (1, True)
    with pytest.raises(NotApplied):
        run(core(io, "a:1").call(GET, 3))


def test_an_idle_connection_is_closed() -> None:
    io = FakeIo({"a:1": FakeServer(Get=NOTHING)})
    client = core(io, "a:1")
    for _ in range(3):
        run(client.call(GET, None))
        io.run(IDLE_MAX - 1)
    assert [channel.is_closed for channel in io.channels] == [False]
    io.run(2)
    assert [channel.is_closed for channel in io.channels] == [True]
    run(client.call(GET, None))
    assert len(io.connected) == 2


def test_a_response_that_does_not_match_is_an_error() -> None:
    with pytest.raises(OutcomeUnknown, match="does not match"):
        run(core(FakeIo({"a:1": FakeServer(Put={})}), "a:1").call(PUT, None))
    with pytest.raises(NotApplied, match="does not match"):
        run(core(FakeIo({"a:1": FakeServer(Get={"results": []})}), "a:1").call(GET, None))


TAKE = calls.transact([absent("a")], [put("a", "1")])
TAKEN, NOT_TAKEN = {"revision": "5", "succeeded": True, "results": [{}]}, {"revision": "5"}


def waits(server: FakeServer) -> list[tuple[str, str, int]]:
    """The session and the sequence of each transaction, and how long its server was to wait."""
    return [
        (txn["session"]["sessionId"], txn["session"]["sequence"], txn.get("waitMs", 0))
        for txn in server.requests_of("Txn")
    ]


def opened_sessions() -> Callable[[Any], Response]:
    return in_order(*({"sessionId": str(number), "maxInFlight": 9} for number in range(1, 9)))


def test_a_waiting_transaction_has_a_session_of_its_own_and_asks_anew_after_a_while() -> None:
    def wait(txn: Any) -> Response:
        io.time += txn["waitMs"] / 1000
        return NOT_TAKEN if io.time < 50 else TAKEN

    io = FakeIo({"a:1": (server := FakeServer(Txn=wait, Put=WRITTEN, OpenSession=opened_sessions()))})
    client = core(io, "a:1")
    run(client.call(PUT, None))
    assert run(client.transact(TAKE, 45, None)).succeeded is False
    assert io.time == pytest.approx(45)
    assert waits(server) == [("2", "1", 20_000), ("2", "2", 20_000), ("2", "3", 5000)]
    assert run(client.transact(TAKE, 45, None)).succeeded
    assert waits(server)[3:] == [("2", "4", 20_000)]


def test_transactions_that_wait_together_have_different_sessions() -> None:
    def meanwhile(txn: Any) -> Response:
        if txn["session"]["sessionId"] == "1":
            assert run(client.transact(TAKE, 5, None)).succeeded
        return TAKEN

    server = FakeServer(Txn=meanwhile, OpenSession=opened_sessions())
    client = core(FakeIo({"a:1": server}), "a:1")
    assert run(client.transact(TAKE, 5, None)).succeeded
    assert [session for session, *_ in waits(server)] == ["1", "2"]


def test_a_waiting_transaction_whose_response_is_lost_learns_its_result_at_once() -> None:
    server = FakeServer(Txn=in_order(LOST, NOT_TAKEN, TAKEN))
    io = FakeIo({"a:1": server})
    assert run(core(io, "a:1").transact(TAKE, 10, None)).succeeded
    first, second, third = waits(server)
    assert (first, second) == (("7", "1", 10_000), ("7", "1", 0))
    assert third[:2] == ("7", "2")
    assert 9000 < third[2] < 10_000


def test_a_server_that_does_not_wait_is_not_flooded() -> None:
    server = FakeServer(Txn=NOT_TAKEN)
    io = FakeIo({"a:1": server})
    assert run(core(io, "a:1").transact(TAKE, 10, None)).succeeded is False
    assert io.time == pytest.approx(10)
    assert len(waits(server)) < 25


def test_a_transaction_that_finds_no_place_to_wait_looks_now_and_then() -> None:
    class Full(OpenGate):
        async def enter(self, until: float) -> bool:
            io.time = until
            return False

    server = FakeServer(Txn=in_order(NOT_TAKEN, TAKEN))
    io = FakeIo({"a:1": server})
    client = core(io, "a:1")
    client._waiting_places = Full()
    assert run(client.transact(TAKE, 100, None)).succeeded
    assert (io.time, waits(server)) == (40, [("7", "1", 0), ("7", "2", 0)])


def watching(client: Core, after: int = 0, timeout: float | None = None) -> Watch:
    return Watch(lambda: client, calls.watch("p", ["k"], "", "", keys_only=True), after, timeout)


def page(*keys: str, through: int = 0, **fields: Any) -> dict[str, Any]:
    """A message of a watch, in which these keys are set."""
    entries = [{"key": messages.base64(key.encode()), "revision": "3"} for key in keys]
    changes = [{"revision": "3", "cause": "PUT", "entry": entry} for entry in entries]
    return {"changes": changes, **({"through": str(through)} if through else {}), **fields}


def keys_of(changes: Changes) -> tuple[bool, list[str], int]:
    return changes.reset, [change.key_text for change in changes.changes], changes.revision


def test_the_time_of_a_watch_never_goes_back() -> None:
    pages = [page("a", through=7, clusterTimeMs="5"), page("b", through=8), page("c", through=9, clusterTimeMs="6")]
    watch = watching(core(FakeIo({"a:1": FakeServer(WatchPage=in_order(*pages))}), "a:1"))
    assert [next(watch).time_ms for _ in pages] == [5, 5, 6]
    assert watch.time_ms == 6


def test_a_watch_holds_back_what_is_not_complete_also_from_one_server_to_the_next() -> None:
    first = FakeServer(WatchPage=in_order(page("a", reset=True, next="aGVyZQ=="), LOST))
    second = FakeServer(WatchPage=in_order(page("b", through=7), page(through=8), page("c", through=9)))
    client = core(FakeIo({"a:1": first, "b:1": second}), "a:1,b:1")
    client._cluster._current = client._cluster.servers()[0]
    watch = watching(client)
    assert keys_of(next(watch)) == (True, ["a", "b"], 7)
    assert keys_of(next(watch)) == (False, ["c"], 9)
    asked = first.requests_of("WatchPage") + second.requests_of("WatchPage")
    assert [(page["after"], page["from"]) for page in asked] == [
        ("0", ""),
        ("0", "aGVyZQ=="),
        ("0", "aGVyZQ=="),
        ("7", ""),
        ("8", ""),
    ]
    ranges = [(a2b_base64(each["start"]), a2b_base64(each["end"])) for each in asked[0]["ranges"]]
    assert (ranges, asked[0]["keysOnly"]) == ([(b"k", b"k\0"), (b"p", b"q")], True)


def test_a_reset_takes_back_what_was_held() -> None:
    server = FakeServer(WatchPage=in_order(page("a", next="aGVyZQ=="), page("b", through=8, reset=True)))
    assert keys_of(next(watching(core(FakeIo({"a:1": server}), "a:1"), after=5))) == (True, ["b"], 8)
    assert server.requests_of("WatchPage")[0]["after"] == "5"


def test_a_watch_leaves_a_server_that_is_silent_for_five_seconds() -> None:
    pages = page("a", through=7)
    io = FakeIo({"a:1": FakeServer(WatchPage=SILENT), "b:1": FakeServer(WatchPage=pages)})
    client = core(io, "a:1,b:1")
    client._cluster._current = client._cluster.servers()[0]
    assert keys_of(next(watching(client))) == (False, ["a"], 7)
    assert io.time == pytest.approx(5, abs=0.2)


def test_a_watch_waits_for_servers_but_not_for_those_that_never_allow_it() -> None:
    responses = in_order(*[failure("NO_QUORUM")] * 100, page("a", through=7), failure("DENIED"), failure("UNSUPPORTED"))
    io = FakeIo({"a:1": FakeServer(WatchPage=responses)})
    watch = watching(core(io, "a:1"), timeout=math.inf)
    assert keys_of(next(watch)) == (False, ["a"], 7)
    assert io.time > 10, "longer than any other call"
    for code in ("DENIED", "UNSUPPORTED"):
        with pytest.raises(NotApplied) as error:
            next(watch)
        assert (error.value.code, error.value.is_final) == (code, True)


def test_a_watch_that_reaches_no_server_says_so_and_can_continue() -> None:
    server = FakeServer(WatchPage=in_order(page("a", through=7), page(through=8), page("b", through=9)))
    io = FakeIo({})
    watch = watching(core(io, "a:1"))
    for later in (False, True):
        began = io.time
        with pytest.raises(NotApplied, match=r"Connection refused; gave up after 10 s") as error:
            next(watch)
        assert (io.time - began, error.value.is_final) == (pytest.approx(10, abs=1), False)
        io.servers["a:1"] = server
        io.run(60)
        if not later:
            assert keys_of(next(watch)) == (False, ["a"], 7)
            del io.servers["a:1"]
            io.channels[-1].close()
    assert keys_of(next(watch)) == (False, ["b"], 9)
    assert [asked["after"] for asked in server.requests_of("WatchPage")] == ["0", "7", "8"]


def test_a_free_lock_takes_one_round_trip() -> None:
    server = FakeServer(Txn=TAKEN, Put=WRITTEN)
    io = FakeIo({"a:1": server})
    client = core(io, "a:1")
    run(client.call(PUT, None))
    server.requests.clear()
    assert run(Locking(lambda: client, io, "lock", None, 15, None)._acquire()).token == 5
    assert [name for name, _ in server.requests] == ["Txn"]


@pytest.mark.parametrize("value", [None, "ann"])
def test_a_lock_that_was_perhaps_taken_is_given_back(value: str | None) -> None:
    server = FakeServer(Txn=in_order(LOST, failure("DENIED"), {"succeeded": True, "revision": "9", "results": [{}]}))
    io = FakeIo({"a:1": server})
    client = core(io, "a:1")
    with pytest.raises(OutcomeUnknown):
        run(Locking(lambda: client, io, "lock", value, 15, None)._acquire())
    taken, _, *given_back = server.requests_of("Txn")
    # Somebody else can have the same value, unless it is a random one.
    own = [{"key": "bG9jaw==", "value": taken["then"][0]["put"]["value"]}]
    assert [(undo["conditions"], undo["then"]) for undo in given_back] == (
        [] if value else [(own, [{"delete": "bG9jaw=="}])]
    )


def test_the_age_of_a_lock_counts_from_the_sending_of_its_last_renewal() -> None:
    io = FakeIo({})
    lease = Lease(io, 7, ttl=15, sent=-1)
    assert (lease.renewal_at, lease.ends_at) == (4, 9)
    assert run(lease.wait(4)) is False
    lease.renewed(4)
    assert run(lease.wait()) is True
    assert io.time == pytest.approx(14)
    lease.renewed(13)
    assert lease.is_lost, "it took too long"
    lease.release()
    assert lease.is_lost


def test_a_lock_grows_old_while_the_machine_is_suspended() -> None:
    io = FakeIo({})
    lease = Lease(io, 7, ttl=15, sent=0)
    io.suspended = 9
    assert not lease.is_lost
    assert run(lease.wait()) is True
    assert io.time == pytest.approx(1)


def test_connections_and_what_is_known_of_the_servers_grow_old_while_the_machine_is_suspended() -> None:
    server = FakeServer(Get=NOTHING, Members=members(1, 1, "a:1", leader="a:1"))
    io = FakeIo({"a:1": server})
    client = core(io, "a:1")
    for _ in range(3):
        run(client.call(GET, None))
    assert (io.connected, len(server.requests_of("Members"))) == (["a:1"], 1)
    io.suspended = 3600
    run(client.call(GET, None))
    assert (io.connected, len(server.requests_of("Members"))) == (["a:1", "a:1"], 2)
