"""The command line, and the order of the measurements."""

import hashlib
import os
import re
import shutil
import subprocess
import sys
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from . import cgroup, disk, distance, keys, kubernetes, large, libraries, lossy, pictures, redis, sorted_set, tables
from .commands import ROOT, TOOLS, Failure, run
from .hosts import Host
from .results import Results
from .scale import FULL, QUICK, Figures, Scale
from .stores import ETCDS, STORES, Conditions, Store


@dataclass(frozen=True)
class Measurement:
    #: As --only names it, and after a slash the variant.
    name: str
    measure: Callable[[Store, Scale], Figures]
    stores: tuple[str, ...]
    conditions: Conditions = field(default_factory=Conditions)
    #: The stores that run only in the first round, because they take long, and more rounds would decide nothing.
    once: tuple[str, ...] = ()

    @property
    def group(self) -> str:
        return self.name.partition("/")[0]


#: One login serves all commands, so that it delays no measurement.
SSH = "ssh -o BatchMode=yes -o ControlMaster=auto -o ControlPath=~/.ssh/raftmap-%C -o ControlPersist=60"
PLAIN_BUILD = "cargo build --release --locked --package raftmap-cli"
KEY_PORTS = ("raftmap", "etcd-port")
WAITING_STORES = ("proxied-redis-port", "waiting-redis")
#: Both versions of etcd are compared in the rates of puts and gets. The long measurements run only the later one.
MEASUREMENTS = (
    Measurement("calls", keys.calls, ("raftmap", *ETCDS)),
    Measurement("plain", keys.stream, ("plain",)),
    *(Measurement(f"sizes/{size}", partial(keys.size, size), (*KEY_PORTS, *ETCDS)) for size in keys.SIZES),
    Measurement("tls", keys.with_tls, ("raftmap", *ETCDS), Conditions(tls=True)),
    Measurement("slow-sync", keys.with_slow_syncs, ("etcd-port", *ETCDS), Conditions(sync_ms=4)),
    Measurement("latency", keys.latency, (*KEY_PORTS, "etcd")),
    Measurement("libraries", libraries.gets, ("raftmap", "redis")),
    Measurement("kubernetes", kubernetes.kubernetes, ("etcd-port", "etcd")),
    Measurement("commands", redis.commands, ("redis-port", "redis")),
    Measurement("queues", redis.queues, ("redis-port", "redis", *WAITING_STORES)),
    Measurement("distance", distance.jobs, WAITING_STORES, Conditions(delay_ms=distance.ZONES_MS)),
    Measurement("round-trips", distance.round_trips, ("redis-port",), Conditions(delay_ms=distance.CONTINENTS_MS)),
    # It compares each store with itself, by CPU time.
    Measurement("sorted-set", sorted_set.history, ("redis-port", "redis"), once=("redis-port", "redis")),
    # In each row, etcd differs from the others by far more than its rounds differ.
    Measurement("large", large.large, ("raftmap", "etcd", "redis"), once=("etcd",)),
    Measurement("disk", disk.on_disk, ("one-server",), Conditions(memory_mib=disk.MEMORY_MIB)),
    Measurement("lossy", lossy.large_values, ("raftmap", "etcd"), Conditions(link=lossy.LINK)),
)


