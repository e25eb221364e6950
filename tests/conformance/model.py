"""The rules of "What is stored" in docs/client-reference.md, as a typed map in memory.

A step of a program is a call of the method that its `op` names. For a new kind of step, add a method here, a line to
`programs.py`, and a case to each interpreter.
"""

from __future__ import annotations

from copy import deepcopy
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from .values import Json, Refused, change, has_unknown_fields, view, written

#: The number of a map, and a key in it, such as "0a".
Place = str
#: The map whose values are integers.
NUMBERS = "2"


class Entry(NamedTuple):
    #: In the map `NUMBERS`, an `int`.
    value: Any
    #: Until it expires. 0: never.
    days: int = 0


Store = dict[Place, Entry]


@dataclass(frozen=True)
class Language:
    #: Whether the client knows an object that it has returned. In Rust, each value is a copy.
    has_identity: bool
    #: Whether a change of an object after its only set is stored.
    stores_late_changes: bool = False


@dataclass
class Outcome:
    store: Store
    #: What the reads have returned. `None`: the call is refused.
    results: list[Any] | None
    #: Those of a refusal.
    errors: set[str] = field(default_factory=set)


@dataclass(eq=False)
class Object:
    """What a variable of the program refers to."""

    value: Json
    #: If a read has returned it: from where, and the stored value with its unknown fields.
    home: Cell | None = None
    source: Json | None = None
    #: The cells that it was set to, the last one at the end, and its value at that set.
    targets: list[Cell] = field(default_factory=list)
    as_set: Json | None = None


@dataclass(eq=False)
class Cell:
    """The content of a key that the function has read or written. A move takes it to another key."""

    entry: Entry | None
    #: The object whose changes in place are written here, and the one that was last set.
    owned: Object | None = None
    given: Object | None = None
    #: Whether a read has returned its value, and whether that object has taken its unknown fields elsewhere.
    was_returned: bool = False
    was_carried: bool = False
    #: Whether a set has created it without any unknown fields to keep.
    is_new: bool = False
    #: Whether the function has only added to it.
    is_unread: bool = False


def selected(
    keys: list[str],
    start: str = "",
    end: str = "~",
    after: str = "",
    prefix: str = "",
    reverse: bool = False,
    limit: int | None = None,
) -> list[str]:
    inside = [key for key in keys if start <= key < end and key > after and key.startswith(prefix)]
    return sorted(inside, reverse=reverse)[:limit]


class Function:
    """The steps that need no map."""

    def __init__(self, store: Store, language: Language) -> None:
        self.store, self.language = store, language
        self.variables: dict[int, Object | None] = {}
        self.results: list[Any] = []

    def new(self, to: int, value: Json, if_absent: bool) -> None:
        if not (if_absent and self.variables.get(to)):
            self.variables[to] = Object(deepcopy(value))

    def copy(self, of: int, to: int) -> None:
        original = self.variables.get(of)
        self.variables[to] = original and Object(deepcopy(original.value))

    def change(self, of: int, field: str, number: int) -> None:
        if changed := self.variables.get(of):
            change(changed.value, field, number)

    def pause(self) -> None:
        """Faults happen here."""

    def returned(self, to: int, found: Object | None) -> None:
        self.variables[to] = found
        self.results.append(found and deepcopy(found.value))

    def commit(self) -> Store:
        raise NotImplementedError


