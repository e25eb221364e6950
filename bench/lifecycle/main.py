"""Takes a large map through its life, on servers on this machine, and prints a table of its steps.

Each server and each command has a memory limit, which needs root or a delegated control group. In each step:
the data must stay right, no process may be killed for memory, and progress must show at least every 5 s.

Exit codes: 0: all rules hold; 1: a rule is broken; 2: the run cannot start.
"""

import argparse
import contextlib
import json
import os
import shutil
import signal
import sys
import tempfile
from pathlib import Path
from typing import Any

from . import space
from .cluster import Cluster
from .contents import KEY_BYTES, Contents
from .failure import Failure
from .groups import create_groups
from .meter import Meter
from .report import Report
from .server import disk_bytes
from .steps import STEPS, Steps

TARGET = Path(__file__).resolve().parents[2] / "target"
# Describes the loaded map in the folder of --keep.
KEPT_FILE = "life.json"
NEED_BACKUP = {"restore", "revert"}


def positive(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser("bench/life", description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    add = parser.add_argument
    add("--servers", type=int, choices=(1, 3), default=1, help="number of servers (1)")
    add("--gb", type=float, required=True, help="size of the keys and values, in GB")
    add("--value-bytes", type=positive, default=256, metavar="BYTES", help="size of a value (256)")
    add("--memory-mib", type=positive, default=1024, metavar="MIB", help="limit of each server and command (1024)")
    add("--write-seconds", type=positive, metavar="SECONDS", help="duration of the steady writes (60)")
    add(
        "--drop-seconds-max",
        type=positive,
        metavar="SECONDS",
        help="longest wait for the space of the map (300, and 60 for each GB on each server)",
    )
    add(
        "--only",
        nargs="+",
        choices=STEPS,
        metavar="STEP",
        help=f"run these steps, and those that they need: {', '.join(STEPS)}",
    )
    add(
        "--keep",
        type=Path,
        metavar="DIR",
        help="keep the map and the logs in this folder, or use the map that it has;\n"
        "the map is then dropped only if --only names `drop` (a temporary folder in target/)",
    )
    add("--program", type=Path, default=TARGET / "release/raftmap", help="the program (target/release/raftmap)")
    options = parser.parse_args()
    options.keys = round(options.gb * 1e9 / (KEY_BYTES + options.value_bytes))
    if not 1000 <= options.keys <= 10**9:
        parser.error(f"--gb and --value-bytes make {options.keys} keys: choose from a thousand to a billion")
    if options.servers == 1 and "replace" in (options.only or ()):
        parser.error("the step `replace` needs --servers 3")
    if not os.access(options.program, os.X_OK):
        parser.error(f"{options.program} is not a program: run `cargo build --release`, or pass --program")
    return options


def shape(options: argparse.Namespace) -> str:
    return f"--servers {options.servers} --gb {options.gb:g} --value-bytes {options.value_bytes}"


def read_kept(options: argparse.Namespace, folder: Path) -> dict[str, Any] | None:
    """Returns the cluster of an earlier run, if the folder has one."""
    if not (folder / KEPT_FILE).exists():
        if any(folder.iterdir()):
            raise Failure(f"{folder} is not empty, and has no loaded map: delete it, or choose another folder")
        return None
    kept = json.loads((folder / KEPT_FILE).read_text())
    if kept["shape"] != shape(options):
        raise Failure(f"the map in {folder} was loaded with {kept['shape']}: pass these options")
    return dict(kept["cluster"])


def choose_steps(options: argparse.Namespace, is_loaded: bool) -> list[str]:
    names = set(options.only or STEPS)
    if is_loaded and "load" in (options.only or ()):
        raise Failure(f"{options.keep} has a loaded map: to load it again, delete the folder")
    if options.keep and not options.only:
        names.remove("drop")
    if options.servers == 1:
        names.discard("replace")
    if names & NEED_BACKUP:
        names.add("backup")
    for flag, value, step in (
        ("--write-seconds", options.write_seconds, "writes"),
        ("--drop-seconds-max", options.drop_seconds_max, "drop"),
    ):
        if value and step not in names:
            raise Failure(f"{flag} has no effect without the step `{step}`")
    names = names - {"load"} if is_loaded else names | {"load"}
    return [name for name in STEPS if name in names]


def check_space(options: argparse.Namespace, folder: Path, names: list[str]) -> None:
    needed_gb = space.needed_gb(options.gb, options.servers, "backup" in names) - disk_bytes(folder) / 1e9
    usable_gb = space.usable_gb(folder)
    if usable_gb < needed_gb:
        raise Failure(
            f"the run needs {needed_gb:.1f} GB and leaves {space.SPARE_GB} GB free, but the disk of {folder} has only"
            f" {usable_gb + space.SPARE_GB:.1f} GB free: free some space, or lower --gb"
        )


def run_step(steps: Steps, name: str) -> bool:
    """Returns whether the step ran to its end."""
    cluster, is_complete = steps.cluster, False
    kills_before = [group.kills() for group in cluster.groups]
    try:
        # An earlier step may have lost a server.
        cluster.start_all()
        if name != "load" and not steps.contents.sample:
            steps.contents.check_values()
        STEPS[name](steps)
        for server in cluster.servers:
            server.check_runs()
        is_complete = True
    except Failure as failure:
        steps.report.break_rule(name, str(failure))
    for group, before in zip(cluster.groups, kills_before, strict=True):
        if group.kills() > before:
            victim = "the command" if group is cluster.groups[0] else "a server"
            steps.report.break_rule(name, f"{victim} was killed for lack of memory")
    return is_complete


def run(options: argparse.Namespace, cleanup: contextlib.ExitStack) -> Report:
    (options.keep or TARGET).mkdir(parents=True, exist_ok=True)
    folder = Path(options.keep or cleanup.enter_context(tempfile.TemporaryDirectory(prefix="life-", dir=TARGET)))
    folder = folder.resolve()
    kept = read_kept(options, folder)
    names = choose_steps(options, is_loaded=kept is not None)
    check_space(options, folder, names)

    groups = create_groups(1 + options.servers, options.memory_mib << 20)
    for group in groups:
        cleanup.callback(group.remove)
    cluster, report = Cluster(options.program.resolve(), folder, groups), Report()
    cleanup.callback(cluster.stop)
    if kept:
        cluster.reopen(kept)
    else:
        cluster.create()
    contents, meter = Contents(cluster, options.keys, options.value_bytes), Meter(cluster, report)
    drop_seconds_max = options.drop_seconds_max or round(300 + 60 * options.gb * options.servers)
    steps = Steps(cluster, contents, meter, report, options.write_seconds or 60, drop_seconds_max)
    cleanup.callback(steps.backup_file.unlink, missing_ok=True)
    report.note(f"`bench/life {shape(options)} --memory-mib {options.memory_mib}`: {options.keys:,} keys.")

    is_loaded = kept is not None
    for position, name in enumerate(names):
        if name == "drop":
            is_loaded = False
            (folder / KEPT_FILE).unlink(missing_ok=True)
        is_complete = run_step(steps, name)
        is_loaded |= name == "load" and is_complete
        if is_loaded:
            (folder / KEPT_FILE).write_text(json.dumps({"shape": shape(options), "cluster": cluster.describe()}))
        if not NEED_BACKUP.intersection(names[position + 1 :]):
            steps.backup_file.unlink(missing_ok=True)
    if report.broken_rules and not options.keep:
        logs = Path(tempfile.mkdtemp(prefix="life-logs-", dir=TARGET))
        for log in folder.glob("*.log"):
            shutil.copy(log, logs)
        print(f"The logs of the servers are in {logs}.", file=sys.stderr)
    return report


def main() -> int:
    options = parse_options()
    # Stop the servers and delete their data, as after Ctrl-C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with contextlib.ExitStack() as cleanup:
            report = run(options, cleanup)
            print(report.markdown())
    except Failure as failure:
        print(f"bench/life: {failure}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        return 130
    return 1 if report.broken_rules else 0
