"""The Python client of raftmap.

    from raftmap import Client

    with Client("host1:7000,host2:7000,host3:7000", certs="certs", name="app") as client:
        stock = client.typed("stock", str, int)
        stock["apples"] = 3
        stock.update("apples", lambda count: count + 1, default=0)

`AsyncClient` is the same for `asyncio`. The client finds the leader, moves to another server if one fails, and retries
until the timeout. A retried write is applied once. If a write fails, `NotApplied` says that it was not applied, and
`OutcomeUnknown` that it may have been.

PYTEST_DONT_REWRITE: without this word, pytest warns if a package with a plugin was imported before it started.
"""

from ._async_client import AsyncClient, AsyncScan
from ._client import Client, Scan
from ._coding.coding import Codec
from ._core.functions import outside_transaction
from ._errors import ConfigurationError, DecodeError, NotApplied, NotFree, OutcomeUnknown, RaftmapError
from ._lock.lock import AsyncLock, Lock
from ._typed.async_map import AsyncTypedMap
from ._typed.async_transaction_map import AsyncTransactionMap
from ._typed.map import TypedMap
from ._typed.mirror import AsyncTypedMirror, TypedMirror
from ._typed.transaction import AsyncTransaction, Transaction
from ._typed.transaction_map import TransactionMap
from ._typed.watch import AsyncTypedWatch, TypedChange, TypedChanges, TypedPut, TypedRemoval, TypedWatch
from ._types import (
    Change,
    Changes,
    Cleared,
    Committed,
    Condition,
    Entry,
    Member,
    Members,
    Operation,
    OperationResult,
    Role,
    Written,
    absent,
    add,
    delete,
    extend,
    get,
    has_revision,
    has_value,
    present,
    put,
)
from ._watch.mirror import AsyncMirror, Mirror
from ._watch.watch import AsyncWatch, Watch

__all__ = [
    "AsyncClient",
    "AsyncLock",
    "AsyncMirror",
    "AsyncScan",
    "AsyncTransaction",
    "AsyncTransactionMap",
    "AsyncTypedMap",
    "AsyncTypedMirror",
    "AsyncTypedWatch",
    "AsyncWatch",
    "Change",
    "Changes",
    "Cleared",
    "Client",
    "Codec",
    "Committed",
    "Condition",
    "ConfigurationError",
    "DecodeError",
    "Entry",
    "Lock",
    "Member",
    "Members",
    "Mirror",
    "NotApplied",
    "NotFree",
    "Operation",
    "OperationResult",
    "OutcomeUnknown",
    "RaftmapError",
    "Role",
    "Scan",
    "Transaction",
    "TransactionMap",
    "TypedChange",
    "TypedChanges",
    "TypedMap",
    "TypedMirror",
    "TypedPut",
    "TypedRemoval",
    "TypedWatch",
    "Watch",
    "Written",
    "absent",
    "add",
    "delete",
    "extend",
    "get",
    "has_revision",
    "has_value",
    "outside_transaction",
    "present",
    "put",
]