class Transaction(Function):
    """The function of the client's transaction. That of an `update` is a get and a set. A direct call is one step."""

    def __init__(self, store: Store, language: Language) -> None:
        super().__init__(store, language)
        self.cells: dict[Place, Cell] = {}
        self.removed: list[tuple[Place, Cell]] = []
        #: Objects whose key has got the late change of another one, and their values before.
        self.superseded: dict[Object, Json] = {}

    def get(self, place: Place, to: int) -> None:
        self.returned(to, self._object(place))

    def range(self, place: Place, kind: str, options: Json, to: int) -> None:
        """`place` is only the number of a map. Its values are read as by `get`."""
        entries = self.store | {each: cell.entry for each, cell in self.cells.items()}
        keys = selected([each[1:] for each, entry in entries.items() if entry and each[0] == place], **options)
        added = [each[1:] for each, cell in self.cells.items() if cell.is_unread and each[0] == place]
        for key in selected(added, **{name: value for name, value in options.items() if name != "limit"}):
            self._read(place + key)
        if kind != "items":
            self.results.append(keys if kind == "keys" else len(keys))
            for key in keys if kind == "delete" else []:
                self.delete(place + key)
        elif place == NUMBERS:
            self.results.append([[key, self._number(place + key)] for key in keys])
        else:
            found = [self._object(place + key) for key in keys]
            self.results.append([[key, each and deepcopy(each.value)] for key, each in zip(keys, found, strict=True)])
            self.variables[to] = found[0] if found else None

    def get_number(self, place: Place) -> None:
        self.results.append(self._number(place))

    def set_number(self, place: Place, number: int) -> None:
        cell = self.cells.setdefault(place, Cell(None))
        cell.entry = Entry(number, cell.entry.days if cell.entry and not cell.is_unread else 0)
        cell.is_unread = False

    def add(self, place: Place, number: int) -> None:
        cell = self.cells.setdefault(place, Cell(self.store.get(place), is_unread=True))
        cell.entry = Entry(cell.entry.value + number, cell.entry.days) if cell.entry else Entry(number)

    def escape(self, meant: bool, writes: bool) -> None:
        """A call outside of the transaction. One that is meant only reads."""
        if not meant:
            raise Refused("the call is no part of the transaction", "beside tx")

    def pop(self, place: Place) -> None:
        """Through a map of objects, which cannot decode a number."""
        entry = self._read(place).entry
        if entry and place[0] == NUMBERS:
            raise Refused("the value has another type", "unreadable")
        self.results.append(entry and view(entry.value))
        self.delete(place)

    def has(self, place: Place) -> None:
        cell = self._read(place)
        self.results.append(cell.entry is not None)
        # Rust has only `get` for this.
        cell.was_returned |= bool(cell.entry) and not self.language.has_identity and place[0] != NUMBERS

    def set(self, place: Place, of: int, days: int) -> None:
        if given := self.variables.get(of):
            cell = self.cells.setdefault(place, Cell(None))
            old = cell.entry
            cell.is_new = not given.source and (cell.is_new or not old)
            if given.home and cell.owned is not given:
                given.home.was_carried = True
            value = written(given.value, given.source or (old.value if old else None))
            self._write(cell, given, Entry(value, days or (old.days if old else 0)))

    def replace(self, place: Place, of: int, days: int) -> None:
        if given := self.variables.get(of):
            cell = self.cells.setdefault(place, Cell(None))
            cell.is_new = False
            self._write(cell, given, Entry(written(given.value, None), days))

    def delete(self, place: Place) -> None:
        cell = self.cells.get(place)
        if cell and cell.entry and cell.was_returned and has_unknown_fields(cell.entry.value):
            self.removed.append((place, cell))
        self._discard(place, Cell(None))

    def move(self, place: Place, target: Place) -> None:
        cell = self._read(place)
        self.results.append(cell.entry is not None)
        if cell.entry and place != target:
            self.cells[place] = Cell(None)
            self._discard(target, cell)

    def expire(self, place: Place, days: int) -> None:
        cell = self._read(place)
        self.results.append(cell.entry is not None)
        cell.entry = cell.entry and Entry(cell.entry.value, days)

    def commit(self) -> Store:
        drops_change = False
        for cell in self.cells.values():
            self._store_late_change(cell)
            drops_change |= self._has_late_change(cell)
            if cell.entry and cell.owned and cell.owned.value != view(cell.entry.value):
                cell.entry = Entry(written(cell.owned.value, cell.entry.value), cell.entry.days)
        if any(each.value != before for each, before in self.superseded.items()):
            raise Refused("two objects of one key were changed")
        is_lost = any(not cell.was_carried and not self.cells[place].entry for place, cell in self.removed)
        if is_lost and any(cell.is_new for cell in self.cells.values()):
            raise Refused("it may be a move that loses unknown fields")
        if drops_change:
            raise Refused("a change after a set would be dropped", "type error")
        entries = self.store | {place: cell.entry for place, cell in self.cells.items()}
        return {place: entry for place, entry in entries.items() if entry}

    def _read(self, place: Place) -> Cell:
        cell = self.cells.setdefault(place, Cell(self.store.get(place)))
        cell.is_unread = False
        return cell

    def _number(self, place: Place) -> int | None:
        entry = self._read(place).entry
        return entry.value if entry else None

    def _object(self, place: Place) -> Object | None:
        cell = self._read(place)
        self._store_late_change(cell)
        found = cell.owned
        if cell.entry and not found:
            found, cell.was_returned = Object(view(cell.entry.value)), True
            if self.language.has_identity:
                found.home, found.source, cell.owned = cell, cell.entry.value, found
        return found

    def _discard(self, place: Place, successor: Cell) -> None:
        if cell := self.cells.get(place):
            cell.owned = None
        self.cells[place] = successor

    def _write(self, cell: Cell, given: Object, entry: Entry) -> None:
        cell.entry, cell.given = entry, given
        self.superseded.pop(given, None)
        if cell.owned is given:
            given.source, given.as_set = entry.value, None
            return
        if cell.owned:
            if cell.owned.value != cell.owned.as_set:
                cell.owned.as_set = None
            cell.owned = None
        if self.language.has_identity:
            given.targets.append(cell)
            given.as_set = deepcopy(given.value)

    def _has_late_change(self, cell: Cell) -> bool:
        """Whether the object of its last set was changed since, and belongs to no key."""
        given = cell.given
        if not given or not given.as_set or given.targets[-1] is not cell:
            return False
        return given.value != given.as_set and not (given.home and given.home.owned is given)

    def _store_late_change(self, cell: Cell) -> None:
        if not (self.language.stores_late_changes and self._has_late_change(cell)):
            return
        assert cell.given
        assert cell.entry
        if all(target is cell for target in cell.given.targets):
            if cell.owned:
                self.superseded[cell.owned], cell.owned = view(cell.entry.value), None
            cell.given.as_set = deepcopy(cell.given.value)
            cell.entry = Entry(written(cell.given.value, cell.entry.value), cell.entry.days)


