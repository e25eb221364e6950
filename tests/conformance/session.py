"""Runs programs in one interpreter against one server, injects their faults, and judges the outcomes.

An interpreter reads a program as a line of JSON, and responds with a line: `results` or `error`, and `warned`, which
fails the program. At the step `pause`, it writes `null`, and reads an order:

- `go`: continue.
- `throw`: fail with an error of the program.
- `hang`: wait ten times as long as the timeout, and set `woke` in the response if that wait ends.
- `cancel`: cancel the call, and hang.
- `cancel soon`: continue, and cancel the call after 30 ms.
"""

from __future__ import annotations

import json
import select
import subprocess
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import count

from raftmap import Client, extend

from . import model
from .model import Entry, Language, Outcome, Store
from .programs import PLACES, Program, Rival
from .proxy import Proxy
from .values import Json

DAY = 86_400
#: Seconds: the timeout of a call that has to succeed, and of one that has to run out of time.
PATIENCE, SHORT_TIMEOUT = 60, 0.25
#: The errors that a fault causes.
ERRORS = {
    "throw": {"thrown"},
    "block": {"not applied"},
    "hang": {"not applied"},
    "cancel": {"not applied", "cancelled"},
    "lost lock": {"not applied"},
}

_runs = count()


@dataclass(frozen=True)
class Interpreter:
    name: str
    command: list[str]
    language: Language
    can_wait: bool = True


@dataclass(frozen=True)
class Finding:
    kind: str
    details: str


class Session:
    def __init__(self, interpreter: Interpreter, endpoint: str) -> None:
        self._interpreter, self._client, self._proxy = interpreter, Client(endpoint, timeout=PATIENCE), Proxy(endpoint)
        command = [*interpreter.command, self._proxy.endpoint]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self._maps: list[str] = []
        self._client.put("clock", "", ttl=DAY)
        clock = self._client.get("clock")
        assert clock
        assert clock.expires_at_ms
        self._began_ms = clock.expires_at_ms - DAY * 1000

    def close(self) -> None:
        self._process.kill()
        self._process.communicate()
        self._client.close()

    def check(self, program: Program) -> Finding | None:
        run = next(_runs)
        self._maps = [f"run-{run}-{number}" for number in range(3)]
        for place, entry in program.store.items():
            self._write(Rival(place, "put", entry))
        fault = program.fault
        if not self._interpreter.can_wait:
            fault = {"hang": "block", "cancel": "throw", "cancel without reply": "lost reply"}.get(fault, fault)
        timeout = SHORT_TIMEOUT if fault in ("block", "hang") else PATIENCE
        call = {"call": program.call, "maps": self._maps, "steps": program.steps, "timeout_ms": int(timeout * 1000)}
        response, pauses = self._ask(call), 0
        while response is None:
            order = self._inject(fault, program.rivals, pauses)
            response, pauses = self._ask(order, program.rivals if fault == "race" else []), pauses + 1
        self._proxy.cuts = False
        self._proxy.delivers.set()
        stored = self._stored()
        for name in self._maps:
            self._client.map(name).clear()
        return judge(program, self._interpreter.language, fault, pauses, response, stored)

    def _inject(self, fault: str, rivals: list[Rival], run: int) -> str:
        """Returns the order for the interpreter."""
        if fault == "race":
            self._proxy.delivers.clear()
        elif run < len(rivals):
            self._write(rivals[run])
        elif run == 0:
            match fault:
                case "throw" | "hang" | "cancel":
                    return fault
                case "block":
                    time.sleep(SHORT_TIMEOUT + 0.1)
                case "lost reply":
                    self._proxy.cuts = True
                case "lost lock":
                    self._client.map(self._maps[1]).delete("lock")
                case "cancel without reply":
                    self._proxy.delivers.clear()
                    return "cancel soon"
        return "go"

    def _ask(self, message: object, meanwhile: Sequence[Rival] = ()) -> Json | None:
        assert self._process.stdin
        assert self._process.stdout
        print(json.dumps(message), file=self._process.stdin, flush=True)
        is_waiting = not select.select([self._process.stdout], [], [], 0.1)[0]
        for rival in meanwhile:
            self._write(rival)
        # A call in a race needs its reply now. After a cancellation, a client may need one to release its lock.
        if is_waiting:
            self._proxy.delivers.set()
        if not select.select([self._process.stdout], [], [], 3 * PATIENCE)[0]:
            raise TimeoutError(f"{self._interpreter.name} does not respond")
        response: Json | None = json.loads(self._process.stdout.readline())
        return response

    def _write(self, write: Rival) -> None:
        client, key = self._client.map(self._maps[int(write.place[0])]), write.place[1:]
        ttl = write.entry.days * DAY or None
        if write.op == "put":
            client.put(key, json.dumps(write.entry.value), ttl=ttl)
        else:
            client.transact([], [extend(key, ttl=ttl)]) if write.op == "expire" else client.delete(key)

    def _stored(self) -> Store:
        """The commit of a cancelled call can arrive between the reads of two maps."""
        stored = None
        while stored != (again := self._read_map(0) | self._read_map(1) | self._read_map(2)):
            stored = again
        return again

    def _read_map(self, number: int) -> Store:
        places = [place for place in PLACES if place[0] == str(number)]
        entries = self._client.map(self._maps[number]).get_many([place[1:] for place in places])
        return {
            place: Entry(json.loads(entry.value), self._days(entry.expires_at_ms))
            for place, entry in zip(places, entries, strict=True)
            if entry
        }

    def _days(self, expires_at_ms: int | None) -> int:
        return round((expires_at_ms - self._began_ms) / 1000 / DAY) if expires_at_ms else 0


