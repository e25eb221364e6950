"""At a shared limit, only the client that exceeds it is refused, all name the same cause, and the remedy works."""

import asyncio
import os
import re
from collections.abc import Awaitable, Callable, Iterator
from functools import partial

from bystander.wire import Outcome

from .clients import becomes_true, connect, http_get, refusal_of
from .crowd import CONNECTIONS, HELD_MAX, SCANS, WATCHES, WIDE_SUBSCRIBERS, WIDE_WORKERS, Crowd, Kind
from .stage import PORTS, Stage, Trial
from .turnover import Keys, long_keys, store_scanned_keys

RULE = "refusal"
#: Libraries compare these texts, so they cannot name the limit.
_FIXED_TEXTS = re.compile("ERR max number of clients reached|there is no connection available|etcdserver: [a-z: ]+")


async def _expect_named(stage: Stage, name: str, error: str) -> None:
    await stage.let_bystander_work()
    stage.expect(name in error or _FIXED_TEXTS.fullmatch(error), f"the error does not name {name}: {error}")

    counted = await stage.host.metric(f'raftmap_limit_refusals_total{{limit="{name}"}}')
    stage.expect(counted, f"raftmap_limit_refusals_total does not count {name}")
    stage.expect(name in await stage.host.status(), f"status does not name {name}")


async def _expect_remedy(stage: Stage, remedy: str, attempt: Callable[[], Awaitable[object]]) -> None:
    async def succeeds() -> bool:
        return not await refusal_of(attempt())

    stage.expect(await becomes_true(succeeds), f"the client is still refused after {remedy}")


async def _crowd(name: str, kind: Kind, stage: Stage) -> None:
    if kind is SCANS:
        await store_scanned_keys(stage)
    with Crowd(stage, kind, one_address=name == "connections-per-address-max") as crowd:
        stage.note = crowd
        await crowd.fill(HELD_MAX)
        if not crowd.refusal:
            stage.expect(False, f"nothing is refused with {crowd}")
            return
        await _expect_named(stage, name, crowd.refusal)
        if name == "connections-per-address-max":
            with Crowd(stage, kind) as others:
                await others.fill(1)
                stage.expect(not others.refusal, f"another address is refused: {others.refusal}")
        held, stage.note = crowd.held, f"refused after {crowd}"
        crowd.leave()
        stage.expect(await becomes_true(crowd.is_gone), "clients that have left still count as blocked")
        await _expect_remedy(stage, "the others have closed their connections", partial(crowd.must_hold, 1))
        if name in stage.settings:
            crowd.leave()
            await stage.restart({name: 2 * stage.settings[name]})
            refusal = await refusal_of(crowd.must_hold(held + 1))
            stage.expect(not refusal, f"twice the setting does not help: {refusal}")


async def _requests(stage: Stage) -> None:
    # The requests of all clients wait in one queue. While it is full, the bystander's own request exceeds the limit.
    stage.dismiss_bystander()

    async def burst() -> None:
        wire = await stage.grpc("own")
        puts = [{"tag": nth, "put": {"entries": [{"key": b"%d" % nth}]}} for nth in range(2000)]
        await wire.pipeline(puts)

    if not (error := await refusal_of(burst())):
        stage.expect(False, "2,000 writes at once are not refused")
        return
    await _expect_named(stage, "requests-max", error)
    await stage.restart({"requests-max": 4000})
    await burst()


async def _sessions(stage: Stage) -> None:
    wire = await stage.grpc("own")
    for _ in range(100):
        if error := await refusal_of(wire.call_all("Map/OpenSession", [{}] * 1000)):
            await _expect_named(stage, "sessions", error)
            wire = await stage.grpc("own")
            await _expect_remedy(stage, "a minute", partial(wire.call, "Map/OpenSession"))
            return
    stage.expect(False, "100,000 sessions are not refused")


