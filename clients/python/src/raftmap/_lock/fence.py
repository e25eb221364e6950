"""The lock under which a transaction commits."""

from collections.abc import Callable

from .._core.core import Core
from .._errors import NotApplied
from .._protocol import transaction_calls as calls
from .._protocol.transaction_calls import Found, Place
from .._transactions.turn import Turn
from .._types import Entry
from .lease import Lease


class LockFence:
    def __init__(self, core: Callable[[], Core], place: Place, lease: Lease) -> None:
        """`core` returns the current one of the lock's map."""
        self._core, self.place, self._lease = core, place, lease

    def added_to(self, found: Found) -> Found:
        """The conditions of a commit, with the lock's."""
        if self.place not in found:
            return found | {self.place: Entry(self.place[1], b"", self._lease.token)}
        self._check_entry(found[self.place])
        return found

    def check(self) -> None:
        """Raises if the holder knows that it does not have the lock."""
        if self._lease.report_loss() or self._lease.is_released:
            name = self.place[1].decode(errors="backslashreplace")
            state = "is lost" if self._lease.is_lost else "was released"
            raise NotApplied(f"the lock {name!r} {state}, so the transaction has written nothing", is_final=True)

    async def confirm(self, turn: Turn, deadline: float) -> None:
        """Asks the servers. A token is never given twice, so the lock was then held all the time."""
        self.check()
        call = calls.get_in_map(self.place[0], [self.place[1]])
        try:
            read = await turn.read(self._core(), call, turn.time_for_read(deadline))
        except NotApplied:
            self.check()
            raise
        self._check_entry(read.found[self.place])

    def _check_entry(self, entry: Entry | None) -> None:
        if not entry or entry.revision != self._lease.token:
            self._lease.lose()
        self.check()
