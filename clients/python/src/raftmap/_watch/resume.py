"""What a watcher knows, and where it continues after a break. Pure: no clock and no sockets.

The invariant: the program gets only complete batches, so it misses no change up to `revision`. For example, a watch is
at revision 7, and the changes up to 9 need two messages. The first is held back. If its server then fails, the next one
is asked to continue after 7, from the place that the message named. With the second message, the program gets the
changes of both, and `revision` becomes 9.
"""

from .._protocol import messages
from .._protocol.calls import Message
from .._types import Change, Changes


class Resume:
    """A watch, whichever server it is at."""

    def __init__(self, after: int) -> None:
        #: Nothing is missing up to this revision.
        self.revision = after
        #: The cluster's time at that revision.
        self.time_ms = 0
        self._next = ""
        #: What came since then, and whether it replaces everything before.
        self._held: list[Change] = []
        self._resets = False

    def start_over(self) -> None:
        """The next server is to send all entries."""
        self.revision, self._next, self._held, self._resets = 0, "", [], False

    def place(self) -> Message:
        """Where the next server is to continue."""
        return {"after": str(self.revision), "from": self._next}

    def take(self, message: Message) -> Changes | None:
        """Takes in a message, and returns what is complete now; `None`: more of it follows."""
        changes, through = messages.changes(message.get("changes", [])), int(message.get("through", 0))
        if message.get("reset"):
            self._held, self._resets = [], True
            # With the entries comes another time, if the cluster's was corrected.
            self.time_ms = 0
        self._held += changes
        self._next = message.get("next", "")
        if not through:
            return None
        self.time_ms = max(self.time_ms, int(message.get("clusterTimeMs", 0)))
        complete = Changes(self._resets, self._held, through, self.time_ms)
        self.revision, self._held, self._resets = through, [], False
        return complete
