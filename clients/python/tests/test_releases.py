"""Programs that were written against a release of this package go on working."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from servers import PATIENCE, Servers

#: They are a part of the repository, not of the package.
PROGRAMS = sorted(Path(__file__).parents[3].glob("tests/releases/*/programs/uses_the_client.py"))


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda path: path.parts[-3])
def test_a_released_program_works(program: Path, servers: Servers) -> None:
    settings = {
        "ENDPOINTS": ",".join(servers.endpoints),
        "CERTS": str(servers.certs),
        "AS": "app",
        "TIMEOUT_MS": "60000",
    }
    environment = os.environ | {f"RAFTMAP_{name}": value for name, value in settings.items()}
    done = subprocess.run(
        [sys.executable, program], env=environment, capture_output=True, text=True, timeout=2 * PATIENCE, check=False
    )
    assert done.returncode == 0, done.stderr
