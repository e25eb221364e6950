"""Forked processes: a session, a connection or a lock of the parent process is of no use to them.

Threads do not survive a fork, but those of gevent do. They continue in both processes, with the objects that they had.
"""

import os
import weakref
from typing import Protocol


class Renewable(Protocol):
    def _renew(self) -> None:
        """Drops what belongs to the parent process."""


_clients: weakref.WeakSet[Renewable] = weakref.WeakSet()


def renew_in_children(client: Renewable) -> None:
    """Has the client renewed in each forked process, before anything else runs there."""
    _clients.add(client)


def _renew_all() -> None:
    for client in list(_clients):
        client._renew()


# Windows has no fork.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_renew_all)
