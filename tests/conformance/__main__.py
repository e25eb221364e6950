"""Runs generated programs in the three clients, and compares what they return and store with a model."""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from pathlib import Path

from raftmap.testing import TemporaryServer

from .model import Language
from .programs import Generator, Program
from .session import Finding, Interpreter, Session

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]


def interpreters(clients: Path, rust: Path) -> list[Interpreter]:
    python = ["env", f"PYTHONPATH={clients}/python/src", sys.executable, "-B", f"{HERE}/interpreters/python.py"]
    javascript = ["node", "--no-warnings", f"{HERE}/interpreters/javascript.cjs", f"{clients}/javascript"]
    as_in_python = Language(has_identity=True, stores_late_changes=True)
    return [
        Interpreter("python", [*python, "threads"], as_in_python, can_wait=False),
        Interpreter("asyncio", [*python, "asyncio"], as_in_python),
        Interpreter("javascript", javascript, Language(has_identity=True)),
        Interpreter("rust", [str(rust)], Language(has_identity=False)),
    ]


def smaller(program: Program) -> Iterator[Program]:
    if program.fault != "none":
        yield replace(program, fault="none", rivals=[], steps=[s for s in program.steps if s["op"] != "pause"])
    for at, step in reversed(list(enumerate(program.steps))):
        if step["op"] != "pause" and (program.call != "update" or 1 < at < len(program.steps) - 2):
            yield replace(program, steps=program.steps[:at] + program.steps[at + 1 :])
    for place in program.store:
        yield replace(program, store={other: entry for other, entry in program.store.items() if other != place})


def shrink(session: Session, program: Program, finding: Finding) -> tuple[Program, Finding]:
    for candidate in smaller(program):
        if (found := session.check(candidate)) and found.kind == finding.kind:
            return shrink(session, candidate, found)
    return program, finding


def check(interpreter: Interpreter, endpoint: str, options: argparse.Namespace) -> bool:
    """Prints each kind of failure once, and returns whether there was none."""
    reported, failures, programs = set(), 0, 0
    with closing(Session(interpreter, endpoint)) as session:
        while programs < options.seeds and failures < options.failures:
            program = Generator(options.seed + programs, options.without).program()
            programs += 1
            if finding := session.check(program):
                failures += 1
                program, finding = shrink(session, program, finding)
                summary = f"{finding.kind} ({program.call}: {' '.join(step['op'] for step in program.steps)})"
                if summary not in reported:
                    reported.add(summary)
                    print(f"{interpreter.name}, seed {program.seed}: {summary}\n {program}\n{finding.details}\n")
    print(f"{interpreter.name}: {programs} programs, {failures} failed")
    return not failures


def main() -> int:
    parser = argparse.ArgumentParser("tests/conformance/run", description=__doc__)
    add = parser.add_argument
    add("server", help="the program raftmap, of release 0.5.0 or later")
    add("--seed", type=int, default=0, help="the first seed")
    add("--seeds", type=int, default=500, help="how many programs each client runs")
    add("--failures", type=int, default=3, help="a client stops after so many")
    add("--only", nargs="+", choices=["python", "asyncio", "javascript", "rust"], help="the clients to check")
    add("--without", nargs="+", default=[], metavar="NAME", help="calls, steps or faults to leave out")
    add("--clients", type=Path, default=ROOT / "clients", help="the folder of the Python and JavaScript clients")
    add("--rust", type=Path, default=ROOT / "target/debug/examples/conformance", help="the Rust interpreter")
    options = parser.parse_args()
    chosen = interpreters(options.clients.resolve(), options.rust.resolve())
    chosen = [each for each in chosen if not options.only or each.name in options.only]
    os.environ["RAFTMAP_BIN"] = options.server
    with TemporaryServer() as server, ThreadPoolExecutor(len(chosen)) as threads:
        return 0 if all(list(threads.map(lambda each: check(each, server.endpoint, options), chosen))) else 1


sys.exit(main())
