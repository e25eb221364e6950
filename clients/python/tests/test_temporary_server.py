"""Temporary servers and the pytest plugin, as the tests of applications use them."""

import asyncio
import os
import re
import signal
import socket
import subprocess
import sys
import types
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection
from pathlib import Path

import freezegun
import pytest
from servers import BINARY, PATIENCE, Servers, until

from raftmap import AsyncClient, Client, NotApplied
from raftmap._core.base_client import redirected
from raftmap._network import isolation
from raftmap._network.endpoints import Endpoint, parse
from raftmap._testing import server_process
from raftmap.testing import TemporaryServer

PAGE = Path(__file__).parents[3] / "docs/test-servers.md"
type Mock = Callable[[str], Path]


class Traces:
    """What the servers of one test have on this machine. They are known by their `TMPDIR`."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def processes(self) -> list[int]:
        found = []
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                is_server = (process / "cmdline").read_bytes().endswith(b"--for-test\0")
                if is_server and f"TMPDIR={self.folder}\0".encode() in (process / "environ").read_bytes():
                    found.append(int(process.name))
        return found

    def count(self) -> tuple[int, int]:
        """Of processes, and of folders."""
        return len(self.processes()), len(list(self.folder.iterdir()))


@pytest.fixture(autouse=True)
def traces(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Traces]:
    traces = Traces(tmp_path / "temporary")
    traces.folder.mkdir()
    monkeypatch.setenv("TMPDIR", str(traces.folder))
    monkeypatch.setenv("RAFTMAP_BIN", BINARY)
    yield traces
    left = traces.processes()
    for pid in left:
        os.kill(pid, signal.SIGKILL)
    assert not left


@pytest.fixture
def production(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """A developer's variables. They name a port to which nothing may connect."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        for name, value in {"ENDPOINTS": address, "TOKEN": "secret", "MAP": "live", "REDIS_PASSWORD": "secret"}.items():
            monkeypatch.setenv(f"RAFTMAP_{name}", value)
        for name in ("http_proxy", "https_proxy", "ALL_PROXY"):
            monkeypatch.setenv(name, f"http://{address}")
        monkeypatch.setenv("no_proxy", "intranet")
        yield
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()


@pytest.fixture
def mock_program(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Mock:
    """Makes a shell script the program."""

    def write(script: str) -> Path:
        path = tmp_path / "raftmap"
        path.write_text(f"#!/bin/sh\n{script}\n")
        path.chmod(0o755)
        monkeypatch.setenv("RAFTMAP_BIN", str(path))
        return path

    return write


@contextmanager
def python(program: str) -> Iterator[subprocess.Popen[str]]:
    """Runs a program in a process group of its own. Warnings are errors."""
    command, pipe = [sys.executable, "-W", "error", "-c", program], subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True, start_new_session=True) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def run_pytest(folder: Path, *options: str) -> str:
    command = [sys.executable, "-m", "pytest", "-q", "-W", "error", f"--basetemp={folder / 'base'}", *options]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=2 * PATIENCE, check=False).stdout


@pytest.mark.usefixtures("production")
def test_each_address_leads_to_the_server(traces: Traces) -> None:
    with TemporaryServer() as server:
        host, port = server.redis_url.removeprefix("redis://").split(":")
        with socket.create_connection((host, int(port)), PATIENCE) as redis:
            redis.sendall(b"SET from redis\r\n")
            assert redis.recv(100) == b"+OK\r\n"
        with closing(HTTPConnection(server.etcd_endpoint, timeout=PATIENCE)) as etcd:
            etcd.request("GET", "/version")
            assert b"etcdserver" in etcd.getresponse().read()
        environment = server.environment
        subprocess.run([BINARY, "put", "from", "a program"], env=environment, timeout=PATIENCE, check=True)
        assert [entry.value for entry in server.client.scan()] == [b"a program"]
        assert environment["no_proxy"] == environment["NO_PROXY"] == "intranet,127.0.0.1"
        assert traces.count() == (1, 1)
    assert traces.count() == (0, 0)
    server.stop()
    with pytest.raises(RuntimeError, match="the client is closed"):
        server.client.get("from")


def test_servers_of_several_threads_are_independent(traces: Traces) -> None:
    with ThreadPoolExecutor(3) as threads:
        servers = list(threads.map(lambda _: TemporaryServer(), range(3)))
    for stopped, server in enumerate(servers):
        assert traces.count() == (3 - stopped, 3 - stopped)
        assert server.client.compare_and_swap("first", 0, "yes")
        server.stop()
    assert traces.count() == (0, 0)


