"""Forked workers of gevent, and subinterpreters. Each program needs a process of its own."""

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from servers import PATIENCE, Servers


@pytest.mark.parametrize(
    "program", ["gevent_forks.py mirror_after_a_fork", "gevent_forks.py calls_during_a_fork", "interpreters.py"]
)
def test_a_program_succeeds_exits_and_prints_no_error(start: Callable[..., Servers], program: str) -> None:
    servers = start(size=1)
    settings = {"ENDPOINTS": servers.address(1), "CERTS": str(servers.certs), "TIMEOUT_MS": "60000"}
    done = subprocess.run(
        [sys.executable, "-B", "-W", "ignore::DeprecationWarning", *program.split()],
        cwd=Path(__file__).parent,
        env=os.environ | {f"RAFTMAP_{name}": value for name, value in settings.items()},
        capture_output=True,
        text=True,
        timeout=2 * PATIENCE,
        check=False,
    )
    assert (done.returncode, done.stderr) == (0, "")
