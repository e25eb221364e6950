"""Chooses the trials, and runs them."""

import asyncio
import re
import time
from collections.abc import Awaitable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any

from . import arrivals
from .calls import Call
from .clock import Clock
from .cluster import Cluster
from .connections import Connections
from .counting import find_counts
from .findings import Findings
from .manners import MANNERS, ONCE, Manner
from .plain_calls import plain_calls
from .redis_calls import IN_SCRIPT, redis_calls
from .rpc_calls import HOLD, TAKE, rpc_calls
from .sequences import sequences
from .stage import Setup, wait_for_features
from .trials import Runner, Trial
from .users import DB2, GUEST, User, bystander_in, restricted_beside

#: The bystander looks after so many trials at most, unless more run at once.
_GROUP = 256
#: In the short form, the share of calls that a manner also tries in another form, or as a user without rights.
_SHARE_OF_RARE = 0.1


@dataclass(frozen=True)
class Choice:
    program: Path
    seed: int
    servers: int
    is_long: bool
    ports: Sequence[str]
    calls: str
    manners: Sequence[str]

    def has(self, port: str, call: str) -> bool:
        return port in self.ports and re.search(self.calls, call, re.IGNORECASE) is not None


class Check:
    def __init__(self, choice: Choice, setup: Setup) -> None:
        self.findings = Findings()
        self.has_run_anything = False
        self._choice = choice
        self._setup = setup
        self._all_calls: list[Call[Any]] = [*redis_calls(), *rpc_calls("own"), *rpc_calls("etcd"), *plain_calls()]
        self._calls = [call for call in self._all_calls if choice.has(call.port, call.label)]

    async def run(self) -> None:
        await self._beside(bystander_in(1), self._choice.manners)
        # Some code takes the default map for all maps, and some for none.
        in_database_0 = [it for it in self._choice.manners if self._choice.is_long or it == "sequences"]
        await self._beside(bystander_in(0), [it for it in in_database_0 if it != "counting"])
        if "arrivals" in self._choice.manners and self._choice.has("own", "transact"):
            await self._timed("arrivals", self._arrivals())

    async def _beside(self, bystander: User, manners: Sequence[str]) -> None:
        runner = Runner(self._setup, bystander, self.findings)
        users = restricted_beside(bystander)
        place = f"beside database {bystander.database}"
        try:
            for manner in MANNERS:
                if manner.name in manners:
                    await self._timed(f"{manner.name}, {place}", self._in_manner(runner, manner, users))
            if "sequences" in manners:
                await self._timed(f"sequences, {place}", self._sequences(runner, bystander))
            if "counting" in manners:
                await self._timed(f"counting, {place}", self._counting(runner))
        finally:
            await runner.stop()

    async def _timed(self, name: str, work: Awaitable[int]) -> None:
        print(name)
        began = time.monotonic()
        trials = await work
        self.has_run_anything |= trials > 0
        print(f"  {trials} trials in {time.monotonic() - began:.1f} s")

    async def _in_manner(self, runner: Runner, manner: Manner, users: list[User]) -> int:
        random = Random(f"{self._choice.seed} {manner.name}")
        # These would hide what else there is to find.
        harmful = {(it.call, it.user) for it in runner.harmful if it.manner == ONCE.name}
        trials = []
        for call in self._calls:
            chosen = users if self._choice.is_long else _sample_of_users(call, manner, users, random)
            play = partial(manner.play, call)
            trials += [Trial(call.port, call.label, manner.name, user, play) for user in chosen]
        trials = [trial for trial in trials if (trial.call, trial.user) not in harmful]
        size = max(_GROUP, manner.at_once)
        for start in range(0, len(trials), size):
            await runner.run(trials[start : start + size], manner.at_once)
        return len(trials)

    async def _sequences(self, runner: Runner, bystander: User) -> int:
        users = [user for user in restricted_beside(bystander) if user.has_rights]
        is_long = self._choice.is_long
        light, heavy = [], []
        for it in sequences(self._all_calls):
            if not self._choice.has(it.port, it.call) or (it.only_if_long and not is_long):
                continue
            trials = [Trial(it.port, it.call, it.name, user, it.play) for user in users]
            if not it.is_heavy:
                light += trials
            elif is_long:
                heavy += trials
            elif bystander.database:
                heavy.append(Random(f"{self._choice.seed} {it.name}").choice(trials))
        await runner.run(light, len(light))
        for trial in heavy:
            await runner.run([trial], 1)
        return len(light) + len(heavy)

    async def _counting(self, runner: Runner) -> int:
        harmful = {trial.call for trial in runner.harmful if trial.manner == ONCE.name}
        users = restricted_beside(bystander_in(1)) if self._choice.is_long else [DB2]
        pairs = [(call, user) for call in self._calls for user in users if call.label not in harmful]
        if not self._choice.is_long:
            pairs = [(call, user) for call, user in pairs if call.form in ("", IN_SCRIPT)]
        # Leases and keys of earlier trials would expire meanwhile.
        await runner.stop()
        await find_counts(await runner.stage(), pairs, self.findings)
        await runner.stop()
        return len(pairs)

    async def _arrivals(self) -> int:
        cluster = Cluster(self._setup.program, self._setup.folder, self._setup.servers)
        random = Random(self._choice.seed)

        async def run(name: str, scenario: arrivals.Scenario) -> None:
            if found := await arrivals.run_scenario(scenario, random.choice(cluster.servers).own, self._setup.clock):
                self.findings.add(f"own transact, {name}", "the Python client", found)

        try:
            await cluster.start({})
            for server in cluster.servers:
                connections = Connections(server, GUEST, "")
                await wait_for_features(connections)
                connections.close()
            groups = list(arrivals.scenario_groups())
            for group in groups:
                await asyncio.gather(*map(run, group.keys(), group.values(), strict=True))
            return sum(map(len, groups))
        finally:
            await cluster.stop()


def _sample_of_users(call: Call[Any], manner: Manner, users: list[User], random: Random) -> list[User]:
    """The short form has every call in every manner, but not with every user and in every form."""
    if manner == ONCE:
        return [users[0], random.choice(users[1:])] if call.form else users
    if call.form and call.name not in (HOLD, TAKE) and random.random() > _SHARE_OF_RARE:
        return []
    chosen = [random.choice([user for user in users if user.has_rights])]
    if random.random() < _SHARE_OF_RARE:
        chosen.append(random.choice([user for user in users if not user.has_rights]))
    return chosen


async def check(choice: Choice) -> bool:
    """Returns whether all is well."""
    with TemporaryDirectory(prefix="bystander-") as name:
        clock = Clock(Path(name))
        run = Check(choice, Setup(choice.program, Path(name), choice.servers, choice.seed, choice.is_long, clock))
        began = time.monotonic()
        ticking = asyncio.create_task(clock.run())
        try:
            await run.run()
        finally:
            ticking.cancel()
            run.findings.print()
    if not run.has_run_anything:
        raise SystemExit("no trial matches these ports, calls and manners")
    took = time.monotonic() - began
    print(f"Seed {choice.seed} took {took:.0f} s, and the machine stalled for {took - clock.now():.0f} s of them.")
    print("The longest wait within the limit was {:.2f} s: {}.".format(*clock.longest_wait))
    return not run.findings
