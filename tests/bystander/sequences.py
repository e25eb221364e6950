"""What takes several calls: turns, scripts that run again, large writes, waiting clients and slow readers."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from .calls import Actor, Call
from .clock import HOLD_S
from .connections import Refused
from .manners import SETTLE_S, burst, leave_unread
from .messages import Fields
from .rpc_calls import HOLD, TAKE, RpcCall, changes, release
from .wire import Outcome

Play = Callable[[Actor], Awaitable[None]]

#: A turn ends by itself after this time.
_TURN_S = 5.0
_SOON_MS = 700


@dataclass(frozen=True)
class Sequence:
    port: str
    call: str
    name: str
    play: Play
    #: It takes much processor time, or a whole database, and so runs alone.
    is_heavy: bool = False
    only_if_long: bool = False


async def _begin_turn(call: RpcCall, actor: Actor, ttl_ms: int = 0) -> int:
    """0 if the program does not know the call."""
    wire = await call.open(actor.own)
    await actor.shared.call("Map/Put", map=actor.user.map, entries=[{"key": actor.key(), "ttl_ms": ttl_ms}])
    exchange = wire.exchange(call.request(actor))
    # No other trial has its keys. Only a turn for a key that is overdue may have to wait for others.
    [reply] = await (exchange if ttl_ms else actor.clock.promptly("a turn", exchange, actor.findings.append))
    actor.check_recipe(reply)
    if actor.is_call_unknown:
        return 0
    if reply.outcome != Outcome.OK:
        raise Refused(f"{call.name} fails: {reply.content}")
    return int(reply.content["turn"])


async def _hold(call: RpcCall, ttl_ms: int, actor: Actor) -> None:
    if turn := await _begin_turn(call, actor, ttl_ms):
        await asyncio.sleep(HOLD_S)
        await actor.shared.call("Transactions/Commit", turn=turn, maps=[changes(actor)])
        await actor.expect_nothing_left("committed", call.prepare(actor))


async def _forget(call: RpcCall, actor: Actor) -> None:
    if await _begin_turn(call, actor):
        await asyncio.sleep(_TURN_S)
        await actor.expect_nothing_left("forgotten", call.prepare(actor))


def _with_operation(actor: Actor, operation: Fields) -> Fields:
    return {"maps": [{"map": actor.user.map, "then": [operation]}]}


_FAILING_COMMITS: dict[str, Callable[[Actor], Fields]] = {
    "a value that is too large": lambda a: _with_operation(a, {"put": {"key": a.key(), "value": bytes(1_100_000)}}),
    "too many operations": lambda a: {"maps": [{"map": a.user.map, "then": [{"get": b"k"}] * 10_001}]},
    "an empty key": lambda a: _with_operation(a, {"delete": b""}),
    "a sum of no number": lambda a: _with_operation(a, {"add": {"key": a.key(), "amount": 1}}),
    "a forbidden map": lambda a: {"maps": [{**changes(a), "map": "forbidden"}]},
    "an invalid map": lambda a: {"maps": [{**changes(a), "map": "\n" * 100}]},
    "a map twice": lambda a: {"maps": [changes(a), changes(a)]},
    "a false condition": lambda a: {"maps": [{**changes(a), "conditions": [{"key": a.key(), "exists": False}]}]},
    "an unknown session": lambda a: {"maps": [changes(a)], "session": {"session_id": 1 << 60, "sequence": 1}},
    "a long request ID": lambda a: {"maps": [changes(a)], "request_id": "x" * 200},
}


async def _fail_to_commit(call: RpcCall, commit: Callable[[Actor], Fields], actor: Actor) -> None:
    if turn := await _begin_turn(call, actor):
        reply = await actor.shared.attempt("Transactions/Commit", turn=turn, **commit(actor))
        if reply.outcome == Outcome.OK and reply.content.get("succeeded"):
            actor.findings.append("the recipe is wrong: the commit has succeeded")
        await actor.expect_nothing_left("refused", call.prepare(actor))


async def _leave_while_waiting(call: RpcCall, how: str, actor: Actor) -> None:
    if not (first := await _begin_turn(call, actor)):
        return
    wire = await call.open(actor.own)
    request = replace(call.request(actor), timeout_ms=200 if how == "timed out" else 0)
    wire.send(*wire.encode([request]))
    if how == "timed out":
        await call.after_reply(actor, await anext(wire.replies()))
    else:
        await actor.clock.sleep(0.2)
        {"cancelled": wire.cancel, "closed": wire.close, "reset": wire.reset}[how]()
    if how in ("cancelled", "timed out"):
        await call.after_cancel(actor, request)
    await actor.clock.sleep(0.2)
    await release(actor, first)
    await actor.clock.sleep(SETTLE_S)
    await actor.expect_nothing_left(how, call.prepare(actor))


def _turn_sequences(call: RpcCall) -> Iterator[Sequence]:
    sequence = partial(Sequence, call.port, call.name)
    yield sequence("held", partial(_hold, call, 0))
    yield sequence("held while its key expires", partial(_hold, call, _SOON_MS))
    yield sequence("never committed", partial(_forget, call))
    for name, commit in _FAILING_COMMITS.items():
        yield sequence(f"then a commit with {name}", partial(_fail_to_commit, call, commit))
    for how in ["cancelled", "timed out", "closed", "reset"]:
        yield sequence(f"{how} behind another turn", partial(_leave_while_waiting, call, how))


#: Works for `ARGV[1]` seconds until its key has changed, and then for `ARGV[2]`. Returns when that run began.
_SLOW_SCRIPT = """
local function now() local time = redis.call('TIME') return time[1] + time[2] / 1e6 end
local began, is_changed = now(), redis.call('GET', KEYS[1]) == 'changed'
redis.call('GET', KEYS[2])
if ARGV[3] == 'all' then redis.call('DBSIZE') end
while now() < began + (is_changed and ARGV[2] or ARGV[1]) do end
redis.call('SET', KEYS[1], 'done')
return {is_changed and 1 or 0, tostring(began)}
"""


async def _run_script_again(reads: str, actor: Actor) -> None:
    """Another port changes its key during its first run, so the second one has a turn."""
    key, other = actor.key(), actor.key("other")
    wire = await actor.own.open_redis()
    # On a busy machine, the change can miss the first run, or the script can meet its time limit.
    for first_run_s in (0.4, 1.0, 2.0, 4.0):
        expiry = ["PX", str(int(first_run_s * 1000) + _SOON_MS)] if reads == "expiring" else []
        await actor.shared.redis(["SET", key, "old"], ["SET", other, "old", *expiry])
        running = asyncio.create_task(
            wire.commands(["EVAL", _SLOW_SCRIPT, 2, key, other, str(first_run_s), str(HOLD_S), reads])
        )
        sent = time.time()
        await asyncio.sleep(first_run_s / 3)
        await actor.shared.call("Map/Put", map=actor.user.map, entries=[{"key": key, "value": b"changed"}])
        [result] = await running
        if isinstance(result, list) and result[0] and float(result[1]) > sent + 0.9 * first_run_s:
            await actor.expect_nothing_left("finished", actor.shared.redis(["SET", key, "new"]))
            return
    actor.findings.append(f"the recipe is wrong: the script never finished a second run: {result}")


async def _run_endless_script(actor: Actor) -> None:
    await actor.own.redis(["EVAL", "while true do end", 1, actor.key()])
    await actor.expect_nothing_left("stopped", actor.shared.redis(["SET", actor.key(), "new"]))


async def _load_many_scripts(actor: Actor) -> None:
    for number in range(80):
        await actor.own.redis(["SCRIPT", "LOAD", f"return {number} -- {'.' * 1_000_000}"])


async def _write_much(actor: Actor) -> None:
    """A staged write. It is then killed at several points."""
    script = "return redis.call('SETRANGE', KEYS[1], 2200000, '.')"
    began = time.monotonic()
    await actor.own.redis(["EVAL", script, 1, actor.key()])
    took = time.monotonic() - began
    for share in (0.2, 0.5, 0.8):
        wire = await actor.own.open_redis()
        wire.send(*wire.encode([[["EVAL", script, 1, actor.key()]]]))
        await asyncio.sleep(share * took)
        wire.reset()
        await asyncio.sleep(took)
        await actor.expect_nothing_left("killed", actor.shared.redis(["SET", actor.key(), "new"]))


async def _write_many_keys(actor: Actor) -> None:
    """So many keys that the write reserves them."""
    keys = [actor.key(str(number)) for number in range(10_100)]
    await actor.own.redis(["MSET", *(word for key in keys for word in (key, "1"))], ["DEL", *keys])


async def _leave_transaction_open(actor: Actor) -> None:
    await actor.own.redis(["WATCH", actor.key()], ["MULTI"], ["SET", actor.key(), "old"])
    await actor.expect_nothing_left("left open", actor.shared.redis(["SET", actor.key(), "new"]))
    await asyncio.sleep(HOLD_S)
    await actor.own.redis(["EXEC"])


async def _kill_blocked_pop(actor: Actor) -> None:
    key = actor.key("list")
    wire = await actor.own.open_redis()
    wire.send(*wire.encode([[["BLPOP", key, 0]]]))
    await asyncio.sleep(HOLD_S / 2)
    wire.reset()
    await asyncio.sleep(HOLD_S / 2)
    await actor.shared.redis(["RPUSH", key, "item"])
    if await actor.shared.redis(["BLPOP", key, 20]) != [[key, b"item"]]:
        actor.findings.append("a killed BLPOP has taken an item")


async def _subscribe_without_reading(actor: Actor) -> None:
    wire = await actor.own.open_redis()
    await wire.commands(["PSUBSCRIBE", f"__key*@{actor.user.database}__:*"])
    wire.stop_reading()
    for _ in range(8):
        await actor.shared.redis(*[("SET", actor.key("k" * 4000), 1)] * 64)
        await asyncio.sleep(HOLD_S / 8)


async def _leave_much_unread(call: Call[Any], actor: Actor) -> None:
    """More than the buffers of a connection hold."""
    actor.value = bytes(256 << 10)
    await call.prepare(actor)
    await leave_unread(call, actor, burst(call, actor, 24))


_WITH_LARGE_REPLIES = [
    "get",
    "raftmap.v1.Map/Scan",
    "raftmap.v1.Map/Watch",
    "etcdserverpb.KV/Range",
    "etcdserverpb.Watch/Watch",
]


def sequences(calls: list[Call[Any]]) -> Iterator[Sequence]:
    for call in calls:
        if isinstance(call, RpcCall) and call.name in (HOLD, TAKE) and not call.form:
            yield from _turn_sequences(call)
        if call.name in _WITH_LARGE_REPLIES and not call.form:
            yield Sequence(call.port, call.name, "large replies unread", partial(_leave_much_unread, call))
    redis = partial(Sequence, "redis")
    yield redis("multi", "left open", _leave_transaction_open)
    yield redis("blpop", "killed while blocked", _kill_blocked_pop)
    yield redis("psubscribe", "messages unread", _subscribe_without_reading)
    heavy = partial(redis, is_heavy=True)
    yield heavy("eval", "staged and killed", _write_much)
    yield heavy("eval", "slow in a turn", partial(_run_script_again, "lasting"))
    yield heavy("eval", "slow in a turn while its key expires", partial(_run_script_again, "expiring"))
    yield heavy("eval", "slow in a turn of its whole database", partial(_run_script_again, "all"), only_if_long=True)
    yield heavy("eval", "endless", _run_endless_script, only_if_long=True)
    yield heavy("mset", "with many keys", _write_many_keys, only_if_long=True)
    yield heavy("script load", "with many large scripts", _load_many_scripts, only_if_long=True)
