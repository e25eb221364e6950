"""Host names, with name servers that are slow or gone."""

import asyncio
import queue
import socket
from collections.abc import Callable
from typing import Any

import pytest
from servers import PATIENCE, Servers

from raftmap import Client
from raftmap._runtime import lookup
from raftmap._runtime.blocking import BlockingIo, run
from raftmap._runtime.clock import now
from raftmap._runtime.event_loop import AsyncioIo
from raftmap._runtime.io import LookupTimeout


@pytest.mark.parametrize("kind", ["threads", "asyncio"])
def test_an_answer_serves_until_a_newer_one_replaces_it(monkeypatch: pytest.MonkeyPatch, kind: str) -> None:
    host = f"{kind}.test"
    answers: queue.Queue[str | None] = queue.Queue()
    system: Callable[..., Any] = socket.getaddrinfo

    def getaddrinfo(name: str, port: int, **options: int) -> Any:
        if name != host or options.get("flags"):
            return system(name, port, **options)
        if answer := answers.get(timeout=PATIENCE):
            return system(answer, port, **options)
        raise socket.gaierror(socket.EAI_AGAIN, "no name server")

    async def in_loop(until: float) -> list[Any]:
        return await AsyncioIo().resolve(host, 1, until)

    def resolve(seconds: float) -> Any:
        until = now() + seconds
        found = run(BlockingIo().resolve(host, 1, until)) if kind == "threads" else asyncio.run(in_loop(until))
        return found[0][4][0]

    def answer(address: str | None) -> None:
        started = lookup.LOOKUPS.start(host, 1)
        answers.put(address)
        started.over.result(PATIENCE)

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    monkeypatch.setattr(lookup, "REUSED_FOR", -1.0)
    with pytest.raises(LookupTimeout):
        resolve(0.01)
    for address, expected in [("127.0.0.2", "127.0.0.2"), (None, "127.0.0.2"), ("127.0.0.3", "127.0.0.3")]:
        answer(address)
        assert resolve(10 * PATIENCE) == expected
    answer(None)


def test_all_servers_are_looked_up_before_they_are_needed(monkeypatch: pytest.MonkeyPatch, servers: Servers) -> None:
    asked: set[int] = set()
    monkeypatch.setattr(lookup.LOOKUPS, "start_ahead", lambda _host, port: asked.add(port))
    with Client(servers.endpoints[:1], certs=servers.certs) as client:
        client.get("absent")
    assert asked == {int(endpoint.rpartition(":")[2]) for endpoint in servers.endpoints}
