"""A map's `transact`: the client's transaction, with its keys queued and read in advance.

The function gets a `dict`. When it returns, each difference becomes a set or a delete of the transaction, whose rules
for moves, unknown fields and expiry then apply. If the function of the keys a, b and c calls
`found["b"] = found.pop("a")`, the transaction sets b to the object that it has read from a, and deletes a. Its commit
also requires that c is unchanged.
"""

from collections import Counter
from collections.abc import Callable
from typing import Any, override

from .._coding.coding import IMMUTABLE, Coding
from .._core.core import Core
from .._core.functions import check_not_nested, check_result, function_deadline, is_nested
from .._core.key_queues import Ticket
from .._protocol import transaction_calls as calls
from .._protocol.transaction_calls import Found, Place, Snapshot, Write
from .attempt import Attempt
from .reads import Deadline
from .slots import Slot, Slots
from .transact import Transact
from .turn import CONFLICTS_BEFORE_TURN


class MapTransact(Transact):
    """One call. `core` returns the current one of the map, or raises `ClientClosed`."""

    def __init__(self, core: Callable[[], Core], coding: Coding[Any, Any], keys: list[Any], ttl_ms: int) -> None:
        self._coding, self._ttl_ms = coding, ttl_ms
        self._keys = {(coding.name, coding.key(key)): key for key in keys}
        self._stored_keys = [stored for _, stored in self._keys]
        if is_nested():
            check_not_nested(core().key_queues, coding, self._stored_keys)
        super().__init__(core, None)
        self._read, self._written = set(self._keys), set(self._keys)
        #: The entries that came with the last conflict.
        self._current: Found | None = None

    async def run_on_dict[T](self, function: Callable[[dict[Any, Any]], T], attempt: Attempt) -> T:
        coding, slots = self._coding, attempt.slots
        await attempt.reads.get(coding.name, self._keys)
        present = {}
        for place, key in self._keys.items():
            entry = attempt.reads.found[place]
            slot = slots[place] = Slot(coding, key, entry.value if entry else None)
            if entry:
                present[key] = slots.value(coding, slot)
        values = _Assignments(coding, present)
        result = check_result(function, function(values))
        self._write_back(values, slots)
        return result

    def _write_back(self, values: _Assignments, slots: Slots) -> None:
        coding = self._coding
        if unnamed := values.keys() - self._keys.values():
            raise ValueError(f"the function set the key {min(unnamed, key=coding.key)!r}: add it to the list of keys")
        values.check_shared_objects()
        for place, slot in list(slots.items()):
            if slot.key not in values:
                if slot.exists:
                    slots.delete(coding, place, slot.key)
            # The transaction finds changes in place by itself, but would keep their expiry.
            elif slot.key in values.assigned or (self._ttl_ms and slot.owned and slot.owned.has_changed()):
                slots.put(coding, place, slot.key, values[slot.key], self._ttl_ms)
                # No change can follow this set, so the transaction need not encode the value again to find one.
                slot.given = None

    @override
    async def _begin(self) -> Snapshot:
        """Unlike in the client's transaction, the timeout begins after the wait in the queues."""
        came = self._io.now()
        if self._may_queue:
            self._ticket = Ticket(self._read, self._written)
            await self._queues.wait(self._ticket, self._timeout)
        timeout = self._queues.time_left(came, self._timeout)
        self._deadline = self._io.now() + self._timeout
        call = calls.entries_in_map(self._coding.name, self._stored_keys)
        return Snapshot(0, await self._queues.noting_outages(self._core().call(call, timeout)))

    @override
    def _function_deadline(self) -> Deadline:
        return Deadline(function_deadline(self._io.now(), self._deadline, self._timeout), self._gave_up)

    @override
    async def _send_commit(self, attempt: Attempt, found: Found, writes: dict[Place, Write]) -> bool:
        if self._turn.id:
            return await self._queues.noting_outages(self._turn.commit(found, writes))
        # Unlike a commit to several maps, this call shares a message with others, and returns the new entries.
        self._current = await self._queues.noting_outages(self._core().call(calls.replace(found, writes), None))
        return self._current is None

    @override
    async def _read_ahead(self) -> Snapshot:
        if self._current and self._conflicts < CONFLICTS_BEFORE_TURN:
            return Snapshot(0, self._current)
        return await super()._read_ahead()


class _Assignments(dict[Any, Any]):
    """Notes the keys that are set, even to the value that they have."""

    def __init__(self, coding: Coding[Any, Any], values: dict[Any, Any]) -> None:
        super().__init__(values)
        self._coding = coding
        #: The fingerprint of each value at its set. It is empty if the value cannot change.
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

    def check_shared_objects(self) -> None:
        """A change of an object that two keys share would reach both, although it may be meant for only one."""
        if len(set(map(id, self.values()))) == len(self):
            return
        uses = Counter(map(id, self.values()))
        for key, value in self.items():
            as_set = self.assigned.get(key)
            if as_set and uses[id(value)] > 1 and as_set != self._coding.fingerprint(value):
                raise TypeError(
                    f"the function changed an object after setting it to the key {key!r}, "
                    "and another key has the same object: set a copy"
                )
