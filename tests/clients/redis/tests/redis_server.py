"""A real Redis, to compare with. REDIS_SERVER names the program."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from servers import free_ports, until

REDIS = os.environ.get("REDIS_SERVER")


@contextmanager
def redis_server(folder: Path) -> Iterator[int]:
    """Gives its port."""
    [port] = free_ports(1)
    options = ["--bind", "127.0.0.1", "--port", str(port), "--save", "", "--hz", "500", "--logfile", "log"]
    with subprocess.Popen([str(REDIS), *options], cwd=folder) as redis:
        try:
            until("Redis", lambda: (folder / "log").exists() and "Ready to accept" in (folder / "log").read_text())
            yield port
        finally:
            redis.kill()
