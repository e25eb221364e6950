"""The keys of one attempt, as its function sees them. The rules are in "What is stored" of docs/client-reference.md.

`Slot.stored` always has the bytes of the last set. Only the object that a read of the key has returned can change them.

    page = tx[pages]["home"]    # belongs to "home"
    tx[history]["1"] = page     # "1" gets the bytes as they are now, with the unknown fields of "home"
    page.text = "new"           # reaches only "home"
"""

from typing import Any

from .._coding.coding import IMMUTABLE, Coding, Original
from .._protocol.transaction_calls import Place
from .moves import Stored, check_nothing_is_lost


class Slot:
    """The content of a key. A move takes it to another key."""

    # Each key of each run gets one, so the class holds the initial values.
    moved_from: Place | None = None
    is_set = False
    #: The object whose changes in place are written here, and the one that was last set.
    owned: Tracked | None = None
    given: Tracked | None = None
    #: The type as which a read has returned the value, and whether a set has taken its unknown fields elsewhere.
    returned_as: Coding[Any, Any] | None = None
    was_carried = False
    #: Whether a set has created it without any unknown fields to keep.
    is_new = False

    def __init__(self, coding: Coding[Any, Any], key: Any, stored: bytes | None, ttl_ms: int | None = None) -> None:
        self.coding, self.key, self.stored = coding, key, stored
        #: 0: it never expires. `None`: it keeps the expiry with which it was found, at `moved_from` if that is set.
        self.ttl_ms = ttl_ms

    @property
    def exists(self) -> bool:
        return self.stored is not None

    def current(self) -> bytes | None:
        """Returns the bytes of the key, with the changes that the function has made in place."""
        if not (self.owned and (changed := self.owned.change()) is not None):
            return self.stored
        # A fingerprint is text only if the value cannot be written, and then `value` says why.
        encoded = changed if isinstance(changed, bytes) else self.coding.value(self.key, self.owned.value)
        return self.coding.merged(self.key, encoded, self.owned.original)


class Tracked:
    """An object that the function has read or set."""

    #: The fingerprint at the last read or set. `None`: changes of the object do not matter.
    fingerprint: bytes | str | None = None
    #: If a read has returned the object: its slot, and the stored value with its unknown fields.
    home: Slot | None = None
    original: Original | None = None
    #: The slot to which the object was last set, apart from its home.
    target: Slot | None = None
    has_several_targets = False

    def __init__(self, value: Any, coding: Coding[Any, Any]) -> None:
        self.value, self.coding = value, coding

    @property
    def is_owned(self) -> bool:
        return self.home is not None and self.home.owned is self

    def change(self) -> bytes | str | None:
        """Its new fingerprint, if it was changed in place."""
        if self.fingerprint is None or type(self.value) in IMMUTABLE:
            return None
        now = self.coding.fingerprint(self.value)
        return None if now == self.fingerprint else now

    def has_changed(self) -> bool:
        return self.change() is not None


