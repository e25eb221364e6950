"""Keeps the clients of a process from real clusters while a test server runs.

Threads and forks share this module's state. Other workers, programs and interpreters get it from a variable. What a
test starts stays isolated if it outlives the test.
"""

import json
import os
import threading
import weakref
from collections.abc import Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache
from ipaddress import ip_address
from typing import Any

from .._errors import ConfigurationError
from .endpoints import Endpoint, parse

#: Without the prefix of the settings, which tests like to remove.
VARIABLE = "_RAFTMAP_TEST_SERVERS"


@dataclass(eq=False)
class Isolation:
    """Lasts as long as one test server."""

    port: int
    #: A real cluster can be on this machine too, or behind a forwarded port.
    real_ports: list[int]
    #: Those of the clients from before the test. A worker creates such clients again, when it imports their modules.
    earlier_ports: list[int]
    earlier_threads: list[threading.Thread] = field(default_factory=threading.enumerate)

    @staticmethod
    def begin(server: str, earlier: Iterable[Endpoint]) -> Isolation:
        real_ports = []
        for endpoint in os.environ.get("RAFTMAP_ENDPOINTS", "").split(","):
            with suppress(ConfigurationError):
                real_ports.append(parse(endpoint.strip()).port)
        isolation = Isolation(
            parse(server).port, real_ports, sorted({port for host, port in earlier if _is_local(host)})
        )
        with _lock:
            active.append(isolation)
            _pass_on()
        return isolation

    def end(self) -> None:
        with _lock:
            if self not in active:
                return
            for thread in set(threading.enumerate()).difference(self.earlier_threads):
                # The library's own threads only continue what a call has begun.
                if not thread.name.startswith("raftmap"):
                    leftovers[thread] = self.real_ports + self.earlier_ports
            active.remove(self)
            _pass_on()


#: It begins with those of the process that started this one.
active = [Isolation(port, real_ports, []) for port, real_ports in json.loads(os.environ.get(VARIABLE) or "[]")]
#: The threads that have outlived their tests, with the local ports that they must not use.
leftovers: weakref.WeakKeyDictionary[threading.Thread, list[int]] = weakref.WeakKeyDictionary()
_lock = threading.Lock()


def _pass_on() -> None:
    """Lets the processes that start from now on inherit the active isolations."""
    # Only tests need it, and it is slow to import.
    import multiprocessing.context

    if active:
        os.environ[VARIABLE] = json.dumps([(each.port, each.real_ports + each.earlier_ports) for each in active])
    else:
        os.environ.pop(VARIABLE, None)
    # A fork server keeps the variables of its own start, so its workers are spawned instead. Another default start
    # method would miss the pools and contexts that exist already.
    context: Any = multiprocessing.context
    if forked := getattr(context, "ForkServerProcess", None):
        usual = _usual_start(forked)
        forked._Popen = staticmethod(context.SpawnProcess._Popen if active else usual)


@cache
def _usual_start(process: Any) -> Any:
    return process._Popen


def are_test_servers(endpoints: Iterable[Endpoint]) -> bool:
    ports = {isolation.port for isolation in active.copy()}
    return all(_is_local(host) and port in ports for host, port in endpoints)


def refusal(endpoints: Iterable[Endpoint], active_at_creation: Collection[Isolation]) -> str | None:
    """Why a client must not send requests now. A test's own client may use other local ports, such as a proxy's."""
    if not (running := active.copy()):
        return _refusal_after_test(endpoints) if leftovers else None
    is_of_test = any(isolation in active_at_creation for isolation in running)
    for endpoint in endpoints:
        is_real = not _is_local(endpoint.host) or any(endpoint.port in each.real_ports for each in running)
        if (is_real or not is_of_test) and not are_test_servers([endpoint]):
            return (
                f"a test server is running, so this client must not use {endpoint}, which may be a real cluster: "
                "use the test server's `client`, or create a client for its `endpoint`"
            )
    return None


def _refusal_after_test(endpoints: Iterable[Endpoint]) -> str | None:
    thread = threading.current_thread()
    for endpoint in endpoints if thread in leftovers else ():
        if not _is_local(endpoint.host) or endpoint.port in leftovers[thread]:
            return (
                f"the thread {thread.name!r} was started while a test server ran, so it must not use {endpoint}, "
                "which may be a real cluster: end it with its test, or start it before"
            )
    return None


@cache
def _is_local(host: str) -> bool:
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
