"""A control group with a memory limit and no swap, in cgroup 1 or 2."""

import os
import re
from pathlib import Path
from tempfile import mkdtemp

MIB = 1 << 20


class Group:
    """A child of this process's group, or of the folder in `RAFTMAP_TEST_CGROUP`."""

    def __init__(self, mib: int) -> None:
        groups = Path("/proc/self/cgroup").read_text()
        if own := re.search(r":memory:(.*)", groups):
            parent, limit, swap = f"/sys/fs/cgroup/memory{own[1]}", "memory.limit_in_bytes", "memory.swappiness"
        else:
            parent, limit, swap = f"/sys/fs/cgroup{groups.partition('0::')[2].strip()}", "memory.max", "memory.swap.max"
        self._path = Path(mkdtemp(prefix="raftmap-test-", dir=os.environ.get("RAFTMAP_TEST_CGROUP", parent)))
        self._limit = self._path / limit
        if not self._limit.exists():
            self.remove()
            raise SystemExit("set RAFTMAP_TEST_CGROUP to a group with `memory` in its cgroup.subtree_control")
        self.set_limit(mib)
        # A kernel without swap lacks this file.
        if (self._path / swap).exists():
            (self._path / swap).write_text("0")

    def set_limit(self, mib: int) -> None:
        self._limit.write_text(str(mib * MIB))
        self.mib = mib

    def command(self, *words: str | Path) -> list[str | Path]:
        """The command that runs these words in the group."""
        return ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', self._path, *words]

    def remove(self) -> None:
        self._path.rmdir()