class Slots(dict[Place, Slot]):
    def __init__(self) -> None:
        #: By `id`: what reads have returned, and what sets were given.
        self._read: dict[int, Tracked] = {}
        self._given: dict[int, Tracked] = {}
        #: Objects whose key has been given another one, so that their changes would be lost.
        self._superseded: dict[int, Tracked] = {}
        self._removed: list[tuple[Place, Slot]] = []

    def value(self, coding: Coding[Any, Any], slot: Slot) -> Any:
        """Returns the value of a key that exists. Each read returns the same object."""
        self._use(coding, slot)
        if slot.given and not slot.given.has_several_targets and self._has_late_change(slot):
            self._store_late_change(slot, slot.given)
        if not slot.owned:
            assert slot.stored is not None
            value, original = coding.open(coding.key(slot.key), slot.stored)
            owned = slot.owned = self._read[id(value)] = Tracked(value, coding)
            owned.home, owned.original, slot.returned_as = slot, original, coding
            owned.fingerprint = original.encoded or coding.fingerprint(value)
        return slot.owned.value

    def put(
        self, coding: Coding[Any, Any], place: Place, key: Any, value: Any, ttl_ms: int, *, replaces: bool = False
    ) -> None:
        encoded = coding.value(key, value)
        slot, read = self.get(place) or Slot(coding, key, None, 0), self._read.get(id(value))
        self._use(coding, slot)
        is_own = slot.owned is not None and slot.owned.value is value
        origin = read if read and read.original and read.original.has_fields and not replaces else None
        if replaces:
            data = encoded
        elif base := origin or slot.owned:
            data = coding.merged(key, encoded, base.original)
        else:
            data = coding.merged(key, encoded, None if slot.stored is None else coding.original(slot.stored))

        self[place], slot.is_new = slot, not (replaces or origin) and (slot.is_new or not slot.exists)
        slot.stored, slot.is_set = data, True
        if ttl_ms or replaces:
            slot.ttl_ms = ttl_ms
        self._superseded.pop(id(value), None)
        if slot.owned and is_own:
            slot.owned.original, slot.owned.fingerprint = Original(data, encoded), encoded
            slot.given = None
            self._forget_sets(value)
            return
        if origin and origin.home:
            origin.home.was_carried = True
        # The key's earlier object may have been set to another key, as in a swap. Its changes so far were meant for
        # this key, so they must not reach the other one.
        if slot.owned and (given := self._given.get(id(slot.owned.value))) and given.has_changed():
            given.fingerprint = None
        slot.owned = slot.given = None
        if type(value) in IMMUTABLE:
            return
        slot.given = self._given.setdefault(id(value), Tracked(value, coding))
        slot.given.has_several_targets |= slot.given.target not in (None, slot)
        slot.given.target, slot.given.coding, slot.given.fingerprint = slot, coding, encoded

    def delete(self, coding: Coding[Any, Any], place: Place, key: Any) -> None:
        self._removed.append((place, self[place]))
        self._discard(place, Slot(coding, key, None, 0))

    def move(self, source: Coding[Any, Any], key: Any, target: Coding[Any, Any], target_key: Any) -> None:
        """`key` must exist."""
        place, target_place = (source.name, source.key(key)), (target.name, target.key(target_key))
        slot = self[place]
        assert slot.stored is not None
        # Readers of the target must not find another type there.
        target.read_value(target_place[1], slot.stored)
        if place != target_place:
            self._convert(target, slot)
            self[place] = Slot(source, key, None, 0)
            self._discard(target_place, slot)
            slot.coding, slot.key, slot.is_set, slot.moved_from = target, target_key, True, slot.moved_from or place

    def finish(self) -> None:
        """The function has returned. Raises if something that it has set, or has moved by hand, would be lost."""
        for slot in self.values():
            if not (slot.given and self._has_late_change(slot)):
                continue
            if slot.given.has_several_targets:
                raise TypeError(
                    f"the function changed an object after setting it to the key {slot.key!r} of the map "
                    f"{slot.coding.name!r} and to another key, so nothing was written: "
                    "set the object again after the change, or change a copy"
                )
            self._store_late_change(slot, slot.given)
        for each in self._superseded.values():
            if each.home and each.has_changed():
                raise RuntimeError(
                    f"the value of the key {each.home.key!r} of the map {each.coding.name!r} was changed in place "
                    "after the key was used with another type or object: assign the value"
                )
        if self._removed:
            self._check_moves()

    def release(self) -> None:
        """The attempt is over. A slot and its objects refer to each other, which would cost a garbage collection."""
        for slot in self.values():
            slot.owned = slot.given = None

    def _check_moves(self) -> None:
        check_nothing_is_lost(
            [
                Stored(slot.returned_as, slot.key, slot.stored)
                for place, slot in self._removed
                if slot.returned_as and slot.stored and not slot.was_carried and not self[place].exists
            ],
            [Stored(slot.coding, slot.key, slot.stored) for slot in self.values() if slot.is_new and slot.stored],
        )

    def _discard(self, place: Place, successor: Slot) -> None:
        if slot := self.get(place):
            slot.owned = None
        self[place] = successor

    def _forget_sets(self, value: object) -> None:
        if given := self._given.get(id(value)):
            given.fingerprint = None

    def _has_late_change(self, slot: Slot) -> bool:
        """Whether the object of its last set was changed since, and belongs to no key."""
        if not slot.given or slot.given.target is not slot:
            return False
        read = self._read.get(id(slot.given.value))
        return not (read and read.is_owned) and slot.given.has_changed()

    def _store_late_change(self, slot: Slot, given: Tracked) -> None:
        """As in a `dict`, a change reaches the one key that the object was set to."""
        assert slot.stored is not None
        slot.stored = given.coding.replacement(slot.key, given.value, given.coding.original(slot.stored))
        given.fingerprint = given.coding.fingerprint(given.value)
        self._supersede(slot)

    def _use(self, coding: Coding[Any, Any], slot: Slot) -> None:
        """Two typed maps can have the same name."""
        if coding is not slot.coding:
            self._convert(coding, slot)
            slot.coding, slot.key = coding, coding.read_key(slot.coding.key(slot.key))

    def _convert(self, coding: Coding[Any, Any], slot: Slot) -> None:
        """A value passes from one type to another as bytes."""
        if slot.owned and coding.values != slot.coding.values:
            slot.stored = slot.current()
            slot.owned.fingerprint = slot.coding.fingerprint(slot.owned.value)
            self._supersede(slot)

    def _supersede(self, slot: Slot) -> None:
        if slot.owned:
            self._superseded[id(slot.owned.value)], slot.owned = slot.owned, None