ENDINGS = {
    "SIGKILL": "os.kill(os.getpid(), signal.SIGKILL)",
    "SIGKILL of the group": "os.killpg(0, signal.SIGKILL)",
    "Ctrl-C": "signal.signal(signal.SIGINT, signal.default_int_handler); os.killpg(0, signal.SIGINT); signal.pause()",
    "os._exit": "os._exit(1)",
    "SIGKILL while a fork lives": "os.kill(os.getpid(), signal.SIGKILL) if os.fork() else signal.pause()",
    "SIGKILL while a program lives": "os.system('sleep 600 &'); os.kill(os.getpid(), signal.SIGKILL)",
}


@pytest.mark.parametrize("ending", ENDINGS)
def test_a_killed_test_leaves_nothing(traces: Traces, ending: str) -> None:
    program = f"""
import os, signal
from raftmap.testing import TemporaryServer
server = TemporaryServer()
input("ready\\n")
{ENDINGS[ending]}"""
    with python(program) as process:
        assert process.stdin
        assert process.stdout
        assert (process.stdout.readline(), traces.count()) == ("ready\n", (1, 1))
        print(file=process.stdin, flush=True)
        assert process.wait(PATIENCE) != 0
        until("the server's clean-up", lambda: traces.count() == (0, 0))


PROGRAMS = {
    "forgets to stop": """
import gc
from raftmap.testing import TemporaryServer
client = TemporaryServer().client
gc.collect()
client.put("a", "1")""",
    "forks": """
import os, sys
from raftmap.testing import TemporaryServer
with TemporaryServer() as server:
    if not os.fork():
        server.client.put("a", "1")
        sys.exit()
    os.wait()
    assert server.client.get("a")""",
    "uses gevent": """
from gevent import monkey; monkey.patch_all()
import gevent
from raftmap.testing import TemporaryServer
def test(_):
    with TemporaryServer() as server:
        assert server.client.compare_and_swap("first", 0, "yes")
gevent.joinall([gevent.spawn(test, number) for number in range(2)], raise_error=True)""",
}


@pytest.mark.parametrize("program", PROGRAMS)
def test_nothing_is_left_when_a_program_exits_that(traces: Traces, program: str) -> None:
    with python(PROGRAMS[program]) as process:
        assert (process.communicate(timeout=PATIENCE), process.returncode) == (("", ""), 0)
        assert traces.count() == (0, 0)


def test_it_works_while_time_is_frozen(traces: Traces) -> None:
    with freezegun.freeze_time("2020-03-01"), TemporaryServer() as server:
        assert server.client.put("a", "1")
    assert traces.count() == (0, 0)


def test_a_server_that_failed_is_reported(traces: Traces) -> None:
    with pytest.raises(RuntimeError, match="was killed by signal 9 during the test"), TemporaryServer():
        os.kill(traces.processes()[0], signal.SIGKILL)


FAILURES = {
    "echo 'the disk is full' >&2; exit 5": "exited with code 5 before it was ready.\nthe disk is full",
    "head -c 200000 /dev/zero >&2; echo why >&2; exit 1": "exited with code 1 before it was ready.*why$",
    "echo hello; read line": 'printed "hello" instead of its addresses.*pip install',
}


@pytest.mark.parametrize("script", FAILURES)
def test_a_failed_start_says_why(mock_program: Mock, script: str) -> None:
    path = mock_program(script)
    with pytest.raises(RuntimeError, match=rf"(?s)^{path} \(from RAFTMAP_BIN\) {FAILURES[script]}"):
        TemporaryServer()


def test_a_program_that_hangs_is_killed(mock_program: Mock, monkeypatch: pytest.MonkeyPatch) -> None:
    mock_program("""echo '{"endpoint": "127.0.0.1:1", "redis": "", "etcd": ""}'; while :; do sleep 0.1; done""")
    server = TemporaryServer()
    monkeypatch.setattr(server_process, "TIMEOUT", 0.1)
    monkeypatch.setattr(server_process, "GRACE", 0.1)
    with freezegun.freeze_time("2020-03-01"):
        with pytest.raises(RuntimeError, match=r"did not stop within 0\.1 s"):
            server.stop()
        mock_program("while :; do sleep 0.1; done")
        with pytest.raises(RuntimeError, match=r"was not ready within 0\.1 s"):
            TemporaryServer()


