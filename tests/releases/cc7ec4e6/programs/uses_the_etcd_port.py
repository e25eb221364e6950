"""Uses what the etcd port offered at this release, with Python's etcd3. The argument is HOST:PORT."""

from __future__ import annotations

import sys

import etcd3
from etcd3.events import DeleteEvent, PutEvent

host, port = sys.argv[1].rsplit(":", 1)
etcd = etcd3.client(host, int(port), timeout=60)

first = etcd.put("released/leader", "db1").header.revision
swapped, _ = etcd.transaction(
    compare=[etcd.transactions.mod("released/leader") == first],
    success=[etcd.transactions.put("released/leader", "db2")],
    failure=[],
)
assert swapped
lease = etcd.lease(600)
etcd.put("released/member", "db2", lease=lease)
assert lease.refresh()[0].TTL == 600
assert [value for value, _ in etcd.get_prefix("released/")] == [b"db2", b"db2"]
lease.revoke()

events, cancel = etcd.watch_prefix("released/", start_revision=first)
seen = [next(events) for _ in range(4)]
cancel()
assert [(type(event), event.mod_revision - first) for event in seen] == [
    (PutEvent, 0),
    (PutEvent, 1),
    (PutEvent, 2),
    (DeleteEvent, 3),
]
with etcd.lock("released", ttl=60) as lock:
    assert lock.is_acquired()
assert len(list(etcd.members)) == 3
print("all of it works")
