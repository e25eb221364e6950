"""Python's etcd3, over gRPC."""

from __future__ import annotations

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import islice

import etcd3
import grpc
import pytest
from cluster import HOST, EtcdServers, retry
from etcd3 import Etcd3Client
from etcd3.events import DeleteEvent, PutEvent
from etcd3.exceptions import Etcd3Exception, PreconditionFailedError, RevisionCompactedError
from servers import PATIENCE, until

# The library's watch thread opens a new stream when the client is closed, and dies of that.
pytestmark = pytest.mark.filterwarnings("ignore:Exception in thread etcd3_watch")


@pytest.fixture
def client(cluster: EtcdServers) -> Iterator[Etcd3Client]:
    with etcd3.client(HOST, cluster.ports[1], timeout=PATIENCE) as client:
        yield client


def test_put_get_and_delete(client: Etcd3Client) -> None:
    created = client.put("py/key", "old").header.revision
    replaced = client.put("py/key", b"\x00\xff", prev_kv=True)
    assert replaced.prev_kv.value == b"old"
    value, meta = client.get("py/key")
    assert value == b"\x00\xff"
    assert (meta.create_revision, meta.mod_revision, meta.version) == (created, replaced.header.revision, 2)
    assert client.delete("py/key")
    assert not client.delete("py/key")
    assert client.get("py/key") == (None, None)


def test_prefixes_and_sorting(client: Etcd3Client) -> None:
    for key, value in [("/b", "3"), ("/c", "1"), ("/a", "2"), ("/b", "3"), ("0", "outside")]:
        client.put(f"py/sort{key}", value)

    def order(**options: str) -> bytes:
        return bytes(meta.key[-1] for _, meta in client.get_prefix("py/sort/", **options))

    assert order() == b"abc"
    assert order(sort_order="descend") == b"cba"
    assert order(sort_order="ascend", sort_target="create") == b"bca"
    assert order(sort_order="descend", sort_target="mod") == b"bac"
    assert order(sort_order="ascend", sort_target="value") == b"cab"
    assert [value for value, _ in client.get_range("py/sort/a", "py/sort/c")] == [b"2", b"3"]
    assert [value for value, _ in client.get_prefix("py/sort/", keys_only=True)] == [b""] * 3
    assert client.delete_prefix("py/sort/").deleted == 3
    assert client.get("py/sort0")[0] == b"outside"


def test_transactions(client: Etcd3Client) -> None:
    assert client.put_if_not_exists("py/txn/a", "1")
    assert not client.put_if_not_exists("py/txn/a", "2")
    assert client.replace("py/txn/a", "1", "2")
    assert not client.replace("py/txn/a", "1", "3")
    step = client.transactions
    nested = step.txn([step.version("py/txn/a") > 2], [step.put("py/txn/b", "no")], [step.put("py/txn/b", "yes")])
    succeeded, (_, [(value, _)]) = client.transaction(
        [step.value("py/txn/a") == "2"], [nested, step.get("py/txn/b")], []
    )
    assert (succeeded, value) == (True, b"yes")
    succeeded, [[(value, _)]] = client.transaction([step.mod("py/txn/a") < 2], [], [step.get("py/txn/a")])
    assert (succeeded, value) == (False, b"2")


def test_a_lease_is_renewed_and_revoked(client: Etcd3Client) -> None:
    lease = client.lease(600, lease_id=77)
    with pytest.raises(PreconditionFailedError):
        client.lease(600, lease_id=77)
    client.put("py/leased", "here", lease=lease)
    assert (lease.granted_ttl, list(lease.keys)) == (600, [b"py/leased"])
    until("the lease to age", lambda: lease.remaining_ttl <= 598)
    renewed = time.monotonic()
    assert [response.TTL for response in lease.refresh()] == [600]
    assert lease.remaining_ttl >= 599 - (time.monotonic() - renewed)
    lease.revoke()
    assert client.get("py/leased") == (None, None)
    assert lease.remaining_ttl == -1


def test_a_lease_expires(client: Etcd3Client) -> None:
    events, cancel = client.watch("py/expires")
    lease = client.lease(2)
    client.put("py/expires", "soon", lease=lease)
    assert [type(event) for event in islice(events, 2)] == [PutEvent, DeleteEvent]
    cancel()
    assert [response.TTL for response in lease.refresh()] == [0]


