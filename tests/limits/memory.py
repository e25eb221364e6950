"""Within the default limits, no client can get a server killed."""

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, closing
from functools import partial
from http.client import HTTPConnection
from itertools import chain

from bystander.clock import PATIENCE_S
from bystander.resp import Command, encoded

from .clients import HOME, refusal_of
from .crowd import (
    CONNECTIONS,
    CONNECTIONS_MAX,
    HELD_MAX,
    LOCKS,
    REDIS_WAITS,
    TRANSACTIONS,
    WATCHES,
    WORKERS,
    Crowd,
    Kind,
)
from .group import MIB
from .stage import Stage, Trial

RULE = "memory"

#: Sends a request with so many parts.
Request = Callable[[Stage, int], Awaitable[object]]


async def _crowds(phases: list[list[Kind]], stage: Stage) -> None:
    """The crowds of a phase share limits, so they grow in turn. Otherwise, the first would leave nothing."""
    crowds: list[Crowd] = []

    def can_grow(crowd: Crowd) -> bool:
        # Each waiter for a lock takes two writes.
        held_max = 500 if crowd.kind is LOCKS and not stage.is_long else HELD_MAX
        return not crowd.refusal and crowd.held < held_max and sum(it.connections for it in crowds) < CONNECTIONS_MAX

    with ExitStack() as stack:
        for kinds in phases:
            crowds += (phase := [stack.enter_context(Crowd(stage, kind)) for kind in kinds])
            while any(map(can_grow, phase)):
                for crowd in filter(can_grow, phase):
                    stage.note = "after " + ", ".join(str(it) for it in crowds if it.held or it is crowd)
                    await crowd.grow()
                    await stage.operator.call("PING")
        await stage.let_bystander_work()
        stage.note = f"{', '.join(map(str, crowds))}; peak {stage.host.peak_mib():.0f} MiB"
        stage.expect(crowds[0].held, f"the first client is refused: {crowds[0].refusal}")


async def _largest(request: Request, count: int, stage: Stage) -> None:
    """Begins just above `count`, and goes down until the server accepts the request."""
    for share in 1.1, *(2 ** (-step / 2) for step in range(15)):
        stage.note = f"{(parts := int(count * share))} parts"
        if not await refusal_of(request(stage, parts)):
            break
        # A server that was killed has also closed the connection.
        await stage.operator.call("PING")
    else:
        stage.expect(False, f"even {stage.note} are refused")
    # The server still needs memory after its reply, to write the rows to its tables.
    peak_mib = 0.0
    while stage.host.peak_mib() > peak_mib + 1:
        peak_mib = stage.host.peak_mib()
        for _ in range(20 if stage.is_long else 1):
            await stage.let_bystander_work()
    _expect_fifth_free(stage)


async def _empty_entries(port: str, method: str, field: str, stage: Stage) -> None:
    """Each takes two bytes in the request, and many more when it is decoded."""
    for count in 1_000_000, 2_000_000:
        stage.note = f"{count} entries"
        error = await refusal_of((await stage.grpc(port)).call(method, **{field: [{}] * count}))
        stage.expect(error, f"{stage.note} are accepted")
        stage.expect("::" not in error, f"the error names a setting that users cannot reach: {error}")
    _expect_fifth_free(stage)


async def _empty_json_entries(port: str, path: str, field: str, stage: Stage) -> None:
    body = b'{"%b":[%b{}]}' % (field.encode(), b"{}," * 2_500_000)
    before_mib = stage.host.peak_mib()

    def post() -> str:
        with closing(HTTPConnection(HOME, getattr(stage.host.ports, port), timeout=PATIENCE_S)) as connection:
            connection.request("POST", path, body, {"content-type": "application/json"})
            return connection.getresponse().read().decode()

    reply = await asyncio.to_thread(post)
    stage.note = f"{len(body)} bytes, which take {(grown_mib := stage.host.peak_mib() - before_mib):.0f} MiB"
    stage.expect("too many" in reply, f"the error does not name the cause: {reply[:200]}")
    stage.expect(grown_mib < 64, f"the server decodes {stage.note}")


def _expect_fifth_free(stage: Stage) -> None:
    peak_mib, limit_mib = stage.host.peak_mib(), stage.host.group.mib
    stage.note = f"{stage.note}, peak {peak_mib:.0f} of {limit_mib} MiB"
    stage.expect(peak_mib <= 0.8 * limit_mib, f"less than a fifth is free: {stage.note}")


def _redis(commands: Callable[[int], list[Command]]) -> Request:
    async def send(stage: Stage, count: int) -> None:
        # Encoding takes seconds, and the bystander would wait for it.
        batch = await asyncio.to_thread(commands, count)
        data = await asyncio.to_thread(lambda: b"".join(map(encoded, batch)))
        wire = await stage.redis()
        try:
            # A million changes take over a minute on a busy machine.
            await wire.call_encoded(data, len(batch), 5 * PATIENCE_S)
        finally:
            wire.close()

    return send


