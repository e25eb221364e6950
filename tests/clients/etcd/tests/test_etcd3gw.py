"""Python's etcd3gw, over the JSON gateway. It has no calls for compaction and passwords, so its users post those."""

from __future__ import annotations

from base64 import b64encode
from functools import partial
from itertools import islice

import pytest
from cluster import HOST, EtcdServers, retry
from etcd3gw.client import Etcd3Client
from etcd3gw.exceptions import Etcd3Exception
from servers import PATIENCE, until


@pytest.fixture
def client(cluster: EtcdServers) -> Etcd3Client:
    return Etcd3Client(HOST, cluster.ports[2], timeout=PATIENCE)


def put(client: Etcd3Client, key: str, value: str) -> int:
    """Returns the revision of the write."""
    client.put(key, value)
    [(_, meta)] = client.get(key, metadata=True)
    return int(meta["mod_revision"])


def test_put_get_and_delete(client: Etcd3Client) -> None:
    first = put(client, "gw/key", "old")
    client.put("gw/key", b"\xfb\xff")
    [(value, meta)] = client.get("gw/key", metadata=True)
    assert value == b"\xfb\xff"
    assert meta == {"key": b"gw/key", "create_revision": str(first), "mod_revision": str(first + 1), "version": "2"}
    assert client.delete("gw/key")
    assert not client.delete("gw/key")
    assert client.get("gw/key") == []
    assert client.get("gw/key", revision=first) == [b"old"]


def test_prefixes_and_sorting(client: Etcd3Client) -> None:
    revisions = [put(client, f"gw/sort/{key}", key) for key in "bca"]
    assert [value for value, _ in client.get_prefix("gw/sort/", "descend")] == [b"c", b"b", b"a"]
    assert [value for value, _ in client.get_prefix("gw/sort/", "ascend", "create")] == [b"b", b"c", b"a"]
    assert client.get("gw/sort/", range_end="gw/sort0", limit=2) == [b"a", b"b"]
    assert client.get("gw/sort/", range_end="gw/sort0", min_mod_revision=revisions[1]) == [b"a", b"c"]
    assert client.delete_prefix("gw/sort/")
    assert client.get_prefix("gw/sort/") == []


def test_transactions(client: Etcd3Client) -> None:
    assert client.create("gw/txn", "1")
    assert not client.create("gw/txn", "2")
    assert client.replace("gw/txn", "1", "2")
    assert not client.replace("gw/txn", "1", "3")
    key = b64encode(b"gw/txn").decode()
    is_new = {"key": key, "target": "VERSION", "result": "LESS", "version": 2}
    result = client.transaction({"compare": [is_new], "failure": [{"request_range": {"key": key}}]})
    assert "succeeded" not in result
    assert result["responses"][0]["response_range"]["kvs"][0]["value"] == b64encode(b"2").decode()


def test_leases(client: Etcd3Client) -> None:
    short, long = client.lease(2), client.lease(600)
    client.put("gw/short", "soon", short)
    client.put("gw/long", "here", long)
    until("the key to expire", lambda: not client.get("gw/short"))
    assert (short.ttl(), short.refresh()) == (-1, -1)
    assert 0 < long.ttl() < 600
    assert (long.refresh(), long.keys()) == (600, [b"gw/long"])
    assert long.revoke()
    assert client.get("gw/long") == []


def test_a_watch_starts_at_an_old_revision(client: Etcd3Client) -> None:
    start = put(client, "gw/watch/a", "1")
    client.delete("gw/watch/a")
    events, cancel = client.watch_prefix("gw/watch/", start_revision=start)
    # The library parses each HTTP chunk as one message, however large it is.
    large = b"x" * 200_000
    client.put("gw/watch/b", large)
    seen = [(event.get("type"), event["kv"]["key"], event["kv"].get("value")) for event in islice(events, 3)]
    cancel()
    assert seen == [(None, b"gw/watch/a", b"1"), ("DELETE", b"gw/watch/a", None), (None, b"gw/watch/b", large)]
    assert client.watch_once("gw/watch/a", PATIENCE, start_revision=start, filters=["NOPUT"])["type"] == "DELETE"


def test_compaction(client: Etcd3Client) -> None:
    old, new = put(client, "gw/compact", "1"), put(client, "gw/compact", "2")
    client.post(client.get_url("/kv/compaction"), json={"revision": new})
    assert client.get("gw/compact", revision=new) == [b"2"]
    for revision, message in [(old, "has been compacted"), (new + 1000, "is a future revision")]:
        with pytest.raises(Etcd3Exception) as refused:
            client.get("gw/compact", revision=revision)
        assert f"etcdserver: mvcc: required revision {message}" in refused.value.detail_text


def test_a_lock_has_one_owner(client: Etcd3Client) -> None:
    other = client.lock("gw", ttl=600)
    with client.lock("gw", ttl=600) as lock:
        assert lock.is_acquired()
        assert lock.refresh() == 600
        assert not other.acquire()
        assert not other.release()
    assert other.acquire()


def test_members_and_status(client: Etcd3Client, cluster: EtcdServers) -> None:
    urls = {member["ID"]: member["clientURLs"] for member in client.members()}
    status = client.status()
    assert len(urls) == 3
    assert urls[status["header"]["member_id"]] == [client.base_url]
    assert urls[status["leader"]] == [f"http://{HOST}:{cluster.ports[cluster.leader()]}"]


def test_user_and_password(guarded: tuple[int, str]) -> None:
    port, password = guarded
    client = Etcd3Client(HOST, port, timeout=PATIENCE)
    session = client.post(client.get_url("/auth/authenticate"), json={"name": "till", "password": password})
    client.session.headers["Authorization"] = session["token"]
    client.put("orders/gw", "tea")
    assert client.get("orders/gw") == [b"tea"]
    with pytest.raises(Etcd3Exception, match="Forbidden"):
        client.put("prices/tea", "0")
    client.session.headers["Authorization"] = "wrong"
    with pytest.raises(Etcd3Exception, match="Unauthorized"):
        client.get("orders/gw")


def test_the_leader_is_killed(cluster: EtcdServers, victim: int) -> None:
    client = Etcd3Client(HOST, cluster.ports_from(victim)[1], timeout=10)
    lock = client.lock("gw/kill", ttl=600)
    assert lock.acquire()
    events, cancel = client.watch("gw/count", start_revision=put(client, "gw/count", "0"))
    for count in range(1, 20):
        if count == 10:
            cluster.kill(victim)
        retry(partial(client.replace, "gw/count", str(count - 1), str(count)), Etcd3Exception)
    seen = [int(event["kv"]["value"]) for event in islice(events, 20)]
    cancel()
    assert seen == list(range(20))
    assert lock.refresh() == 600
    assert lock.release()
