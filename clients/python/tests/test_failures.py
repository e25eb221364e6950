"""What servers, networks and forked processes do to a client. Each test has its own servers."""

import asyncio
import multiprocessing
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from servers import PATIENCE, Servers, free_ports, until

from raftmap import AsyncClient, Client

type Start = Callable[..., Servers]


def test_a_stopped_leader_is_replaced(start: Start, kind: Any) -> None:
    servers = start()
    with kind(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
        first = client.put("a", "1")
        stopped = servers.leader()
        servers.signal(stopped, signal.SIGSTOP)
        began = time.monotonic()
        assert client.put("a", "2") > first
        assert client.get("a").value_text == "2"
        # It takes two seconds. The machine may be busy, but a client that only waits takes a minute.
        assert time.monotonic() - began < PATIENCE / 2
        servers.signal(stopped, signal.SIGCONT)
        assert client.compare_and_swap("a", client.get("a").revision, "3")


def test_no_write_is_lost_or_doubled_when_leaders_are_killed(start: Start) -> None:
    servers = start()
    kills, workers = 2, 8
    done = threading.Event()

    def count(worker: int) -> int:
        """Increments a counter, each time on the condition that nobody else did: a doubled write would fail."""
        revision = counted = 0
        while not done.is_set():
            swapped = client.compare_and_swap(f"counter/{worker}", revision, str(counted + 1))
            assert swapped is not None, f"{worker} wrote {counted + 1} twice"
            revision, counted = swapped, counted + 1
            counts[worker] = counted
        return counted

    counts = [0] * workers
    with (
        Client(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client,
        ThreadPoolExecutor(workers) as threads,
    ):
        running = [threads.submit(count, worker) for worker in range(workers)]
        try:
            for _ in range(kills):
                before = sum(counts)
                until("writes", lambda least=before + 100: sum(counts) > least or _failed(running))
                killed = servers.leader()
                servers.kill(killed)
                before = sum(counts)
                until("writes without it", lambda least=before + 100: sum(counts) > least or _failed(running))
                servers.start(killed)
        finally:
            done.set()
        expected = [str(counted.result()) for counted in running]
        assert [entry.value_text for entry in client.scan("counter/")] == expected


def _failed(running: list[Any]) -> bool:
    return any(each.done() for each in running)


def test_a_write_whose_response_is_lost_is_applied_once(start: Start) -> None:
    servers = start(size=1, tls=False)
    with _Relay(servers.address(1)) as relay, Client(relay.address, discover=False, timeout=PATIENCE) as client:
        revision = client.put("a", "0")
        for number in range(1, 6):
            relay.lose_next_response()
            swapped = client.compare_and_swap("a", revision, str(number))
            assert swapped is not None, "the first attempt was applied, and the second one was another write"
            revision = swapped
        assert relay.lost == 5


class _Relay:
    """Forwards connections to a server, and can cut one when the response comes."""

    def __init__(self, target: str) -> None:
        host, port = target.split(":")
        self._target = (host, int(port))
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._loses = False
        self.lost = 0

    def __enter__(self) -> _Relay:
        threading.Thread(target=self._accept, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def lose_next_response(self) -> None:
        self._loses = True

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client, socket.create_connection(self._target) as server:
            forward = threading.Thread(target=self._forward, args=(client, server), daemon=True)
            forward.start()
            with suppress(OSError):
                while data := server.recv(1 << 16):
                    if self._loses:
                        self._loses = False
                        self.lost += 1
                        break
                    client.sendall(data)
            for each in (client, server):
                with suppress(OSError):
                    each.shutdown(socket.SHUT_RDWR)
            forward.join()

    def _forward(self, client: socket.socket, server: socket.socket) -> None:
        with suppress(OSError):
            while data := client.recv(1 << 16):
                server.sendall(data)
            server.shutdown(socket.SHUT_WR)


def test_a_client_survives_the_restart_of_all_servers(start: Start, kind: Any) -> None:
    servers = start()
    with kind(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
        client.put("a", "1")
        for id in (1, 2, 3):
            servers.kill(id)
        for id in (1, 2, 3):
            servers.start(id, wait=False)
        assert client.get("a").value_text == "1"
        client.put("a", "2")


def test_a_client_continues_without_the_server_that_it_was_given(start: Start) -> None:
    servers = start()
    with Client(servers.address(1), certs=servers.certs, timeout=PATIENCE) as client:
        client.put("a", "1")
        servers.kill(1)
        client.put("a", "2")
        assert {member.client_address for member in client.members().members} == set(servers.endpoints)


def test_members_with_addresses_that_lead_nowhere_do_not_matter(start: Start) -> None:
    servers = start(size=1, tls=False, named="127.0.0.21")
    host, port = "127.0.0.21", int(servers.address(1).split(":")[1])
    # A port that responds to nobody, as one behind a firewall: its queue is full.
    with socket.socket() as hole:
        hole.bind((host, port))
        hole.listen(0)
        waiting = [socket.socket() for _ in range(4)]
        for each in waiting:
            each.setblocking(False)
            with suppress(BlockingIOError):
                each.connect((host, port))
        with Client(servers.address(1), timeout=PATIENCE) as client:
            began = time.monotonic()
            for number in range(50):
                client.put("a", str(number))
            assert [member.client_address for member in client.members().members] == [f"{host}:{port}"]
            assert time.monotonic() - began < PATIENCE / 2
        for each in waiting:
            each.close()


# Python warns of what these tests are about.
@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_forked_processes_use_the_client_of_their_parent(servers: Servers) -> None:
    """Programs do this that load first, and then fork their workers. All want one lock."""
    with Client(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
        client.put("forks/parent", "1")
        context = multiprocessing.get_context("fork")
        results = context.Queue()

        def work() -> None:
            try:
                results.put(client.compare_and_swap("forks/lock", 0, str(os.getpid())) is not None)
            except Exception as error:
                results.put(repr(error))

        processes = [context.Process(target=work) for _ in range(4)]
        for process in processes:
            process.start()
        told = [results.get(timeout=PATIENCE) for _ in processes]
        assert (told.count(True), told.count(False)) == (1, 3), told
        for process in processes:
            process.join(PATIENCE)
        client.put("forks/parent", "2")
        client.delete("forks/lock")


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_process_can_be_forked_while_threads_use_the_client(servers: Servers) -> None:
    done = threading.Event()

    def write(thread: int) -> None:
        while not done.is_set():
            client.put(f"busy/{thread}", "1")

    with (
        Client(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client,
        ThreadPoolExecutor(4) as threads,
    ):
        running = [threads.submit(write, thread) for thread in range(4)]
        try:
            until("all threads to write", lambda: None not in client.get_many(f"busy/{thread}" for thread in range(4)))
            for number in range(5):
                child = os.fork()
                if child == 0:
                    try:
                        client.put(f"busy/child/{number}", "1", timeout=PATIENCE)
                    finally:
                        os._exit(0)
                until("the child to exit", lambda child=child: os.waitpid(child, os.WNOHANG)[0])
        finally:
            done.set()
        for each in running:
            each.result()
        assert len(client.scan("busy/child/")) == 5


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_an_async_client_can_be_used_by_several_loops_and_processes(servers: Servers) -> None:
    client = AsyncClient(servers.endpoints, certs=servers.certs, timeout=PATIENCE)

    async def count() -> int | None:
        entry = await client.get("loops")
        value = int(entry.value_text) + 1 if entry else 1
        return await client.compare_and_swap("loops", entry.revision if entry else 0, str(value))

    async def fork_and_count() -> None:
        assert await count()
        child = os.fork()
        if child == 0:
            # The loop of the parent is of no use here, but this thread still counts as running it.
            asyncio.events._set_running_loop(None)
            try:
                # No socket of the parent is left.
                os._exit(0 if not client._cores and asyncio.run(count()) else 1)
            finally:
                os._exit(2)
        status = await asyncio.get_running_loop().run_in_executor(None, os.waitpid, child, 0)
        assert status[1] == 0
        assert await count()

    asyncio.run(fork_and_count())
    asyncio.run(count())

    async def finish() -> None:
        entry = await client.pop("loops")
        assert entry
        assert entry.value_text == "4"
        await client.close()

    asyncio.run(finish())


def test_many_tasks_and_a_cancelled_one(servers: Servers) -> None:
    async def main() -> None:
        async with AsyncClient(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
            await asyncio.gather(*(client.put(f"tasks/{number:03}", str(number)) for number in range(300)))
            writing = [asyncio.ensure_future(client.put("tasks/cancelled", "1")) for _ in range(20)]
            await asyncio.sleep(0)
            for task in writing:
                task.cancel()
            await asyncio.gather(*writing, return_exceptions=True)
            assert all(task.cancelled() for task in writing)
            entries = [entry async for entry in client.scan("tasks/", end="tasks/c")]
            assert [entry.value_text for entry in entries] == [str(number) for number in range(300)]
            await client.delete_many([entry.key async for entry in client.scan("tasks/", keys_only=True)])

    asyncio.run(main())


@pytest.mark.parametrize("variable", ["https_proxy", "http_proxy", "all_proxy", "HTTPS_PROXY", "ALL_PROXY"])
def test_a_proxy_is_not_for_the_servers(
    servers: Servers, kind: Any, monkeypatch: pytest.MonkeyPatch, variable: str
) -> None:
    monkeypatch.setenv(variable, f"http://127.0.0.1:{free_ports(1)[0]}")
    with kind(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
        client.put("proxy", "1")


SILENT_NAMES = """
import asyncio, sys, threading
from raftmap import AsyncClient, Client, NotApplied

names = "db1.example:7000,db2.example:7000"

async def ask():
    client = AsyncClient(names, timeout=0.3)
    for _ in range(5):
        try:
            await client.get("a")
        except NotApplied as error:
            print(error.reason, threading.active_count())

def main():
    client = Client(names, timeout=0.3)
    for _ in range(5):
        try:
            client.get("a")
        except NotApplied as error:
            print(error.reason, threading.active_count())

main() if sys.argv[1] == "threads" else asyncio.run(ask())
"""


@pytest.mark.parametrize("kind", ["threads", "asyncio"])
def test_calls_and_their_process_end_in_time_while_no_name_server_responds(tmp_path: Path, kind: str) -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as silent:
        try:
            silent.bind(("127.0.0.83", 53))
        except PermissionError:
            pytest.skip("only root can be a name server")
        settings = tmp_path / "resolv.conf"
        # With these options, the system waits for minutes.
        settings.write_text("nameserver 127.0.0.83\noptions timeout:30 attempts:5\n")
        inner = 'mount --bind "$0" /etc/resolv.conf && exec "$@"'
        command = ["unshare", "--mount", "--propagation", "private", "sh", "-c", inner, settings, sys.executable, "-c"]
        done = subprocess.run(
            [*command, SILENT_NAMES, kind], capture_output=True, text=True, timeout=PATIENCE, check=True
        )
    lines = done.stdout.splitlines()
    assert len(lines) == 5
    for line in lines:
        assert "no name server responded in time" in line
        # The main thread, and one for each name.
        assert int(line.split()[-1]) <= 3


def test_a_closed_client_says_so(servers: Servers, kind: Any) -> None:
    client = kind(servers.endpoints, certs=servers.certs)
    with client:
        client.put("closed", "1")
        client.close()
        with pytest.raises(RuntimeError, match="closed"):
            client.put("closed", "2")
