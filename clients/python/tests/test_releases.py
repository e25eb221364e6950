"""The programs of the latest release's manual keep working, with today's server and with that release's."""

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from servers import PATIENCE, Servers

REPOSITORY = Path(__file__).parents[3]
LAST_RELEASE = "6abac207"
#: It is a part of the repository, not of the package.
RECORDED = REPOSITORY / "tests/releases" / LAST_RELEASE


# A release that is not kept as a program is built, which takes minutes.
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("server", ["current", LAST_RELEASE])
@pytest.mark.parametrize("page", ["clients", "python", "recipes"])
def test_the_released_manual_prints_the_same(
    page: str, server: str, start: Callable[..., Servers], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if server == LAST_RELEASE:
        subprocess.run([REPOSITORY / ".ci/released", server, tmp_path / "raftmap"], check=True)
        monkeypatch.setattr("servers.BINARY", str(tmp_path / "raftmap"))
    servers = start(size=1)
    settings = {"ENDPOINTS": servers.endpoints[0], "CERTS": str(servers.certs), "AS": "app", "TIMEOUT_MS": "60000"}
    environment = os.environ | {f"RAFTMAP_{name}": value for name, value in settings.items()}
    command = [sys.executable, RECORDED / f"programs/{page}.py"]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=2 * PATIENCE, check=False)
    assert done.returncode == 0, done.stderr
    assert done.stdout == (RECORDED / f"printed/{page}.txt").read_text()
