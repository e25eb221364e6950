"""Programs that were written for the Redis port of a release go on working."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest
from servers import PATIENCE, Servers

PROGRAMS = sorted(Path(__file__).parents[3].glob("releases/*/programs/uses_the_redis_port.py"))


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda path: path.parts[-3])
def test_a_released_program_works(program: Path, tmp_path: Path) -> None:
    servers = Servers(tmp_path / "servers", options=("--redis-listen", "127.0.0.1:0"))
    try:
        address = json.loads((servers.folder / "1.ready").read_text())["redis"]
        command = [sys.executable, program, address]
        done = subprocess.run(command, capture_output=True, text=True, timeout=2 * PATIENCE, check=False)
        assert done.returncode == 0, done.stderr
    finally:
        servers.stop()
