"""What follows from a failed attempt. Pure: no clock and no sockets, and chance is an argument."""

import math
from collections.abc import Collection, Mapping
from dataclasses import KW_ONLY, dataclass
from enum import Enum
from types import MappingProxyType

from .._errors import NotApplied, OutcomeUnknown, RaftmapError

#: Seconds: the longest pause before the second attempt, which doubles with each attempt, and its maximum.
PAUSE_FIRST, PAUSE_MAX = 0.01, 0.5
#: Seconds that a server can ask to wait at most.
RETRY_AFTER_MAX = 5.0
TIME_FACTOR_MAX = 1 << 16
#: In a request: the cluster that it is meant for. In the response to `Members`: the server's cluster.
HEADER = "raftmap-cluster"
#: The code of an attempt at a server of another cluster. Programs get `NODE_UNFIT`, as if the server had refused it.
OTHER_CLUSTER = "OTHER_CLUSTER"


class Next(Enum):
    """What to do after a failed attempt."""

    END = "no attempt can end otherwise"
    ELSEWHERE = "ask another server"
    AGAIN = "ask again: the server works, but is overloaded"
    NEW_SESSION = "send it as a new write, in a new session"


#: By the server's code. After all others, no attempt can end otherwise. All clients share this table:
#: `crates/proto/proto/retry.json`.
NEXT = {
    "OVERLOADED": Next.AGAIN,
    "NO_LEADER": Next.ELSEWHERE,
    "NO_QUORUM": Next.ELSEWHERE,
    "DEADLINE": Next.ELSEWHERE,
    "LEADERSHIP_LOST": Next.ELSEWHERE,
    "NODE_UNFIT": Next.ELSEWHERE,
    "SHUTTING_DOWN": Next.ELSEWHERE,
    "BEHIND": Next.ELSEWHERE,
    "SESSION_UNKNOWN": Next.NEW_SESSION,
    "SEQUENCE_FORGOTTEN": Next.NEW_SESSION,
    "SEQUENCE_REUSED": Next.NEW_SESSION,
}
#: What differs in a scan that has returned nothing yet.
NEXT_IN_SCAN = {"SCAN_LOST": Next.ELSEWHERE}


@dataclass(eq=False)
class Failed(Exception):
    """An attempt without a result."""

    server: str
    reason: str
    _: KW_ONLY
    maybe_applied: bool
    next: Next = Next.ELSEWHERE
    code: str = ""
    field: str = ""
    limit: int = 0
    retry_after: float = 0.0
    #: Whether there was a connection.
    is_connected: bool = True
    #: Whether this server will fail in the same way until a setting changes, although another one may not.
    is_refusal: bool = False

    @property
    def waited_for_turn(self) -> bool:
        """Whether the write has waited for the end of another call's turn until its own time was over."""
        return self.code == "OVERLOADED" and self.field == "turn"

    @property
    def is_refused_by_proxy(self) -> bool:
        """Whether the refusal lacks an error code, which every server would send."""
        return self.is_refusal and self.is_connected and not self.code

    @staticmethod
    def mismatch(server: str) -> Failed:
        return Failed(server, "the response does not match the request", maybe_applied=True, next=Next.END)


class Run:
    """The attempts of one call."""

    # Most calls never fail, so all runs share these until they change.
    #: Until when its requests may wait at their server.
    waits_until = -math.inf
    #: Whether it has read the credentials again.
    has_reloaded = False
    #: Whether any attempt may have been applied.
    maybe_applied = False
    #: How many times the usual time the next attempt gets. A server that is merely slow starts over with each attempt,
    #: and would never finish within the same time.
    time_factor = 1
    _attempts = 0
    _last: Failed | None = None
    _silent: Mapping[str, str] = MappingProxyType({})
    _refusing: frozenset[str] = frozenset()
    _foreign: frozenset[str] = frozenset()

    def __init__(self, timeout: float, since: float, is_write: bool) -> None:
        self.timeout, self.deadline, self.is_write = timeout, since + timeout, is_write

    def record(self, failed: Failed, servers: Collection[str]) -> Next:
        """Takes in a failed attempt. `servers` are all that could be asked."""
        self._attempts += 1
        # A write that has timed out waiting for a turn starts at the end of the server's queue again.
        if failed.code == "DEADLINE" or failed.waited_for_turn:
            self.time_factor = min(2 * self.time_factor, TIME_FACTOR_MAX)
        self.maybe_applied |= failed.maybe_applied and self.is_write
        if not failed.code:
            self._silent = {**self._silent, failed.server: failed.reason}
        if failed.is_refusal:
            self._refusing |= {failed.server}
        if failed.code == OTHER_CLUSTER:
            self._foreign |= {failed.server}
            if self._last and self._last.server == failed.server:
                self._last = None
        following = failed.next
        if following is Next.ELSEWHERE and servers and self._refusing.issuperset(servers):
            following = Next.END
        # In a new session, it would be a second write.
        if following is Next.NEW_SESSION and self.maybe_applied:
            following = Next.END
        # A server's own reason says more than a timeout, and a timeout more than a lost connection.
        if self._last is None or following is Next.END or _weight(failed) >= _weight(self._last):
            self._last = failed
        return following

    def pause(self, failed: Failed, chance: float) -> float:
        """Seconds before the next attempt.

        After the first failure, the call asks another server at once. Later pauses grow, and are random (`chance`,
        below 1), so that clients that failed together do not return together.
        """
        if failed.waited_for_turn:
            # It has waited at the server, and a pause would let others pass it.
            return PAUSE_FIRST * chance
        if self._attempts <= 1 and failed.next is not Next.AGAIN:
            return failed.retry_after
        longest = min(PAUSE_FIRST * 2 ** min(self._attempts - 1, 16), PAUSE_MAX)
        return failed.retry_after + longest * chance

    def error(self, *, gave_up_after: float | None = None) -> RaftmapError:
        """The error of a call that ends here: because it cannot succeed, or because its time is over."""
        last = self._last or Failed("", "there was no time for an attempt", maybe_applied=False)
        reason, server, code, field = last.reason, last.server, last.code, last.field
        if not last.code and len(self._silent) > 1:
            reason = "no server responded: " + "; ".join(f"{name}: {why}" for name, why in self._silent.items())
            server = ""
        if last.code == OTHER_CLUSTER:
            reason, server, code, field = _other_cluster(self._foreign), "", "NODE_UNFIT", HEADER
        if gave_up_after is not None:
            reason += f"; gave up after {gave_up_after:g} s"
        return (OutcomeUnknown if self.maybe_applied else NotApplied)(
            reason,
            code=code,
            field=field,
            limit=last.limit,
            server=server,
            attempts=self._attempts,
            is_final=gave_up_after is None,
        )


def is_of_other_cluster(error: RaftmapError) -> bool:
    """A server that cannot tell its cluster yet sends the same field, but its error names it."""
    return error.field == HEADER and not error.server


def _other_cluster(servers: Collection[str]) -> str:
    return (
        f"the servers at {', '.join(sorted(servers))} belong to another cluster, and this client stays with its own: "
        "if the cluster was restored or replaced on purpose, restart this program"
    )


def _weight(failed: Failed) -> int:
    # Only the last two show that a server of the client's own cluster has responded.
    if failed.field == HEADER:
        return 1
    return {"": 0, OTHER_CLUSTER: 2, "DEADLINE": 3}.get(failed.code, 4)
