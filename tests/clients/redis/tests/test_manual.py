"""The producer and the worker of docs/jobs.md run as printed, except for the ports."""

from __future__ import annotations

import os
import re
import signal
import subprocess
from pathlib import Path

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
