import asyncio
import inspect
import os
import subprocess
import sys
import threading
import zlib
from collections.abc import Callable, Coroutine, Iterator
from pathlib import Path
from typing import Any

import pytest
from servers import PATIENCE, Servers

from raftmap import (
    AsyncClient,
    AsyncLock,
    AsyncMirror,
    AsyncScan,
    AsyncTypedMap,
    AsyncTypedMirror,
    AsyncTypedWatch,
    AsyncWatch,
    Client,
)
from raftmap._lock.lock import AsyncLost

ASYNC_TYPED = (AsyncTypedMap, AsyncTypedMirror, AsyncTypedWatch)


@pytest.fixture(autouse=True)
def _no_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    """The settings of whoever runs the tests do not count."""
    for name in [name for name in os.environ if name.startswith("RAFTMAP_") and name != "RAFTMAP_BIN"]:
        monkeypatch.delenv(name)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--eager-tasks", action="store_true", help="use eager tasks in all tests, not only in half")


@pytest.fixture(autouse=True)
def _eager_tasks(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """The event loops of half of the tests start their tasks eagerly. A test's name decides, so a failure repeats."""
    if not (request.config.getoption("eager_tasks") or zlib.crc32(request.node.name.encode()) % 2):
        return
    usual = asyncio.new_event_loop

    def new_event_loop() -> asyncio.AbstractEventLoop:
        loop = usual()
        loop.set_task_factory(asyncio.eager_task_factory)
        return loop

    # `asyncio.run` uses the second.
    for module in (asyncio, asyncio.events):
        monkeypatch.setattr(module, "new_event_loop", new_event_loop)
    print("Tasks start eagerly in this test.")


@pytest.fixture(scope="session")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Servers]:
    """Three servers with TLS, for all tests that do not harm them."""
    servers = Servers(tmp_path_factory.mktemp("servers"))
    yield servers
    servers.stop()


@pytest.fixture(scope="session")
def slow_loops(tmp_path_factory: pytest.TempPathFactory) -> Iterator[subprocess.Popen[str]]:
    server = Servers(tmp_path_factory.mktemp("slow-loops"), size=1, tls=False)
    program = [sys.executable, str(Path(__file__).with_name("slow_loops.py")), server.address(1)]
    with subprocess.Popen(program, stderr=subprocess.PIPE, text=True) as process:
        yield process
        process.kill()
    server.stop()


@pytest.fixture(scope="session", autouse=True)
def _start_slow_loops_early(request: pytest.FixtureRequest) -> None:
    """They mostly wait, so other tests run meanwhile."""
    if any("slow_loops" in getattr(item, "fixturenames", ()) for item in request.session.items):
        request.getfixturevalue("slow_loops")


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Callable[..., Servers]]:
    """Starts servers for one test alone."""
    started: list[Servers] = []

    def start(**options: Any) -> Servers:
        started.append(Servers(tmp_path / str(len(started)), **options))
        return started[-1]

    yield start
    for servers in started:
        servers.stop()


class Awaited:
    """Something for `asyncio` that is used like its counterpart for threads. Its loop runs in a thread of its own."""

    def __init__(self, awaited: Any, loop: asyncio.AbstractEventLoop) -> None:
        self._awaited, self._loop = awaited, loop

    def _run(self, call: Coroutine[Any, Any, Any]) -> Any:
        return self._wrap(asyncio.run_coroutine_threadsafe(call, self._loop).result())

    def _wrap(self, result: Any) -> Any:
        if isinstance(result, AsyncScan) or inspect.isasyncgen(result):
            return self._run(_collect(result))
        if isinstance(result, (AsyncClient, AsyncWatch, AsyncLock, AsyncLost, AsyncMirror, *ASYNC_TYPED)):
            return Awaited(result, self._loop)
        return result

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._awaited, name)
        if not callable(found):
            return self._wrap(found)

        def call(*args: Any, **options: Any) -> Any:
            result = found(*args, **options)
            return self._run(result) if inspect.iscoroutine(result) else self._wrap(result)

        return call

    def __enter__(self) -> Any:
        return self._run(self._awaited.__aenter__())

    def __exit__(self, *error: Any) -> None:
        self._run(self._awaited.__aexit__(*error))

    def __iter__(self) -> Any:
        return self

    def __next__(self) -> Any:
        try:
            return self._run(self._awaited.__anext__())
        except StopAsyncIteration:
            raise StopIteration from None


class AwaitedClient(Awaited):
    """An `AsyncClient` that is used like a `Client`."""

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(AsyncClient(*args, **options), asyncio.new_event_loop())
        self._thread = threading.Thread(target=self._loop.run_forever)
        self._thread.start()

    def __enter__(self) -> Any:
        return self

    def __exit__(self, *error: Any) -> None:
        super().__exit__(*error)
        self._run(_cancel_all())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


async def _collect(scan: Any) -> list[Any]:
    return [entry async for entry in scan]


async def _cancel_all() -> None:
    others = asyncio.all_tasks() - {asyncio.current_task()}
    for task in others:
        task.cancel()
    await asyncio.gather(*others, return_exceptions=True)


@pytest.fixture(params=[Client, AwaitedClient], ids=["threads", "asyncio"])
def kind(request: pytest.FixtureRequest) -> Any:
    """Both clients, one after the other."""
    return request.param


@pytest.fixture
def client(kind: Any, servers: Servers) -> Iterator[Any]:
    with kind(servers.endpoints, certs=servers.certs, name="app", timeout=PATIENCE) as client:
        for entry in client.scan(keys_only=True):
            client.delete(entry.key)
        yield client
