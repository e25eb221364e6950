"""Clusters of each store. All sync every write."""

import json
import shlex
import shutil
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from . import cgroup, network
from .commands import TOOLS, Failure, Word, run
from .hosts import Host, Server

START_SECONDS = 120
#: The last digits of the ports of bench/tool.
RELAY, PROXY = 4, 5


@dataclass(frozen=True)
class Conditions:
    #: Added to each round trip between servers.
    delay_ms: float = 0
    #: Added to each sync.
    sync_ms: int = 0
    #: Whether clients and servers use TLS, both with certificates. Only for raftmap's own API and for etcd.
    tls: bool = False
    #: Between the servers, each in its own network namespace. Only for raftmap and etcd.
    link: network.Link | None = None
    #: For all servers together, including their page cache.
    memory_mib: int = 0


class Store(ABC):
    """Server `n` runs on host `n`. Its ports are 21801 to 21805 plus 1,000 times `n`, so hosts can be one machine."""

    size = 3
    #: The API, as `raftmap bench --store` names it.
    api: str
    #: The command of bench/tool through which clients connect, if any.
    proxy: str | None = None
    #: The last digit of the port to which the other servers connect.
    peer_digit = 2

    def __init__(self, hosts: list[Host], raftmap: Path, conditions: Conditions) -> None:
        self.hosts, self.raftmap, self.conditions = hosts[: self.size], raftmap, conditions
        self.delay_ms = conditions.delay_ms
        #: On this machine. Each host has a copy in data/certs.
        self.certs = raftmap.with_name("certs")
        self.servers: dict[int, Server] = {}
        self.forwarders: list[Server] = []
        #: Precede the commands, to put them into a control group or a namespace.
        self.server_prefix: list[Word] = []
        self.client_prefix: list[Word] = []

    @abstractmethod
    def command(self, n: int) -> list[Word]:
        """The command line of a server."""

    @abstractmethod
    def leader(self) -> int:
        """The server that takes writes."""

    @abstractmethod
    def term(self) -> int:
        """Grows with each election."""

    def create(self, n: int) -> None:
        self.hosts[n].run(f"rm -rf data/{n} data/{n}.* && mkdir -p data/{n}")

    def create_certificates(self) -> None:
        shutil.rmtree(self.certs, ignore_errors=True)
        servers = [f"--server={n + 1}={host.address}" for n, host in enumerate(self.hosts)]
        run(self.raftmap, "certs", "--cluster", "bench", "--out", self.certs, "--client", "client", *servers)
        for n, host in enumerate(self.hosts):
            for name in ("ca.pem", f"node-{n + 1}.pem", f"node-{n + 1}.key"):
                text = shlex.quote((self.certs / name).read_text())
                host.run(f"umask 077 && mkdir -p data/certs && printf %s {text} >data/certs/{name}")

    def client(self, *words: Word, may_fail: bool = False) -> str:
        """Runs raftmap or etcdctl, with the certificates that it needs."""
        variables = ["RAFTMAP_INSECURE=true"]
        if self.conditions.tls:
            files = {"CACERT": "ca.pem", "CERT": "client.pem", "KEY": "client.key"}
            variables = [f"ETCDCTL_{name}={self.certs / file}" for name, file in files.items()]
            variables.append(f"RAFTMAP_CERTS={self.certs}")
        return run(*self.client_prefix, "env", *variables, *words, may_fail=may_fail)

    def slow_syncs(self, n: int) -> list[Word]:
        """Precedes a server's command."""
        if not self.conditions.sync_ms:
            return []
        return ["unshare", "--mount", "bin/bench-tool", "slow", f"data/{n}", f"{self.conditions.sync_ms}ms"]

    def port(self, n: int, last_digit: int) -> str:
        return f"{self.hosts[n].address}:{21800 + 1000 * n + last_digit}"

    def listen_address(self, n: int) -> str:
        """Where the server listens for clients."""
        return self.port(n, 1)

    def address(self, n: int) -> str:
        """Where clients connect."""
        return self.port(n, PROXY) if self.proxy else self.listen_address(n)

    def peer_address(self, n: int) -> str:
        """Where the other servers connect."""
        return self.port(n, RELAY if self.delay_ms else self.peer_digit)

    def endpoints(self) -> str:
        if self.api == "redis":
            return self.address(self.leader())
        return ",".join(self.address(n) for n in range(self.size))

    def bench(self, *options: Word, may_fail: bool = False) -> Any:
        """Runs `raftmap bench`, and returns its report. With `may_fail`, that can count failed requests."""
        target = ["--endpoints", self.endpoints(), "--store", self.api]
        return json.loads(self.client(self.raftmap, "bench", "--json", *target, *options, may_fail=may_fail) or "0")

    def etcdctl(self, *words: Word) -> str:
        return self.client(TOOLS / "bin/etcdctl", "--endpoints", self.endpoints(), "--command-timeout", "300s", *words)

    def redis_cli(self, *words: Word) -> str:
        return run(TOOLS / "bin/redis-cli", "-u", f"redis://{self.address(self.leader())}", *words)

    def start_forwarders(self, n: int) -> None:
        def start(*words: Word) -> None:
            self.forwarders.append(Server(self.hosts[n], f"data/{n}.log", ["bin/bench-tool", *words]))

        if self.proxy:
            start(self.proxy, self.address(n), self.listen_address(n))
        if self.delay_ms:
            start("relay", self.peer_address(n), self.port(n, self.peer_digit), f"{self.delay_ms}ms")

    def check_ready(self) -> None:
        self.bench("--fill", "--keys", 1)

    def start(self) -> None:
        """Starts the servers that do not run, and waits until a write succeeds."""
        for n, host in enumerate(self.hosts):
            if n not in self.servers:
                command = [*self.server_prefix, *self.slow_syncs(n), *self.command(n)]
                self.servers[n] = Server(host, f"data/{n}.log", command)
        began = time.monotonic()
        while True:
            try:
                self.check_ready()
                return
            except Failure as failure:
                if (waited := time.monotonic() - began) > START_SECONDS:
                    self.check_servers()
                    raise Failure(f"no write succeeded within {START_SECONDS} s: {failure}") from failure
                time.sleep(0.02 + waited / 50)

    def check_servers(self) -> None:
        for n, server in self.servers.items():
            if log := server.last_words():
                raise Failure(f"server {n} on {server.host.address} has exited:{log}")
        for forwarder in self.forwarders:
            if log := forwarder.last_words():
                raise Failure(f"a proxy or relay on {forwarder.host.address} has exited:{log}")

    def kill(self, *numbers: int) -> None:
        for n in numbers or list(self.servers):
            self.servers.pop(n).kill()

    @contextmanager
    def running(self) -> Iterator[Store]:
        """A new, empty cluster, under its conditions."""
        with ExitStack() as stack:
            if link := self.conditions.link:
                self.hosts, self.client_prefix = stack.enter_context(network.linked(self.hosts, link))
            if self.conditions.memory_mib:
                self.server_prefix = stack.enter_context(cgroup.limited(self.conditions.memory_mib))
            yield stack.enter_context(self.cluster())

    @contextmanager
    def cluster(self) -> Iterator[Store]:
        """After a failure, its files stay for a look at the logs."""
        for n in range(self.size):
            self.create(n)
        if self.conditions.tls:
            self.create_certificates()
        try:
            for n in range(self.size):
                self.start_forwarders(n)
            self.start()
            yield self
            # Fewer servers would be faster.
            self.check_servers()
        finally:
            self.kill()
            while self.forwarders:
                self.forwarders.pop().kill()
        for host in self.hosts:
            # Otherwise the next store would wait for this one's unwritten pages.
            host.run("rm -rf data && sync --file-system .")

    def memory_mib(self) -> float:
        """Of the largest server."""
        return max(server.memory_mib() for server in self.servers.values())

    def disk_mib(self) -> float:
        """Of the largest server. A file that disappears meanwhile is no error."""
        return max(int(host.run(f"du -sm data/{n} || true").split()[0]) for n, host in enumerate(self.hosts))

    def cpu_seconds(self) -> float:
        """Of all servers."""
        return sum(server.cpu_seconds() for server in self.servers.values())

    def disk_read_bytes(self) -> int:
        """Of all servers."""
        return sum(server.disk_bytes()[0] for server in self.servers.values())


