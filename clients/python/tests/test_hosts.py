"""A small application works under gunicorn and uvicorn, and through nginx."""

import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest
from servers import PATIENCE, Servers, free_ports, until

from raftmap import Client

ORDERS = 20
type Serve = Callable[..., None]


@pytest.fixture
def serve(tmp_path: Path) -> Iterator[Serve]:
    """Starts a program, and waits until it listens on the port."""
    started: list[subprocess.Popen[bytes]] = []

    def serve(port: int, *command: object, **settings: object) -> None:
        variables = {f"RAFTMAP_{name}": str(value) for name, value in {"TIMEOUT_MS": 60_000, **settings}.items()}
        environment = os.environ | variables | {"HOME": str(tmp_path), "PYTHONDONTWRITEBYTECODE": "1"}
        arguments = list(map(str, command))
        started.append(subprocess.Popen(arguments, cwd=Path(__file__).parent, env=environment, start_new_session=True))

        def listens() -> bool:
            assert started[-1].poll() is None, f"{arguments} has ended"
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        until(f"{arguments}", listens)

    yield serve
    for process in started:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait(PATIENCE)


@pytest.fixture
def nginx(serve: Serve, start: Callable[..., Servers], tmp_path: Path) -> str:
    """The address of a proxy that retires each connection after 20 requests."""
    program = shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin")
    assert program, "install nginx"
    (port,), (server,) = free_ports(1), start(size=1, tls=False, named="127.0.0.1:1").endpoints
    paths = " ".join(
        f"{kind}_temp_path {tmp_path}/{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    )
    (tmp_path / "nginx.conf").write_text(f"""
        daemon off; master_process off; pid {tmp_path}/nginx.pid; events {{}}
        http {{
            access_log off; keepalive_requests 20; client_max_body_size 0; {paths}
            server {{ listen 127.0.0.1:{port} http2; location / {{ grpc_pass {server}; }} }}
        }}""")
    serve(port, program, "-e", tmp_path / "nginx.log", "-c", tmp_path / "nginx.conf")
    return f"127.0.0.1:{port}"


def place_orders(port: int, client: Client) -> None:
    def order(number: int) -> int:
        with closing(HTTPConnection("127.0.0.1", port, timeout=2 * PATIENCE)) as web:
            web.request("GET", f"/order/{number}")
            return web.getresponse().status

    maps = [client.typed(f"shop-{name}", str, Any) for name in ("stock", "visits", "orders")]
    stock, visits, orders = maps
    try:
        with ThreadPoolExecutor(ORDERS) as threads:
            assert list(threads.map(order, range(ORDERS))) == [200] * ORDERS
        assert (stock["tea"], visits["all"], len(orders)) == (1000 - ORDERS, ORDERS, ORDERS)
    finally:
        for each in maps:
            each.clear()


def test_gunicorn_with_gevent_and_preload(serve: Serve, servers: Servers) -> None:
    (port,) = free_ports(1)
    gunicorn = (sys.executable, "-m", "gunicorn", "-k", "gevent", "--preload", "--workers", 2, "--timeout", 60)
    serve(
        port,
        *gunicorn,
        "-b",
        f"127.0.0.1:{port}",
        "application:wsgi",
        ENDPOINTS=",".join(servers.endpoints),
        CERTS=servers.certs,
    )
    with Client(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
        place_orders(port, client)


def test_fastapi_through_nginx(serve: Serve, nginx: str) -> None:
    (port,) = free_ports(1)
    uvicorn = (sys.executable, "-m", "uvicorn", "--host", "127.0.0.1", "--port", port)
    serve(port, *uvicorn, "--factory", "application:asgi", ENDPOINTS=nginx, INSECURE=True)
    with Client(nginx, discover=False, timeout=PATIENCE) as client:
        place_orders(port, client)
        with closing(HTTPConnection("127.0.0.1", port, timeout=PATIENCE)) as web:
            web.request("GET", "/report")
            with web.getresponse() as response:
                assert response.readline() == b"line\n"
                assert client.get("shop/report")
        until("the lock of a visitor who has left", lambda: not client.get("shop/report"))


def test_a_loop_outlasts_the_connection_that_nginx_retires(nginx: str) -> None:
    with Client(nginx, discover=False, timeout=PATIENCE) as client:
        rows = client.typed("rows", int, str)
        for first in range(0, 2000, 500):
            rows.update(dict.fromkeys(range(first, first + 500), "x" * 5000))
        seen = []
        for key, _ in rows.items():
            seen.append(key)
            if key % 20 == 0:
                client.put("progress", str(key))
        assert seen == list(range(2000))
        assert client._core._cluster.servers()[0].unpaced_until < 0
