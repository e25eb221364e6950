"""The servers that a client knows, and which of them to ask. Pure: the time is an argument, that of `Io.uptime`."""

import logging
import math
import threading
from dataclasses import dataclass

from .._errors import ConfigurationError
from .._protocol.retry import Failed, Next
from .._types import Members
from .endpoints import Endpoint, parse
from .home import UNKNOWN, Home, Mark, Sighting, Verdict

#: How often the client asks for the members and the leader: usually, and while the leader is not known.
REFRESH_INTERVAL, RETRY_INTERVAL = 30.0, 0.5
#: How long a server that failed is asked last. The time doubles with each failure to connect, up to the maximum.
ASIDE_FIRST, ASIDE_MAX = 1.0, 30.0
#: The same for an address that the client learned and never reached: it may lead nowhere from here.
UNPROVEN_ASIDE_FIRST, UNPROVEN_ASIDE_MAX = 5.0, 600.0
#: How many members the client uses at most.
MEMBERS_MAX = 64

_log = logging.getLogger("raftmap")


@dataclass(eq=False)
class Server:
    """What is known of a server."""

    endpoint: Endpoint
    #: Whether the user named it. Others were learned from the cluster.
    is_given: bool
    is_proven: bool = False
    is_foreign: bool = False
    aside_until: float = -math.inf
    failures: int = 0
    #: Until when loops use `Map/Scan` there.
    unpaced_until: float = -math.inf

    @property
    def may_lead_nowhere(self) -> bool:
        return not (self.is_given or self.is_proven)

    @property
    def name(self) -> str:
        return str(self.endpoint)


class Cluster:
    """The servers. Threads can share it."""

    def __init__(self, endpoints: list[Endpoint], home: Home, *, discover: bool, chance: float) -> None:
        """`chance`, below 1, spreads the clients over the endpoints."""
        self.home, self._discover = home, discover
        self._lock = threading.Lock()
        self._servers = {endpoint: Server(endpoint, is_given=True) for endpoint in endpoints}
        self._current = list(self._servers.values())[int(chance * len(self._servers))]
        self._leader: Server | None = None
        self._term = self._membership_index = 0
        self._refresh_at = -math.inf
        #: Whether the cluster is known to consist of one server.
        self.has_one_member = False

    def servers(self) -> list[Server]:
        with self._lock:
            return list(self._servers.values())

    def names(self) -> list[str]:
        return [server.name for server in self.servers()]

    def takes_refresh(self, now: float) -> bool:
        """Whether the caller is to ask for the members now. Other callers do not, until it had time for that."""
        if now < self._refresh_at:
            return False
        with self._lock:
            is_due = now >= self._refresh_at
            if is_due:
                self._refresh_at = now + RETRY_INTERVAL
            return is_due

    def pick(self, now: float, *, any_server: bool = False) -> Server:
        """The leader, which answers fastest, or a server that forwards requests to it: the same one until it fails."""
        leader = self._leader
        if leader and leader.aside_until <= now and not any_server:
            return leader
        with self._lock:
            if self._current.aside_until > now:
                servers = list(self._servers.values())
                place = servers.index(self._current) + 1 if self._current in servers else 0
                self._current = min(
                    servers[place:] + servers[:place],
                    key=lambda server: (
                        max(server.aside_until, now),
                        server.may_lead_nowhere,
                    ),
                )
            return self._current

    def connected(self, server: Server) -> None:
        """There is a new connection to a server."""
        server.is_proven, server.failures = True, 0

    def judge(self, server: Server, mark: Mark, known: Members) -> Verdict:
        """Takes in which cluster a server belongs to."""
        members = [str(_endpoint(member.client_address)) for member in known.members]
        verdict = self.home.judge(Sighting(server.name, mark, members))
        with self._lock:
            was_foreign, server.is_foreign = server.is_foreign, verdict is Verdict.FOREIGN
            server.is_proven &= not server.is_foreign
        if server.is_given and server.is_foreign and not was_foreign:
            _log.warning("the endpoint %s leads to another cluster than this client's", server.name)
        return verdict

    def failed(self, server: Server, failed: Failed, now: float) -> None:
        """Takes in where an attempt failed."""
        if failed.next is not Next.ELSEWHERE:
            return
        first, longest = (ASIDE_FIRST, ASIDE_MAX) if server.is_proven else (UNPROVEN_ASIDE_FIRST, UNPROVEN_ASIDE_MAX)
        if server.is_given:
            first, longest = ASIDE_FIRST, ASIDE_MAX
        with self._lock:
            if failed.is_connected:
                server.aside_until = now + ASIDE_FIRST
            else:
                server.aside_until = now + min(first * 2 ** min(server.failures, 16), longest)
                server.failures += 1
            if self._leader is server:
                self._leader = None
            self._refresh_at = now

    def learn(self, known: Members, now: float) -> list[Server]:
        """Takes in what a server knows of the cluster, unless it is outdated. Returns the servers that are no longer
        used."""
        with self._lock:
            before = self._servers
            if self._discover and known.members and known.membership_index >= self._membership_index:
                self._membership_index = known.membership_index
                self._servers = self._with_members(known)
            self.has_one_member = len(known.members) == 1
            is_led = any(member.leader for member in known.members)
            # Of two responses of one term, one may be from before its leader was elected.
            if known.term > self._term or (known.term == self._term and is_led):
                self._follow_leader(known)
            waits = is_led and (self._leader is None or self._leader.aside_until <= now or not self._leader.is_proven)
            self._refresh_at = now + (REFRESH_INTERVAL if waits else RETRY_INTERVAL)
            if self.home.mark.identity == UNKNOWN:
                # Learned addresses are not used until the identity is known.
                self._refresh_at = now
            if self._current.endpoint not in self._servers:
                self._current = next(iter(self._servers.values()))
            return [server for endpoint, server in before.items() if endpoint not in self._servers]

    def _with_members(self, known: Members) -> dict[Endpoint, Server]:
        """The given servers, which always stay, and the members."""
        servers = {endpoint: server for endpoint, server in self._servers.items() if server.is_given}
        for member in known.members[:MEMBERS_MAX]:
            endpoint = _endpoint(member.client_address)
            if endpoint and endpoint not in servers:
                servers[endpoint] = self._servers.get(endpoint) or Server(endpoint, is_given=False)
        return servers

    def _follow_leader(self, known: Members) -> None:
        address = next((member.client_address for member in known.members if member.leader), "")
        endpoint = _endpoint(address)
        leader = self._servers.get(endpoint) if endpoint else None
        # The others heard from it since it failed here.
        if leader and leader.is_proven and known.term > self._term:
            leader.aside_until, leader.failures = -math.inf, 0
        self._leader, self._term = leader, known.term


def _endpoint(address: str) -> Endpoint | None:
    """Of a member, whose address may not be known."""
    try:
        return parse(address)
    except ConfigurationError:
        return None
