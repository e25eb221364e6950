"""Programs that were written for the etcd port of a release still work."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from cluster import HOST, EtcdServers
from servers import PATIENCE

PROGRAMS = sorted(Path(__file__).parents[3].glob("releases/*/programs/uses_the_etcd_port.py"))


def test_there_are_released_programs() -> None:
    assert PROGRAMS


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda path: path.parts[-3])
def test_a_released_program_works(program: Path, cluster: EtcdServers) -> None:
    command = [sys.executable, program, f"{HOST}:{cluster.ports[1]}"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=2 * PATIENCE, check=False)
    assert done.returncode == 0, done.stderr
