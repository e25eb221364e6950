"""At a quarter of a limit, with steady turnover, nothing is refused and the cost does not grow."""

import os
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from statistics import median

from bystander.connections import Refused

from .clients import becomes_true
from .crowd import CONNECTIONS, HELD_MAX, LOCKS, REDIS_WAITS, SCANS, TRANSACTIONS, WATCHES, Crowd, Kind
from .stage import PORTS, Stage, Trial

RULE = "turnover"
#: A quarter of the 11,000 that the manual allows with 512 MiB.
_LONG_KEYS = 2750
_BATCH = 250


async def _repeat(stage: Stage, rounds: int, one_round: Callable[[], Awaitable[None]]) -> None:
    cpu_s, mib = [], []
    for nth in range(rounds):
        before = stage.host.cpu_s()
        try:
            await one_round()
        except Refused as refusal:
            raise Refused(f"in round {nth + 1} of {rounds}: {refusal}") from None
        cpu_s.append(stage.host.cpu_s() - before)
        mib.append(stage.host.anonymous_mib())
    # Caches fill in the first rounds, and merges make single rounds expensive.
    quarter = rounds // 4
    early_mib, late_mib = max(mib[: 2 * quarter]), min(mib[-quarter:])
    early_s, late_s = median(cpu_s[:quarter]), median(cpu_s[-quarter:])
    stage.note = f"a round takes {early_s:.2f} s, later {late_s:.2f} s; {early_mib:.0f} MiB, later {late_mib:.0f} MiB"
    stage.expect(late_mib < early_mib + 64, f"the memory grows: {stage.note}")
    stage.expect(not stage.is_long or late_s < 3 * early_s + 0.2, f"the processor time grows: {stage.note}")


def long_keys(count: int) -> list[bytes]:
    """Random, so that neighbors share no prefix."""
    return [os.urandom(2040).hex().encode() for _ in range(count)]


class Keys:
    """Sets and deletes keys through one port."""

    def __init__(self, stage: Stage, port: str) -> None:
        self._stage = stage
        self._port = port

    async def set(self, keys: list[bytes]) -> None:
        if self._port == "redis":
            await self._stage.operator.call("MSET", *(word for key in keys for word in (key, b"1")))
        elif self._port == "own":
            await self._call("Map/Put", entries=[{"key": key, "value": b"1"} for key in keys])
        else:
            await self._call("etcdserverpb.KV/Txn", success=[{"request_put": {"key": key}} for key in keys])

    async def delete(self, keys: list[bytes]) -> None:
        if self._port == "redis":
            await self._stage.operator.call("DEL", *keys)
        elif self._port == "own":
            await self._call("Map/Delete", keys=keys)
        else:
            deletes = [{"request_delete_range": {"key": key}} for key in keys]
            revision = await self._call("etcdserverpb.KV/Txn", success=deletes)
            # A deleted key stays in the history, which is data too.
            await self._call("etcdserverpb.KV/Compact", revision=revision, physical=True)

    async def _call(self, method: str, **fields: object) -> object:
        wire = await self._stage.grpc(self._port)
        reply = await wire.call(method, **fields)
        wire.close()
        return reply.get("header", {}).get("revision")


async def _long_keys(port: str, other_mib: int, stage: Stage) -> None:
    # With other data, the index is only a small part of the tables, so their size alone starts no merge.
    for nth in range(other_mib):
        pairs = ((f"other:{nth}:{it}", os.urandom(1000)) for it in range(1000))
        await stage.operator.call("MSET", *(word for pair in pairs for word in pair))
    keys, alive = Keys(stage, port), deque[list[bytes]]()

    async def replace_all() -> None:
        for _ in range(_LONG_KEYS // _BATCH):
            if len(alive) == _LONG_KEYS // _BATCH:
                await keys.delete(alive.popleft())
            alive.append(long_keys(_BATCH))
            await keys.set(alive[-1])

    await _repeat(stage, 24 if stage.is_long else 8, replace_all)


async def _crowd(kind: Kind, stage: Stage) -> None:
    if kind is SCANS:
        await store_scanned_keys(stage)
    with Crowd(stage, kind) as crowd:
        stage.note = crowd
        await crowd.fill(HELD_MAX)
        quarter = max(1, crowd.held // 4)
    # The memory that the server has kept from the limit would hide a leak.
    await stage.restart()
    alone = stage.host.sockets()

    async def have_left() -> bool:
        return stage.host.sockets() <= alone

    async def come_and_go() -> None:
        with Crowd(stage, kind) as crowd:
            await crowd.must_hold(quarter)
        if not await becomes_true(have_left):
            raise TimeoutError("the server keeps connections that clients have closed")

    await _repeat(stage, 12, come_and_go)


async def store_scanned_keys(stage: Stage) -> None:
    """So many that the server cannot finish a scan in advance."""
    wire = await stage.grpc("own")
    for nth in range(4):
        entries = [{"key": b"%d:%d" % (nth, it), "value": bytes(10_000)} for it in range(100)]
        await wire.call("Map/Put", map="scanned", entries=entries)


def trials() -> Iterator[Trial]:
    for port in PORTS:
        yield Trial("Long keys", RULE, f"on the port {port}", partial(_long_keys, port, 54), needs_long=port != "redis")
    yield Trial("Long keys", RULE, "beside 1.2 GB of other data", partial(_long_keys, "redis", 1200), needs_long=True)
    for limit, kinds, lowered in [("connections-max", CONNECTIONS, 400), ("watches-max", WATCHES, 2000)]:
        for kind in kinds:
            yield Trial(limit, RULE, kind.name, partial(_crowd, kind), needs_long=True)
        yield Trial(limit, RULE, f"{kinds[0].name}, of {lowered}", partial(_crowd, kinds[0]), settings={limit: lowered})
    for kind in [*REDIS_WAITS, TRANSACTIONS, LOCKS, SCANS]:
        yield Trial("Memory", RULE, kind.name, partial(_crowd, kind), needs_long=True)
