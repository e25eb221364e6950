"""What happens between a call and its result: the attempts. Both clients share this code, with their own `Io`.

The invariant: a write is applied at most once, and fails with `NotApplied` only if no attempt can have been applied.
For example, a put goes to server 1 as write 4 of session 7, and the connection breaks. The client sends it to server 2,
again as write 4. If the first attempt was applied, server 2 returns its result. If no server responds until the
timeout, or the servers have forgotten session 7, the call raises `OutcomeUnknown`.
"""

import json
import math
import os
import random
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractContextManager
from copy import copy
from functools import partial
from typing import Any

from .._arguments import check_seconds
from .._errors import ClientClosed, NotApplied
from .._network import isolation
from .._network.cluster import Cluster, Server
from .._network.exchange import Interrupted
from .._network.home import Home
from .._network.network import Network
from .._network.pages import Pages
from .._network.poll import Poll
from .._network.scans import Scans
from .._network.settings import Settings
from .._protocol import calls
from .._protocol.calls import Call
from .._protocol.messages import base64, encode, extended
from .._protocol.retry import NEXT_IN_SCAN, Failed, Next, Run
from .._runtime.io import Io
from .._types import Committed
from .key_queues import KeyQueues
from .session import Session, Sessions, WaitingSessions

#: How many calls run at once; others wait for admission. The timeout of a call begins when it is admitted.
CALLS_MAX = 64
#: How long a transaction waits at one server, which may have lost touch with the others.
WAIT_AT_ONCE = 20.0
#: Seconds until a waiting transaction is sent again if it has returned early, as it does after a failed attempt.
UNAWAITED_PAUSE = 0.5
#: The longest random pause of a poll, so that clients that lost the same server do not all reach the next at once.
SPREAD = 0.1
#: After it has waited for a turn, a write is not resent with fewer seconds left: its outcome would be unknown.
RESEND_MARGIN = 0.5
#: For how many named maps a client keeps a `Core`.
MAPS_KEPT = 256

_FORKED = "this began before a fork, and continues only in the parent process"
_STALE = b'"consistency":"STALE","minRevision":"%d"'


