"""Generates a program from a seed: what is stored before, the steps of one call, and a fault at one of them."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from itertools import count
from random import Random

from .model import NUMBERS, Entry, Place, Store, selected
from .values import Json, view

OBJECT_PLACES = ["0a", "0b", "0c", "1a"]
NUMBER_PLACES = ["2a", "2b"]
#: Only ranges and rivals reach the last ones.
PLACES = [*OBJECT_PLACES, *NUMBER_PLACES, "0ab", "0d", "2c"]

#: How often each call, step and fault is drawn.
CALLS = {"transaction": 12, "lock": 2, "named keys": 4, "update": 2, "direct": 3, "release": 1}
LOCAL_STEPS = {"new": 2, "copy": 2, "change": 5}
KEY_STEPS = {"get": 4, "set": 7, "delete": 3}
TRANSACTION_STEPS = {"has": 1, "expire": 1, "move": 2, "replace": 1, "range": 5}
NUMBER_STEPS = {"add": 5, "get number": 2, "set number": 1, "delete": 1, "has": 1, "range": 2}
DIRECT_STEPS = {"pop": 1, "range": 2}
RELEASE_STEPS = {"lose": 1, "look": 1}
RANGE_KINDS = {"items": 5, "keys": 2, "count": 3, "delete": 1}
FAULTS = {"none": 40, "conflict": 24, "lost reply": 6, "block": 1}
#: Only a function that can wait can be interrupted.
TRANSACTION_FAULTS = {"hang": 1, "cancel": 2, "cancel without reply": 2}
LOCK_FAULTS = {"lost lock": 30}
#: These calls have no function that could run again. In a race, rivals write while the call waits for its first reply.
OWN_FAULTS = {"direct": {"none": 2, "race": 4, "lost reply": 1}, "release": {"none": 4, "lost reply": 2, "throw": 1}}


@dataclass(frozen=True)
class Rival:
    """The write of another client: a put, a delete, or a new expiry."""

    place: Place
    op: str
    entry: Entry

    def applied_to(self, store: Store) -> Store:
        others = {place: entry for place, entry in store.items() if place != self.place}
        if self.op == "put":
            return others | {self.place: self.entry}
        if self.op == "expire" and self.place in store:
            return others | {self.place: Entry(store[self.place].value, self.entry.days)}
        return others


@dataclass(frozen=True)
class Program:
    seed: int
    store: Store
    call: str
    steps: list[Json]
    #: What happens at the step `pause`.
    fault: str
    #: For a conflict: one for each run of the function. A third would wait for the call's turn. Also for a race.
    rivals: list[Rival]


class Generator:
    def __init__(self, seed: int, without: Collection[str]) -> None:
        """`without` names the calls, steps and faults to leave out, `defaults` or `numbers`."""
        self._seed, self._without = seed, without
        self._random, self._numbers = Random(seed), count(1)
        self._variables: list[int] = []

    def program(self) -> Program:
        store = {place: self._entry(place) for place in PLACES if self._chance(0.65)}
        call = self._draw(CALLS)
        steps, faults = self._steps(call), FAULTS
        # In Rust, the closure of an update cannot fail.
        if call != "update":
            faults = faults | {"throw": 2}
        if call in ("transaction", "lock"):
            faults = faults | TRANSACTION_FAULTS | (LOCK_FAULTS if call == "lock" else {})
        fault = self._draw(OWN_FAULTS.get(call, faults))
        if fault != "none":
            # The end is special: the commit follows.
            at = len(steps) if self._chance(0.3) else self._random.randint(0, len(steps))
            steps.insert(0 if call == "direct" else at, {"op": "pause"})
        # The place of a range is a whole map.
        places = [
            place for step in steps for place in PLACES if place == step.get("place") or place[0] == step.get("place")
        ]
        if fault == "race" and "options" in steps[-1]:
            # Only writes within the range can show that its delete has several steps.
            keys = selected([place[1:] for place in places], **steps[-1]["options"] | {"limit": None})
            places = [place for place in places if place[1:] in keys] or places
        writes = {"conflict": self._random.randint(1, 2), "race": 4}.get(fault, 0)
        rivals = [
            Rival(place, self._random.choice(["put", "put", "delete", "expire"]), self._entry(place))
            for place in self._random.choices(places, k=writes)
        ]
        return Program(self._seed, store, call, steps, fault, rivals)

    def _steps(self, call: str) -> list[Json]:
        if call == "direct":
            return [self._step(self._draw(DIRECT_STEPS), [*OBJECT_PLACES, *NUMBER_PLACES], "delete")]
        if call == "release":
            return [{"op": self._draw(RELEASE_STEPS)} for _ in range(self._random.randint(0, 3))]
        if call == "update":
            steps = [self._step("get", PLACES[:1]), self._step("new", []) | {"to": 0, "if_absent": True}]
            steps += [self._step(self._draw({"new": 1, "change": 3}), []) for _ in range(self._random.randint(0, 2))]
            return [*steps, self._step("set", PLACES[:1]) | {"of": 0}]
        kinds, places = LOCAL_STEPS | KEY_STEPS, PLACES[:3]
        if call != "named keys":
            kinds, places = kinds | TRANSACTION_STEPS, OBJECT_PLACES
        # With few keys and few kinds of steps, the steps of a program meet more often.
        places = self._random.sample(places, self._random.randint(2, 3))
        kinds = {kind: weight for kind, weight in kinds.items() if kind == "set" or self._chance(0.75)}
        steps = [self._step("get", places)]
        steps += [self._step(self._draw(kinds), places) for _ in range(self._random.randint(1, 10))]
        if call == "named keys":
            return [step | {"days": 0} if "days" in step else step for step in steps]
        if self._chance(0.3) and "range" not in self._without:
            # Then no single read protects the transaction.
            steps[0] = self._step("range", places) | {"to": 0}
        extra = self._random.randint(1, 5) if self._chance(0.3) and "numbers" not in self._without else 0
        others = [self._step(self._draw(NUMBER_STEPS), NUMBER_PLACES) for _ in range(extra)]
        if self._chance(0.08) and "escape" not in self._without:
            meant = self._chance(0.4)
            others.append({"op": "escape", "meant": meant, "writes": not meant and self._chance(0.5)})
        for step in others:
            steps.insert(self._random.randint(1, len(steps)), step)
        return steps

    def _step(self, op: str, places: list[Place], range_kind: str | None = None) -> Json:
        step: Json = {"op": op}
        if op not in LOCAL_STEPS:
            step["place"] = self._random.choice(places)
        if op in ("copy", "change", "set", "replace"):
            step["of"] = self._random.choice(self._variables + self._variables[-1:])
        if op in ("get", "new", "copy", "range"):
            step["to"] = self._random.randint(0, min(len(self._variables), 2))
            self._variables.append(step["to"])
        match op:
            case "new":
                step |= {"value": view(self._entry("0").value), "if_absent": self._chance(0.5)}
            case "change":
                step |= {"field": self._random.choice(["n", "part", "items"]), "number": next(self._numbers)}
            case "set" | "replace":
                step["days"] = next(self._numbers) if self._chance(0.2) else 0
            case "expire":
                step["days"] = next(self._numbers)
            case "move":
                step["target"] = self._random.choice(OBJECT_PLACES)
            case "add" | "set number":
                step["number"] = next(self._numbers) * self._random.choice([1, -1])
            case "range":
                kind = range_kind or self._draw(RANGE_KINDS)
                step |= {"place": step["place"][0], "kind": kind, "options": self._options(kind)}
                # Map 1 also has the lock.
                step["options"] |= {"end": "l"} if step["place"] == "1" and "prefix" not in step["options"] else {}
        return step

    def _options(self, kind: str) -> Json:
        bounds: list[Json] = [{"prefix": "a"}, {"start": "ab"}, {"end": "c"}, {"start": "b", "end": "d"}]
        if kind != "delete":
            bounds += [{}, {}, {}, {"after": "a"}, {"start": "e", "end": "f"}]
        options = self._random.choice(bounds)
        if kind != "count" and self._chance(0.3) and "after" not in options:
            options["reverse"] = True
        if kind != "count" and self._chance(0.4):
            options["limit"] = self._random.randint(1, 3)
        return options

    def _entry(self, place: Place) -> Entry:
        """As an older or a newer version of the program may have written it."""
        days = next(self._numbers) if self._chance(0.4) else 0
        if place[0] == NUMBERS:
            return Entry(next(self._numbers), days)
        items = [self._fields("size", 2) for _ in range(self._random.choice([0, 0, 1, 2]))]
        value = self._fields("tag", "red") | {"part": self._fields("size", 2), "items": items}
        return Entry(value, days)

    def _fields(self, optional: str, value: object) -> Json:
        number = next(self._numbers)
        known = {"n": number} | ({optional: value} if self._chance(0.7) or "defaults" in self._without else {})
        return known | ({f"unknown{number}": number} if self._chance(0.35) else {})

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _draw(self, weights: dict[str, int]) -> str:
        names = [name for name in weights if name not in self._without]
        return self._random.choices(names, [weights[name] for name in names])[0]