async def _index(port: str, remedy: str, stage: Stage) -> None:
    etcd = await stage.grpc("etcd")
    # A server leaves a history below 8 MiB alone in any case.
    history = [await etcd.call("etcdserverpb.KV/Put", key=b"config", value=os.urandom(300_000)) for _ in range(40)]
    keys, batches = Keys(stage, port), []
    while not (error := await refusal_of(keys.set(batch := long_keys(250)))):
        batches.append(batch)
        if len(batches) > 200:
            stage.expect(False, "50,000 keys of 4 KiB are not refused")
            return
    stage.note = f"refused after {250 * len(batches)} keys"
    stage.expect(250 * len(batches) > 5500, f"{stage.note}, less than half of what the manual allows")
    await _expect_named(stage, "index", error)
    full, used, limit = [await stage.host.metric(f"raftmap_index_{it}") for it in ("full", "bytes", "limit_bytes")]
    stage.expect(
        full == 1 and used > limit / 2 > 0, f"the gauges show full={full:.0f}, {used:.0f} of {limit:.0f} bytes"
    )
    refusal = await refusal_of(keys.set([b"k" * 511]))
    stage.expect(not refusal, f"a key of 511 bytes is refused: {refusal}")
    health = await http_get(stage.host.ports.etcd, "/health")
    stage.expect(health.outcome == Outcome.OK, f"etcd's /health fails: {health.content}")

    if remedy == "deleting keys":
        for batch in batches[: len(batches) * 3 // 4]:
            await keys.delete(batch)
    else:
        stage.host.group.set_limit(2048)
    await _expect_remedy(stage, remedy, lambda: keys.set(long_keys(1)))

    async def gauge_is_clear() -> bool:
        return not await stage.host.metric("raftmap_index_full")

    stage.expect(await becomes_true(gauge_is_clear), f"raftmap_index_full stays 1 after {remedy}")
    # Last, because a server compacts some time after the index is full. The client of the etcd port compacts itself.
    if port != "etcd":
        etcd, oldest = await stage.grpc("etcd"), history[0]["header"]["revision"]
        refusal = await refusal_of(etcd.call("etcdserverpb.KV/Range", key=b"config", revision=oldest))
        stage.expect(not refusal, f"etcd's history is lost: {refusal}")


async def _lowered_memory(stage: Stage) -> None:
    """The replies fit into the working memory of 2 GiB together, but not into 512 MiB."""
    keys = [f"value:{nth}" for nth in range(8)]
    await stage.operator.call_all([["SETRANGE", key, 15_000_000, "x"] for key in keys])
    logged = len(stage.host.log())
    stage.host.group.set_limit(512)

    async def has_noticed() -> bool:
        return bool(re.search(r"memory.*\b512\b", stage.host.log()[logged:]))

    stage.expect(await becomes_true(has_noticed), "the server does not log its new memory limit")
    stage.note = "8 replies of 120 MB, after the limit was lowered from 2 GiB"
    readers = [await stage.redis() for _ in range(8)]
    refusals = await asyncio.gather(*(refusal_of(reader.call("MGET", *keys)) for reader in readers))
    stage.expect(not all(refusals), f"each reader is refused: {refusals[0]}")


async def _metrics_flood(stage: Stage) -> None:
    port = stage.host.ports.metrics
    flood = [asyncio.create_task(connect(port, "127.0.1.1")) for _ in range(500)]
    # If the server accepts no more, the others never connect.
    await asyncio.wait(flood, timeout=3)
    try:
        # Far longer than a probe waits, but less than the server waits for an idle client.
        ready = await asyncio.wait_for(http_get(port, "/readyz"), 4)
        stage.expect(ready.outcome == Outcome.OK, f"/readyz fails: {ready.content}")
    except TimeoutError:
        stage.expect(False, "/readyz gets no reply within 4 s")
    finally:
        for task in flood:
            if not task.cancel() and not task.exception():
                task.result()[1].transport.abort()


def trials() -> Iterator[Trial]:
    for name, kinds, lowered in [
        ("connections-max", CONNECTIONS, 400),
        ("connections-per-address-max", CONNECTIONS, 100),
        ("watches-max", WATCHES, 1000),
    ]:
        for kind in kinds:
            needs_long = name != "connections-max" and kind is not kinds[0]
            yield Trial(name, RULE, kind.name, partial(_crowd, name, kind), needs_long, settings={name: lowered})
    yield Trial("requests-max", RULE, "a pipeline of writes", _requests, settings={"requests-max": 100})
    yield Trial("Memory", RULE, SCANS.name, partial(_crowd, "scans", SCANS))
    for kind in WIDE_SUBSCRIBERS, WIDE_WORKERS:
        yield Trial(
            "requests of Redis clients", RULE, kind.name, partial(_crowd, "memory", kind), kind is WIDE_SUBSCRIBERS
        )
    yield Trial("32,768 sessions in a cluster", RULE, "new sessions", _sessions, needs_long=True)
    for port in PORTS:
        run = partial(_index, port, "deleting keys")
        yield Trial("Long keys", RULE, f"on the port {port}, then deleted", run, needs_long=port != "redis")
    run = partial(_index, "own", "raising the memory limit in place")
    yield Trial("Long keys", RULE, "then more memory", run)
    yield Trial("Memory", RULE, "a limit that is lowered in place", _lowered_memory, mib=2048)
    yield Trial("Readiness", RULE, "a flood of connections to the metrics port", _metrics_flood)
