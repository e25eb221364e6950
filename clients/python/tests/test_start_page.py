"""The programs of the start page survive the kill of the leader, and the examples of the guide to typed maps run.

The test of the book runs the start page with its Rust program.
"""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from servers import BINARY, PATIENCE, Servers, free_ports

CLONE = Path(__file__).parents[3]
START_PAGE = CLONE / "docs/quick-start.md"
GUIDE = CLONE / "docs/clients.md"
if not START_PAGE.exists():
    pytest.skip("the manual is in the repository alone", allow_module_level=True)


def blocks(text: str, language: str) -> list[str]:
    """The code blocks that a reader sees."""
    visible = re.sub(r"<!--.*?-->", "", text, flags=re.DOTALL)
    return re.findall(rf"^```{language}(?:,\w+)?\n(.*?)^```", visible, re.DOTALL | re.MULTILINE)


def transcript(headings: list[str]) -> tuple[str, list[str]]:
    """The commands under these headings of the start page, and the lines that they print."""
    sections = dict(section.split("\n", 1) for section in START_PAGE.read_text().split("\n## "))
    commands: list[str] = []
    output: list[str] = []
    for heading in headings:
        for line in "".join(blocks(sections[heading], "console")).splitlines():
            if line.startswith(("$ ", "> ")):
                commands.append(line[2:])
            elif line != "...":
                output.append(line)
    return "\n".join(commands), output


def with_free_ports(script: str) -> str:
    addresses = sorted(set(re.findall(r"127\.0\.0\.1:7\d{3}\b", script)))
    for address, port in zip(addresses, free_ports(len(addresses)), strict=True):
        script = script.replace(address, f"127.0.0.1:{port}")
    return script


def run_in_bash(script: str, folder: Path) -> list[str]:
    """Returns the output without empty lines, and stops whatever the script has started."""
    programs = folder / "bin"
    programs.mkdir()
    (programs / "raftmap").symlink_to(Path(BINARY).resolve())
    environment = os.environ | {
        "PATH": f"{programs}{os.pathsep}{os.environ['PATH']}",
        "RAFTMAP_TIMEOUT_MS": f"{PATIENCE * 1000:.0f}",
        "clone": str(CLONE),
        "npm_config_offline": "true",
        "test_python": sys.executable,
    }
    command = ["bash", "-e", "-c", f'python() {{ "$test_python" "$@"; }}\n{script}']
    log = folder / "output"
    with log.open("w") as output:
        bash = subprocess.Popen(command, cwd=folder, env=environment, stdout=output, start_new_session=True)
    try:
        code = bash.wait(2 * PATIENCE)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(bash.pid, signal.SIGKILL)
        bash.wait()
    assert code == 0, log.read_text()
    return [line for line in log.read_text().splitlines() if line]


@pytest.mark.parametrize(
    ("language", "heading", "command"),
    [("python", "Run the program", "python count.py"), ("js", "JavaScript", "node count.mjs")],
)
def test_the_program_survives_the_kill_of_the_leader(language: str, heading: str, command: str, tmp_path: Path) -> None:
    [program] = blocks(START_PAGE.read_text(), language)
    (tmp_path / command.split()[-1]).write_text(program)
    script, expected = transcript(["Three servers", heading, "Kill the leader", "Stop the servers"])
    # This order shows that the program was still running at the kill.
    assert expected[-2:] == ["killed the leader", "100 apples"]

    printed = run_in_bash(with_free_ports(script.replace("python count.py", command)), tmp_path)
    assert printed[-len(expected) :] == expected


def test_the_examples_of_the_guide_run(
    start: Callable[..., Servers], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("RAFTMAP_ENDPOINTS", start(size=1, tls=False).address(1))
    monkeypatch.setenv("RAFTMAP_INSECURE", "true")
    program = "\n".join(blocks(GUIDE.read_text(), "python"))
    names: dict[str, Any] = {"__name__": __name__}
    exec(program, names)
    names["client"].close()
    # What they print is in their comments.
    assert capsys.readouterr().out.splitlines() == re.findall(r"print\(.*\)  # (.*)", program)