def test_the_program_is_found_in_order(mock_program: Mock, monkeypatch: pytest.MonkeyPatch) -> None:
    def fails(message: str) -> None:
        with pytest.raises(RuntimeError, match=f"(?s){message}"):
            TemporaryServer()

    path = mock_program("exit 1")
    monkeypatch.setenv("PATH", str(path.parent))
    monkeypatch.setitem(sys.modules, "raftmap_server", types.SimpleNamespace(program=lambda: path))
    fails("from RAFTMAP_BIN")
    monkeypatch.delenv("RAFTMAP_BIN")
    fails("from the package raftmap-server")
    monkeypatch.setitem(sys.modules, "raftmap_server", None)
    fails("from PATH")
    path.chmod(0o644)
    fails("cannot find the program raftmap.*pip install.*cargo install")
    monkeypatch.setenv("RAFTMAP_BIN", str(path))
    fails("cannot run .*: Permission denied.*pip install")
    path.unlink()
    fails("cannot run .*: No such file or directory.*pip install")
    monkeypatch.setattr(sys, "platform", "win32")
    fails("WSL or in a Linux container")


def test_the_fixture_replaces_the_variables(production: None, raftmap_server: TemporaryServer) -> None:
    with Client.from_environment() as client:
        client.put("a", "1")
    assert raftmap_server.client.get("a")


SHOP = """
import asyncio, os, pytest
from raftmap import AsyncClient, Client, NotApplied
from servers import until

client, async_client = Client.from_environment(), AsyncClient.from_environment()
stock, mirror = client.typed("stock", str, int), client.typed("stock", str, int).mirror()
explicit = Client(os.environ["RAFTMAP_ENDPOINTS"], certs=os.environ["RAFTMAP_CERTS"])
asyncio.run(async_client.get("connected"))

@pytest.mark.parametrize("count", [1, 2])
def test_with(raftmap_client, count):
    assert not stock
    stock["pears"] = count
    client.put("a", "1")
    asyncio.run(async_client.put("b", "1"))
    assert len(raftmap_client.scan()) == 2
    until("the mirror has moved", lambda: dict(mirror) == {"pears": count})
    with pytest.raises(NotApplied, match="a test server is running"):
        explicit.map("stock").clear()

def test_without():
    assert dict(stock) == {"apples": 3} and client.get("a").value == b"real" and explicit.map("stock").get("apples")
    until("the mirror has returned", lambda: dict(mirror) == {"apples": 3})
"""


def test_clients_from_the_import_use_the_fixture_or_fail(
    start: Callable[..., Servers], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    real = start(size=1)
    with Client(real.endpoints, certs=real.certs, timeout=PATIENCE) as client:
        client.map("stock").put("apples", "3")
        client.map("live").put("a", "real")
    for name, value in {"ENDPOINTS": real.address(1), "CERTS": real.certs, "MAP": "live", "TIMEOUT_MS": 60_000}.items():
        monkeypatch.setenv(f"RAFTMAP_{name}", str(value))
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parent))
    (tmp_path / "test_shop.py").write_text(SHOP)
    assert "\n3 passed in" in run_pytest(tmp_path, "test_shop.py")


WORK = """
import asyncio, os
from raftmap import AsyncClient, Client, NotApplied

def write(endpoint=None):
    # An interpreter of a pool cannot have the threads of a Client.
    async def put():
        async with AsyncClient(endpoint, timeout=60) if endpoint else AsyncClient.from_environment() as client:
            return bool(await client.put("a", "1"))
    try:
        return asyncio.run(put())
    except NotApplied as error:
        assert "may be a real cluster" in str(error)
        return False
"""
WORKERS = """
import multiprocessing, os, subprocess, sys, pytest
from concurrent.futures import InterpreterPoolExecutor, ProcessPoolExecutor, ThreadPoolExecutor
from raftmap import Client, NotApplied
from raftmap.testing import TemporaryServer
from work import write

REAL, client = os.environ["RAFTMAP_ENDPOINTS"], Client.from_environment()
fork_server = multiprocessing.get_context("forkserver")
with ProcessPoolExecutor(1, fork_server) as pool:
    pool.submit(os.getpid).result()
POOLS = [ProcessPoolExecutor(1, multiprocessing.get_context(name)) for name in (None, "forkserver", "spawn", "fork")]
leftover = ThreadPoolExecutor(1)

@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
@pytest.mark.parametrize("pool", [*POOLS, InterpreterPoolExecutor(1)])
def test_a_worker(raftmap_client, pool):
    with pool:
        assert list(pool.map(write, [None, REAL])) == [True, False]
    assert raftmap_client.get("a")

def test_without_the_fixture(monkeypatch):
    with TemporaryServer() as server, ProcessPoolExecutor(1) as pool:
        assert list(pool.map(write, [None, server.endpoint])) == [False, True]
    # Now only an earlier client tells that the address is real.
    monkeypatch.delenv("RAFTMAP_ENDPOINTS")
    with TemporaryServer():
        subprocess.run([sys.executable, "-c", f"import work; assert not work.write({REAL!r})"], check=True)

def test_a_thread_is_started(raftmap_client):
    assert leftover.submit(client.put, "a", "1").result()

def test_afterwards():
    with leftover, pytest.raises(NotApplied, match="was started while a test server ran"):
        leftover.submit(client.put, "a", "1").result()
    with ProcessPoolExecutor(1, fork_server) as pool, ThreadPoolExecutor(1) as threads:
        assert pool.submit(os.getppid).result() != os.getpid()
        assert threads.submit(client.get, "a").result() is None
    subprocess.run([sys.executable, "-c", "import raftmap; raftmap.Client.from_environment().get('a')"], check=True)
"""


