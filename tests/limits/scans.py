"""A page of `SCAN` costs what it returns: after a restart, at any server, and beside other scans."""

import itertools
from collections.abc import Iterator
from functools import partial

from .stage import Stage, Trial

RULE = "scan"
_COUNT = 100
_DATABASES = 3


class _Scans:
    def __init__(self, stage: Stage, count: int) -> None:
        self._stage = stage
        self._cursors = [b"0"] * count
        self._inserts = itertools.count()

    async def cost_of_a_page_ms(self, rounds: int, servers: int = 1) -> float:
        """Each scan goes on by a page in each round, at the next server."""
        stage = self._stage
        wires = [await stage.redis(host) for host in stage.hosts[:servers]]
        sizes, cpu_s = [], 0.0
        for wire in itertools.islice(itertools.cycle(wires), rounds):
            for nth, cursor in enumerate(self._cursors):
                # A page must not grow with the keys that are added meanwhile.
                added = [word for _ in range(5) for word in (f"key:{next(self._inserts) * 7919 % 99991}+", "1")]
                await wire.call_all([["SELECT", nth % _DATABASES], ["MSET", *added]])
                cpu_s -= sum(host.cpu_s() for host in stage.hosts)
                self._cursors[nth], keys = await wire.call("SCAN", cursor, "COUNT", _COUNT)
                cpu_s += sum(host.cpu_s() for host in stage.hosts)
                sizes.append(len(keys))
        stage.expect(
            min(sizes) >= _COUNT / 2 and max(sizes) <= 2 * _COUNT,
            f"pages of COUNT {_COUNT} have {min(sizes)} to {max(sizes)} keys",
        )
        return cpu_s * 1000 / len(sizes)


async def _scan(case: str, stage: Stage) -> None:
    for database, first in itertools.product(range(_DATABASES), range(0, 100_000 if stage.is_long else 10_000, 5000)):
        pairs = [word for nth in range(first, first + 5000) for word in (f"key:{nth}", "1")]
        await stage.operator.call_all([["SELECT", database], ["MSET", *pairs]])
    usual_ms = await _Scans(stage, 1).cost_of_a_page_ms(30)
    scans = _Scans(stage, 3)
    await scans.cost_of_a_page_ms(5)
    if case == "after a restart":
        await stage.restart()
        # The first page may have to search for its cursor.
        await scans.cost_of_a_page_ms(1)
    elif case == "beside other scans":
        await _Scans(stage, 300).cost_of_a_page_ms(10)
    cost_ms = await scans.cost_of_a_page_ms(30, len(stage.hosts))
    stage.note = f"a page takes {cost_ms:.1f} ms of processor time, and otherwise {usual_ms:.1f} ms"
    stage.expect(not stage.is_long or cost_ms < 4 * usual_ms + 5, stage.note)


def trials() -> Iterator[Trial]:
    yield Trial("SCAN", RULE, "after a restart", partial(_scan, "after a restart"))
    yield Trial("SCAN", RULE, "through three servers", partial(_scan, "through three servers"), servers=3)
    yield Trial("SCAN", RULE, "beside other scans", partial(_scan, "beside other scans"), needs_long=True)