class Core:
    """The calls of a client to its cluster, and there to one map."""

    def __init__(self, settings: Settings, io: Io) -> None:
        self._settings, self.io = settings, io
        #: The timeout of a call that has none of its own.
        self.timeout = settings.timeout
        self.home: Home = settings.home
        self._cluster = Cluster(settings.endpoints, self.home, discover=settings.discover, chance=random.random())
        self._network = Network(settings, io, self._cluster)
        self._scans = Scans(self._network, io, settings.attempt_timeout)
        self._admission, self._waiting_places = io.admission(CALLS_MAX), io.gate(CALLS_MAX)
        self._sessions, self._waiting_sessions = Sessions(io.gate(1)), WaitingSessions(io)
        self._process = os.getpid()
        self._polls: set[Poll] = set()
        self.key_queues = KeyQueues(io)
        #: The field that names the map, in JSON. Empty: the default map.
        self._map = b""
        #: Each call to a named map needs one of these.
        self._maps: dict[str, Core] = {}
        self._is_stale = False
        self._stale: Core | None = None

    def of_map(self, name: str) -> Core:
        """The calls to another map. All else is shared: sessions, too, belong to the cluster."""
        if not (other := self._maps.get(name)):
            if len(self._maps) >= MAPS_KEPT:
                self._maps.clear()
            other = self._maps[name] = copy(self)
            other._map, other._stale = b'"map":%s' % json.dumps(name).encode(), None
        return other

    def stale(self) -> Core:
        """The same map, for reads alone. Any server responds, once it has the client's own writes."""
        if not self._stale:
            other = copy(self)
            other._is_stale = True
            self._stale = other
        return self._stale

    def close(self) -> None:
        self._network.close()
        for poll in list(self._polls):
            poll.end()

    def leave(self) -> None:
        """Like `close`, but watches continue with the client's next `Core`."""
        self._network.close()

    def abandon(self) -> None:
        """Closes the sockets, which another process uses."""
        self._network.abandon()

    async def call[T](self, call: Call[T], timeout: float | None) -> T:
        """The result of a call, after as many attempts as it takes."""
        if call.response is not None:
            return call.read(call.response)
        run = await self._begin(timeout, call.is_write)
        try:
            return await (self._write(call, run, self._sessions) if call.is_write else self._read(call, run))
        finally:
            self._admission.leave()

    async def read_anew[T](self, attempt: Callable[[], AbstractContextManager[Call[T]]], timeout: float | None) -> T:
        """Like `call`, for a read whose attempts differ. Each runs within the context that provides its call."""

        async def once(run: Run) -> T:
            with attempt() as call:
                return await self._attempt(call, call.request, run)

        return await self._repeat(once, timeout)

    async def call_at_once[T](self, call: Call[T], timeout: float | None = None) -> T:
        """Like `call`, but without admission. A lock, for example, could be lost while its renewal waits for that."""
        check_seconds("timeout", timeout)
        run = self._run(timeout, is_write=call.is_write)
        return await (self._write(call, run, self._sessions) if call.is_write else self._read(call, run))

    async def call_apart[T](self, call: Call[T]) -> T:
        """Like `call_at_once`, for a write that other writes wait for. It cannot share their session either."""
        with self._waiting_sessions.one() as sessions:
            return await self._write(call, self._run(None, is_write=True), sessions)

    async def transact(self, call: Call[Committed], wait: float, timeout: float | None) -> Committed:
        """The result of a transaction that waits until its conditions hold, but not longer than `wait` seconds."""
        if call.response is not None:
            return call.read(call.response)
        if wait:
            check_seconds("timeout", timeout)
        until = self.io.uptime() + wait
        while (left := until - self.io.uptime()) > 0:
            if self._network.is_closed:
                raise ClientClosed
            waits_until = self.io.now() + min(left, WAIT_AT_ONCE)
            if await self._waiting_places.enter(waits_until):
                try:
                    with self._waiting_sessions.one() as sessions:
                        run = self._run(timeout, is_write=True, waits_until=waits_until)
                        committed = await self._write(call, run, sessions)
                finally:
                    self._waiting_places.leave()
            else:
                # All places to wait at a server are taken, so this transaction only checks its conditions once.
                committed = await self.call(call, timeout)
            left = until - self.io.uptime()
            if committed.succeeded or left <= 0:
                return committed
            if self.io.now() < waits_until:
                await self.io.sleep(min(UNAWAITED_PAUSE, left))
        return await self.call(call, timeout)

    async def poll[T](self, call: Call[T], poll: Poll, wait: float, timeout: float | None) -> T:
        """The result of a read that waits at its server, after as many attempts as it takes.

        Raises:
            Interrupted: If the poll was ended, or this core was closed or left.
            NotApplied: If no server has responded for `timeout` seconds.
        """
        timeout = self.timeout if timeout is None else timeout
        gives_up_at = self.io.now() + timeout
        # A response that is slow, but arrives, has no time limit.
        run = self._run(math.inf, is_write=False)
        self._polls.add(poll)
        try:
            while not (poll.has_ended or self._network.is_closed):
                try:
                    return await self._attempt(call, call.request, run, wait=wait, poll=poll)
                except Failed as failed:
                    await self._follow(failed, run)
                    if self.io.now() >= gives_up_at:
                        raise run.error(gave_up_after=timeout) from None
                    await self.io.sleep(SPREAD * random.random())
            raise Interrupted
        finally:
            self._polls.discard(poll)

    async def scan(self, request: Mapping[str, Any], timeout: float | None, *, is_paced: bool = False) -> Pages:
        """Starts a scan. Unless it is paced by its reader, it is read to its end. Only its start needs admission."""
        attempt = self._scans.open if is_paced else self._scans.load
        return await self._repeat(partial(self._attempt_stream, attempt, request), timeout)

    async def count(self, start: bytes, end: bytes) -> int:
        request = {"start": base64(start), "end": base64(end)}
        return await self._repeat(partial(self._attempt_stream, self._scans.count, request), None)

    async def _repeat[T](self, attempt: Callable[[Run], Awaitable[T]], timeout: float | None) -> T:
        """Waits for admission, and repeats a read until it succeeds."""
        run = await self._begin(timeout, is_write=False)
        try:
            while True:
                try:
                    return await attempt(run)
                except Failed as failed:
                    await self._follow(failed, run)
        finally:
            self._admission.leave()

    def _run(self, timeout: float | None, *, is_write: bool, waits_until: float = -math.inf) -> Run:
        run = Run(self.timeout if timeout is None else timeout, max(self.io.now(), waits_until), is_write)
        run.waits_until = waits_until
        return run

    async def _begin(self, timeout: float | None, is_write: bool) -> Run:
        if timeout is None:
            timeout = self.timeout
        else:
            check_seconds("timeout", timeout)
        if await self._admission.admit(timeout):
            return Run(timeout, self.io.now(), is_write)
        reason = f"{CALLS_MAX} other calls of this client are in progress, and no server responds to them"
        raise NotApplied(f"{reason}; gave up after {timeout:g} s", attempts=1)

    def _extra_time(self, run: Run) -> float:
        """The seconds beyond `attempt_timeout` that the next attempt gets, if its server shows signs of life."""
        if self._cluster.has_one_member:
            # No other server can do better.
            return math.inf
        return self._settings.attempt_timeout * (run.time_factor - 1)

    async def _read[T](self, call: Call[T], run: Run) -> T:
        """Attempts until a server responds, for what can be asked any number of times."""
        while True:
            try:
                return await self._attempt(call, call.request, run)
            except Failed as failed:
                await self._follow(failed, run)

    async def _write[T](self, call: Call[T], run: Run, sessions: Sessions) -> T:
        """Attempts in a session, so that the write is applied once."""
        while True:
            try:
                session = await self._open_session(sessions, run)
            except Failed as failed:
                await self._follow(failed, run)
                continue
            sequence = session.begin()
            if sequence is None:
                # A slow write holds back those far ahead of it. They continue in another session.
                sessions.forget(session)
                continue
            try:
                while True:
                    wait = self._wait(run)
                    request = extended(call.request, session.tag(sequence))
                    if wait:
                        request = extended(request, b'"waitMs":%d' % math.ceil(wait * 1000))
                    try:
                        self._check_process()
                        return await self._attempt(call, request, run, wait=wait)
                    except Failed as failed:
                        if failed.next is Next.NEW_SESSION:
                            sessions.forget(session)
                        following = await self._follow(failed, run)
                        # With its old sequence, this write would stop the later ones of the session while it waits.
                        if following is Next.NEW_SESSION or (failed.waited_for_turn and not run.maybe_applied):
                            break
            finally:
                session.end(sequence)

    def _check_process(self) -> None:
        """A write of gevent that has survived a fork would take a sequence that the parent uses for another write."""
        if self._process != os.getpid():
            raise Failed("", _FORKED, maybe_applied=True, next=Next.END)

    def _wait(self, run: Run) -> float:
        """How long an attempt that begins now may wait at its server."""
        # If an earlier attempt was applied, a server would return its result only after the wait, so there is none.
        return 0.0 if run.maybe_applied else max(0.0, run.waits_until - self.io.now())

    async def _open_session(self, sessions: Sessions, run: Run) -> Session:
        """The current session, which one call opens, while the others wait."""
        if session := sessions.current:
            return session
        if not await sessions.opening.enter(run.deadline):
            raise Failed("", "another call of this client is opening a session", maybe_applied=False)
        try:
            if session := sessions.current:
                return session
            session_id, room = await self._attempt(calls.OPEN_SESSION, calls.OPEN_SESSION.request, run)
            sessions.current = session = Session(session_id, room)
            return session
        except Failed as failed:
            failed.maybe_applied = False
            raise
        finally:
            sessions.opening.leave()

    async def _attempt[T](
        self,
        call: Call[T],
        request: bytes,
        run: Run,
        wait: float = 0.0,
        poll: Poll | None = None,
    ) -> T:
        """One attempt, at the leader if it is known."""
        if isolation.active or isolation.leftovers:
            # A mirror outlasts the test.
            self._check_isolation(Next.AGAIN if poll else Next.END)
        now = self.io.uptime()
        if self._cluster.takes_refresh(now):
            await self._refresh(run)
            now = self.io.uptime()
        server = self._cluster.pick(now, any_server=call.any_server or self._is_stale)
        if self._map and call.method not in calls.OF_CLUSTER:
            request = extended(request, self._map)
        if self._is_stale:
            request = extended(request, _STALE % self.home.written)
        extra = 0.0 if wait else self._extra_time(run)
        try:
            response = await self._network.request(server, call.method, request, run.deadline, wait, extra, poll)
        except Failed as failed:
            self._blame(server, failed, run)
            raise
        try:
            result = call.read(response)
            if call.is_write:
                self.home.record_write(int(response.get("revision", 0)))
        except AttributeError, LookupError, TypeError, ValueError:
            raise Failed.mismatch(server.name) from None
        self._admission.responded()
        return result

    async def _attempt_stream[T](
        self,
        attempt: Callable[[bytes, Server, Run, float], Awaitable[T]],
        request: Mapping[str, Any],
        run: Run,
    ) -> T:
        self._check_isolation(Next.END)
        if self._cluster.takes_refresh(self.io.uptime()):
            await self._refresh(run)
        server = self._cluster.pick(self.io.uptime(), any_server="consistency" in request or self._is_stale)
        if self._is_stale:
            revision = max(int(request.get("minRevision", 0)), self.home.written)
            request = {**request, **calls.freshness(True, revision)}
        body = extended(encode(request), self._map) if self._map else encode(request)
        try:
            result = await attempt(body, server, run, self._extra_time(run))
        except Failed as failed:
            failed.next = NEXT_IN_SCAN.get(failed.code, failed.next)
            self._blame(server, failed, run)
            raise
        self._admission.responded()
        return result

    def _check_isolation(self, following: Next) -> None:
        if reason := isolation.refusal(self._settings.endpoints, self._settings.isolations):
            raise Failed("", reason, maybe_applied=False, next=following)

    async def _refresh(self, run: Run) -> None:
        """Asks a server for the members and the leader."""
        server = self._cluster.pick(self.io.uptime())
        try:
            await self._network.refresh(server, run.deadline, self._extra_time(run))
        except Failed as failed:
            self._blame(server, failed, run)
            raise
        self._admission.responded()

    def _blame(self, server: Server, failed: Failed, run: Run) -> None:
        # A server is not at fault if the call has run out of time. An address that has never responded is blamed
        # anyway, because calls with short timeouts would otherwise all be spent on it.
        if self.io.now() < run.deadline or server.may_lead_nowhere:
            self._cluster.failed(server, failed, self.io.uptime())

    async def _follow(self, failed: Failed, run: Run) -> Next:
        """After a failed attempt: waits, and returns how to continue, or ends the call."""
        if failed.code == "UNAUTHENTICATED" and not run.has_reloaded and self._network.renew_credentials():
            run.has_reloaded, failed.next, failed.is_refusal = True, Next.AGAIN, False
        following = run.record(failed, self._cluster.names())
        if following is Next.END:
            raise run.error() from None
        pause = run.pause(failed, random.random())
        margin = min(RESEND_MARGIN, run.timeout / 4) if failed.waited_for_turn and run.is_write else 0.0
        if self.io.now() + pause + margin >= run.deadline:
            raise run.error(gave_up_after=run.timeout) from None
        await self.io.sleep(pause)
        return following


def pinned(core: Callable[[], Core], first: Core, *, only_reads: bool = False) -> Callable[[], Core]:
    """For work of several requests, which must not continue elsewhere when a test's fixture redirects the client.

    `first` is the one with which the work begins. Unless it only reads, it must not continue in a forked process
    either, because both processes would then write.
    """
    home, process = first.home, os.getpid()

    def same() -> Core:
        if (current := core()).home is not home:
            raise NotApplied("a test server has started or stopped since this began: start it again", is_final=True)
        if not only_reads and process != os.getpid():
            raise NotApplied(_FORKED, is_final=True)
        return current

    return same
