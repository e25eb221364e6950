"""Frozen time, read-only disks, cancellation, and files that are renewed."""

import asyncio
import datetime as dt
import json
import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import anyio
import freezegun
import pytest
import time_machine
from fakes import SILENT, failure
from mock_server import MockServer
from servers import PATIENCE, Servers, raftmap, until

from raftmap import AsyncClient, Client, NotApplied

FREEZERS = {
    "freezegun": lambda: freezegun.freeze_time("2020-03-01"),
    "time-machine": lambda: time_machine.travel(dt.datetime(2020, 3, 1, tzinfo=dt.UTC), tick=False),
}


@pytest.mark.parametrize("freezer", FREEZERS)
def test_calls_work_while_time_is_frozen(servers: Servers, freezer: str) -> None:
    async def main(client: Client) -> None:
        async with AsyncClient(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as tasks:
            before = client.typed("frozen", str, dt.datetime)
            await tasks.members()
            with FREEZERS[freezer]():
                before["a"] = dt.datetime.now()
                times = tasks.typed("frozen", str, dt.datetime)
                await asyncio.gather(*(times.update("a", lambda time: time + dt.timedelta(1), ttl=3600) for _ in "ab"))
                assert before["a"] == dt.datetime.now() + dt.timedelta(2)
                assert 3600 - PATIENCE < before.ttl("a") <= 3600
                async with await times.mirror() as mirror:
                    assert await mirror.changed(timeout=0.01) is None
            await times.clear()

    with Client(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
        asyncio.run(main(client))


@pytest.mark.parametrize("freezer", FREEZERS)
def test_pauses_timeouts_and_renewals_pass_while_time_is_frozen(freezer: str) -> None:
    async def main() -> None:
        async with AsyncClient(server.address, timeout=PATIENCE) as client:
            for call in (client.get("a", timeout=0.2), client.maps(timeout=0.2)):
                with pytest.raises(NotApplied, match="gave up"):
                    await call
            async with client.lock("a", ttl=3):
                await asyncio.to_thread(until, "a renewal", lambda: "extend" in str(server.requests_of("Txn")))

    taken = {"revision": "5", "succeeded": True, "results": [{}]}
    with MockServer(Get=failure("OVERLOADED"), Maps=SILENT, Txn=taken) as server, FREEZERS[freezer]():
        with Client(server.address, timeout=0.2) as client, pytest.raises(NotApplied, match="gave up"):
            client.maps()
        asyncio.run(main())


@pytest.mark.parametrize("given", ["files", "bytes", "files without memfd"])
def test_tls_needs_no_writable_folder(servers: Servers, monkeypatch: pytest.MonkeyPatch, given: str) -> None:
    monkeypatch.setattr(tempfile, "tempdir", "/nonexistent")
    if given == "files without memfd":
        monkeypatch.delattr("ctypes.CDLL")
    files = {"ca": "ca.pem", "certificate": "app.pem", "key": "app.key"}
    paths = {name: servers.certs / file for name, file in files.items()}
    pems: Any = {name: path.read_bytes() for name, path in paths.items()} if given == "bytes" else paths
    with Client(servers.endpoints, timeout=PATIENCE, **pems) as client:
        assert client.members().members


@pytest.mark.parametrize("canceller", ["anyio", "asyncio, twice"])
def test_a_cancelled_task_releases_its_lock(servers: Servers, canceller: str) -> None:
    async def hold(cancel: Callable[[], object]) -> None:
        client = AsyncClient(servers.endpoints, certs=servers.certs, timeout=PATIENCE)
        async with client, client.lock("cancelled", ttl=3600):
            cancel()
            await asyncio.sleep(PATIENCE)

    async def main() -> None:
        if canceller == "anyio":
            with anyio.CancelScope() as scope:
                await hold(scope.cancel)
            assert scope.cancelled_caught
        else:
            loop = asyncio.get_running_loop()
            task = loop.create_task(hold(lambda: (task.cancel(), loop.call_soon(loop.call_soon, task.cancel))))
            await asyncio.wait([task])
            assert task.cancelled()
        with Client(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as other:
            await asyncio.to_thread(until, "the release", lambda: not other.get("cancelled"))

    asyncio.run(main())


def test_renewed_certificates_are_used_for_new_connections(
    kind: Any, start: Callable[..., Servers], servers: Servers, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    own, folder = start(size=1), tmp_path / "certs"
    # These are of another CA.
    shutil.copytree(servers.certs, folder)
    monkeypatch.chdir(tmp_path)
    with kind(own.endpoints, certs="certs", name="app", timeout=PATIENCE) as client:
        monkeypatch.chdir("/")
        with pytest.raises(NotApplied, match="UNAUTHENTICATED"):
            client.get("a")
        shutil.copytree(own.certs, folder, dirs_exist_ok=True)
        client.put("a", "1")
        # Half of the next renewal.
        shutil.copy(own.certs / "client.key", folder / "app.key")
        own.kill(1)
        own.start(1)
        assert client.get("a").value == b"1"


def test_a_refused_token_is_read_again(
    start: Callable[..., Servers], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    users, file = tmp_path / "users.toml", tmp_path / "token"

    def issue(name: str) -> None:
        hashed = json.loads(raftmap("token", "till", "--out", tmp_path / name, "--json"))["hash"]
        shutil.copy(tmp_path / name, file)
        roles = '[roles.all]\nread = [""]\nwrite = [""]\n'
        (tmp_path / "next").write_text(f'{roles}[users.till]\nroles = ["all"]\ntokens = ["{hashed}"]\n')
        (tmp_path / "next").replace(users)

    def is_refused(client: Client) -> bool:
        try:
            client.get("a")
        except NotApplied as error:
            return error.code == "UNAUTHENTICATED"
        return False

    issue("first")
    servers = start(size=1, options=("--users", str(users), "--client-auth", "optional"))
    ca = servers.certs / "ca.pem"
    for name, value in {"ENDPOINTS": servers.address(1), "CA": ca, "TOKEN_FILE": file}.items():
        monkeypatch.setenv(f"RAFTMAP_{name}", str(value))
    with (
        Client.from_environment(timeout=PATIENCE) as client,
        Client(servers.endpoints, ca=ca, token=file.read_text()) as fixed,
    ):
        client.put("a", "1")
        issue("second")
        until("the revocation", lambda: is_refused(fixed) or client.get("a") is None)
        client.put("a", "2")
