"""The programs of docs/jobs.md and docs/replace-redis.md run as printed, except for the ports."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from bad_day.stores import wait_for_primary
from servers import BINARY, free_ports, until

HERE = Path(__file__).parent


def consecutive_ports(count: int) -> list[int]:
    ports = free_ports(count)
    return ports if ports[-1] - ports[0] == count - 1 else consecutive_ports(count)


def test_the_worker_runs_a_job_before_and_after_a_failover(tmp_path: Path) -> None:
    ports = consecutive_ports(12)
    section = (HERE.parents[3] / "docs/jobs.md").read_text().split("\n## ")[1]
    section = re.sub(r"\b7([0-2])0([0-3])\b", lambda port: str(ports[4 * int(port[1]) + int(port[2])]), section)
    for name, code in re.findall(r"```javascript\n// (\S+)\n(.*?)```", section, re.DOTALL):
        (tmp_path / name).write_text(code)
    (tmp_path / "node_modules").symlink_to(HERE.parent / "node_modules")
    (tmp_path / "raftmap").symlink_to(BINARY)
    (printed,) = re.findall(r"The worker prints `(.*?)`", section)

    output, variables = tmp_path / "output", {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    with output.open("w") as file:
        shell = subprocess.Popen(
            ["bash", "-e"], cwd=tmp_path, env=variables, stdin=subprocess.PIPE, stdout=file, start_new_session=True
        )

    def enter(commands: str, jobs: int) -> None:
        assert shell.stdin
        shell.stdin.write(f"{commands}\necho entered\n".encode())
        shell.stdin.flush()
        until(f"job {jobs}", lambda: all(output.read_text().count(text) >= jobs for text in (printed, "entered")))

    try:
        enter("".join(re.findall(r"```sh\n(.*?)```", section, re.DOTALL)), jobs=1)
        leader = wait_for_primary(ports[9:]) - ports[8]
        enter(f"kill -9 %{leader}; node producer.mjs", jobs=2)
    finally:
        os.killpg(shell.pid, signal.SIGKILL)
        shell.communicate()


def commands_of(block: str) -> str:
    """The commands of a `console` block, without those of redis-cli, which the test of the book runs."""
    return "".join(re.findall(r"^[$>] (?!redis-cli)(.*\n)", block, re.MULTILINE))


@pytest.mark.parametrize("password", [None, "a long password"])
def test_the_client_stores_orders_before_and_after_a_failover(tmp_path: Path, password: str | None) -> None:
    page = (HERE.parents[3] / "docs/replace-redis.md").read_text()
    for port in set(re.findall(r"\b7[1-3]\d\d\b", page)):
        page = re.sub(rf"\b{port}\b", str(free_ports(1)[0]), page)
    sections = dict(re.findall(r"^## (.*?)\n(.*?)(?=^## )", page, re.DOTALL | re.MULTILINE))
    (program,) = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    (tmp_path / "orders.py").write_text(program)
    (tmp_path / "raftmap").symlink_to(BINARY)
    kill_the_leader = sections["Kill a server"].split("```")[1]

    variables = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    if password:
        variables |= {"RAFTMAP_REDIS_PASSWORD": password, "REDIS_PASSWORD": password}
    script = f"""
        {commands_of(sections["Start three servers"])}
        {sys.executable} orders.py &
        until grep -q 'stored order 2' output; do sleep 0.1; done
        {commands_of(kill_the_leader)}
        echo killed
        wait
    """
    output = tmp_path / "output"
    with output.open("w") as file:
        shell = subprocess.Popen(
            ["bash", "-c", script], cwd=tmp_path, env=variables, stdout=file, start_new_session=True
        )
    try:
        until("orders after the kill", lambda: output.read_text().partition("killed")[2].count("stored order") >= 3)
    finally:
        os.killpg(shell.pid, signal.SIGKILL)
        shell.wait()
