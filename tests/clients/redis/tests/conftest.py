"""Servers with a port for Redis clients."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from balancer import Balancer
from ports import RedisServers, connect
from redis import Redis
from servers import Servers


@pytest.fixture
def servers(tmp_path: Path) -> Iterator[RedisServers]:
    servers = RedisServers(tmp_path / "servers")
    yield servers
    servers.stop()


@pytest.fixture
def balancer(servers: RedisServers) -> Iterator[Balancer]:
    with closing(Balancer(servers.ports)) as balancer:
        yield balancer


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Redis]:
    """A client of one server, for tests that need no other."""
    servers = Servers(tmp_path_factory.mktemp("shared") / "servers", 1, options=("--redis-listen", "127.0.0.1:0"))
    yield connect(servers, 1)
    servers.stop()
