"""Typed transactions of the Python client: throughput returns after a disturbance, and a cancelled one leaves nothing.

Payments arrive steadily, and share one key that they only read, or only write. The server is so distant that payments
which ran one after the other could not keep up by far. The client sends no token without TLS, so there are no users.
"""

import asyncio
import itertools
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, closing, suppress
from functools import partial

from raftmap import AsyncClient, AsyncTransaction, RaftmapError

from .clock import PATIENCE_S, WAIT_MAX_S, Clock
from .link import Link

_ROUND_TRIP_S = 0.2
_ARRIVAL_S = 0.1
#: Throughput has returned once so many payments in a row were not held up.
_IN_A_ROW = 16
_RECOVERY_S = 20.0

_numbers = itertools.count()


class Shop:
    """A distant client, a near one, and a map of their own."""

    def __init__(self, link: Link, client: AsyncClient, near: AsyncClient, clock: Clock) -> None:
        self.link = link
        self.client = client
        self.clock = clock
        name = f"shop-{next(_numbers)}"
        self.map = client.typed(name, str, int)
        self.near = near.typed(name, str, int)
        self.reads_shared_key = True

    async def pay(self, wallet: str, meanwhile: Callable[[], Awaitable[object]] | None = None) -> None:
        async def charge(tx: AsyncTransaction) -> None:
            if self.reads_shared_key:
                price, balance = await tx[self.map].get_many(["shared", wallet], 1)
            else:
                price, balance = 1, await tx[self.map].get(wallet, 1)
                tx[self.map]["shared"] = price
            tx[self.map][wallet] = balance - price
            if meanwhile:
                await meanwhile()

        await self.client.transact(charge)

    def conflicts(self, count: int, then: Callable[[], Awaitable[object]]) -> Callable[[], Awaitable[object]]:
        """For `pay`: changes the wallet `ann` during the first attempts."""
        attempts = itertools.count()
        return lambda: self.near.put("ann", 5) if next(attempts) < count else then()


@asynccontextmanager
async def _shop(port: int, clock: Clock) -> AsyncIterator[Shop]:
    link = Link(port, _ROUND_TRIP_S)
    distant = AsyncClient(await link.open(), discover=False)
    with closing(link):
        async with distant, AsyncClient(f"127.0.0.1:{port}", discover=False) as near:
            shop = Shop(link, distant, near, clock)
            await shop.map.put("shared", 1)
            yield shop


async def _stall(shop: Shop) -> None:
    shop.link.stall(1.0)
    await asyncio.sleep(1.0)


async def _cut(shop: Shop) -> None:
    shop.link.cut()


async def _cancel_in_turn(shop: Shop) -> None:
    has_turn = asyncio.Event()

    async def wait() -> None:
        has_turn.set()
        await asyncio.Event().wait()

    paying = asyncio.ensure_future(shop.pay("ann", shop.conflicts(2, wait)))
    waiting = asyncio.ensure_future(has_turn.wait())
    await asyncio.wait([paying, waiting], return_when=asyncio.FIRST_COMPLETED)
    paying.cancel()
    waiting.cancel()
    await asyncio.gather(paying, return_exceptions=True)


_DISTURBANCES: dict[str, Callable[[Shop], Awaitable[object]]] = {
    "one conflict": lambda shop: asyncio.gather(shop.pay("ann"), shop.pay("ann")),
    "a write to the shared key": lambda shop: shop.near.put("shared", 2),
    "a slow turn": lambda shop: shop.pay("ann", shop.conflicts(2, partial(asyncio.sleep, 1.0))),
    "a cancelled turn": _cancel_in_turn,
    "a stalled connection": _stall,
    "a cut connection": _cut,
}


async def _recover(reads: bool, disturb: Callable[[Shop], Awaitable[object]], shop: Shop) -> str | None:
    shop.reads_shared_key = reads
    #: In order of arrival: whether the payment has succeeded without being held up.
    was_prompt: list[bool] = []
    payments: list[asyncio.Task[None]] = []

    async def pay(nth: int) -> None:
        began = shop.clock.now()
        with suppress(RaftmapError):
            await shop.pay(f"wallet-{nth}")
            was_prompt[nth] = shop.clock.now() - began < 2 * _ROUND_TRIP_S + WAIT_MAX_S

    async def arrive() -> None:
        for nth in itertools.count():
            was_prompt.append(False)
            payments.append(asyncio.create_task(pay(nth)))
            await asyncio.sleep(_ARRIVAL_S)

    def has_recovered(first: int) -> bool:
        return any(
            is_prompt and len(list(row)) >= _IN_A_ROW for is_prompt, row in itertools.groupby(was_prompt[first:])
        )

    arriving = asyncio.create_task(arrive())
    try:
        await asyncio.sleep(3 * _ROUND_TRIP_S)
        with suppress(RaftmapError):
            await disturb(shop)
        first, began = len(was_prompt), shop.clock.now()
        while not has_recovered(first):
            if shop.clock.now() - began > _RECOVERY_S:
                late = was_prompt[first:].count(False)
                return f"throughput does not return: {late} of {len(was_prompt) - first} later payments were held up"
            await asyncio.sleep(_ARRIVAL_S)
        return None
    finally:
        for task in [arriving, *payments]:
            task.cancel()
        await asyncio.gather(arriving, *payments, return_exceptions=True)


#: After its second attempt, a call sends its commit, asks for a turn, runs again and commits. Each way is a step.
_STEPS = 7


async def _leave(is_killed: bool, step: int, shop: Shop) -> str | None:
    attempts = itertools.count(1)
    second_has_run = asyncio.Event()

    async def conflict() -> None:
        if (attempt := next(attempts)) <= 2:
            await shop.near.put("ann", 5)
        else:
            await asyncio.sleep(_ROUND_TRIP_S / 2)
        if attempt == 2:
            second_has_run.set()

    paying = asyncio.ensure_future(shop.pay("ann", conflict))
    await second_has_run.wait()
    await asyncio.sleep((step + 0.5) * _ROUND_TRIP_S / 2)
    if is_killed:
        shop.link.close()
    paying.cancel()
    await asyncio.gather(paying, return_exceptions=True)
    # A release is on its way.
    await shop.clock.sleep(2 * _ROUND_TRIP_S)
    found: list[str] = []
    await shop.clock.promptly("afterwards, a write to its key", shop.near.put("ann", 6), found.append)
    return found[0] if found else None


Scenario = Callable[[Shop], Awaitable[str | None]]


def scenario_groups() -> Iterator[dict[str, Scenario]]:
    """Those of a group can run at once."""
    for reads in (True, False):
        shared = "a key that is only read" if reads else "a key that is only written"
        yield {f"{name}, with {shared}": partial(_recover, reads, it) for name, it in _DISTURBANCES.items()}
    ways = {"cancelled": False, "killed": True}
    yield {f"{way} at step {step}": partial(_leave, ways[way], step) for way in ways for step in range(_STEPS)}


async def run_scenario(scenario: Scenario, port: int, clock: Clock) -> str | None:
    """Returns what it has found."""
    try:
        async with _shop(port, clock) as shop:
            return await asyncio.wait_for(scenario(shop), 3 * PATIENCE_S)
    except (TimeoutError, RaftmapError) as error:
        return f"the trial could not go on: {error!r}"
