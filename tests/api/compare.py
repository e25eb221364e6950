"""Compares the Rust interface with that of each release, or records it. `check` runs this."""

from __future__ import annotations

import argparse
import re
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path

from crates import Crates
from facts import facts

FILE = "api.txt"
#: One removed module would otherwise fill the screen.
SHOWN_MAX = 30


def subject(line: str) -> str:
    return line.split(": ")[0]


def without_paths(line: str) -> tuple[str, str]:
    return subject(line), re.sub(r"\w+::", "", line)


def record(json: Path, offered: Sequence[str]) -> list[str]:
    """What a release promises. What it hides is no part of that, even if a signature names it."""
    visible = facts(Crates(json, hidden=False, released=()), offered)
    # Hidden types have no path above. In signatures, they need the one by which `breaks` will call them.
    pathless = {line for line in visible if "::_::" in line}
    wanted = {without_paths(line) for line in pathless}
    named = {line for line in with_hidden(json, offered, visible) if without_paths(line) in wanted}
    return sorted((visible - pathless) | named)


def with_hidden(json: Path, offered: Sequence[str], released: Iterable[str]) -> set[str]:
    names = {subject(line) for line in released if ": is " not in line}
    return facts(Crates(json, hidden=True, released=names), offered)


def breaks(json: Path, offered: Sequence[str], released: Sequence[str]) -> list[str]:
    """Describes each fact of a release that no longer holds. Items that were hidden later still count."""
    now = with_hidden(json, offered, released)
    added = now.difference(released)
    return [
        "\n".join([f"- {lost}", *(f"+ {line}" for line in sorted(added) if subject(line) == subject(lost))])
        for lost in released
        if lost not in now
    ]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--json", type=Path, required=True, help="the folder with rustdoc's JSON")
    parser.add_argument("--releases", type=Path, required=True, help="the folder with a folder for each release")
    parser.add_argument("--record", metavar="COMMIT", help="write the interface of this release")
    parser.add_argument("offered", nargs="+", help="the crates that programs depend on")
    arguments = parser.parse_args()
    if arguments.record:
        lines = record(arguments.json, arguments.offered)
        (arguments.releases / arguments.record / FILE).write_text("".join(f"{line}\n" for line in lines))
        return 0
    files = sorted(arguments.releases.glob(f"*/{FILE}"))
    if not files:
        parser.error(f"no release in {arguments.releases} has {FILE}")
    status = 0
    for file in files:
        released = file.read_text().splitlines()
        if broken := breaks(arguments.json, arguments.offered, released):
            print(f"Facts about the interface of {file.parent.name} that no longer hold: {len(broken)}")
            print("", *broken[:SHOWN_MAX], sep="\n")
            print("\nKeep the released items, and add a method or a new type instead: see CONTRIBUTING.md.")
            status = 1
        else:
            print(f"all {len(released)} facts about the interface of {file.parent.name} hold")
    return status


if __name__ == "__main__":
    sys.exit(main())
