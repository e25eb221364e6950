"""Servers that work, but need longer for a write than an attempt usually has."""

import math

import pytest
from fakes import WORK, FakeIo, FakeServer, core, failure, members

from raftmap._protocol import calls
from raftmap._runtime.blocking import run

PUT = calls.put_many([("a", "1")], None)


@pytest.mark.parametrize("timeout", [3, math.inf])
def test_the_only_server_has_all_the_time_of_a_call(timeout: float) -> None:
    server = FakeServer(Members=members(1, 1, "a:1", leader="a:1"), Put={"revision": "5", WORK: 2.5})
    assert run(core(FakeIo({"a:1": server}), "a:1").call(PUT, timeout)) == 5
    assert len(server.requests_of("Put")) == 1


def test_attempts_get_longer_while_servers_run_out_of_time() -> None:
    known = members(1, 1, "a:1", "b:1", "c:1", leader="a:1")
    server = FakeServer(Members=known, Put={"revision": "5", WORK: 2.5})
    assert run(core(FakeIo({"a:1": server, "b:1": server, "c:1": server}), "a:1").call(PUT, 10)) == 5
    assert len(server.requests_of("Put")) == 2


def test_a_write_that_waited_for_a_turn_gets_more_time() -> None:
    responses = iter([failure("OVERLOADED", field="turn"), {"revision": "5", WORK: 2.5}])
    server = FakeServer(Members=members(1, 1, "a:1", "b:1", "c:1", leader="a:1"), Put=lambda _: next(responses))
    assert run(core(FakeIo({"a:1": server, "b:1": server, "c:1": server}), "a:1").call(PUT, 10)) == 5


def test_a_dead_connection_to_the_only_server_is_replaced_after_two_seconds() -> None:
    io = FakeIo({"a:1": FakeServer(Members=members(1, 1, "a:1", leader="a:1"), Put={"revision": "5"})})
    client = core(io, "a:1")
    run(client.call(PUT, 10))
    # All that is sent on it gets lost.
    io.channels[0].is_closed = True
    assert run(client.call(PUT, 10)) == 5
    assert (len(io.connected), io.time) == (2, pytest.approx(2, abs=0.1))


@pytest.mark.parametrize(("servers", "attempts"), [(["a:1"], 1), (["a:1", "b:1", "c:1"], 2)])
def test_scans_get_more_time_like_other_calls(servers: list[str], attempts: int) -> None:
    server = FakeServer(Members=members(1, 1, *servers, leader="a:1"), Scan={"revision": "5", "done": True, WORK: 2.5})
    assert run(core(FakeIo(dict.fromkeys(servers, server)), "a:1").scan({}, 10)).revision == 5
    assert len(server.requests_of("Scan")) == attempts