def test_a_watch_starts_at_an_old_revision(client: Etcd3Client) -> None:
    client.put("py/watch/a", "1")
    start = client.put("py/watch/a", "2").header.revision
    client.delete("py/watch/a")
    events, cancel = client.watch_prefix("py/watch/", start_revision=start, prev_kv=True)
    client.put("py/watch/b", "3")
    seen = [(type(event), event.value, event.prev_value, event.mod_revision) for event in islice(events, 3)]
    cancel()
    assert seen == [
        (PutEvent, b"2", b"1", start),
        (DeleteEvent, b"", b"2", start + 1),
        (PutEvent, b"3", b"", start + 2),
    ]


def test_compaction(client: Etcd3Client) -> None:
    old, new = (client.put("py/compact", value).header.revision for value in "12")
    client.compact(new, physical=True)
    events, _ = client.watch("py/compact", start_revision=old)
    with pytest.raises(RevisionCompactedError) as compacted:
        next(events)
    assert compacted.value.compacted_revision == new
    assert client.watch_once("py/compact", start_revision=new).value == b"2"
    with pytest.raises(grpc.RpcError, match="required revision has been compacted"):
        client.compact(old)


def test_a_lock_passes_to_the_next_client(client: Etcd3Client) -> None:
    first, second = client.lock("py"), client.lock("py")
    assert first.acquire()
    assert not second.acquire(timeout=0)
    with ThreadPoolExecutor() as pool:
        # The library misses a release just before it starts to watch, so each attempt is short.
        waiting = pool.submit(until, "the lock", lambda: second.acquire(timeout=1))
        assert first.is_acquired()
        assert first.release()
        waiting.result()
    assert second.is_acquired()
    assert not first.release()


def test_members_and_status(client: Etcd3Client, cluster: EtcdServers) -> None:
    urls = sorted(url for member in client.members for url in member.client_urls)
    assert urls == sorted(f"http://{HOST}:{port}" for port in cluster.ports.values())
    status = client.status()
    assert list(status.leader.client_urls) == [f"http://{HOST}:{cluster.ports[cluster.leader()]}"]
    assert status.version.startswith("3.")
    assert min(status.db_size, status.raft_index, status.raft_term) > 0
    assert list(client.list_alarms()) == []
    client.defragment()


def test_user_and_password(guarded: tuple[int, str]) -> None:
    port, password = guarded
    with etcd3.client(HOST, port, user="till", password=password, timeout=PATIENCE) as client:
        # gRPC sends call credentials only with TLS. The library also sends the token as plain metadata.
        client.call_credentials = None
        client.put("orders/py", "tea")
        assert client.get("orders/py")[0] == b"tea"
        assert list(client.get_prefix("prices/")) == []
        for call in (partial(client.put, "prices/tea", "0"), partial(client.get, "wages/")):
            with pytest.raises(grpc.RpcError, match="etcdserver: permission denied"):
                call()
    with pytest.raises(grpc.RpcError, match="authentication failed, invalid user ID or password"):
        etcd3.client(HOST, port, user="till", password="wrong")
    with etcd3.client(HOST, port) as anonymous, pytest.raises(grpc.RpcError, match="user name is empty"):
        anonymous.get("orders/py")


def test_the_leader_is_killed(cluster: EtcdServers, victim: int) -> None:
    leader, follower, last = cluster.ports_from(victim)
    # The library takes one address, but gRPC accepts a list and uses the first that works.
    addresses = f"ipv4:{HOST}:{leader},{HOST}:{follower},{HOST}"
    # It would also send the list as the authority of each request, which raftmap rejects as malformed.
    options = [("grpc.default_authority", HOST)]
    with (
        etcd3.client(addresses, last, timeout=10, grpc_options=options) as client,
        etcd3.client(HOST, follower) as observer,
    ):
        lease = client.lease(600)
        events, cancel = observer.watch("py/count")
        step = client.transactions
        for count in range(20):
            if count == 10:
                cluster.kill(victim)
            unchanged, put = step.version("py/count") == count, step.put("py/count", str(count), lease)
            retry(partial(client.transaction, [unchanged], [put], []), Etcd3Exception)
        assert [int(event.value) for event in islice(events, 20)] == list(range(20))
        cancel()
        assert [response.TTL for response in lease.refresh()] == [600]
        assert list(lease.keys) == [b"py/count"]
