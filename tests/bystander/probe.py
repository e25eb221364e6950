"""One thing that the bystander does again and again."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from random import Random
from typing import Any

from .clock import Clock
from .connections import Connections
from .resp import Command


class Difference(Exception):
    """The bystander has seen what it would not have seen alone."""


def expect(what: str, actual: object, expected: object) -> None:
    if actual != expected:
        raise Difference(f"{what}: {actual!r:.200} instead of {expected!r:.200}")


class Probe(ABC):
    """Its connections stay open, so it also notices if one is closed."""

    pause_s = 0.2
    #: Whether it is cheap enough for a further round after each group of trials.
    is_cheap = True

    def __init__(self, connections: Connections, clock: Clock, random: Random, complain: Callable[[str], None]) -> None:
        self.connections = connections
        self.clock = clock
        self.random = random
        self.complain = complain
        self.running = asyncio.Lock()

    async def begin(self) -> None:
        return

    @abstractmethod
    async def round(self) -> None: ...

    async def promptly[T](self, what: str, work: Awaitable[T]) -> T:
        return await self.clock.promptly(what, work, self.complain)

    async def redis(self, *commands: Command) -> list[Any]:
        names = " ".join(str(command[0]) for command in commands)
        return await self.promptly(names, self.connections.redis(*commands))

    async def call(self, name: str, /, **fields: object) -> Any:
        return await self.promptly(name, self.connections.call(name, **fields))