class NamedKeys(Function):
    """The function of a map's `transact`, which gets the language's own dictionary. Its keys are those of map 0."""

    def __init__(self, store: Store, language: Language) -> None:
        super().__init__(store, language)
        self.read = {place: entry for place, entry in store.items() if place[0] == "0"}
        self.objects = {place: Object(view(entry.value), source=entry.value) for place, entry in self.read.items()}
        self.first = dict(self.objects)
        self.as_set: dict[Place, Json] = {}

    def get(self, place: Place, to: int) -> None:
        found = self.objects.get(place)
        self.returned(to, found and self._passed(found))

    def set(self, place: Place, of: int, days: int) -> None:
        if given := self.variables.get(of):
            self.objects[place] = self._passed(given)
            if self.language.has_identity:
                self.as_set[place] = deepcopy(given.value)

    def delete(self, place: Place) -> None:
        self.objects.pop(place, None)

    def commit(self) -> Store:
        store, kept = {place: entry for place, entry in self.store.items() if place[0] != "0"}, [*self.objects.values()]
        drops_change = False
        for place, each in self.objects.items():
            old = self.read.get(place)
            drops_change |= kept.count(each) > 1 and self.as_set.get(place, each.value) != each.value
            if old and place not in self.as_set and each.value == view(old.value):
                store[place] = old
            else:
                base = each.source or (old.value if old else None)
                store[place] = Entry(written(each.value, base), old.days if old else 0)
        gone = [place for place in self.read if place not in self.objects and self.first[place] not in kept]
        has_new = any(place not in self.read and not each.source for place, each in self.objects.items())
        if has_new and any(has_unknown_fields(self.read[place].value) for place in gone):
            raise Refused("it may be a move that loses unknown fields")
        if drops_change:
            raise Refused("two keys share an object that was changed", "type error")
        return store

    def _passed(self, value: Object) -> Object:
        return value if self.language.has_identity else replace(value, value=deepcopy(value.value), source=None)


class Release(Function):
    """The block of a lock, which ends with its release."""

    is_lost = is_loss_seen = False

    def lose(self) -> None:
        """Deletes the key of the lock."""
        self.is_lost = True

    def look(self) -> None:
        """Returns whether an empty transaction of the lock succeeds."""
        self.is_loss_seen = self.is_lost
        self.results.append(not self.is_lost)

    def commit(self) -> Store:
        if self.is_lost and not self.is_loss_seen:
            raise Refused("the lock was lost unnoticed", "not applied")
        return self.store


def run(call: str, steps: list[Json], store: Store, language: Language) -> Outcome:
    kinds: dict[str, type[Function]] = {"named keys": NamedKeys, "release": Release}
    function = kinds.get(call, Transaction)(store, language)
    try:
        for step in steps:
            arguments = {name: value for name, value in step.items() if name != "op"}
            getattr(function, step["op"].replace(" ", "_"))(**arguments)
        after = function.commit()
    except Refused as refusal:
        return Outcome(store, None, refusal.errors)
    return Outcome(after, function.results)
