"""Temporary servers for tests.

    from raftmap.testing import TemporaryServer

    with TemporaryServer() as server:
        server.client.put("greeting", "hello")

With pytest, name the fixture `raftmap_client` or `raftmap_server` instead.
"""

import os
from typing import Self

from ._client import Client
from ._core.base_client import endpoints_outside_tests
from ._network.isolation import Isolation
from ._testing.server_process import ServerProcess

__all__ = ["TemporaryServer"]


# Not `TestServer`: pytest would collect it in each module that imports it.
class TemporaryServer:
    """A real, empty server on free ports of this machine, without TLS or password.

    It stops and deletes its data at `stop()`, at the end of a `with` block, or when this process exits or is killed.
    Until then, clients that may lead to a real cluster raise `NotApplied`: those of this process, and those of the
    workers, interpreters and Python programs that it starts meanwhile. For these, it sets the variable
    `_RAFTMAP_TEST_SERVERS`, and `multiprocessing` spawns its workers instead of asking a fork server. What it starts
    meanwhile stays isolated afterwards, threads too. Worker processes that were running before are not covered.
    """

    def __init__(self) -> None:
        """Starts the server, and waits until it is ready.

        The program is `RAFTMAP_BIN`, or else that of the package `raftmap-server`, or else `raftmap` on `PATH`.

        Raises:
            RuntimeError: If the program is missing, or the server does not start.
        """
        self._process = ServerProcess()
        addresses = self._process.start()
        self._isolation = Isolation.begin(addresses.endpoint, endpoints_outside_tests())
        self.endpoint: str = addresses.endpoint
        """`host:port` for `Client` and `AsyncClient`."""
        self.redis_url: str = f"redis://{addresses.redis}"
        """`redis://host:port` for Redis clients."""
        self.etcd_endpoint: str = addresses.etcd
        """`host:port` for etcd clients."""
        self.client: Client = Client(self.endpoint)
        """A client of this server, which is closed with it."""

    @property
    def environment(self) -> dict[str, str]:
        """The environment for a program under test: a copy of `os.environ` that leads raftmap's clients to this server.

        It has none of your `RAFTMAP_*` variables except `RAFTMAP_BIN`, and exempts the server from your proxy.
        """
        kept = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith("RAFTMAP_") or name == "RAFTMAP_BIN"
        }
        return kept | _proxy_exemption(kept) | {"RAFTMAP_ENDPOINTS": self.endpoint, "RAFTMAP_INSECURE": "true"}

    def stop(self) -> None:
        """Stops the server, and waits until it has deleted its data. Further calls do nothing.

        Raises:
            RuntimeError: If the server has failed.
        """
        self._isolation.end()
        try:
            self.client.close()
        finally:
            self._process.stop()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.stop()


def _proxy_exemption(variables: dict[str, str]) -> dict[str, str]:
    """raftmap's clients use no proxy, but those of etcd and HTTP do, even for the loopback interface."""
    exempt = variables.get("no_proxy") or variables.get("NO_PROXY")
    if exempt == "*" or not any(name.lower().endswith("_proxy") for name in variables):
        return {}
    return dict.fromkeys(("no_proxy", "NO_PROXY"), f"{exempt},127.0.0.1" if exempt else "127.0.0.1")