def arguments() -> Namespace:
    names = list(dict.fromkeys(measurement.group for measurement in MEASUREMENTS))
    parser = ArgumentParser(
        prog="bench/all",
        description="Builds raftmap as for a release, and measures it beside etcd and Redis, in about 100 minutes "
        "after the build. The servers need 20 GB of disk, 16 GiB of memory, and ports 21801 to 23805. Most run without "
        "TLS or passwords: use --hosts only in a private network. To lock their files in memory, `large` needs root or "
        "`ulimit -l unlimited`. Without root, `slow-sync`, `disk` and `lossy` are skipped.",
    )
    option = parser.add_argument
    option("--program", type=Path, metavar="FILE", help="measure this raftmap instead of building one")
    option(
        "--plain",
        nargs="?",
        const=True,
        type=Path,
        metavar="FILE",
        help="also measure the first rows of `calls` with a plain `cargo build --release`, or with FILE as that build",
    )
    option("--hosts", metavar="A,B,C", help="run the servers on three Linux machines like this one, each [USER@]HOST")
    option("--ssh", metavar="COMMAND", help="how to reach them (default: ssh, without prompts)")
    option("--folder", metavar="DIR", help="the servers' files go to DIR/raftmap-bench (default: --out, or /var/tmp)")
    option("--only", nargs="+", choices=names, metavar="NAME", help=f"some of: {', '.join(names)}")
    option("--stores", nargs="+", choices=STORES, metavar="NAME", help=f"some of: {', '.join(STORES)}")
    option("--rounds", type=int, choices=range(1, 10), metavar="COUNT", help=f"from 1 to 9 (default: {FULL.rounds})")
    option("--quick", action="store_true", help="one round of tiny runs, to see that everything works")
    option("--resume", action="store_true", help="continue an interrupted run, with its program and the same options")
    option("--out", type=Path, metavar="DIR", default=ROOT / "target/bench", help="for figures, tables and pictures")
    option("--publish", action="store_true", help="also write the tables and pictures into the manual; implies --plain")
    options = parser.parse_args()
    if options.hosts is not None and len(options.hosts.split(",")) != 3:
        parser.error("--hosts needs three machines, separated by commas")
    if options.ssh and not options.hosts:
        parser.error("--ssh needs --hosts")
    if options.publish and (options.quick or options.only or options.stores or options.rounds):
        parser.error("--publish needs all measurements: leave out --quick, --only, --stores and --rounds")
    for name, file in (("--program", options.program), ("--plain", options.plain)):
        if isinstance(file, Path) and not file.is_file():
            parser.error(f"{name}: there is no file {file}")
    options.plain = options.plain or options.publish
    for measurement in MEASUREMENTS:
        if measurement.group in (options.only or ()) and (reason := obstacle(measurement, options)):
            parser.error(f"--only {measurement.group}: {reason}")
    if not steps(options, FULL):
        parser.error("--stores: none of them is part of these measurements")
    options.out = options.out.resolve()
    return options


def obstacle(measurement: Measurement, options: Namespace) -> str | None:
    """Why it cannot run with these options."""
    conditions, is_root = measurement.conditions, os.geteuid() == 0
    if (conditions.delay_ms or conditions.sync_ms or conditions.link) and options.hosts:
        return "it adds a known delay to servers on one machine, so it does not run with --hosts"
    if conditions.memory_mib and options.hosts:
        return "it limits the memory of a server on this machine, so it does not run with --hosts"
    if conditions.sync_ms and not (is_root and Path("/dev/fuse").exists()):
        return "its slow disk needs root and /dev/fuse"
    if conditions.link and not (is_root and Path("/dev/net/tun").exists()):
        return "its network needs root and /dev/net/tun"
    if conditions.memory_mib and not (is_root and (group := cgroup.parent()) and os.access(group, os.W_OK)):
        return "its memory limit needs root and a writable control group with the memory controller"
    if "plain" in measurement.stores and not options.plain:
        return "it needs --plain"
    return None


def choose_hosts(options: Namespace) -> list[Host]:
    if not options.hosts:
        return [Host.local(str(Path(options.folder or options.out).resolve() / "raftmap-bench"))] * 3
    folder, ssh = f"{options.folder or '/var/tmp'}/raftmap-bench", options.ssh or SSH
    return [Host.remote(login.strip(), ssh, folder) for login in options.hosts.split(",")]


def build(given: Path | None, raftmap: Path, command: str) -> str:
    """Puts the given program at `raftmap`, or else the one that the command builds, and says what it is."""
    if given:
        if given.resolve() != raftmap:
            shutil.copy(given, raftmap)
        return f"{run(raftmap, '--version').strip()}, given as {given.name}"
    commit = run("git", "-C", ROOT, "describe", "--always", "--dirty", "--exclude=*").strip()
    if subprocess.run(["env", "-u", "CARGO_TARGET_DIR", *command.split()], cwd=ROOT).returncode != 0:
        raise Failure("the build failed")
    shutil.copy(ROOT / "target/release/raftmap", raftmap)
    rust = run("rustc", "--version").split()[1]
    return f"{run(raftmap, '--version').strip()} at commit {commit}, by `{command}` with Rust {rust}"


def version(program: str) -> str:
    return str(re.findall(r"\d+\.\d+\.\d+", run(TOOLS / "bin" / program, "--version"))[0])


