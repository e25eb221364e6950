"""The table of results, and the rules that were broken."""

import sys
from dataclasses import dataclass, field

from .progress import Progress

HEADINGS = (
    "Step",
    "Seconds",
    "Seconds per GB",
    "Read, GB",
    "Written, GB",
    "Memory of a server, MiB",
    "Memory of the command, MiB",
    "Disk space, GB",
    "Longest silence, s",
    "Longest wait of a write, s",
)


@dataclass
class Row:
    name: str
    moved_gb: float | None
    progress: Progress = field(default_factory=Progress)
    is_complete: bool = False
    seconds: float = 0
    read_bytes: int = 0
    written_bytes: int = 0
    server_bytes: int = 0
    command_bytes: int = 0
    disk_bytes: int = 0
    silence: float = 0
    wait: float = 0

    def cells(self) -> list[str]:
        return [
            self.name if self.is_complete else f"{self.name} (failed)",
            f"{self.seconds:.2f}" if self.seconds < 10 else f"{self.seconds:.0f}",
            f"{self.seconds / self.moved_gb:.1f}" if self.moved_gb and self.is_complete else "",
            f"{self.read_bytes / 1e9:.2f}",
            f"{self.written_bytes / 1e9:.2f}",
            str(self.server_bytes >> 20),
            str(self.command_bytes >> 20),
            f"{self.disk_bytes / 1e9:.1f}",
            f"{self.silence:.1f}",
            f"{self.wait:.2f}",
        ]


class Report:
    """Also prints each result at once, to standard error, because a run is long."""

    def __init__(self) -> None:
        self.rows: list[Row] = []
        self.notes: list[str] = []
        self.broken_rules: list[str] = []

    def add(self, row: Row) -> None:
        self.rows.append(row)
        pairs = list(zip(HEADINGS, row.cells(), strict=True))[1:]
        print("  " + "; ".join(f"{heading}: {cell}" for heading, cell in pairs if cell), file=sys.stderr)

    def note(self, text: str) -> None:
        self.notes.append(text)
        print(f"  {text}", file=sys.stderr)

    def break_rule(self, step: str, text: str) -> None:
        self.broken_rules.append(f"{step}: {text}")
        print(f"  BROKEN: {text}", file=sys.stderr)

    def markdown(self) -> str:
        lines = [f"| {' | '.join(HEADINGS)} |", "|---" * len(HEADINGS) + "|"]
        lines += [f"| {' | '.join(row.cells())} |" for row in self.rows]
        lines += [
            "",
            "A GB is 10⁹ bytes of keys and values. Reads, writes and disk space are those of all servers and commands.",
            "Memory is the peak of anonymous memory.",
            "",
            *(f"- {note}" for note in self.notes),
            *(f"- **Broken:** {rule}" for rule in self.broken_rules),
        ]
        return "\n".join(lines)
