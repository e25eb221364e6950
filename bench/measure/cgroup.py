"""A limit on a server's memory, including its page cache, with version 1 or 2 of control groups."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .commands import Failure, Word

MOUNT, OWN_GROUPS = Path("/sys/fs/cgroup"), Path("/proc/self/cgroup")


def parent(mount: Path = MOUNT, own_groups: Path = OWN_GROUPS) -> Path | None:
    """The nearest group at or above this process whose children can have a memory limit."""
    lines = [line.split(":", 2) for line in own_groups.read_text().splitlines()]
    paths = {controller: Path(path[1:]) for _, controllers, path in lines for controller in controllers.split(",")}
    if "memory" in paths:
        # A container may see its own group at the top of the tree.
        groups = (mount / "memory" / path for path in (paths["memory"], *paths["memory"].parents))
        return next((group for group in groups if group.is_dir()), None)
    # In version 2, a group with processes cannot pass the controller on, unless it is the root.
    own = paths.get("", Path())
    for path in (own, *own.parents):
        passed_on = mount / path / "cgroup.subtree_control"
        if passed_on.exists() and "memory" in passed_on.read_text().split():
            return mount / path
    return None


@contextmanager
def limited(mib: int) -> Iterator[list[Word]]:
    """Yields the words that precede a command to run it within the limit."""
    if not (above := parent()):
        raise Failure(f"no control group in {MOUNT} has the memory controller")
    # A run that was killed leaves its group behind, and the next one takes it over.
    group = above / "raftmap-bench"
    group.mkdir(exist_ok=True)
    try:
        is_version_2 = (group / "memory.max").exists()
        (group / ("memory.max" if is_version_2 else "memory.limit_in_bytes")).write_text(str(mib << 20))
        if (swap := group / ("memory.swap.max" if is_version_2 else "memory.swappiness")).exists():
            swap.write_text("0")
        yield ["sh", "-c", 'echo $$ >"$0" && exec "$@"', group / "cgroup.procs"]
    finally:
        group.rmdir()