def prepare(options: Namespace, hosts: list[Host], raftmap: Path, plain: Path, file: Path) -> Results:
    here = Host.local(str(options.out)).describe()
    # Before the build, so that a host that cannot be reached costs no time.
    servers = " or ".join(dict.fromkeys(host.describe() for host in hosts))
    setup = {
        "machines": f"three for the servers, with {servers}; clients on {here}" if options.hosts else servers,
        "hosts": " ".join(f"{host.address}:{host.folder}" for host in hosts),
        "scale": "quick" if options.quick else "full",
        "rounds": str(options.rounds or "default"),
        "builds": "two" if options.plain else "one",
        "delays": "skipped" if options.hosts else "added",
        "faults": str((QUICK if options.quick else FULL).faults),
        **{name: f"etcd {version(name)}" for name in ETCDS},
        "redis": f"Redis {version('redis-server')}",
    }
    given_plain = options.plain if isinstance(options.plain, Path) else None
    if not options.resume:
        if file.exists():
            file.replace(file.with_name("figures-before.json"))
        # The given program first: it may be the file that the other build replaces.
        builds = [("plain", given_plain, plain, PLAIN_BUILD)] if options.plain else []
        builds.append(("build", options.program, raftmap, "deploy/build"))
        for name, given, program, command in sorted(builds, key=lambda each: each[1] is None):
            setup[name] = build(given, program, command)
        return Results(setup)
    if not file.exists():
        raise Failure(f"there is no run to resume in {options.out}")
    results = Results.load(file)
    if changed := [f"{name} was {results.setup.get(name)}" for name in setup if results.setup.get(name) != setup[name]]:
        raise Failure(f"cannot resume with another setup: {'; '.join(changed)}")
    for given, program in ((options.program, raftmap), (given_plain, plain)):
        if given and len({hashlib.sha256(path.read_bytes()).digest() for path in (given, program)}) > 1:
            raise Failure(f"cannot resume with another program than {program}")
    return results


def steps(options: Namespace, scale: Scale) -> list[tuple[Measurement, str, int]]:
    """The stores take turns, and each round reverses their order."""
    return [
        (measurement, store, number)
        for number in range(1, scale.rounds + 1)
        for measurement in MEASUREMENTS
        if (not options.only or measurement.group in options.only) and not obstacle(measurement, options)
        for store in (measurement.stores if number % 2 else reversed(measurement.stores))
        if (not options.stores or store in options.stores) and (number == 1 or store not in measurement.once)
    ]


def main() -> None:
    options = arguments()
    hosts, scale = choose_hosts(options), QUICK if options.quick else FULL
    scale = replace(scale, rounds=options.rounds or scale.rounds)
    raftmap, plain, file = (options.out / name for name in ("raftmap", "raftmap-plain", "figures.json"))
    results = prepare(options, hosts, raftmap, plain, file)
    results.save(file)
    if options.publish:
        # If a page has no place for a table, fail now and not after the run.
        tables.pages(results)
    for host in set(hosts):
        host.install([raftmap, plain] if options.plain else [raftmap])
    for measurement in MEASUREMENTS:
        if not options.only and (reason := obstacle(measurement, options)):
            print(f"skipping {measurement.name}: {reason}", file=sys.stderr)

    began, plan = time.monotonic(), steps(options, scale)
    for done, (measurement, name, number) in enumerate(plan):
        if (step := f"{name} {measurement.name} {number}") not in results.steps:
            progress = f"{done + 1}/{len(plan)}, {(time.monotonic() - began) / 60:.0f} min"
            print(f"[{progress}] round {number}: {measurement.name} on {name}", file=sys.stderr)
            program = plain if name == "plain" else raftmap
            with STORES[name](hosts, program, measurement.conditions).running() as store:
                results.steps[step] = measurement.measure(store, scale)
            results.save(file)
    for host in set(hosts):
        host.run('rm -rf bin lib && rmdir "$PWD"')

    text = "\n\n".join(filter(None, tables.sections(results).values())) + "\n"
    (options.out / "tables.md").write_text(text)
    pictures.draw(results, options.out)
    if options.publish:
        for page, content in tables.pages(results).items():
            page.write_text(content)
        pictures.draw(results, ROOT / "docs/pictures")
    print(text, end="")
    print(f"\n{(time.monotonic() - began) / 60:.0f} min; figures and pictures are in {options.out}", file=sys.stderr)


try:
    main()
except (Failure, OSError) as failure:
    sys.exit(f"bench/all: {failure}")
except KeyboardInterrupt:
    sys.exit("bench/all: interrupted; --resume continues")
