"""Uses what the Python client offered at this release. RAFTMAP_ENDPOINTS and the like say where the servers are."""

from __future__ import annotations

import asyncio
import threading

from raftmap import (
    AsyncClient,
    Client,
    NotApplied,
    NotFree,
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


def calls(client: Client) -> None:
    client.put("greeting", "hello", ttl=3600)
    entry = client.get("greeting")
    assert entry is not None
    assert (entry.text, entry.key_text) == ("hello", "greeting")
    revision = client.compare_and_swap("greeting", entry.revision, "hi")
    assert revision is not None
    assert client.compare_and_swap("greeting", entry.revision, "no") is None
    client.put_many({"purse/ann": "50", "purse/bob": "0"})
    assert [found.text if found else None for found in client.get_many(["purse/ann", "purse/eve"])] == ["50", None]
    assert client.exchange("purse/bob", "1")[1].text == "0"
    assert client.pop("greeting").text == "hi"
    assert client.delete("greeting") is False
    assert client.get("purse/ann", stale=True, min_revision=revision).text == "50"
    assert len(client.members().members) == 3
    refused = None
    try:
        client.put("", "x")
    except NotApplied as error:
        refused = error
    assert refused is not None
    assert refused.is_final


def transactions(client: Client) -> None:
    ann = client.get("purse/ann")
    moved = client.transact(
        [has_revision("purse/ann", ann.revision), present("purse/bob"), absent("purse/eve")],
        [put("purse/ann", "40"), add("purse/bob", 10), extend("purse/ann", ttl=60)],
    )
    assert moved.succeeded
    seat = client.transact([has_value("purse/bob", "0")], [delete("purse/bob")], [get("purse/bob")])
    assert (seat.succeeded, seat.entries[0].text) == (False, "11")
    threading.Timer(0.2, client.put, ("job", "print")).start()
    assert client.transact([present("job")], [delete("job")], wait=60).succeeded


def scans_and_watches(client: Client) -> None:
    client.put_many({f"list/{number:03}": "x" for number in range(300)})
    assert sum(1 for _ in client.scan("list/")) == 300
    assert client.scan("list/", reverse=True, limit=1)[0].key_text == "list/299"
    assert [entry.value for entry in client.scan(start="list/298", end="list/3", keys_only=True)] == [b"", b""]
    watch = client.watch("watched/")
    seen: list[str] = []
    for changes in watch:
        if changes.reset:
            client.put("watched/a", "1")
            client.delete("watched/a")
        seen += [change.kind for change in changes.changes]
        if len(seen) >= 2:
            break
    watch.close()
    assert seen == ["put", "deleted"]


def locks(client: Client) -> None:
    with client.lock("lock/printer", wait=60, ttl=30) as lock:
        assert lock.transact([put("printer/job", "42")]).succeeded
        assert not lock.is_lost
        assert lock.token > 0
        try:
            client.lock("lock/printer", wait=0).acquire()
        except NotFree:
            pass
        else:
            raise AssertionError("two have the lock")
    with client.lead("leader/billing", "host1:80", wait=60):
        assert client.get("leader/billing").text == "host1:80"


async def with_asyncio() -> None:
    async with AsyncClient.from_environment() as client:
        await asyncio.gather(*(client.put(f"task/{number}", "done") for number in range(100)))
        assert len([entry async for entry in client.scan("task/")]) == 100


with Client.from_environment() as client:
    calls(client)
    transactions(client)
    scans_and_watches(client)
    locks(client)
asyncio.run(with_asyncio())
print("all of it works")
