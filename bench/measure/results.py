"""The figures of a run. They are saved after each step, so that it can resume."""

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path
from statistics import median

from .scale import Figures


@dataclass
class Results:
    #: The machines, programs and options. A run resumes only with the same ones.
    setup: dict[str, str]
    #: By "STORE MEASUREMENT ROUND".
    steps: dict[str, Figures] = field(default_factory=dict)

    @staticmethod
    def load(file: Path) -> Results:
        return Results(**json.loads(file.read_text()))

    def save(self, file: Path) -> None:
        partial = file.with_suffix(".partial")
        partial.write_text(json.dumps(asdict(self), indent=1) + "\n")
        partial.replace(file)

    def values(self, store: str, name: str) -> list[float]:
        """One for each round that has it."""
        return [figures[name] for step, figures in self.steps.items() if step.split()[0] == store and name in figures]

    def median(self, store: str, name: str) -> float | None:
        values = self.values(store, name)
        return median(values) if values else None

    def ratios(self, above: str, below: str, name: str) -> list[float]:
        """Round by round, because the machine's speed changes less within a round than between rounds."""
        return [a / b for a, b in zip(self.values(above, name), self.values(below, name), strict=False)]
