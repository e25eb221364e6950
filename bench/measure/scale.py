"""How long and how large the measurements are."""

from dataclasses import dataclass

from .commands import Word

#: What one run on one store has measured, by name.
Figures = dict[str, float]


@dataclass(frozen=True)
class Scale:
    rounds: int
    seconds: int
    #: A new raftmap server is slower for a few seconds, while it fills its log files with zeros.
    warm_up: int
    #: Divides the numbers of keys, watches and jobs.
    divisor: int
    #: How often a round repeats each fault of the leader. etcd's timeout is random, so one says little.
    faults: int

    def first(self) -> list[Word]:
        """The options of the first `raftmap bench` on a cluster."""
        return ["--warm-up-seconds", self.warm_up, "--seconds", self.seconds]

    def next(self) -> list[Word]:
        return ["--warm-up-seconds", min(self.warm_up, 1), "--seconds", self.seconds]


FULL = Scale(rounds=3, seconds=4, warm_up=5, divisor=1, faults=3)
QUICK = Scale(rounds=1, seconds=1, warm_up=0, divisor=50, faults=1)
