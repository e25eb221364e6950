"""What the shared code needs of sockets and time.

The shared code is written with `async`. `AsyncClient` awaits it. `Client` gives it an `Io` that blocks, so that it
never waits for an event loop, and runs to its end in one step (`blocking.run`).
"""

from collections import deque
from collections.abc import Callable, Coroutine
from typing import Any, Protocol

from .clock import now

#: How much is read from a socket at once. From 128 KiB on, each buffer would be mapped and unmapped.
RECEIVE_BYTES = 64 << 10
#: Seconds between two calls of `Receiver.tick`, at most.
TICK = 1.0
#: An address of a host, as `socket.getaddrinfo` returns it.
type Address = tuple[Any, ...]


class LookupTimeout(TimeoutError):
    """No name server responded in time."""


class Receiver(Protocol):
    """What happens with a socket that is being read. The calls come one after the other, from a thread or a task."""

    @property
    def expects_data(self) -> bool:
        """Whether somebody needs what arrives without delay."""

    def received(self, data: bytes) -> None: ...

    def lost(self, error: OSError | None) -> None:
        """Nothing more will arrive. Without an error, the other side has closed the connection."""

    def tick(self) -> None:
        """Some time has passed."""


class Channel(Protocol):
    """A connected TCP socket. Many calls share it, so none of them waits for it."""

    #: What is to be sent, in order.
    outbox: deque[bytes]

    def start(self, receiver: Receiver) -> None:
        """Starts to read."""

    def read_until(self, is_over: Callable[[], object], until: float) -> None:
        """Reads on the caller's thread, which saves waking another one, or leaves that to the background.

        This and the next two methods do nothing in a channel that always reads in the background.
        """

    def read_in_background(self) -> None:
        """Has a thread read for as long as the receiver expects data."""

    def catch_up(self) -> None:
        """Reads what has arrived while nobody was reading."""

    def flush(self) -> None:
        """Sends what is in `outbox`, unless another thread or task does so already."""

    def close(self) -> None:
        """Ends the connection. `lost` follows."""

    def abandon(self) -> None:
        """Closes the socket alone: another process uses the connection, or the event loop has ended."""


class Gate(Protocol):
    """Lets a limited number through at once."""

    async def enter(self, until: float) -> bool:
        """Waits for a place until `until`. Returns whether there was one."""

    def leave(self) -> None: ...


class Admission(Protocol):
    """Lets a limited number of calls run. The others wait, without a time limit as long as the servers respond."""

    async def admit(self, timeout: float) -> bool:
        """Waits for a place. Returns `False` if no server responds for `timeout` seconds meanwhile."""

    def leave(self) -> None: ...

    def responded(self) -> None:
        """A server has responded to a call."""


class Flag(Protocol):
    """Is raised once."""

    def set(self) -> None: ...

    async def wait(self, seconds: float) -> None:
        """Waits until it is raised, but not for longer than this."""


class Io(Protocol):
    """One way to wait."""

    #: Whether the callers are tasks of an event loop, whose requests can share messages.
    has_event_loop: bool = False

    def gate(self, places: int) -> Gate: ...

    def admission(self, places: int) -> Admission: ...

    def flag(self) -> Flag: ...

    async def resolve(self, host: str, port: int, until: float) -> list[Address]:
        """The latest addresses of a host, or `LookupTimeout` if it has none by `until`."""

    def resolve_ahead(self, host: str, port: int) -> None:
        """Starts to look up a host that may be needed later."""

    async def connect(self, address: Address, until: float) -> Channel: ...

    async def sleep(self, seconds: float) -> None: ...

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Runs it in a thread or task of its own. Raises `RuntimeError` if there can be none."""

    async def clean_up(self, work: Coroutine[Any, Any, None]) -> None:
        """Runs it to its end, even if the caller is cancelled."""

    def now(self) -> float:
        """The time that `until` means, in seconds. It stands still while the machine is suspended."""

    def uptime(self) -> float:
        """The time that does not, in seconds."""


def seconds_left(until: float) -> float:
    """Until `until`, which has not passed."""
    left = until - now()
    if left <= 0:
        raise TimeoutError
    return left
