"""What a long run would notice only at its end, or only on another kind of machine."""

import tempfile
from collections import defaultdict
from pathlib import Path
from unittest import TestCase

from . import cgroup, tables
from .results import Results


def parent_in(own_groups: str, files: dict[str, str]) -> str | None:
    with tempfile.TemporaryDirectory() as folder:
        mount = Path(folder)
        for name, text in (files | {"own": own_groups}).items():
            (mount / name).parent.mkdir(parents=True, exist_ok=True)
            (mount / name).write_text(text)
        found = cgroup.parent(mount, mount / "own")
        return str(found.relative_to(mount)) if found else None


class ControlGroups(TestCase):
    def test_version_1_uses_the_own_group_or_the_top_of_a_container(self) -> None:
        assert parent_in("4:cpu,memory:/a/b\n0::/\n", {"memory/a/b/tasks": ""}) == "memory/a/b"
        assert parent_in("4:memory:/docker/a\n", {"memory/tasks": ""}) == "memory"

    def test_version_2_uses_the_nearest_group_that_passes_the_controller_on(self) -> None:
        passed_on = {"": "cpu memory\n", "a/": "memory pids\n", "a/b/": "pids\n", "a/b/c/": ""}
        files = {f"{group}cgroup.subtree_control": text for group, text in passed_on.items()}
        assert parent_in("0::/a/b/c\n", files) == "a"
        assert parent_in("0::/\n", {"cgroup.subtree_control": ""}) is None


class Tables(TestCase):
    def test_the_pages_have_a_place_for_each_table(self) -> None:
        tables.pages(Results(defaultdict(str)))

    def test_failures_of_a_single_round_are_shown(self) -> None:
        steps = {f"etcd lossy {n}": {"lossy-failed": failed} for n, failed in enumerate((0.0, 2.0, 0.0))}
        assert "| puts that failed, in all rounds |  | 2 |" in tables.lossy(Results(defaultdict(str), steps))
