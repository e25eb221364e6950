"""Runs the tests of the JavaScript and Rust libraries, which find the servers in their environment."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest
from cluster import HOST, EtcdServers

FOLDER = Path(__file__).parents[1]

# After a failure, a lease or watch that is still open would keep Node.js running.
NODE = ["node", "--test", "--test-force-exit", "--test-timeout=150000", "--test-reporter=spec"]
# One test at a time, because a compaction removes the history of all keys.
CARGO = ["cargo", "test", "--manifest-path=rust/Cargo.toml", "--locked", "--test=client", "--", "--test-threads=1"]


def run(command: list[str], cluster: EtcdServers, **variables: str) -> None:
    """`ETCD_ENDPOINTS` starts with the leader."""
    endpoints = ",".join(f"http://{HOST}:{port}" for port in cluster.ports_from(cluster.leader()))
    subprocess.run(command, cwd=FOLDER, env=os.environ | variables | {"ETCD_ENDPOINTS": endpoints}, check=True)


@pytest.mark.parametrize(
    "command", [[*NODE, "tests/calls.test.js"], [*CARGO, "--skip=failover::"]], ids=["javascript", "rust"]
)
def test_calls(command: list[str], cluster: EtcdServers, guarded: tuple[int, str]) -> None:
    port, password = guarded
    run(command, cluster, ETCD_GUARDED=f"http://{HOST}:{port}", ETCD_PASSWORD=password)


@pytest.mark.parametrize(
    "command", [[*NODE, "tests/failover.test.js"], [*CARGO, "failover::"]], ids=["javascript", "rust"]
)
def test_the_leader_is_killed(command: list[str], cluster: EtcdServers, victim: int) -> None:
    run(command, cluster, ETCD_LEADER_PID=str(cluster.pid(victim)))
