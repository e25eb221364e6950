"""The ways in which a restricted user makes a call. Each of them applies to every call."""

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from .calls import Actor, Call
from .clock import HOLD_S
from .rpc_calls import HOLD
from .wire import Reply, Wire

#: How long to wait for a stream that may have nothing to send.
_SILENCE_S = 0.3
#: Lets the server begin a request that was given up, so that a write does not overtake it.
SETTLE_S = 0.05

#: The long ones come last, because a name of a connection is only seen if no later one replaces it.
_ODD_TEXTS = [
    b"",
    b"*",
    b"ann\r\nloading:1\r\nrole:slave\r\n",
    b'a\nloading:1 b="c",d\'\\',
    b"\x00\x07\x1b[2J\x7f",
    b"\xff\xfe\xc3",
    # Names that mean something to other clients.
    b"__keyevent@1__:expired",
    b"__keyspace@1__:string",
    b"+switch-master",
    b"k" * 3000,
    b"L" * 20_000,
]


@dataclass(frozen=True)
class Manner:
    name: str
    play: Callable[[Call[Any], Actor], Awaitable[None]]
    #: How many trials run at once.
    at_once: int


async def read_replies[R](call: Call[R], actor: Actor, wire: Wire[R], follows_up: bool = True) -> list[Reply]:
    replies = []

    async def read() -> None:
        async for reply in wire.replies():
            replies.append(reply)
            actor.inspect(reply)
            if follows_up:
                await call.after_reply(actor, reply)

    # The server may close the restricted user's connection.
    with suppress(ConnectionError, asyncio.TimeoutError):
        await asyncio.wait_for(read(), _SILENCE_S if call.may_stay_silent else None)
    return replies


async def exchange[R](call: Call[R], actor: Actor, requests: Sequence[R]) -> list[Reply]:
    """Sends all requests at once."""

    async def on_one_connection(group: Sequence[R]) -> list[Reply]:
        wire = await call.open(actor.own)
        wire.send(*wire.encode(group))
        replies = await read_replies(call, actor, wire)
        if not call.is_pipelined:
            wire.close()
        return replies

    groups = [requests] if call.is_pipelined else [[request] for request in requests]
    return [reply for replies in await asyncio.gather(*map(on_one_connection, groups)) for reply in replies]


def burst[R](call: Call[R], actor: Actor, size: int) -> list[R]:
    requests = []
    for serial in range(size):
        actor.serial = serial
        requests.append(call.request(actor))
    return requests


async def _once[R](call: Call[R], actor: Actor) -> None:
    await call.prepare(actor)
    for reply in await exchange(call, actor, [call.request(actor)]):
        actor.check_recipe(reply)


async def _quickly[R](call: Call[R], actor: Actor) -> None:
    await call.prepare(actor)
    # More than any list that the server keeps of its clients' words.
    await exchange(call, actor, burst(call, actor, 300 if actor.is_long else 8))


async def _dribbled[R](call: Call[R], actor: Actor) -> None:
    await _prepare_at_some_time(call, actor)
    wire = await call.open(actor.own)
    data = b"".join(wire.encode([call.request(actor)]))
    cuts = sorted(actor.random.randrange(1, len(data)) for _ in range(3))
    wire.send(data[: cuts[0]])
    for start, end in zip(cuts, [*cuts[1:], len(data)], strict=True):
        await asyncio.sleep(HOLD_S / len(cuts))
        wire.send(data[start:end])
    await read_replies(call, actor, wire)


async def leave_unread[R](call: Call[R], actor: Actor, requests: Sequence[R]) -> None:
    wire = await call.open(actor.own)
    wire.stop_reading()
    wire.send(*wire.encode(requests))
    await asyncio.sleep(HOLD_S)
    wire.resume_reading()
    await read_replies(call, actor, wire)


async def _unread[R](call: Call[R], actor: Actor) -> None:
    await _prepare_at_some_time(call, actor)
    await leave_unread(call, actor, [call.request(actor)])


async def _prepare_at_some_time[R](call: Call[R], actor: Actor) -> None:
    """Hundreds of slow trials run at once. They would be a flood if they began together."""
    await asyncio.sleep(actor.random.uniform(0, 2))
    await call.prepare(actor)


async def _with_odd_texts[R](call: Call[R], actor: Actor) -> None:
    await call.prepare(actor)
    texts = [*_ODD_TEXTS, b"M" * 2_000_000] if actor.is_long else _ODD_TEXTS
    if requests := [request for text in texts for request in call.with_text(actor, text)]:
        await exchange(call, actor, requests)


async def _give_up[R](call: Call[R], actor: Actor, wire: Wire[R], request: R, how: str, *last_parts: bytes) -> None:
    if how == "cancelled":
        wire.cancel(*last_parts)
        await call.after_cancel(actor, request)
        return
    wire.send(*last_parts)
    if how == "closed":
        wire.close()
    else:
        wire.reset()


async def _at_each_step[R](call: Call[R], actor: Actor, how: str) -> None:
    """Gives the call up after each part of its request, while it runs, and after its reply."""

    async def begin() -> tuple[Wire[R], R, list[bytes]]:
        wire, request = await call.open(actor.own), call.request(actor)
        return wire, request, wire.encode([request])

    async def expect_nothing_left(when: str) -> None:
        await actor.clock.sleep(SETTLE_S)
        await actor.expect_nothing_left(f"{how} {when}", call.prepare(actor))

    await call.prepare(actor)
    for count in itertools.count(1):
        wire, request, parts = await begin()
        await _give_up(call, actor, wire, request, how, *parts[:count])
        if count == len(parts):
            break
    await expect_nothing_left("while it was sent")

    # The response to `Hold` could cross the cancellation, and then the client cannot know of its turn.
    if (how, call.name) != ("cancelled", HOLD):
        wire, request, parts = await begin()
        wire.send(*parts)
        await asyncio.sleep(actor.random.uniform(0, 0.003))
        await _give_up(call, actor, wire, request, how)
        await expect_nothing_left("while it ran")

    wire, request, parts = await begin()
    wire.send(*parts)
    # A client that is killed does nothing about the reply.
    await read_replies(call, actor, wire, follows_up=how == "cancelled")
    await _give_up(call, actor, wire, request, how)
    await expect_nothing_left("after its reply")


async def _cancelled[R](call: Call[R], actor: Actor) -> None:
    await _at_each_step(call, actor, "cancelled")


async def _killed[R](call: Call[R], actor: Actor) -> None:
    for how in actor.random.sample(["closed", "reset"], 2 if actor.is_long else 1):
        await _at_each_step(call, actor, how)


ONCE = Manner("once", _once, at_once=4)
MANNERS = [
    ONCE,
    Manner("quickly", _quickly, at_once=2),
    Manner("dribbled", _dribbled, at_once=500),
    Manner("unread", _unread, at_once=500),
    Manner("odd", _with_odd_texts, at_once=2),
    Manner("cancelled", _cancelled, at_once=16),
    Manner("killed", _killed, at_once=16),
]
