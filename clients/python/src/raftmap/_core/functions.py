"""The rules for the functions of updates and transactions."""

import inspect
from collections.abc import Callable, Container, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from .._coding.coding import Coding
from .._protocol.transaction_calls import Place
from .core import Core
from .key_queues import KeyQueues

#: For the calls that `tx[map]` has no method for.
_ADVICE = {
    "transact": "use one `client.transact`, and pass its `tx` on: `tx[map].get`, `tx[map].put`",
    "update": "use `tx[map].get` and `tx[map].put`, or `tx[map].add`, in the function of `client.transact`",
    "lock": "acquire the lock first, and use `tx` in the function of `lock.transact`",
    "before": "make the call before the function, since `tx` has none like it",
}


class Running:
    """Surrounds a function that changes these keys of one client.

    It is found through the context, which each thread, greenlet and task has. A task that the function starts inherits
    it, and can outlive the function.
    """

    __slots__ = ("_token", "outer", "places", "queues")

    def __init__(self, queues: KeyQueues, places: Container[Place]) -> None:
        self.queues: KeyQueues | None = queues
        self.places = places

    def __enter__(self) -> None:
        self.outer = _running.get()
        self._token = _running.set(self)

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self.queues, self.places = None, ()
        # The garbage collector closes a coroutine in another context.
        if kind is not GeneratorExit:
            _running.reset(self._token)


_running: ContextVar[Running | None] = ContextVar("raftmap function", default=None)
#: The function within which `outside_transaction` was entered.
_excused: ContextVar[Running | None] = ContextVar("raftmap outside_transaction", default=None)


@contextmanager
def outside_transaction() -> Iterator[None]:
    """Says that the calls in a `with` block are meant to bypass the transaction or update whose function runs.

    They take effect at once, stay if the function fails, and are repeated if it runs again. Elsewhere in a function,
    such calls raise `RuntimeError`. The client finds them through context variables, so it notices those of the tasks
    that the function starts, but not those of other threads.
    """
    outer = _excused.get()
    _excused.set(_running.get())
    try:
        yield
    finally:
        _excused.set(outer)


def check_not_escaping(core: Callable[[], Core], instead: str) -> None:
    """Each read and write of a program begins with this. `instead` names the method of `tx[map]` that does the same."""
    running = _running.get()
    while running and running is not _excused.get():
        if running.queues and running.queues is core().key_queues:
            advice = _ADVICE.get(instead) or f"use `tx[map].{instead}` in the function of `client.transact`"
            raise RuntimeError(
                "this call was not sent: it is not part of the transaction or update whose function makes it, so it "
                f"would take effect on its own, and again after each conflict. Instead, {advice}. "
                "If this is meant, put the call in `with raftmap.outside_transaction():`"
            )
        running = running.outer


def is_nested() -> bool:
    """A call from within a function does not queue: two of them could wait for each other."""
    running = _running.get()
    while running and not running.queues:
        running = running.outer
    return running is not None


def check_not_nested(queues: KeyQueues, coding: Coding[Any, Any], keys: Iterable[bytes], own: object = None) -> None:
    """A write from within a function would wait for that function, or make it conflict forever.

    A transaction passes its `own` keys.
    """
    running = _running.get()
    while running:
        for key in keys if running.queues is queues and running.places is not own else ():
            if (coding.name, key) in running.places:
                raise RuntimeError(
                    f"cannot write the key {coding.describe(key)} from the function that updates it: "
                    "return the new value, or in `transact`, write through the function's argument"
                )
        running = running.outer


def function_deadline(now: float, deadline: float, timeout: float) -> float:
    """When the function of a map's call has to end, if it begins now.

    Its read may have waited for admission beyond the deadline of the call. That wait fails no call.
    """
    return deadline if now < deadline else now + timeout


def check_function(function: object) -> None:
    if not callable(function):
        raise TypeError(f"the second argument must be a function, not {type(function).__name__}")


def check_result[T](
    function: object, result: T, why: str = "it can run several times, and other updates wait for it"
) -> T:
    """Refuses the result of a function whose body has not run."""
    if result is None or type(result) in (int, str, dict, list):
        return result
    if inspect.isasyncgen(result) or (inspect.isgenerator(result) and inspect.isgeneratorfunction(function)):
        raise TypeError("the function must not be a generator: it would run after the commit")
    if inspect.isawaitable(result):
        if inspect.iscoroutine(result):
            result.close()
        raise TypeError(f"the function must not be async: {why}")
    return result
