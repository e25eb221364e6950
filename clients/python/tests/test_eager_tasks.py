"""A connection whose tasks end within the call that creates them."""

import asyncio
import socket
from unittest.mock import Mock

from servers import PATIENCE

from raftmap._runtime.event_loop import AsyncioChannel


def eager_loop() -> asyncio.AbstractEventLoop:
    loop = asyncio.new_event_loop()
    loop.set_task_factory(asyncio.eager_task_factory)
    return loop


class SmallSends(socket.socket):
    """Takes only a part of each message, but is never full."""

    def send(self, data: bytes) -> int:
        return super().send(data[:3])


def test_sending_continues_after_a_message_that_needed_a_task() -> None:
    async def main() -> None:
        ours, theirs = socket.socketpair()
        with SmallSends(fileno=ours.detach()) as raw, theirs:
            channel = AsyncioChannel(raw)
            theirs.settimeout(PATIENCE)
            raw.setblocking(False)
            for message in (b"first", b"again"):
                channel.outbox.append(message)
                channel.flush()
                assert not channel.outbox
                assert theirs.recv(100) == message

    asyncio.run(main(), loop_factory=eager_loop)


def test_a_connection_that_is_closed_at_once_is_reported_as_lost() -> None:
    async def main() -> None:
        ours, theirs = socket.socketpair()
        theirs.close()
        with ours:
            ours.setblocking(False)
            AsyncioChannel(ours).start(receiver := Mock())
            receiver.lost.assert_called_once_with(None)

    asyncio.run(main(), loop_factory=eager_loop)
