"""The package, as users install it: outside the repository, and with only what it depends on."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from servers import PATIENCE, Servers

PACKAGE = Path(__file__).parents[1]
PIP = (sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check")


def run(*command: object, folder: Path, **variables: str) -> str:
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHONPATH", "GIT_"))}
    done = subprocess.run(
        list(map(str, command)),
        cwd=folder,
        env=environment | variables,
        capture_output=True,
        text=True,
        timeout=2 * PATIENCE,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize("source", ["wheel", "git"])
def test_an_installed_package_runs_the_first_program(source: str, servers: Servers, tmp_path: Path) -> None:
    repository = tmp_path / "repository"
    shutil.copytree(PACKAGE, repository / "clients/python", ignore=shutil.ignore_patterns(".*", "__pycache__"))
    if source == "wheel":
        run(*PIP, "wheel", "--no-deps", "--no-build-isolation", repository / "clients/python", folder=tmp_path)
        (package,) = map(str, tmp_path.glob("raftmap-*.whl"))
    else:
        git = ("git", "-c", "user.name=Test", "-c", "user.email=test@localhost", "-c", "commit.gpgsign=false")
        for command in (["init"], ["add", "."], ["commit", "--message", "Add the client"]):
            run(*git, *command, folder=repository)
        package = f"git+{repository.as_uri()}#subdirectory=clients/python"
    run(*PIP, "install", "--no-compile", "--no-build-isolation", "--target", "site", package, folder=tmp_path)

    page = (PACKAGE.parents[1] / "docs/python.md").read_text()
    (tmp_path / "first.py").write_text(re.findall(r"```python\n(.*?)```", page, re.DOTALL)[0])
    settings = {"ENDPOINTS": ",".join(servers.endpoints), "CERTS": str(servers.certs), "TIMEOUT_MS": "60000"}
    variables = {f"RAFTMAP_{name}": value for name, value in settings.items()}
    # -S hides the packages of the tests.
    assert run(sys.executable, "-S", "first.py", folder=tmp_path, PYTHONPATH="site", **variables) == "4\n"

    if source == "wheel":
        shutil.copy(Path(__file__).with_name("typed_program.py"), tmp_path)
        run(
            sys.executable, "-m", "mypy", "--strict", "first.py", "typed_program.py", folder=tmp_path, PYTHONPATH="site"
        )
