"""The machines of the servers: this one, or others over SSH."""

import shlex
import socket
import subprocess
from dataclasses import dataclass
from pathlib import Path

from .commands import TOOL, TOOLS, Failure, Word, run

DESCRIBE = """
model=$(sed -n 's/^model name.*: //p' /proc/cpuinfo | head -n 1)
gib=$(awk '/^MemTotal/ { printf "%.0f", $2 / 1048576 }' /proc/meminfo)
system=$(df --output=fstype . | tail -n 1)
echo "$(nproc) cores of ${model:-$(uname -m)}, $gib GiB, Linux $(uname -r | cut -d . -f 1,2), $system"
"""


@dataclass(frozen=True)
class Host:
    """A folder on a machine, with the programs in bin/ and the servers' files in data/."""

    address: str
    #: Runs the script that follows it.
    shell: tuple[str, ...]
    folder: str

    @staticmethod
    def local(folder: str) -> Host:
        return Host("127.0.0.1", ("sh", "-c"), folder)

    @staticmethod
    def remote(login: str, ssh: str, folder: str) -> Host:
        name = login.rpartition("@")[2]
        try:
            return Host(socket.gethostbyname(name), (*shlex.split(ssh), login), folder)
        except OSError as error:
            raise Failure(f"{name} has no IPv4 address: {error}") from error

    def command(self, script: str) -> list[str]:
        folder = shlex.quote(self.folder)
        return [*self.shell, f"mkdir -p {folder} && cd {folder} || exit\n{script}"]

    def run(self, script: str) -> str:
        return run(*self.command(script))

    def describe(self) -> str:
        return self.run(DESCRIBE).strip()

    def install(self, builds: list[Path]) -> None:
        """Copies the servers' programs, and the libraries that came with Redis."""
        programs = [*builds, *(TOOLS / "bin" / name for name in ("etcd", "etcd-3.5", "redis-server")), TOOL]
        files = {f"bin/{program.name}": program for program in programs}
        for word in run("ldd", TOOLS / "bin/redis-server").split():
            if word.startswith(str(TOOLS)):
                files[f"lib/{Path(word).name}"] = Path(word)
        self.run("rm -rf bin lib data && mkdir bin lib")
        for name, source in files.items():
            with source.open("rb") as content:
                if subprocess.run(self.command(f"cat >{name} && chmod +x {name}"), stdin=content).returncode != 0:
                    raise Failure(f"cannot copy {source} to {self.address}:{self.folder}")
        self.run("bin/raftmap --version && bin/etcd --version && bin/redis-server --version")


class Server:
    """A process on a host. It is killed when its pipe from here closes, so it never outlives the run."""

    def __init__(self, host: Host, log: str, words: list[Word]) -> None:
        self.host, self.log = host, log
        script = f"{shlex.join(map(str, words))} >>{log} 2>&1 & echo $!; read _; kill -9 $!; wait"
        self.shell = subprocess.Popen(
            host.command(f'ulimit -n "$(ulimit -Hn)"; {script}'),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        line = self.shell.stdout.readline() if self.shell.stdout else b""
        if not line:
            raise Failure(f"cannot start {words[0]} on {host.address}")
        self.pid = int(line)

    def kill(self) -> None:
        if self.shell.returncode is None:
            self.shell.communicate()

    def last_words(self) -> str:
        """The end of its log if it has exited, and otherwise nothing."""
        return self.host.run(f"[ -e /proc/{self.pid}/exe ] || {{ echo; tail -n 5 {self.log}; }}")

    def pause(self) -> None:
        self.host.run(f"kill -STOP {self.pid}")

    def memory_mib(self) -> float:
        """Without mapped files, which the kernel can drop."""
        return int(self.host.run(f"grep RssAnon /proc/{self.pid}/status").split()[1]) / 1024

    def cpu_seconds(self) -> float:
        return float(self.host.run(f"bin/bench-tool cpu {self.pid}"))

    def disk_bytes(self) -> tuple[int, int]:
        """Read and written."""
        _, read, _, written = self.host.run(f"grep -E '^(read|write)_bytes' /proc/{self.pid}/io").split()
        return int(read), int(written)
