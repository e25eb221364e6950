"""A scan goes on while the servers are upgraded.

RAFTMAP_OLD_BINARY names the program of the latest release.
"""

from __future__ import annotations

import os
from pathlib import Path
from random import Random

import pytest
from connection import Connection
from ports import RedisServers, address
from test_scans import KINDS, Writer, next_page

OLD_BINARY = os.environ.get("RAFTMAP_OLD_BINARY")


def check_continued_scans(first: Connection, second: Connection, command: str, route: str, names: set[str]) -> None:
    """Continues at `second` from each cursor that `first` returns."""
    kind, options = KINDS[command], ["COUNT", "100"]
    cursor, found = next_page(first, route, kind, 0, options)
    assert cursor != 0
    while cursor != 0:
        continued, rest = cursor, set(found)
        for _ in range(50):
            continued, page = next_page(second, route, kind, continued, options)
            rest.update(page)
            if continued == 0:
                break
        assert (continued, names - rest) == (0, set()), f"{command}, {route}, from cursor {cursor}"
        cursor, page = next_page(first, route, kind, cursor, options)
        found += page


@pytest.mark.skipif(not OLD_BINARY, reason="RAFTMAP_OLD_BINARY is not set")
def test_a_scan_skips_nothing_if_it_changes_servers_during_an_upgrade(tmp_path: Path) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("servers.BINARY", OLD_BINARY)
        servers = RedisServers(tmp_path / "servers")
    try:
        servers.kill(3)
        servers.start(3)
        servers.leader()
        with Connection(address(servers, 1)) as old, Connection(address(servers, 3)) as new:
            for command, kind in KINDS.items():
                old.call("FLUSHDB")
                names = Writer(old, kind, "random", 600, Random(0)).ever
                for route in ("direct", "transaction"):
                    check_continued_scans(old, new, command, route, names)
                    check_continued_scans(new, old, command, route, names)
    finally:
        servers.stop()
