"""The programs of the latest release's manual go on working, and so do released servers."""

from __future__ import annotations

import asyncio
import itertools
import os
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from servers import PATIENCE, Servers

from raftmap import AsyncClient, Client, NotApplied

REPOSITORY = Path(__file__).parents[3]
LAST_RELEASE = "6abac207"
#: It is a part of the repository, not of the package.
RECORDED = REPOSITORY / "tests/releases" / LAST_RELEASE
#: The first and the last release without the services `Ranges` and `Transactions`.
RELEASES = ["511b0f4", "a674781a"]


def use_release(release: str, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    subprocess.run([REPOSITORY / ".ci/released", release, folder / "raftmap"], check=True)
    monkeypatch.setattr("servers.BINARY", str(folder / "raftmap"))


@pytest.mark.timeout(3600)
@pytest.mark.parametrize("server", ["current", LAST_RELEASE])
@pytest.mark.parametrize("page", ["clients", "python", "recipes"])
def test_the_released_manual_prints_the_same(
    page: str, server: str, start: Callable[..., Servers], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if server == LAST_RELEASE:
        use_release(server, tmp_path, monkeypatch)
    servers = start(size=1)
    settings = {"ENDPOINTS": servers.endpoints[0], "CERTS": str(servers.certs), "AS": "app", "TIMEOUT_MS": "60000"}
    environment = os.environ | {f"RAFTMAP_{name}": value for name, value in settings.items()}
    command = [sys.executable, RECORDED / f"programs/{page}.py"]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=2 * PATIENCE, check=False)
    assert done.returncode == 0, done.stderr
    assert done.stdout == (RECORDED / f"printed/{page}.txt").read_text()


@pytest.mark.timeout(3600)
def test_release_0_4_adds_but_refuses_ranges_in_transactions(
    start: Callable[..., Servers], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def swallow(tx: Any) -> None:
        tx[stock]["tea"] = 0
        with suppress(NotApplied):
            list(tx[stock].range())

    use_release("7c38de3c", tmp_path, monkeypatch)
    with Client(start(size=1, tls=False).endpoints, timeout=PATIENCE) as client:
        stock = client.typed("stock", str, int)
        with client.lock("lock") as lock:
            lock.transact(lambda tx: tx[stock].add("tea", 3))
        for function in (swallow, lambda tx: len(tx[stock]), lambda tx: bool(tx[stock])):
            with pytest.raises(NotApplied, match="ranges in transactions need newer servers") as error:
                client.transact(function)
            assert error.value.is_final
        assert stock["tea"] == 3


# A release that is not kept as a program is built, which takes minutes.
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("release", RELEASES)
def test_the_client_works_with_a_released_server(
    release: str, start: Callable[..., Servers], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    use_release(release, tmp_path, monkeypatch)
    old = start(size=1, tls=False)

    async def with_asyncio() -> None:
        async with AsyncClient(old.endpoints, timeout=PATIENCE) as client:
            stock = client.typed("", int, int)
            await asyncio.gather(*(stock.update(0, lambda count: count + 1) for _ in range(20)))
            assert (await stock.len(), [value async for value in stock.values(limit=2)]) == (2000, [1020, 1])

    with Client(old.endpoints, timeout=PATIENCE) as client:
        stock, runs = client.typed("", int, int), itertools.count(1)
        stock.update({number: number for number in range(2000)})
        assert (len(stock), list(stock.keys(reverse=True, resume=True))) == (2000, list(range(2000))[::-1])

        def interfere(count: int) -> int:
            """Often enough that the update asks for a turn."""
            if (run := next(runs)) <= 3:
                with Client(old.endpoints, timeout=PATIENCE) as other:
                    other.typed("", int, int)[0] = run
            return count + 997

        assert stock.update(0, interfere) == 1000
        asyncio.run(with_asyncio())
        for call in (lambda: client.transact(lambda tx: tx[stock].pop(1)), lambda: stock.ttl(1)):
            with pytest.raises(NotApplied, match="newer servers: upgrade all servers") as error:
                call()
            assert error.value.is_final
