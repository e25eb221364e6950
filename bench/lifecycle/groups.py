"""Memory limits, by control groups of version 1 or 2."""

import os
from pathlib import Path

from .failure import Failure, wait_until

ROOT = Path("/sys/fs/cgroup")


def number_in(file: Path, name: str) -> int:
    """Reads a file whose lines are a name and a number."""
    return int(dict(line.split() for line in file.read_text().splitlines())[name])


class Group:
    """Limits the memory of its processes, including the page cache that they fill."""

    def __init__(self, path: Path, is_v1: bool, limit_bytes: int) -> None:
        self.path, self.is_v1 = path, is_v1
        path.mkdir()
        (path / ("memory.limit_in_bytes" if is_v1 else "memory.max")).write_text(str(limit_bytes))
        swap = path / ("memory.swappiness" if is_v1 else "memory.swap.max")
        if swap.exists():
            swap.write_text("0")

    def wrap(self, command: list[str]) -> list[str]:
        """The process joins before the program starts, because a server reads its limit at once."""
        return ["sh", "-c", 'echo $$ >"$1" && shift && exec "$@"', "sh", str(self.path / "cgroup.procs"), *command]

    def anonymous_bytes(self) -> int:
        return number_in(self.path / "memory.stat", "rss" if self.is_v1 else "anon")

    def kills(self) -> int:
        """The number of processes that the kernel has killed for lack of memory."""
        return number_in(self.path / ("memory.oom_control" if self.is_v1 else "memory.events"), "oom_kill")

    def remove(self) -> None:
        wait_until(f"the processes in {self.path} to exit", lambda: not (self.path / "cgroup.procs").read_text(), 60)
        self.path.rmdir()


def create_groups(count: int, limit_bytes: int) -> list[Group]:
    """Creates them below the group of this process."""
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    is_v1 = "memory" in own
    parent = Path(f"{ROOT}/memory{own['memory']}" if is_v1 else f"{ROOT}{own['']}")
    name = f"life-{os.getpid()}"
    try:
        if not is_v1 and "memory" not in (parent / "cgroup.subtree_control").read_text().split():
            # In version 2, only a group without processes can limit its children.
            (parent / name).mkdir()
            (parent / name / "cgroup.procs").write_text(str(os.getpid()))
            (parent / "cgroup.subtree_control").write_text("+memory")
        return [Group(parent / f"{name}-{number}", is_v1, limit_bytes) for number in range(count)]
    except OSError as error:
        advice = "run it as root" if is_v1 else "run it with `systemd-run --user --scope -p Delegate=yes`"
        raise Failure(f"cannot create a memory control group in {parent}: {error}; {advice}") from error
