"""Hosts in network namespaces, with a slow and lossy link between them.

    host N, 192.0.2.N ── to-N ── router, 192.0.2.254 ── line

The router drops some packets between hosts, and passes the others through `line`, a tun device that delays them.
That needs no netem, which some kernels lack. Clients run on the router, so their packets are neither lost nor delayed.
No link leads to the machine's own network.
"""

import shlex
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from .commands import TOOLS, Failure, Word, run
from .hosts import Host

ROUTER = "192.0.2.254"


@dataclass(frozen=True)
class Link:
    #: Even, because each direction takes half of it, in whole milliseconds.
    ping_ms: int
    #: In each direction.
    loss_per_mille: int


@contextmanager
def process(*words: Word) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a program that exits when its pipe from here closes, so it never outlives the run."""
    command = [str(word) for word in words]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as child:
        yield child
        if child.poll() is not None:
            raise Failure(f"{shlex.join(command)} exited with {child.returncode}")


@contextmanager
def namespace() -> Iterator[int]:
    """Yields the process that keeps a new network namespace alive."""
    with process("unshare", "--net", "sh", "-c", "ip link set lo up && echo && exec cat") as keeper:
        # Until it prints, the process may still be in the machine's own network.
        if not (keeper.stdout and keeper.stdout.readline()):
            raise Failure("cannot create a network namespace")
        yield keeper.pid


def inside(keeper: int) -> tuple[str, ...]:
    return ("nsenter", f"--net=/proc/{keeper}/ns/net")


def set_up_router(router: int, link: Link) -> None:
    script = f"""
        ip address add {ROUTER}/32 dev lo
        echo 1 >/proc/sys/net/ipv4/ip_forward
        for filter in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 >$filter; done
        ip tuntap add dev line mode tun
        ip link set line txqueuelen 10000 up
        ip route add default dev line table 1
        nft add table ip link
        nft add chain ip link loss '{{ type filter hook forward priority 0; }}'
        nft add rule ip link loss oifname line numgen random mod 1000 '<' {link.loss_per_mille} drop
    """
    run(*inside(router), "sh", "-ec", script)


def connect(router: int, host: int, device: str, address: str) -> None:
    on_router = f"""
        ip link add {device} type veth peer name eth0 netns {host}
        ip link set {device} up
        ip route add {address} dev {device} src {ROUTER}
        ip rule add iif {device} table 1
    """
    # Without gso_max_segs, the router would see dozens of packets as one.
    # CUBIC is the default of most distributions. BBR would hardly react to loss.
    on_host = f"""
        ip address add {address}/32 dev eth0
        ip link set eth0 gso_max_segs 1 up
        ip route add 192.0.2.0/24 via {ROUTER} dev eth0 onlink congctl cubic
    """
    run(*inside(router), "sh", "-ec", on_router)
    run(*inside(host), "sh", "-ec", on_host)


@contextmanager
def linked(local: list[Host], link: Link) -> Iterator[tuple[list[Host], list[Word]]]:
    """Yields the hosts in their namespaces, and the words that precede a client's command."""
    with ExitStack() as stack:
        router = stack.enter_context(namespace())
        set_up_router(router, link)
        stack.enter_context(process(*inside(router), TOOLS / "bin/delay-line", "line", link.ping_ms // 2))
        hosts = []
        for n, host in enumerate(local, 1):
            keeper, address = stack.enter_context(namespace()), f"192.0.2.{n}"
            connect(router, keeper, f"to-{n}", address)
            hosts.append(Host(address, (*inside(keeper), *host.shell), host.folder))
        yield hosts, [*inside(router)]