class Raftmap(Store):
    api = "raftmap"

    def create(self, n: int) -> None:
        super().create(n)
        members = [f"--member={m + 1}={self.peer_address(m)},{self.port(m, 1)}" for m in range(self.size)]
        init = f"init --cluster bench --data data/{n} --id {n + 1} {shlex.join(members)}"
        self.hosts[n].run(f"bin/{self.raftmap.name} {init}")

    def command(self, n: int) -> list[Word]:
        other = [] if self.api == "raftmap" else [f"--{self.api}-listen", self.listen_address(n)]
        if self.delay_ms:
            other += ["--peer-listen", self.port(n, self.peer_digit)]
        security = ["--certs", "data/certs"] if self.conditions.tls else ["--insecure"]
        return [f"bin/{self.raftmap.name}", "serve", "--data", f"data/{n}", *security, *other]

    def listen_address(self, n: int) -> str:
        return self.port(n, 1 if self.api == "raftmap" else 3)

    def status(self) -> Any:
        """Fails if no server leads."""
        endpoints = ",".join(self.port(n, 1) for n in range(self.size))
        return json.loads(self.client(self.raftmap, "status", "--json", "--endpoints", endpoints))

    def leader(self) -> int:
        return int(self.status()["leader"]) - 1

    def term(self) -> int:
        return int(self.status()["term"])


