"""Beyond a limit for one request, the error names the setting, a counter rises, and raising the setting helps."""

from collections.abc import Awaitable, Callable, Iterator
from functools import partial

from .clients import refusal_of
from .refusals import RULE
from .stage import Stage, Trial

_FAILURES = r"raftmap_(?:requests_failed|front_requests_refused|redis_over_limit)_total\S*"
_MB = 1_000_000

Request = Callable[[Stage], Awaitable[object]]


async def _put(count: int, key_bytes: int, value_bytes: int, stage: Stage) -> None:
    entries = [{"key": b"%0*d" % (key_bytes, nth), "value": bytes(value_bytes)} for nth in range(count)]
    await (await stage.grpc("own")).call("Map/Put", entries=entries)


async def _get_5_mb(stage: Stage) -> None:
    await _put(1, 1, _MB, stage)
    await (await stage.grpc("own")).call("Map/Get", keys=[b"0"] * 5)


async def _put_etcd(count: int, key_bytes: int, value_bytes: int, stage: Stage) -> None:
    puts = [{"request_put": {"key": b"%0*d" % (key_bytes, nth), "value": bytes(value_bytes)}} for nth in range(count)]
    await (await stage.grpc("etcd")).call("etcdserverpb.KV/Txn", success=puts)


async def _mset(count: int, key_bytes: int, value_bytes: int, stage: Stage) -> None:
    pairs = ((b"%0*d" % (key_bytes, nth), bytes(value_bytes)) for nth in range(count))
    await (await stage.redis()).call("MSET", *(word for pair in pairs for word in pair))


async def _exceed(name: str, request: Request, enough: int, stage: Stage) -> None:
    before = await stage.host.metric(_FAILURES)
    error = await refusal_of(request(stage))
    # etcd's libraries compare its texts.
    stage.expect(name in error or error.startswith("etcdserver: "), f"the error does not name it: {error or 'none'}")
    stage.expect(await stage.host.metric(_FAILURES) > before, "no counter of failures rises")
    await stage.restart({name: enough})
    refusal = await refusal_of(request(stage))
    stage.expect(not refusal, f"--{name}={enough} does not help: {refusal}")


def trials() -> Iterator[Trial]:
    cases: list[tuple[str, str, Request, int]] = [
        ("key-bytes-max", "own", partial(_put, 1, 4097, 1), 8192),
        ("key-bytes-max", "redis", partial(_mset, 1, 4097, 1), 8192),
        ("key-bytes-max", "etcd", partial(_put_etcd, 1, 4097, 1), 8192),
        ("value-bytes-max", "own", partial(_put, 1, 1, 2 * _MB), 3 * _MB),
        ("request-bytes-max", "own", partial(_put, 5, 1, _MB), 8 * _MB),
        ("request-bytes-max", "etcd", partial(_put_etcd, 5, 1, _MB), 8 * _MB),
        ("answer-bytes-max", "own", _get_5_mb, 8 * _MB),
        ("operations-max", "own", partial(_put, 10_001, 5, 1), 20_000),
        ("operations-max", "etcd", partial(_put_etcd, 10_001, 5, 1), 20_000),
        ("redis-value-bytes-max", "redis", partial(_mset, 1, 1, 17 * _MB), 20 * _MB),
        ("redis-write-bytes-max", "redis", partial(_mset, 2, 1, 10 * _MB), 30 * _MB),
    ]
    for name, port, request, enough in cases:
        yield Trial(name, RULE, f"on the port {port}", partial(_exceed, name, request, enough), port == "etcd")
    name = "redis-write-keys-max"
    yield Trial(name, RULE, "of 1000", partial(_exceed, name, partial(_mset, 1001, 5, 1), 2000), settings={name: 1000})
