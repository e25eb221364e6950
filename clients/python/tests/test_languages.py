"""Python and JavaScript read each other's typed maps."""

import os
import subprocess
from pathlib import Path
from typing import Any

import pytest
from servers import PATIENCE, Servers

from raftmap import Client

#: It is a part of the repository, not of the package.
PEER = Path(__file__).parents[2] / "javascript/test/python-peer.mjs"
if not PEER.exists():
    pytest.skip("the JavaScript client is in the repository alone", allow_module_level=True)

#: The peer has the same entries, as JavaScript writes them.
ENTRIES: dict[int, Any] = {
    -(2**63): None,
    -10: True,
    -9: -1.5,
    0: 2**53 - 1,
    9: 1e20,
    10: 'grüße "x"\n🍎',
    2**64 - 1: {"name": "apples", "tags": ["red", 1]},
}


def test_python_and_javascript_read_each_others_keys_and_values(servers: Servers) -> None:
    settings = {
        "ENDPOINTS": ",".join(servers.endpoints),
        "CERTS": str(servers.certs),
        "AS": "app",
        "TIMEOUT_MS": "60000",
    }
    environment = os.environ | {f"RAFTMAP_{name}": value for name, value in settings.items()}
    with Client(servers.endpoints, certs=servers.certs, name="app", timeout=PATIENCE) as client:
        ours, theirs = client.typed("from-python", int, Any), client.typed("from-javascript", int, Any)
        try:
            ours.update(ENTRIES)
            subprocess.run(["node", PEER], env=environment, timeout=2 * PATIENCE, check=True)
            # `repr` tells 1 from 1.0 and True.
            assert repr(list(theirs.items())) == repr(list(ENTRIES.items()))
        finally:
            ours.clear()
            theirs.clear()