class OneServer(Raftmap):
    size = 1


class EtcdPort(Raftmap):
    api = "etcd"


class RedisPort(Raftmap):
    api = "redis"


class ProxiedRedisPort(RedisPort):
    """Pays for the same extra hop as `WaitingRedis`."""

    proxy = "proxy"


class Etcd(Store):
    api = "etcd"
    program = "bin/etcd"

    def command(self, n: int) -> list[Word]:
        scheme = "https" if self.conditions.tls else "http"
        members = ",".join(f"n{m}={scheme}://{self.port(m, 2)}" for m in range(self.size))
        client, peer = f"{scheme}://{self.address(n)}", f"{scheme}://{self.port(n, 2)}"
        files = {"cert": f"node-{n + 1}.pem", "key": f"node-{n + 1}.key", "trusted-ca": "ca.pem"}
        tls = [f"--{side}{name}-file=data/certs/{file}" for side in ("", "peer-") for name, file in files.items()]
        # Otherwise gRPC over TLS would pass through Go's HTTP server, which is slower.
        tls.append(f"--listen-client-http-urls=https://{self.port(n, 3)}")
        return [
            *(self.program, "--name", f"n{n}", "--data-dir", f"data/{n}", "--initial-cluster", members),
            *("--listen-client-urls", client, "--advertise-client-urls", client),
            *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
            # raftmap's timeout of 500 ms: etcd counts heartbeat intervals, and the first one may be nearly over.
            *("--election-timeout", 525, "--heartbeat-interval", 25),
            # Otherwise it logs each request that takes over 100 ms.
            *("--quota-backend-bytes", 8 << 30, "--log-level", "error"),
            *([*tls, "--client-cert-auth", "--peer-client-cert-auth"] if self.conditions.tls else []),
        ]

    def statuses(self) -> list[Any]:
        return [member["Status"] for member in json.loads(self.etcdctl("endpoint", "status", "--write-out", "json"))]

    def leader(self) -> int:
        for n, status in enumerate(self.statuses()):
            if status.get("leader") == status["header"]["member_id"]:
                return n
        raise Failure("no server leads")

    def term(self) -> int:
        return max(int(status["raftTerm"]) for status in self.statuses())


class EarlierEtcd(Etcd):
    program = "bin/etcd-3.5"


class Redis(Store):
    """A primary and a replica."""

    size = 2
    api = "redis"
    peer_digit = 1

    def command(self, n: int) -> list[Word]:
        address, port = self.listen_address(n).split(":")
        return [
            *("bin/redis-server", "--bind", address, "--port", port, "--protected-mode", "no", "--dir", f"data/{n}"),
            *("--appendonly", "yes", "--appendfsync", "always", "--save", "", "--repl-diskless-sync-delay", 0),
            *(["--replicaof", *self.peer_address(0).split(":")] if n > 0 else []),
        ]

    def leader(self) -> int:
        return 0

    def term(self) -> int:
        raise Failure("Redis has no elections")


class WaitingRedis(Redis):
    """A primary and two replicas, behind a proxy that replies only when one replica has the write."""

    size = 3
    proxy = "wait"

    def check_ready(self) -> None:
        super().check_ready()
        if self.redis_cli("info", "replication").count("state=online") < 2:
            raise Failure("a replica is not online")


#: The tables compare with the version that is ahead in each row.
ETCDS = ("etcd", "etcd-3.5")
STORES: dict[str, type[Store]] = {
    "raftmap": Raftmap,
    "plain": Raftmap,
    "one-server": OneServer,
    "etcd-port": EtcdPort,
    "redis-port": RedisPort,
    "proxied-redis-port": ProxiedRedisPort,
    "etcd": Etcd,
    "etcd-3.5": EarlierEtcd,
    "redis": Redis,
    "waiting-redis": WaitingRedis,
}
