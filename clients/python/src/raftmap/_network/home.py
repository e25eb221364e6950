"""The cluster that a client stays with. Pure: no clock and no sockets.

The invariant: the client sends requests only to the first cluster that one of its given addresses leads to. For
example, the given address a reports the identity 1, and names b as a member. If b reports the identity 2, it gets no
requests. If the cluster at a is later restored, and reports 3, calls fail until a server reports 1 again.

All three clients are tested with the cases in `crates/client/tests/affinity.json`.
"""

import threading
from collections.abc import Collection
from enum import Enum
from typing import NamedTuple

from .._protocol.retry import HEADER
from .._runtime.forks import renew_in_children

#: These stand for an identity if the response has none, and if the server cannot tell it yet.
ABSENT, UNKNOWN = "", "unknown"


class Mark(NamedTuple):
    """All that a cluster can be recognized by."""

    identity: str = UNKNOWN
    #: The hash of its name. Empty if the server does not report it.
    name: str = ""


class Sighting(NamedTuple):
    """What one server has responded to `Members`."""

    server: str
    mark: Mark
    members: Collection[str]


class Verdict(Enum):
    OWN = "the server belongs to the client's cluster"
    UNSURE = "it does not know yet: it gets requests, since it checks them itself, but its members are ignored"
    FOREIGN = "it gets no requests"


class Home:
    """A client has one for life, in all its threads, event loops and forked processes."""

    def __init__(self, given: Collection[str]) -> None:
        """The first given address that responds decides."""
        self._given, self.mark = set(given), Mark()
        #: Addresses that have led to the cluster, and given ones that it lists as members.
        self._familiar: set[str] = set()
        #: The highest revision of the client's writes, which a stale read has to see.
        self.written = 0
        self._lock = threading.Lock()
        renew_in_children(self)

    def _renew(self) -> None:
        self._lock = threading.Lock()

    @property
    def headers(self) -> list[tuple[str, str]]:
        """For all requests. Behind a proxy, one connection can lead to several clusters."""
        return [] if self.mark.identity in (ABSENT, UNKNOWN) else [(HEADER, self.mark.identity)]

    def record_write(self, revision: int) -> None:
        with self._lock:
            self.written = max(self.written, revision)

    def is_expected_at(self, server: str) -> bool:
        """An address that was only learned may never have led to the cluster from here."""
        return server in self._given or server in self._familiar

    def _verdict(self, seen: Sighting) -> Verdict:
        ours, theirs = self.mark.identity, seen.mark.identity
        has_other_name = len({self.mark.name, seen.mark.name} - {""}) > 1
        is_given = seen.server in self._given
        if ours == UNKNOWN:
            is_own = is_given
        elif has_other_name:
            is_own = False
        elif ours == ABSENT:
            # If it has an identity now, the cluster was upgraded.
            is_own = theirs == ABSENT or seen.server in self._familiar or (theirs == UNKNOWN and is_given)
        elif theirs == UNKNOWN:
            return Verdict.UNSURE
        else:
            is_own = theirs == ours
        return Verdict.OWN if is_own else Verdict.FOREIGN

    def judge(self, seen: Sighting) -> Verdict:
        """Judges a server, and learns from one of the client's cluster."""
        with self._lock:
            verdict = self._verdict(seen)
            if verdict is Verdict.OWN:
                if seen.mark.identity != UNKNOWN or self.mark.identity == UNKNOWN:
                    self.mark = seen.mark
                self._familiar |= {seen.server, *self._given.intersection(seen.members)}
            return verdict
