"""The further connection for the gets of a busy client changes their speed, and nothing else."""

from __future__ import annotations

import signal
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import pytest
from fakes import DELAY, LOST, failure
from mock_server import MockServer
from servers import PATIENCE, Servers, until

from raftmap import Client, NotApplied, _http1


@pytest.fixture(autouse=True)
def _always_busy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_http1, "BUSY_GETS", 1)
    monkeypatch.setattr(_http1, "PERIOD", PATIENCE)
    monkeypatch.setattr(_http1, "OPEN_TIMEOUT", PATIENCE)


def is_ready(client: Client) -> bool:
    return any(each._socket for each in client._core._network._http1.values())


def make_busy(client: Client) -> None:
    until("the connection to open", lambda: is_ready(client) or (client.get("busy") and False))


def found(value: str) -> dict[str, Any]:
    return {"results": [{"entry": {"key": "YQ==", "value": value}}]}


#: The values `1` and `2`, for the version of HTTP.
ONE, TWO = found("MQ=="), found("Mg==")


@contextmanager
def busy(respond: Callable[[Any], Any], **options: Any) -> Iterator[tuple[MockServer, Client]]:
    """`respond` is for the key `a` in HTTP/1.1."""
    with (
        MockServer(lambda request: respond(request) if request["keys"] == ["YQ=="] else ONE, Get=TWO) as server,
        Client(server.address, **{"timeout": PATIENCE, "attempt_timeout": PATIENCE, **options}) as client,
    ):
        make_busy(client)
        yield server, client


def test_threads_get_their_own_values_and_errors_from_real_servers(servers: Servers) -> None:
    values = {f"http1/{size}": b"x" * size for size in (0, 10, 16 << 10, 1 << 20)}
    with Client(servers.endpoints, certs=servers.certs, name="app", timeout=PATIENCE, map="http1") as client:
        client.put_many(values)
        with pytest.raises(NotApplied) as usual:
            client.get("")
        make_busy(client)
        with pytest.raises(NotApplied) as error:
            client.get("")
        assert (error.value.code, error.value.reason, error.value.attempts) == ("INVALID", usual.value.reason, 1)
        assert {key: client.get(key).value for key in values} == values
        assert is_ready(client)
        with ThreadPoolExecutor(4) as threads:
            assert [entry.value for entry in threads.map(client.get, [*values] * 5)] == [*values.values()] * 5
        client.clear()


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP])
def test_gets_leave_a_leader_that_fails(start: Callable[..., Servers], fault: signal.Signals) -> None:
    servers = start(tls=False)
    with Client(servers.endpoints, timeout=PATIENCE, attempt_timeout=0.5) as client:
        client.put("a", "1")
        make_busy(client)
        servers.signal(servers.leader(), fault)
        assert client.get("a").value == b"1"


@pytest.mark.parametrize(
    "response",
    [
        LOST,
        b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n",
        b"HTTP/1.1 408 Request Timeout\r\ncontent-length: 0\r\n\r\n",
        b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{} and more",
    ],
)
def test_http2_takes_over_without_a_failed_attempt(response: Any) -> None:
    with busy(lambda _: response) as (server, client):
        assert client.get("b").value == b"1"
        server.calls["Get"] = failure("DENIED")
        with pytest.raises(NotApplied) as error:
            client.get("a")
        assert (error.value.code, error.value.attempts) == ("DENIED", 1)


def test_an_error_of_the_server_ends_the_attempt() -> None:
    with busy(lambda _: failure("DENIED")) as (_, client), pytest.raises(NotApplied, match="why"):
        client.get("a")


def test_a_late_response_reaches_no_other_get() -> None:
    with busy(lambda _: {**found("bGF0ZQ=="), DELAY: 1}) as (server, client):
        with pytest.raises(NotApplied, match="no response in time"):
            client.get("a", timeout=0.05)
        assert client.get("b").value == b"2"
        assert server.accepted >= 3, "the connection in HTTP/2 was silent, too, and is replaced"


def test_the_response_to_an_interrupted_get_reaches_no_other() -> None:
    def interrupt(_: Any) -> Any:
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
        return {**found("bGF0ZQ=="), DELAY: 0.2}

    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with busy(interrupt) as (_, client):
            with pytest.raises(KeyboardInterrupt):
                client.get("a")
            assert client.get("b").value == b"2"
    finally:
        signal.signal(signal.SIGINT, before)


def test_it_is_not_used_after_the_machine_was_suspended(monkeypatch: pytest.MonkeyPatch) -> None:
    with busy(lambda _: ONE) as (_, client):
        clock = time.clock_gettime
        monkeypatch.setattr(time, "clock_gettime", lambda which: clock(which) + 5)
        assert client.get("a").value == b"2"


def test_it_closes_with_the_client_but_lets_its_get_end() -> None:
    with busy(lambda _: client.close() or ONE) as (server, client):
        assert client.get("a").value == b"1"
        until("all connections to close", lambda: server.open == 0)


def test_it_is_open_only_while_gets_are_frequent(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_http1, "PERIOD", 0.5)
    monkeypatch.setattr(_http1, "BUSY_GETS", 5)
    with MockServer(lambda _: ONE, Get=TWO) as server, Client(server.address, timeout=PATIENCE) as client:
        for _ in range(4):
            client.get("a")
        assert not any(each._closing for each in client._core._network._http1.values())
        until("a get in HTTP/1.1", lambda: any(client.get("a").value == b"1" for _ in range(10)))
        until("the connection to close", lambda: not is_ready(client) and server.open <= 1)


def test_a_server_that_speaks_only_http2_is_asked_once() -> None:
    with MockServer(Get=TWO) as server, Client(server.address, timeout=PATIENCE, attempt_timeout=PATIENCE) as client:
        until("the refusal", lambda: client.get("a") and (server.accepted, server.open) == (2, 1))
        assert {client.get("a").value for _ in range(20)} == {b"2"}
        assert server.accepted == 2
