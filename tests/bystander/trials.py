"""Runs trials in groups. If the bystander complains, ever smaller groups show which trial is the cause."""

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from random import Random

from .calls import Actor
from .clock import PATIENCE_S
from .connections import Refused
from .findings import Findings
from .stage import Setup, Stage
from .users import User

_log = logging.getLogger(__name__)

#: Some effects reach others only after a second. The short form would take them for those of the next trials.
_AFTERMATH_S = 1.2


@dataclass(frozen=True)
class Trial:
    port: str
    call: str
    manner: str
    user: User
    play: Callable[[Actor], Awaitable[None]]

    @property
    def subject(self) -> str:
        return f"{self.port} {self.call}, {self.manner}"


class Runner:
    def __init__(self, setup: Setup, bystander: User, findings: Findings) -> None:
        self._setup = setup
        self._bystander = bystander
        self._findings = findings
        self._stage: Stage | None = None
        #: The trials that the bystander has noticed.
        self.harmful: list[Trial] = []

    async def stage(self) -> Stage:
        if not self._stage:
            self._stage = Stage(self._setup, self._bystander)
            await self._stage.start()
        return self._stage

    async def stop(self) -> None:
        if self._stage:
            await self._stage.stop()
            self._stage = None

    async def run(self, trials: Sequence[Trial], at_once: int) -> bool:
        """Returns whether the bystander has complained. That is a finding even if no smaller group repeats it."""
        if not trials or not (complaints := await self._play_all(trials, at_once)):
            return False
        await self.stop()
        if len(trials) == 1:
            self.harmful += trials
            subject, user = trials[0].subject, trials[0].user.name
        else:
            print(f"    looking among {len(trials)} trials for the cause of: {complaints[0]:.100}")
            size = math.isqrt(len(trials)) if len(trials) > 16 else 1
            parts = [trials[start : start + size] for start in range(0, len(trials), size)]
            repeated = [await self.run(part, at_once) for part in parts]
            if any(repeated):
                return True
            subject, user = f"{trials[0].subject} to {trials[-1].subject}", f"{len(trials)} trials together"
        for complaint in complaints:
            self._findings.add(subject, user, f"the bystander: {complaint}")
        return True

    async def _play_all(self, trials: Sequence[Trial], at_once: int) -> list[str]:
        stage = await self.stage()
        places = asyncio.Semaphore(at_once)
        actors = [stage.actor(it.user, Random(f"{self._setup.seed} {it.subject} {it.user.name}")) for it in trials]

        async def play(trial: Trial, actor: Actor) -> None:
            async with places:
                if not stage.complaints:
                    await self._play(trial, actor)

        await asyncio.gather(*map(play, trials, actors, strict=True))
        await stage.look()
        if self._setup.is_long and not stage.complaints:
            await asyncio.sleep(_AFTERMATH_S)
            await stage.look()
        for actor in actors:
            actor.own.close()
        # After a complaint, trials may have suffered from each other. Each of them runs again.
        if not stage.complaints or len(trials) == 1:
            for trial, actor in zip(trials, actors, strict=True):
                for text in actor.findings:
                    self._findings.add(trial.subject, trial.user.name, text)
        return stage.complaints.copy()

    async def _play(self, trial: Trial, actor: Actor) -> None:
        _log.debug("%s, trial %d: %s", trial.user.name, actor.number, trial.subject)
        try:
            await asyncio.wait_for(trial.play(actor), 3 * PATIENCE_S)
        except (TimeoutError, OSError, Refused, ValueError) as error:
            actor.findings.append(f"the trial could not go on: {error!r}")
        if actor.is_call_unknown:
            self._findings.unknown_calls.add(f"{trial.port} {trial.call.partition(' (')[0]}")
