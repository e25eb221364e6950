"""Finds numbers in replies that count the bystander's things: they rise and fall with them, again and again."""

import asyncio
import re
from collections.abc import Iterator, Sequence
from random import Random
from typing import Any

from .calls import Call
from .connections import Connections
from .findings import Findings
from .manners import exchange
from .stage import Stage
from .users import BYSTANDER_MAP, BYSTANDER_PREFIX, SECRET, User

#: How many things of each kind come and go. A count of one or several kinds changes by a multiple of it.
_CROWD = 47
_KINDS_MAX = 6
#: In the first rounds, counts also change a little with the restricted users' own keys.
_NOISE = _CROWD // 2

_NUMBER_IN_TEXT = re.compile(r"(\w+)[:=](\d+)(?![\d.])")

Numbers = dict[str, int]


def _numbers(content: object, path: str = "") -> Iterator[tuple[str, int]]:
    if isinstance(content, int):
        yield path, content
    elif isinstance(content, bytes):
        for line in content.decode(errors="replace").splitlines():
            field = line.partition(":")[0]
            yield from ((f"{path}/{field}/{name}", int(number)) for name, number in _NUMBER_IN_TEXT.findall(line))
    elif isinstance(content, dict):
        for name, value in content.items():
            yield from _numbers(value, f"{path}/{name}")
    elif isinstance(content, list):
        yield f"{path}/length", len(content)
        for nth, item in enumerate(content[:20]):
            yield from _numbers(item, f"{path}/{nth}")


class _Crowd:
    """Keys in each of its maps, leases, channels and patterns."""

    def __init__(self, bystander: Connections) -> None:
        self._bystander = bystander
        self._names = [f"{SECRET}-crowd-{number}".encode() for number in range(_CROWD)]
        self._leases = range(100, 100 + _CROWD)

    async def come(self) -> None:
        call = self._bystander.call
        await self._bystander.redis(*(("SET", name, 1, "EX", 3600) for name in self._names))
        await call("Map/Put", map=BYSTANDER_MAP, entries=[{"key": name} for name in self._names])

        async def lease(id: int, name: bytes) -> None:
            await call("etcdserverpb.Lease/LeaseGrant", ID=id, TTL=3600)
            await call("etcdserverpb.KV/Put", key=BYSTANDER_PREFIX.encode() + name, lease=id)

        await asyncio.gather(*map(lease, self._leases, self._names, strict=True))
        self._subscriber = await self._bystander.open_redis()
        await self._subscriber.commands(*self._for_each_topic("SUBSCRIBE"))

    async def go(self) -> None:
        call = self._bystander.call
        await self._subscriber.commands(*self._for_each_topic("UNSUBSCRIBE"))
        await self._bystander.redis(["DEL", *self._names])
        await call("Map/Delete", map=BYSTANDER_MAP, keys=self._names)
        await asyncio.gather(*(call("etcdserverpb.Lease/LeaseRevoke", ID=id) for id in self._leases))

    def _for_each_topic(self, command: str) -> list[list[str | bytes]]:
        prefix = f"__keyspace@{self._bystander.user.database}__:".encode()
        return [[kind + command, prefix + name] for kind in ("", "P") for name in self._names]


async def find_counts(stage: Stage, pairs: Sequence[tuple[Call[Any], User]], findings: Findings) -> None:
    await stage.stop_probes()
    # Some counts are those of one server.
    server = stage.servers[0]
    crowd = _Crowd(stage.connect(stage.bystander, server))

    async def numbers_of(call: Call[Any], user: User) -> Numbers:
        actor = stage.actor(user, Random(), server)
        # All calls use the same keys.
        actor.number = 0
        await call.prepare(actor)
        replies = await exchange(call, actor, [call.request(actor)])
        actor.own.close()
        return dict(_numbers([reply.content for reply in replies]))

    # For each pair, the numbers that have fallen in each round so far, and by how much in the last one.
    suspects: dict[int, Numbers] = {nth: {} for nth in range(len(pairs))}
    for rounds_done in range(4):
        await crowd.come()
        with_crowd = {nth: await numbers_of(*pairs[nth]) for nth in suspects}
        await crowd.go()
        remaining = {}
        for nth, before in with_crowd.items():
            if max(before.values(), default=0) < _CROWD:
                continue
            after = await numbers_of(*pairs[nth])
            falls = {path: number - after.get(path, 0) for path, number in before.items()}
            falls = {path: fall for path, fall in falls.items() if _NOISE <= fall <= _KINDS_MAX * _CROWD}
            if rounds_done > 0:
                falls = {path: fall for path, fall in falls.items() if path in suspects[nth]}
            if rounds_done > 1:
                falls = {path: fall for path, fall in falls.items() if fall % _CROWD == 0}
            if falls:
                remaining[nth] = falls
        if not (suspects := remaining):
            return
    for nth, falls in suspects.items():
        call, user = pairs[nth]
        text = f"the reply counts things of the bystander: {', '.join(falls)}"
        findings.add(f"{call.port} {call.label}, counting", user.name, text)
