"""A pod as a process, with an address and a root directory of its own. This machine's programs stand for the image."""

import http.client
import os
import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path

from control_plane import Object, shell

Files = Mapping[str, bytes]


class Sandbox:
    def __init__(self, pod: Object, number: int, folder: Path, claims: Mapping[str, Path]) -> None:
        """`claims` has the folder of each volume claim."""
        self.spec = pod["spec"]
        self.name: str = pod["metadata"]["name"]
        self.link = f"pod{number}"
        self.address = f"10.77.{number // 250}.{number % 250 + 2}"
        self.folder = folder
        self.claims = claims
        self.process: subprocess.Popen[bytes] | None = None
        self.waiting: list[Object] = [*self.spec["initContainers"], *self.spec["containers"]]
        shell(f"""
            ip netns add {self.link}
            ip link add {self.link} up master pods type veth peer eth0 netns {self.link}
            printf '%s\\n' 'link set lo up' 'link set eth0 up' 'address add {self.address}/16 dev eth0' |
              ip -netns {self.link} -batch -""")

    def folder_of(self, volume: Object) -> Path:
        claim = volume.get("persistentVolumeClaim")
        folder = self.claims[claim["claimName"]] if claim else self.folder / "volumes" / volume["name"]
        folder.mkdir(parents=True, exist_ok=True)
        shutil.chown(folder, group=self.spec["securityContext"]["fsGroup"])
        folder.chmod(0o2770)
        return folder

    def update_volume(self, volume: Object, files: Files) -> None:
        folder = self.folder_of(volume)
        source = volume.get("secret") or volume.get("projected") or volume["configMap"]
        for name, content in files.items():
            new = folder / "..new"
            new.write_bytes(content)
            new.chmod(source["defaultMode"])
            new.rename(folder / name)

    def start(self, container: Object, variables: Mapping[str, str]) -> None:
        volumes = {volume["name"]: volume for volume in self.spec["volumes"]}
        mounts = {it["mountPath"]: self.folder_of(volumes[it["name"]]) for it in container["volumeMounts"]}
        root = self.folder / container["name"]
        security = self.spec["securityContext"]
        script = f"""
            mkdir -p {root} && cd {root}
            mkdir -p usr etc dev proc opt {" ".join(f".{path}" for path in mounts)}
            touch opt/raftmap etc/hosts
            cp /etc/nsswitch.conf etc
            for name in bin lib lib64; do ln -sfn usr/$name $name; done
            for path in /usr /dev /proc /etc/hosts; do mount --bind $path .$path; done
            mount --bind {os.environ["RAFTMAP_BIN"]} opt/raftmap
            {"; ".join(f"mount --bind {source} .{path}" for path, source in mounts.items())}
            exec chroot --userspec {security["runAsUser"]}:{security["runAsGroup"]} . "$@"
        """
        command = container.get("command", ["raftmap"]) + container.get("args", [])
        with (self.folder / "log").open("a") as log:
            self.process = subprocess.Popen(
                ["ip", "netns", "exec", self.link, "sh", "-ec", script, "sh", *command],
                env={"PATH": "/opt:/usr/sbin:/usr/bin", **variables},
                stdout=log,
                stderr=log,
            )

    def exit_code(self) -> int | None:
        return self.process.poll() if self.process else None

    def responds(self, path: str, port: int) -> bool:
        connection = http.client.HTTPConnection(self.address, port, timeout=3)
        try:
            connection.request("GET", path)
            return connection.getresponse().status == 200
        except OSError:
            return False
        finally:
            connection.close()

    def is_ready(self) -> bool:
        container = self.spec["containers"][0]
        probe = container["readinessProbe"]["httpGet"]
        ports = {port["name"]: port["containerPort"] for port in container["ports"]}
        return not self.waiting and self.responds(probe["path"], ports[probe["port"]])

    def log(self) -> str:
        file = self.folder / "log"
        return file.read_text() if file.exists() else ""

    def remove(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
        shell(f"ip link delete {self.link}; ip netns delete {self.link}")
