"""One run of a transaction's function: the keys and ranges as it sees them, and what it wants to write.

The invariant: the function sees the stored entries of one revision, with its own writes on top. Nothing is sent before
the commit. For example, the key a holds 5, and the function adds 2 to it. The attempt notes only the amount, so the
commit has no condition on a. If the function then reads a, the attempt fetches the 5 and returns 7. The commit now sets
a to 7, provided that a is unchanged.
"""

from collections.abc import AsyncIterator, Iterable
from typing import Any

from .._coding.coding import Coding
from .._core.functions import check_not_nested
from .._core.key_queues import KeyQueues
from .._protocol.listing import Query, Span, merge
from .._protocol.transaction_calls import DELETE, Found, Place, Write
from .._types import Entry
from .reads import Reads
from .slots import Slot, Slots

#: Pages grow, because each one may have to be checked against all earlier ones.
FIRST_PAGE_KEYS, PAGE_GROWTH, PAGE_KEYS_MAX = 256, 4, 1 << 16
#: The servers' default limit for the keys of a request.
_OPERATIONS_DEFAULT = 10_000
#: What the servers can add.
_SUMS = range(-(2**63), 2**63)

#: A key of a range, and its entry if it is stored.
type Listed = tuple[bytes, Entry | None]


class Attempt:
    def __init__(self, reads: Reads, queues: KeyQueues) -> None:
        self.reads, self._queues = reads, queues
        self.slots = Slots()
        #: The stored entries that have got their slots from a range. Its condition covers them.
        self._listed: dict[Place, Entry] = {}
        #: The amounts to add to keys that have no slot.
        self._additions: dict[Place, tuple[Coding[Any, Any], int]] = {}
        #: By map: the keys that were set, deleted or added to.
        self._written: dict[str, set[bytes]] = {}

    def __contains__(self, place: object) -> bool:
        """Whether the function has read the key."""
        return place in self.reads.found or place in self._listed

    async def load(self, coding: Coding[Any, Any], keys: Iterable[Any]) -> list[Slot]:
        """Reads the keys that the function has not used yet."""
        self.reads.check()
        places = [((coding.name, coding.key(key)), key) for key in keys]
        # No map has the empty key.
        await self.reads.get(coding.name, {place: None for place, _ in places if place not in self.slots and place[1]})
        return [self._slot(coding, place, key, self.reads.found.get(place)) for place, key in places]

    def put(self, coding: Coding[Any, Any], key: Any, value: Any, ttl_ms: int, *, replaces: bool = False) -> None:
        place = self._begin_write(coding, key)
        self.slots.put(coding, place, key, value, ttl_ms, replaces=replaces)
        self._additions.pop(place, None)

    def delete(self, coding: Coding[Any, Any], key: Any) -> None:
        self.slots.delete(coding, self._begin_write(coding, key), key)

    def move(self, source: Coding[Any, Any], key: Any, target: Coding[Any, Any], target_key: Any) -> None:
        self._begin_write(source, key)
        place = self._begin_write(target, target_key)
        self.slots.move(source, key, target, target_key)
        self._additions.pop(place, None)

    def add(self, coding: Coding[Any, Any], key: Any, amount: int) -> None:
        if not coding.has_integers:
            raise TypeError(f"`add` needs a map whose values are int, which the map {coding.name!r} is not")
        if not isinstance(amount, int) or isinstance(amount, bool):
            raise TypeError(f"`amount` must be an int, not {type(amount).__name__}")
        place = self._begin_write(coding, key)
        if slot := self.slots.get(place):
            self.slots.put(coding, place, key, _sum(coding, place[1], slot.current(), amount), 0)
        else:
            earlier = self._additions[place][1] if place in self._additions else 0
            self._additions[place] = coding, _checked(coding, place[1], earlier + amount)

    async def pages(self, query: Query, *, keys_only: bool) -> AsyncIterator[list[Listed]]:
        """The keys that the range has when the loop begins."""
        written = await self._begin_range(query.span)
        deleted = len(written) - sum(written.values())
        rest: Query | None = query
        size, read = FIRST_PAGE_KEYS, None
        while rest:
            keys = size if rest.limit is None else min(rest.limit + deleted, PAGE_KEYS_MAX)
            page = await self.reads.page(rest, keys, keys_only=keys_only)
            listing = merge(rest, page, written)
            read = await self.reads.depend_on(listing, page.revision, read)
            yield [(key, listing.stored.get(key)) for key in listing.seen]
            rest, size = listing.rest, min(size * PAGE_GROWTH, PAGE_KEYS_MAX)

    def exists(self, place: Place) -> bool:
        """Whether a key of a page still exists. The function may have deleted it since."""
        self.reads.check()
        return place not in self.slots or self.slots[place].exists

    def open(self, coding: Coding[Any, Any], key: Any, listed: Listed) -> Slot:
        """Lets a key of a page count as read."""
        place, entry = (coding.name, listed[0]), listed[1]
        is_new, slot = place not in self.slots, self._slot(coding, place, key, entry)
        if is_new and entry:
            self._listed[place] = entry
        return slot

    async def count(self, coding: Coding[Any, Any], query: Query) -> int:
        if query.limit is not None:
            return sum([len(page) async for page in self.pages(query, keys_only=True)])
        written = {(coding.name, key): exists for key, exists in (await self._begin_range(query.span)).items()}
        # Whether a write changes the number depends on whether its key is stored.
        await self.reads.get(coding.name, [place for place in written if place not in self])
        stored = await self.reads.count(query.span)
        return stored + sum(exists - bool(self._entry(place)) for place, exists in written.items())

    async def delete_range(self, coding: Coding[Any, Any], query: Query) -> int:
        # All or nothing, even if the function catches an error.
        listed: list[Listed] = []
        check_at = _OPERATIONS_DEFAULT
        async for page in self.pages(query, keys_only=True):
            listed += page
            if len(listed) > check_at:
                await self.reads.check_room(sum(entry is not None for _, entry in listed))
                check_at = 2 * len(listed)
        check_not_nested(self._queues, coding, [stored for stored, _ in listed], self)
        self.reads.deletes_range |= bool(listed)
        # As bytes, because a key of another type can be deleted, too.
        raw: Coding[bytes, Any] = Coding(coding.name, bytes, Any)
        for stored, entry in listed:
            place = coding.name, stored
            self._slot(raw, place, stored, None)
            self.delete(raw, stored)
            if entry:
                self._listed.setdefault(place, entry)
        return len(listed)

    def writes(self) -> dict[Place, Write]:
        writes = {place: Write(amount=amount) for place, (_, amount) in self._additions.items()}
        for place, slot in self.slots.items():
            entry, data = self._entry(place), slot.current()
            if data is None:
                if entry or (place[1] and place not in self.reads.found):
                    writes[place] = DELETE
            elif not entry or data != entry.value or slot.moved_from or (slot.is_set and slot.ttl_ms is not None):
                writes[place] = Write(data, slot.ttl_ms, moved_from=slot.moved_from)
            elif slot.ttl_ms is not None:
                writes[place] = Write(None, slot.ttl_ms)
        return writes

    def named_by(self, writes: dict[Place, Write]) -> Found:
        """Returns the keys for which a commit needs conditions.

        The condition of a range covers its keys, but not their expiry. So a listed key is included if a write keeps
        its expiry.
        """
        if not self._listed:
            return self.reads.found
        kept = (write.moved_from or place for place, write in writes.items() if write.keeps_expiry)
        return {place: self._listed[place] for place in kept if place in self._listed} | self.reads.found

    def _entry(self, place: Place) -> Entry | None:
        return self.reads.found.get(place) or self._listed.get(place)

    def _slot(self, coding: Coding[Any, Any], place: Place, key: Any, entry: Entry | None) -> Slot:
        """Returns the slot of a key. If it creates one, an earlier addition to the key becomes a read and a set."""
        if place not in self.slots:
            stored = entry.value if entry else None
            if place in self._additions:
                adder, amount = self._additions[place]
                stored = b"%d" % _sum(adder, place[1], stored, amount)
                del self._additions[place]
            self.slots[place] = Slot(coding, key, stored)
        return self.slots[place]

    async def _begin_range(self, span: Span) -> dict[bytes, bool]:
        """Returns the keys that the function has written there, and whether each exists."""
        self.reads.check()
        self.reads.asked[span] = None
        added = {place: adder for place, (adder, _) in self._additions.items() if span.includes(*place)}
        await self.reads.get(span.map, added)
        for place, adder in added.items():
            self._slot(adder, place, adder.read_key(place[1]), self.reads.found[place])
        keys = filter(span.has, self._written.get(span.map, ()))
        return {key: slot.exists for key in keys if (slot := self.slots.get((span.map, key)))}

    def _begin_write(self, coding: Coding[Any, Any], key: Any) -> Place:
        self.reads.check()
        stored = coding.key(key)
        check_not_nested(self._queues, coding, [stored], self)
        self._written.setdefault(coding.name, set()).add(stored)
        return coding.name, stored


def _sum(coding: Coding[Any, Any], key: bytes, stored: bytes | None, amount: int) -> int:
    return _checked(coding, key, amount + (0 if stored is None else coding.read_value(key, stored)))


def _checked(coding: Coding[Any, Any], key: bytes, number: int) -> int:
    if not _SUMS.start <= number < _SUMS.stop:
        raise ValueError(
            f"cannot add to the key {coding.describe(key)} of the map {coding.name!r}: "
            "amounts and sums range from -2**63 to 2**63 - 1"
        )
    return number
