"""The fixtures `raftmap_server` and `raftmap_client`. pytest finds this plugin by its entry point.

pytest loads it in every run, so it stands outside the package `raftmap`, and imports that only for a test that needs
it. An earlier import would take time, and would load `ssl` before a `conftest.py` can patch it for gevent.
"""

import os
from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from raftmap import Client
    from raftmap.testing import TemporaryServer


@pytest.fixture
def raftmap_server(monkeypatch: pytest.MonkeyPatch) -> Iterator[TemporaryServer]:
    """An empty raftmap server for this test alone.

    During the test, the RAFTMAP_* variables lead to it, and so do all clients from `from_environment()`.
    """
    from raftmap._core.base_client import redirected
    from raftmap.testing import TemporaryServer

    try:
        server = TemporaryServer()
    except RuntimeError as error:
        raise pytest.fail.Exception(str(error), pytrace=False) from None
    with server, redirected(server.endpoint):
        environment = server.environment
        for name in os.environ.keys() - environment.keys():
            monkeypatch.delenv(name)
        for name, value in environment.items() - os.environ.items():
            monkeypatch.setenv(name, value)
        yield server


@pytest.fixture
def raftmap_client(raftmap_server: TemporaryServer) -> Client:
    """A client of an empty raftmap server for this test alone."""
    return raftmap_server.client
