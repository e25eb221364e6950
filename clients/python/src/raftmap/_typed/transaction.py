"""What the function of `client.transact` works with."""

import inspect
from collections.abc import Awaitable, Callable

from .._coding.keys import Key
from .._core.base_client import BaseClient
from .._core.functions import check_result
from .._runtime.event_loop import cancelled_at
from .._transactions.attempt import Attempt
from .async_map import AsyncTypedMap
from .async_transaction_map import AsyncTransactionMap, Begun
from .map import TypedMap
from .transaction_map import TransactionMap, check_map

#: Seconds that an async function gets beyond its timeout for the error of a read, which says more than its own.
GRACE = 0.05
#: The methods that lose no write if their task is left behind.
_READS = ("[]", "get", "get_many", "contains", "count", "len", "is_empty")


class Transaction:
    """The argument of the function of `Client.transact`. `tx[stock]` is the typed map `stock` as a `TransactionMap`.

    Using it after the function has returned raises `RuntimeError`. So does a read or write of the client or of a
    typed map itself while the function runs, except within `outside_transaction`.
    """

    def __init__(self, client: BaseClient, attempt: Attempt) -> None:
        self._client, self._attempt = client, attempt

    def __getitem__[K: Key, V](self, map: TypedMap[K, V]) -> TransactionMap[K, V]:
        check_map(self._client, self._attempt, map, TypedMap)
        return TransactionMap(self._client, self._attempt, map._coding)

    async def _run[T](self, function: Callable[[Transaction], T]) -> T:
        result = function(self)
        if inspect.isgenerator(result) or inspect.isasyncgen(result):
            raise TypeError("the function must not be a generator, or return one: it would run after the transaction")
        return check_result(function, result, "use `AsyncClient` for that")


class AsyncTransaction:
    """Like `Transaction`, for `AsyncClient.transact`. `tx[stock]` is an `AsyncTransactionMap`."""

    def __init__(self, client: BaseClient, attempt: Attempt) -> None:
        self._client, self._attempt = client, attempt
        self._begun: list[Begun] = []

    def __getitem__[K: Key, V](self, map: AsyncTypedMap[K, V]) -> AsyncTransactionMap[K, V]:
        check_map(self._client, self._attempt, map, AsyncTypedMap)
        return AsyncTransactionMap(self._client, self._attempt, map._coding, self._begun)

    async def _run[T](self, function: Callable[[AsyncTransaction], Awaitable[T]]) -> T:
        running = function(self)
        if not inspect.isawaitable(running):
            self._close_forgotten()
            raise TypeError("the function of `AsyncClient.transact` must be async, and await its reads")
        deadline = self._attempt.reads.deadline
        with cancelled_at(deadline.time + GRACE, deadline.error):
            result = await running
        forgotten = self._close_forgotten()
        if inspect.iscoroutine(result):
            result.close()
            forgotten.append("its result")
        if forgotten:
            raise TypeError(f"the function has not awaited {forgotten[0]}, so nothing was written")
        return result

    def _close_forgotten(self) -> list[str]:
        """Returns the calls that have not begun, and the writes that have not ended."""
        forgotten = []
        for name, call in self._begun:
            state = inspect.getcoroutinestate(call)
            if state == inspect.CORO_CREATED:
                call.close()
            elif state == inspect.CORO_CLOSED or name in _READS:
                continue
            forgotten.append(f"a call of `{name}`")
        return forgotten
