"""What differs on Windows, as seen under Wine, is imitated here."""

import select
import socket
import sys
from typing import Any

import pytest
from servers import PATIENCE

from raftmap import NotApplied
from raftmap._network.network import _describe


def test_a_connection_to_a_silent_server_is_closed(kind: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(select, "poll")
    # It does not wake the reader there.
    monkeypatch.setattr(socket.socket, "shutdown", lambda *_: None)
    with socket.create_server(("127.0.0.1", 0)) as silent, kind(f"127.0.0.1:{silent.getsockname()[1]}") as client:
        while not select.select([silent], [], [], 0)[0]:
            with pytest.raises(NotApplied):
                client.get("a", timeout=0.1)
        connection, _ = silent.accept()
        connection.settimeout(PATIENCE)
        with connection, connection.makefile("rb") as received:
            # Returns when the client has closed its socket.
            assert received.read().startswith(b"PRI * HTTP/2.0")


def test_the_error_of_a_socket_keeps_its_text(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "platform", "win32")
    assert _describe(ConnectionRefusedError(10061, "Connection refused")) == "Connection refused"