def _command(start: str, pattern: str, size: int) -> Request:
    """Repeats the pattern, in which a random word of this size replaces `#`, and a number `N`."""

    def word(symbol: str, nth: int) -> bytes:
        return os.urandom(size // 2).hex().encode() if symbol == "#" else b"%d" % nth

    symbols = pattern.split()
    return _redis(lambda count: [[*start.split(), *(word(it, nth) for nth in range(count) for it in symbols)]])


def _script(statement: str) -> Request:
    return _redis(lambda count: [["EVAL", f"local t = {{}} for n = 1, {count} do {statement} end return 1", 0]])


def _rpc(port: str, method: str, field: str, operation: str, value_bytes: int) -> Request:
    async def send(stage: Stage, count: int) -> None:
        entries = [{"key": b"%07d" % nth, "value": bytes(value_bytes)} for nth in range(count)]
        parts = [{operation: entry} if operation else entry for entry in entries]
        await (await stage.grpc(port)).call(method, **{field: parts})

    return send


def _requests(mib: int) -> Iterator[tuple[str, str, Request, int]]:
    """Each with its limit, and a number of parts that is at least the default of that limit."""
    for limit, size, count in [("operations-max", 400, 20_000), ("request-bytes-max", MIB - 100, 8)]:
        yield limit, "Put", _rpc("own", "Map/Put", "entries", "", size), count
        yield limit, "Txn", _rpc("own", "Map/Txn", "then", "put", size), count
        yield limit, "etcd's Txn", _rpc("etcd", "etcdserverpb.KV/Txn", "success", "request_put", size), count
    keys, written_mib = (250_000, 16) if mib < 768 else (1_000_000, 64)
    for name, start, pattern, size in [
        ("ZADD", "ZADD ranking", "N #", 36),
        ("HSET", "HSET h", "# #", 32),
        ("SADD", "SADD s", "#", 64),
        ("RPUSH", "RPUSH l", "#", 64),
        ("MSET", "MSET", "# #", 32),
        ("XADD", "XADD x *", "# #", 8),
    ]:
        yield "redis-write-keys-max", name, _command(start, pattern, size), keys
        if name != "XADD":
            # The elements of a collection are no keys, so only the memory limits their number.
            count = keys * {"MSET": 1, "ZADD": 2}.get(name, 5)
            yield "redis-write-keys-max", f"{name} of short words", _command(start, pattern, 8), count
        # Keys cannot be that long.
        large = "N #" if name == "MSET" else pattern
        yield "redis-write-bytes-max", name, _command(start, large, MIB - 100), written_mib
    multi = _redis(lambda count: [["MULTI"], *([b"SET", b"%032d" % n, b"%032d" % n] for n in range(count)), ["EXEC"]])
    yield "redis-write-keys-max", "MULTI", multi, keys
    expiring = "redis.call('set', ('k'):rep(54) .. n, ('v'):rep(50), 'ex', 86400)"
    yield "redis-write-keys-max", "a script that sets keys", _script(expiring), keys
    yield "redis-write-keys-max", "a script of XADDs", _script("redis.call('xadd', 'x', '*', 'f', ('v'):rep(55))"), keys
    yield "When memory is short", "a script with many strings", _script("t[n] = ('x'):rep(1000) .. n"), 1000 * mib


def trials() -> Iterator[Trial]:
    # Transactions wait for a minute at most. Connections come last, because the others need some too.
    phases = [[*WATCHES, LOCKS], [TRANSACTIONS], [*CONNECTIONS, *REDIS_WAITS]]
    for mib in 512, 1024:
        run = partial(_crowds, phases)
        yield Trial("Memory", RULE, f"all limits at once, {mib} MiB", run, needs_long=mib > 512, mib=mib)
    for kind in chain(*phases):
        yield Trial("Memory", RULE, kind.name, partial(_crowds, [[kind]]), needs_long=kind is not WORKERS)
    for mib in 512, 1024:
        for limit, name, request, count in _requests(mib):
            is_heavy = mib > 512 or name not in ("Put", "etcd's Txn")
            run = partial(_largest, request, count)
            yield Trial(limit, RULE, f"the largest {name}, {mib} MiB", run, needs_long=is_heavy, mib=mib)
    pool = "requests and responses, for the client port and for the etcd port"
    for port, method, field in [("own", "Map/Put", "entries"), ("etcd", "etcdserverpb.KV/Txn", "success")]:
        yield Trial(pool, RULE, f"empty entries on the port {port}", partial(_empty_entries, port, method, field))
    for port, path, field in [("own", "/raftmap.v1.Map/Put", "entries"), ("etcd", "/v3/kv/txn", "success")]:
        run = partial(_empty_json_entries, port, path, field)
        yield Trial(pool, RULE, f"empty entries in JSON on the port {port}", run)
