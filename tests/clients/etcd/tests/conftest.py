"""The servers that all tests share. Each test has keys of its own."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest
from cluster import EtcdServers
from servers import raftmap

USERS = """
[roles.shop.etcd]
read = ["orders/", "prices/"]
write = ["orders/"]

[users.till]
roles = ["shop"]
tokens = ["{hash}"]
"""


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdServers]:
    servers = EtcdServers(tmp_path_factory.mktemp("cluster") / "servers")
    servers.leader()
    yield servers
    servers.stop()


@pytest.fixture
def victim(cluster: EtcdServers) -> Iterator[int]:
    """The ID of the leader, for the test to kill. It is restarted afterwards."""
    leader = cluster.leader()
    yield leader
    cluster.kill(leader)
    cluster.start(leader)
    cluster.leader()


@pytest.fixture(scope="session")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[int, str]]:
    """The etcd port of a server with `USERS`, and the password of its user."""
    folder = tmp_path_factory.mktemp("guarded")
    token = json.loads(raftmap("token", "till", "--json"))
    (folder / "users.toml").write_text(USERS.format(hash=token["hash"]))
    servers = EtcdServers(folder / "servers", 1, ("--users", str(folder / "users.toml")))
    yield servers.ports[1], token["token"]
    servers.stop()
