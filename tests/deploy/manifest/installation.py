"""An installation, and what its operator does with the commands of docs/deploy-kubernetes.md."""

import os
import re
import subprocess
import tempfile
import textwrap
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from control_plane import REPOSITORY, ControlPlane, Object, shell
from kubelet import Kubelet, is_ready

STATEFUL_SET = "/apis/apps/v1/namespaces/raftmap/statefulsets/raftmap"


def read_blocks(page: str) -> dict[str, list[str]]:
    """The page's blocks of commands, by heading."""
    _, *parts = re.split(r"^#{2,} (.*)$", (REPOSITORY / page).read_text(), flags=re.M)
    return {
        heading: [textwrap.dedent(block) for block in re.findall(r"```sh\n(.*?)```", text, re.S)]
        for heading, text in zip(parts[::2], parts[1::2], strict=True)
    }


BLOCKS = read_blocks("CHANGELOG.md") | read_blocks("docs/deploy-kubernetes.md")


class Installation:
    def __init__(self, api: ControlPlane, folder: Path) -> None:
        self.api = api
        self.folder = folder
        self.kubelet = Kubelet(api, folder / "kubelet")
        self.variables = {
            "RAFTMAP_ENDPOINTS": ",".join(f"raftmap-{number}.raftmap.raftmap.svc:7000" for number in range(3)),
            "RAFTMAP_CERTS": "certs",
        }
        shell(f"mkdir deploy; cp -r '{REPOSITORY}/deploy/kubernetes' deploy", folder)

    def run(self, commands: str, exit_code: int = 0) -> str:
        """Runs commands while the kubelet works, and returns their output."""
        with tempfile.TemporaryFile("w+") as output:
            process = subprocess.Popen(
                ["bash", "-euo", "pipefail", "-c", commands],
                cwd=self.folder,
                env=os.environ | self.variables,
                stdout=output,
                stderr=output,
            )
            try:
                self.kubelet.run_until(f"this ends: {commands}", lambda: process.poll() is not None)
            finally:
                process.kill()
                output.seek(0)
                text = output.read()
                print(commands, text, sep="\n")
        assert process.returncode == exit_code
        return text

    def follow(self, heading: str, *numbers: int, exit_code: int = 0) -> str:
        """Runs blocks of the page. The first under a heading has the number 1."""
        return "".join(self.run(BLOCKS[heading][number - 1], exit_code) for number in numbers)

    def edit(self, file: str, old: str, new: str) -> None:
        text = (self.folder / file).read_text()
        assert old in text
        (self.folder / file).write_text(text.replace(old, new))

    def set(self, old: str, new: str) -> None:
        self.edit("my-raftmap/kustomization.yaml", old, new)

    def enable(self, patch: str) -> None:
        self.set(f"# - path: {patch}", f"- path: {patch}")

    def apply(self) -> None:
        self.run("kubectl apply -k my-raftmap")

    def stateful_set(self) -> Object:
        return self.api.call("GET", STATEFUL_SET)

    def pod_ids(self) -> dict[str, str]:
        return {name: pod["metadata"]["uid"] for name, pod in self.api.objects("pods").items()}

    def wait_for_pods(self, count: int) -> None:
        self.kubelet.run_until(
            f"there are {count} pods, all ready",
            lambda: [is_ready(pod) for pod in self.kubelet.pods.values()] == [True] * count,
        )

    def wait_for_exit(self, pod: str) -> int | None:
        """The exit code of the container that has failed."""
        sandboxes = self.kubelet.sandboxes
        self.kubelet.run_until(f"{pod} fails", lambda: pod in sandboxes and sandboxes[pod].exit_code())
        return sandboxes[pod].exit_code()

    def wait_for_lack_of_nodes(self) -> str:
        """The name of the pod that the anti-affinity keeps pending."""

        def pending() -> list[str]:
            return [name for name, pod in self.kubelet.pods.items() if "anti-affinity" in str(pod["status"])]

        self.kubelet.run_until("a pod finds no node", pending)
        return pending()[0]

    def refusal(self, command: str) -> str:
        """The policy's reason to refuse a command. It takes effect a moment after it is created."""
        dry_run = f"{command} --dry-run=server >/dev/null 2>&1"
        self.run(f"while {dry_run}; do sleep 0.5; done")
        before = self.stateful_set()
        reason = self.run(command, exit_code=1).rpartition("denied request: ")[2]
        assert self.stateful_set()["spec"] == before["spec"]
        return reason

    def voters(self) -> list[int]:
        members = self.run("raftmap member list --as admin")
        return sorted(int(number) for number in re.findall(r"^(\d+) +voter", members, re.M))

    @contextmanager
    def rolling_restart(self) -> Iterator[None]:
        """Checks that the body replaces every pod, one at a time."""
        before = self.pod_ids()
        self.wait_for_pods(len(before))
        self.kubelet.most_pods_down = 0
        yield
        self.wait_for_pods(len(before))
        assert not self.pod_ids().items() & before.items()
        assert self.kubelet.most_pods_down == 1
