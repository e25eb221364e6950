"""What one run of a transaction's function has read from the servers.

All keys, ranges and counts were as noted here at one revision. A read from another revision is taken in only once it is
known to fit. If key a was read at revision 5, and a page arrives from revision 7, both are read together at revision 8.
If neither has changed, 8 is the new revision. Otherwise the function runs again.
"""

import math
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from functools import cached_property
from typing import NamedTuple

from .._core.core import Core
from .._errors import ClientClosed, NotApplied, RaftmapError
from .._protocol import transaction_calls as calls
from .._protocol.calls import Call, get_many
from .._protocol.listing import Listing, Page, Query, Span
from .._protocol.transaction_calls import Found, Place, RangeCondition, Snapshot
from .._runtime.io import Gate
from .._types import Entry
from .turn import Turn

#: The default limit of a response.
_RESPONSE_BYTES = 4 << 20
#: The limit of a request.
RANGES_MAX = 1000


class Conflict(Exception):
    """Unwinds a function whose reads are outdated. It runs again, even if it catches this."""

    def __init__(self) -> None:
        super().__init__("another writer has changed what this transaction has read: it will run again")


class Deadline(NamedTuple):
    time: float
    error: Callable[[], NotApplied]


class Reads:
    def __init__(self, core: Callable[[], Core], turn: Turn, deadline: Deadline, ahead: Snapshot | None) -> None:
        """`ahead` has the keys that the function will probably read."""
        self._core, self._turn, self.deadline = core, turn, deadline
        self._revision, self._ahead = (ahead.revision, ahead.found) if ahead else (0, {})
        self._io = turn.io
        #: The keys that were read singly.
        self.found: Found = {}
        self._read_bytes = 0
        #: How many keys are stored in the ranges that were listed, and in those that were only counted.
        self._listed: dict[Span, int] = {}
        self._counted: dict[Span, int] = {}
        #: The ranges that the function has asked for, without their limits.
        self.asked: dict[Span, None] = {}
        #: Why nothing can be committed, whatever the function does next.
        self.doom: Exception | None = None
        #: The keys of a read that has found a conflict, and the earlier keys as it has found them.
        self.missed: list[Place] = []
        self.found_later: Found = {}
        self.is_over = self.deletes_range = False

    @cached_property
    def _validating(self) -> Gate:
        """Lets one read at a time change the revision."""
        return self._io.gate(1)

    def check(self) -> None:
        if self.is_over:
            raise RuntimeError("the transaction is over: use `tx` only while its function runs")
        if not self.doom and self._io.now() >= self.deadline.time:
            self.doom = self.deadline.error()
        if self.doom:
            raise self.doom

    def range_conditions(self) -> list[RangeCondition]:
        return [
            RangeCondition(span, keys, self._revision, count_only)
            for ranges, count_only in ((self._listed, False), (self._counted, True))
            for span, keys in ranges.items()
        ]

    def explained(self, error: Exception) -> Exception:
        """Adds advice to the error of a range delete that is too large."""
        if self.deletes_range and isinstance(error, NotApplied) and error.code == "TOO_LARGE":
            return _too_large_to_delete(error)
        return error

    async def get(self, name: str, places: Collection[Place]) -> None:
        """Adds keys of one map to `found`."""
        missing = [place for place in places if place not in self.found]
        ahead = {place: self._ahead[place] for place in missing if place in self._ahead}
        if len(ahead) == len(missing):
            self.found.update(ahead)
            return
        with self._dooming():
            # The revisions of the map `etcd` do not compare with others. With this call, the server refuses it.
            call = calls.get(missing) if name == "etcd" else calls.get_in_map(name, [key for _, key in missing])
            read = await self._call(self._core().of_map(name), call)
            await self._validating.enter(math.inf)
            try:
                self.check()
                is_large = self._is_large_with(read)
                if not self._revision:
                    self._revision = read.revision
                elif is_large or not self._is_consistent(read):
                    read = await self._validate(missing)
                self.found.update(read.found)
            finally:
                self._validating.leave()

    async def page(self, query: Query, keys: int, *, keys_only: bool) -> Page:
        """The function must not see it before `depend_on` has returned."""
        with self._dooming():
            return await self._call(self._core().of_map(query.span.map), calls.page(query, keys, keys_only))

    async def depend_on(self, listing: Listing, revision: int, earlier: Span | None) -> Span:
        """Joins a page to the `earlier` ones of its loop, so that a loop is one condition. Returns their range."""
        span, keys = listing.read, len(listing.stored)
        with self._dooming():
            await self._validating.enter(math.inf)
            try:
                self.check()
                if not (self.found or self._listed or self._counted or revision == self._revision):
                    self._revision, self._ahead = revision, {}
                if revision != self._revision or self._may_be_refused(span):
                    await self._validate([], page=RangeCondition(span, keys, revision))
                if earlier and earlier in self._listed:
                    is_after = earlier.start < span.start
                    span = earlier._replace(end=span.end) if is_after else earlier._replace(start=span.start)
                    keys += self._listed.pop(earlier)
                self._listed[span] = keys
            finally:
                self._validating.leave()
        return span

    async def count(self, span: Span) -> int:
        """The number of stored keys."""
        if span not in self._counted:
            with self._dooming():
                await self._validating.enter(math.inf)
                try:
                    self.check()
                    read = await self._validate([], counted=span)
                    self.found.update(read.found)
                    self._counted[span] = read.ranges[-1].keys
                finally:
                    self._validating.leave()
        return self._counted[span]

    async def check_room(self, keys: int) -> None:
        """Fails if no request can delete so many keys, so that a huge range is not listed to its end.

        Only a refusal tells the servers' limit. They count the keys of a get before they find that these are empty.
        """
        with self._dooming():
            try:
                await self._call(self._core(), get_many([b""] * keys, False, 0))
            except NotApplied as error:
                if error.code == "TOO_LARGE":
                    raise _too_large_to_delete(error) from None
                if not error.is_final:
                    raise

    @contextmanager
    def _dooming(self) -> Iterator[None]:
        """A read that fails ends the attempt, even if the function catches the error."""
        try:
            yield
        except (RaftmapError, ClientClosed) as error:
            self.doom = self.doom or self.explained(error)
        self.check()

    def _may_be_refused(self, span: Span) -> bool:
        """Whether a check of the range may fail. Unchecked, that would show only while others write."""
        is_full = len(self._listed) + len(self._counted) >= RANGES_MAX
        return is_full or span.map == "etcd"

    def _is_consistent(self, read: Snapshot) -> bool:
        """Whether these keys were the same at the revision of the earlier ones."""
        if read.revision <= self._revision:
            return read.revision == self._revision
        return all(entry and entry.revision <= self._revision for entry in read.found.values())

    def _is_large_with(self, read: Snapshot) -> bool:
        """Whether all keys may not fit one response. Unchecked, that would fail only while others write."""
        self._read_bytes += sum(len(entry.key) + len(entry.value) for entry in read.found.values() if entry)
        return self._read_bytes > _RESPONSE_BYTES

    async def _validate(
        self, places: list[Place], *, page: RangeCondition | None = None, counted: Span | None = None
    ) -> Snapshot:
        """Moves to a later revision, if all that was read is still the same there."""
        # Concurrent reads must not take entries of the old revision meanwhile.
        self._ahead = {}
        conditions = self.range_conditions() + ([page] if page else [])
        spans = [condition.span for condition in conditions] + ([counted] if counted else [])
        read = await self._call(self._core(), calls.get({*self.found, *places}, spans))
        self.check()
        has_changed = any(_revision(entry) != _revision(read.found[place]) for place, entry in self.found.items())
        if has_changed or not all(map(RangeCondition.holds, conditions, read.ranges, strict=False)):
            self.doom, self.missed = Conflict(), places
            self.found_later = {place: read.found[place] for place in self.found}
            raise self.doom
        self._revision = read.revision
        return read

    async def _call[T](self, core: Core, call: Call[T]) -> T:
        return await self._turn.read(core, call, self._turn.time_for_read(self.deadline.time))


def _revision(entry: Entry | None) -> int:
    return entry.revision if entry else 0


def _too_large_to_delete(error: NotApplied) -> NotApplied:
    reason = (
        "the deletes of the range do not fit one request, so nothing was deleted: pass a `limit` to `delete_range`, "
        "such as 1000 or a lower one than before, and repeat the call until it returns 0"
    )
    return NotApplied(reason, code=error.code, field=error.field, limit=error.limit, server=error.server, is_final=True)
