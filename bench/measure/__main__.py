"""The command line, and the order of the measurements."""

import hashlib
import re
import shutil
import subprocess
import sys
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from . import keys, kubernetes, large, libraries, pictures, redis, tables
from .commands import ROOT, TOOLS, Failure, run
from .hosts import Host
from .results import Results
from .scale import FULL, QUICK, Figures, Scale
from .stores import STORES, Store


@dataclass(frozen=True)
class Measurement:
    #: As --only names it, and after a slash the variant.
    name: str
    measure: Callable[[Store, Scale], Figures]
    stores: tuple[str, ...]
    once: bool = False


#: One login serves all commands, so that it delays no measurement.
SSH = "ssh -o BatchMode=yes -o ControlMaster=auto -o ControlPath=~/.ssh/raftmap-%C -o ControlPersist=60"
KEY_STORES = ("raftmap", "etcd-port", "etcd")
MEASUREMENTS = (
    Measurement("calls", keys.calls, ("raftmap", "etcd")),
    *(Measurement(f"sizes/{size}", partial(keys.size, size), KEY_STORES) for size in keys.SIZES),
    Measurement("latency", keys.latency, KEY_STORES),
    Measurement("libraries", libraries.gets, ("raftmap", "redis")),
    Measurement("kubernetes", kubernetes.kubernetes, ("etcd-port", "etcd")),
    Measurement("commands", redis.commands, ("redis-port", "redis")),
    Measurement("queues", redis.queues, ("redis-port", "redis")),
    Measurement("large", large.large, ("raftmap", "etcd", "redis"), once=True),
)


def arguments() -> Namespace:
    names = list(dict.fromkeys(measurement.name.partition("/")[0] for measurement in MEASUREMENTS))
    parser = ArgumentParser(
        prog="bench/all",
        description="Builds raftmap as for a release, and measures it beside etcd and Redis, in about an hour after "
        "the build. The servers need 20 GB of disk, 12 GiB of memory, and ports 21801 to 23803. They run without TLS "
        "or passwords: use --hosts only in a private network.",
    )
    option = parser.add_argument
    option("--program", type=Path, metavar="FILE", help="measure this raftmap instead of building one")
    option("--hosts", metavar="A,B,C", help="run the servers on three Linux machines like this one, each [USER@]HOST")
    option("--ssh", metavar="COMMAND", help="how to reach them (default: ssh, without prompts)")
    option("--folder", metavar="DIR", help="the servers' files go to DIR/raftmap-bench (default: --out, or /var/tmp)")
    option("--only", nargs="+", choices=names, metavar="NAME", help=f"some of: {', '.join(names)}")
    option("--quick", action="store_true", help="one round of tiny runs, to see that everything works")
    option("--resume", action="store_true", help="continue an interrupted run, with its program and the same options")
    option("--out", type=Path, metavar="DIR", default=ROOT / "target/bench", help="for figures, tables and pictures")
    option("--publish", action="store_true", help="also write the tables and pictures into the manual")
    options = parser.parse_args()
    if options.hosts is not None and len(options.hosts.split(",")) != 3:
        parser.error("--hosts needs three machines, separated by commas")
    if options.ssh and not options.hosts:
        parser.error("--ssh needs --hosts")
    if options.publish and (options.quick or options.only):
        parser.error("--publish needs all measurements: leave out --quick and --only")
    if options.program and not options.program.is_file():
        parser.error(f"--program: there is no file {options.program}")
    options.out = options.out.resolve()
    return options


def choose_hosts(options: Namespace) -> list[Host]:
    if not options.hosts:
        return [Host.local(str(Path(options.folder or options.out).resolve() / "raftmap-bench"))] * 3
    folder, ssh = f"{options.folder or '/var/tmp'}/raftmap-bench", options.ssh or SSH
    return [Host.remote(login.strip(), ssh, folder) for login in options.hosts.split(",")]


