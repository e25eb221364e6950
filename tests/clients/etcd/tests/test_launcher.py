"""The program `etcd` of this folder, which starts raftmap with etcd's flags."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import etcd3
import pytest
from cluster import HOST
from servers import PATIENCE, free_ports

LAUNCHER = Path(__file__).parents[1] / "etcd"


@contextmanager
def running(*flags: str) -> Iterator[None]:
    with subprocess.Popen([LAUNCHER, *flags], stdout=subprocess.PIPE, text=True) as server:
        try:
            assert server.stdout
            assert server.stdout.readline() == "ready to serve client requests\n"
            yield
        finally:
            server.kill()


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_a_killed_server_restarts_with_its_data(scheme: str, tmp_path: Path) -> None:
    port, peer_port = free_ports(2)
    urls = ["--listen-client-urls", f"{scheme}://{HOST}:{port}", f"--listen-peer-urls=http://{HOST}:{peer_port}"]
    flags = ["--auto-tls", "--data-dir", str(tmp_path / "data"), *urls]
    ca = tmp_path / "etcd-cluster.certs/ca.pem" if scheme == "https" else None
    with running(*flags), etcd3.client(HOST, port, ca_cert=ca, timeout=PATIENCE) as client:
        assert client.status().leader
        client.put("key", "kept")
    with running(*flags), etcd3.client(HOST, port, ca_cert=ca, timeout=PATIENCE) as client:
        assert client.get("key")[0] == b"kept"


def test_a_flag_that_raftmap_cannot_honor_is_an_error(tmp_path: Path) -> None:
    done = subprocess.run([LAUNCHER, "--enable-v2"], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (2, "etcd: --enable-v2 is not supported\n")