def test_workers_and_threads_do_not_reach_a_real_cluster(
    start: Callable[..., Servers], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    real = start(size=1, tls=False)
    for name, value in {"ENDPOINTS": real.address(1), "INSECURE": "true", "TIMEOUT_MS": "60000"}.items():
        monkeypatch.setenv(f"RAFTMAP_{name}", value)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    (tmp_path / "work.py").write_text(WORK)
    (tmp_path / "test_workers.py").write_text(WORKERS)
    output = run_pytest(tmp_path, "test_workers.py")
    assert "\n8 passed in" in output, output


def test_a_transaction_does_not_continue_after_a_redirection(
    start: Callable[..., Servers], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RAFTMAP_ENDPOINTS", start(size=1, tls=False).address(1))
    monkeypatch.setenv("RAFTMAP_INSECURE", "true")
    with Client.from_environment(timeout=PATIENCE) as client, ExitStack() as test:
        stock = client.typed("stock", str, int)
        test.enter_context(redirected(test.enter_context(TemporaryServer()).endpoint))
        with pytest.raises(NotApplied, match="a test server has started or stopped"):
            client.transact(lambda tx: (tx[stock].put("a", 1), test.close()))
        assert not stock


def test_only_test_servers_and_a_tests_own_local_ports_are_reached(
    start: Callable[..., Servers], monkeypatch: pytest.MonkeyPatch
) -> None:
    def is_refused(call: Callable[[], object]) -> bool:
        with pytest.raises(NotApplied, match="a test server is running") as error:
            call()
        return error.value.is_final

    address = start(size=1, tls=False).address(1)
    with Client(address, timeout=PATIENCE) as earlier:
        earlier.put("a", "1")
        with TemporaryServer() as first, TemporaryServer() as second, Client(address, timeout=PATIENCE) as own:
            assert is_refused(earlier.clear)
            assert is_refused(lambda: list(earlier.scan()))
            assert all([own.get("a"), first.client.put("a", "1"), second.client.put("a", "1")])
        monkeypatch.setenv("RAFTMAP_ENDPOINTS", address)
        with TemporaryServer(), Client(address.replace("127.0.0.1", "localhost")) as named:
            assert is_refused(named.clear)
            assert is_refused(lambda: asyncio.run(AsyncClient(address).clear()))
        assert earlier.get("a")


def test_other_machines_count_as_real_clusters() -> None:
    with TemporaryServer() as server:
        port = parse(server.endpoint).port
        for host, is_real in {"db1": True, "192.0.2.1": True, "::1": False, "localhost": False}.items():
            assert bool(isolation.refusal([Endpoint(host, port)], isolation.active)) == is_real


@pytest.mark.usefixtures("production")
def test_the_manual_runs_in_parallel(traces: Traces, tmp_path: Path) -> None:
    examples = re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL)
    for number, example in enumerate(examples):
        (tmp_path / f"test_{number}.py").write_text(example)
    assert "\n2 passed in" in run_pytest(tmp_path, "--numprocesses=2")
    assert traces.count() == (0, 0)


def test_the_plugin_loads_the_client_only_for_its_fixtures(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "test_plugin.py").write_text("""
import sys
def test_without(): assert "raftmap" not in sys.modules
def test_with(raftmap_client): pass""")
    monkeypatch.setenv("RAFTMAP_BIN", "/nonexistent")
    output = run_pytest(tmp_path)
    assert "\n1 passed, 1 error in" in output
    # Without a traceback.
    assert "_\ncannot run /nonexistent (from RAFTMAP_BIN)" in output


def test_the_client_loads_no_pytest_and_can_be_imported_before_it() -> None:
    program = """
import sys, raftmap.testing
assert "pytest" not in sys.modules
import pytest
sys.exit(pytest.main(["-W", "error", "--markers"]))"""
    with python(program) as process:
        assert (process.communicate(timeout=PATIENCE)[1], process.returncode) == ("", 0)