def build(options: Namespace, raftmap: Path) -> str:
    """Puts the program at `raftmap`, and says what it is."""
    if options.program:
        if options.program.resolve() != raftmap:
            shutil.copy(options.program, raftmap)
        return f"{run(raftmap, '--version').strip()}, given as {options.program.name}"
    commit = run("git", "-C", ROOT, "describe", "--always", "--dirty", "--exclude=*").strip()
    if subprocess.run(["env", "-u", "CARGO_TARGET_DIR", ROOT / "deploy/build"]).returncode != 0:
        raise Failure("the build failed")
    shutil.copy(ROOT / "target/release/raftmap", raftmap)
    rust = run("rustc", "--version").split()[1]
    return f"{run(raftmap, '--version').strip()} at commit {commit}, by `deploy/build` with Rust {rust}"


def version(program: str) -> str:
    return str(re.findall(r"\d+\.\d+\.\d+", run(TOOLS / "bin" / program, "--version"))[0])


def prepare(options: Namespace, hosts: list[Host], raftmap: Path, file: Path) -> Results:
    here = Host.local(str(options.out)).describe()
    # Before the build, so that a host that cannot be reached costs no time.
    servers = " or ".join(dict.fromkeys(host.describe() for host in hosts))
    setup = {
        "machines": f"three for the servers, with {servers}; clients on {here}" if options.hosts else servers,
        "hosts": " ".join(f"{host.address}:{host.folder}" for host in hosts),
        "scale": "quick" if options.quick else "full",
        "faults": str((QUICK if options.quick else FULL).faults),
        "etcd": f"etcd {version('etcd')}",
        "redis": f"Redis {version('redis-server')}",
    }
    if not options.resume:
        if file.exists():
            file.replace(file.with_name("figures-before.json"))
        return Results(setup | {"build": build(options, raftmap)})
    if not file.exists():
        raise Failure(f"there is no run to resume in {options.out}")
    results = Results.load(file)
    if changed := [f"{name} was {results.setup[name]}" for name in setup if results.setup[name] != setup[name]]:
        raise Failure(f"cannot resume with another setup: {'; '.join(changed)}")
    if options.program and len({hashlib.sha256(path.read_bytes()).digest() for path in (options.program, raftmap)}) > 1:
        raise Failure(f"cannot resume with another program than {raftmap}")
    return results


def steps(only: list[str] | None, scale: Scale) -> list[tuple[Measurement, str, int]]:
    """The stores take turns, and each round reverses their order."""
    return [
        (measurement, store, number)
        for number in range(1, scale.rounds + 1)
        for measurement in MEASUREMENTS
        if (not only or measurement.name.partition("/")[0] in only) and (number == scale.rounds or not measurement.once)
        for store in (measurement.stores if number % 2 else reversed(measurement.stores))
    ]


def main() -> None:
    options = arguments()
    hosts, scale = choose_hosts(options), QUICK if options.quick else FULL
    raftmap, file = options.out / "raftmap", options.out / "figures.json"
    results = prepare(options, hosts, raftmap, file)
    results.save(file)
    for host in set(hosts):
        host.install(raftmap)

    began, plan = time.monotonic(), steps(options.only, scale)
    for done, (measurement, name, number) in enumerate(plan):
        if (step := f"{name} {measurement.name} {number}") not in results.steps:
            progress = f"{done + 1}/{len(plan)}, {(time.monotonic() - began) / 60:.0f} min"
            print(f"[{progress}] round {number}: {measurement.name} on {name}", file=sys.stderr)
            with STORES[name](hosts, raftmap).running() as store:
                results.steps[step] = measurement.measure(store, scale)
            results.save(file)
    for host in set(hosts):
        host.run('rm -rf bin lib && rmdir "$PWD"')

    sections = tables.sections(results)
    text = "\n\n".join(filter(None, sections.values())) + "\n"
    (options.out / "tables.md").write_text(text)
    pictures.draw(results, options.out)
    if options.publish:
        tables.publish(ROOT / "docs/performance.md", sections)
        tables.publish(ROOT / "README.md", {"headlines": tables.headlines(results)})
        pictures.draw(results, ROOT / "docs/pictures")
    print(text, end="")
    print(f"\n{(time.monotonic() - began) / 60:.0f} min; figures and pictures are in {options.out}", file=sys.stderr)


try:
    main()
except (Failure, OSError) as failure:
    sys.exit(f"bench/all: {failure}")
except KeyboardInterrupt:
    sys.exit("bench/all: interrupted; --resume continues")
