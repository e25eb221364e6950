"""The `dict` that the function of a map's `transact` gets, and the writes that follow from its changes."""

from __future__ import annotations

from collections import Counter
from typing import Any

from ._coding import IMMUTABLE, Coding
from ._moves import Stored, check_nothing_is_lost
from ._transaction_calls import DELETE, Found, Place, Write


class _Assignments(dict[Any, Any]):
    """Notes the keys that are set, even to the value that they have."""

    def __init__(self, coding: Coding[Any, Any], values: dict[Any, Any]) -> None:
        super().__init__(values)
        self._coding = coding
        #: The fingerprint of each value at its set.
        self.assigned: dict[Any, bytes | str] = {}

    def __setitem__(self, key: Any, value: Any) -> None:
        super().__setitem__(key, value)
        self.assigned[key] = b"" if type(value) in IMMUTABLE else self._coding.fingerprint(value)

    def __ior__(self, given: Any) -> _Assignments:  # type: ignore[misc]
        self.update(given)
        return self

    def __reduce__(self) -> tuple[Any, ...]:
        """A copy is a plain `dict`."""
        return dict, (dict(self),)

    def setdefault(self, key: Any, default: Any = None) -> Any:
        if key not in self:
            self[key] = default
        return self[key]

    def update(self, *given: Any, **more: Any) -> None:
        for key, value in dict(*given, **more).items():
            self[key] = value


class NamedValues:
    def __init__(self, coding: Coding[Any, Any], named: dict[bytes, Any], found: Found) -> None:
        self._coding, self._named = coding, named
        self._opened = {stored: coding.open(stored, entry.value) for (_, stored), entry in found.items() if entry}
        self._as_read = {
            stored: original.encoded or coding.fingerprint(value) for stored, (value, original) in self._opened.items()
        }
        self.values = _Assignments(coding, {named[stored]: value for stored, (value, _) in self._opened.items()})

    def writes(self, ttl_ms: int) -> dict[Place, Write]:
        coding, opened, assigned = self._coding, self._opened, self.values.assigned
        after = {coding.key(key): value for key, value in self.values.items()}
        if unnamed := after.keys() - self._named.keys():
            raise ValueError(f"the function set the key {coding.describe(min(unnamed))}: add it to the list of keys")
        # A value that the function moves to another key takes its unknown fields along.
        origins = {id(value): original for value, original in opened.values() if original.has_fields}
        uses = Counter(map(id, after.values()))
        writes, inserted = {(coding.name, stored): DELETE for stored in opened.keys() - after.keys()}, []
        for stored, value in after.items():
            key, own = self._named[stored], opened[stored][1] if stored in opened else None
            if key not in assigned and own and coding.fingerprint(value) == self._as_read[stored]:
                continue
            if uses[id(value)] > 1 and assigned.get(key) and assigned[key] != coding.fingerprint(value):
                raise TypeError(
                    f"the function changed an object after setting it to the key {key!r}, "
                    "and another key has the same object: set a copy"
                )
            data = coding.replacement(key, value, origins.get(id(value), own))
            if not own or data != own.stored or (ttl_ms and key in assigned):
                writes[coding.name, stored] = Write(data, ttl_ms or None)
            if not own and id(value) not in origins:
                inserted.append(Stored(coding, key, data))
        removed = [
            Stored(coding, self._named[stored], original.stored)
            for stored, (value, original) in opened.items()
            if stored not in after and id(value) not in uses
        ]
        check_nothing_is_lost(removed, inserted)
        return writes
