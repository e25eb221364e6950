"""Requests that wait for something at their server, and can be ended while they do."""

from .connection import Connection
from .exchange import Exchange, Interrupted


class Poll:
    """Requests that follow each other. Any thread can end them."""

    def __init__(self) -> None:
        self.has_ended = False
        self._asking: Exchange[Connection] | None = None

    def begin(self, exchange: Exchange[Connection]) -> None:
        """A request is at a server."""
        self._asking = exchange
        if self.has_ended:
            self.end()

    def finish(self) -> None:
        """Its response is here."""
        self._asking = None
        if self.has_ended:
            raise Interrupted

    def end(self) -> None:
        self.has_ended = True
        if asking := self._asking:
            asking.connection.end(asking)