def judge(program: Program, language: Language, fault: str, pauses: int, got: Json, stored: Store) -> Finding | None:
    """`pauses` says how often the function has reached its fault."""
    rivals, error = program.rivals[:pauses], got.get("error")
    earlier, before = _after(rivals[:-1], program.store), _after(rivals, program.store)
    expected = model.run(program.call, program.steps, before, language)

    def finding(kind: str) -> Finding:
        return Finding(kind, f"response: {got}\n  stored: {stored}\n   model: {expected}")

    if got["warned"]:
        return finding("the client has warned")
    if fault == "race":
        is_atomic = any(not _difference(each, got, stored) for each in _serial_outcomes(program, language))
        return None if is_atomic else finding("the call was not one atomic step")
    if got.get("woke"):
        return finding(f"the function was not interrupted: {fault}")
    # On a busy machine, the time can be over before the function reaches its fault.
    if (pauses and fault in ERRORS) or (fault in ("block", "hang") and error == "not applied"):
        # A failed release must not hide the error of its block.
        is_right = error in ERRORS[fault] or (error in expected.errors and program.call != "release")
        return None if is_right and stored == before else finding(f"the call has survived its fault: {fault}")
    if fault == "cancel without reply" and error in ("not applied", "unknown", "cancelled"):
        is_right = stored == before or (error != "not applied" and stored == expected.store)
        return None if is_right else finding("a cancelled call has written something else")
    if rivals:
        # A call that writes nothing takes effect at its reads, which may have come before the last rival.
        first = model.run(program.call, program.steps, earlier, language)
        if first.store == earlier and not _difference(replace(first, store=before), got, stored):
            return None
    kind = _difference(expected, got, stored)
    return finding(kind) if kind else None


def _after(rivals: list[Rival], store: Store) -> Store:
    for rival in rivals:
        store = rival.applied_to(store)
    return store


def _serial_outcomes(program: Program, language: Language) -> Iterator[Outcome]:
    """One for each place of the call among its rivals."""
    for at in range(len(program.rivals) + 1):
        outcome = model.run(program.call, program.steps, _after(program.rivals[:at], program.store), language)
        yield replace(outcome, store=_after(program.rivals[at:], outcome.store))


def _difference(expected: Outcome, got: Json, stored: Store) -> str | None:
    error = got.get("error")
    if error and error not in expected.errors:
        return f"an unexpected error: {error}"
    if expected.results is None and not error:
        return "the call was not refused"
    if stored != expected.store:
        return "another result is stored"
    return "another result was returned" if got.get("results") != expected.results else None
