"""Puts and gets of single keys, with raftmap's API or etcd's."""

import json
import re
import tempfile

from .commands import Failure, Word, run
from .scale import Figures, Scale
from .stores import Store

SIZES = (256, 1024, 4096, 16384, 65536)
RATES = (1000, 2000, 4000, 8000, 16000, 32000, 64000, 128000, 256000, 512000)

ENTRY_KEY, ENTRY_VALUE = b"\x10bench/0123456789", b"\x80\x01" + b"0" * 128
ENTRY = b"\x0a" + ENTRY_KEY + b"\x12" + ENTRY_VALUE
#: The method and its request in protobuf.
CALLS = {
    ("raftmap", "put"): ("raftmap.v1.Map/Put", b"\x12\x95\x01" + ENTRY),
    ("raftmap", "get"): ("raftmap.v1.Map/Get", b"\x12" + ENTRY_KEY),
    ("etcd", "put"): ("etcdserverpb.KV/Put", ENTRY),
    ("etcd", "get"): ("etcdserverpb.KV/Range", b"\x0a" + ENTRY_KEY),
}


def clients(store: Store, count: int) -> list[Word]:
    """raftmap's client has one stream. etcd is faster with four connections than with one."""
    return ["--clients", count, "--connections", 4 if store.api == "etcd" else 1]


def responses(report: str) -> tuple[int, int]:
    """Their number and their bytes, from a report of h2load."""
    if found := re.search(r"(\d+) succeeded.*\((\d+)\) data", report, re.DOTALL):
        return int(found[1]), int(found[2])
    raise Failure(f"h2load failed: {report}")


def single_calls(store: Store, call: str, count: int, scale: Scale) -> float:
    """The rate of one gRPC call for each request, as generated clients make them, all on one key."""
    method, message = CALLS[store.api, call]
    url = f"http://{store.address(store.leader())}/{method}"
    with tempfile.NamedTemporaryFile() as request:
        request.write(len(message).to_bytes(5, "big") + message)
        request.flush()
        h2load = (
            "h2load",
            "--data",
            request.name,
            "--header",
            "content-type: application/grpc",
            "--header",
            "te: trailers",
        )
        _, response_bytes = responses(run(*h2load, "--requests", 1, url))
        report = run(*h2load, "--duration", scale.seconds, "--clients", 4, "--max-concurrent-streams", count // 4, url)
    succeeded, all_bytes = responses(report)
    # A failed gRPC call also has the HTTP status 200, but no message.
    if not 0 < succeeded * response_bytes <= all_bytes:
        raise Failure(f"calls of {method} failed: {report}")
    return succeeded / scale.seconds


def stream(store: Store, scale: Scale) -> Figures:
    """The first rows of `calls`. The first load also warms the cluster up."""
    figures = {"put-256": store.bench(*clients(store, 256), *scale.first())["puts"]["per_second"]}
    for call, count in (("put", 64), ("get", 64), ("get", 256)):
        report = store.bench("--mix", call, *clients(store, count), *scale.next())
        figures[f"{call}-{count}"] = report[f"{call}s"]["per_second"]
    return figures


def lone_caller(store: Store, scale: Scale) -> Figures:
    """The machine is measured directly afterwards, on the leader's disk, because its speed varies."""
    figures: Figures = {}
    for call in ("get", "put"):
        report = store.bench("--mix", call, *clients(store, 1), *scale.next())
        figures[f"lone-{call}"] = report[f"{call}s"]["p50_us"]
    machine = json.loads(
        store.hosts[store.leader()].run(f"TMPDIR=data bin/{store.raftmap.name} bench --machine --json")
    )
    for call, least_us in (("put", machine["sync_and_two_round_trips_us"]), ("get", 2 * machine["round_trip_us"])):
        figures |= {f"least-{call}": least_us, f"lone-{call}-multiple": figures[f"lone-{call}"] / least_us}
    return figures


def calls(store: Store, scale: Scale) -> Figures:
    figures = stream(store, scale) | lone_caller(store, scale)
    for call in ("put", "get"):
        for count in (64, 256):
            figures[f"single-{call}-{count}"] = single_calls(store, call, count, scale)
    before = store.cpu_seconds()
    puts = store.bench(*clients(store, 256), "--warm-up-seconds", 0, "--seconds", scale.seconds)["puts"]["count"]
    figures["put-cpu"] = (store.cpu_seconds() - before) * 1e6 / puts
    figures["lock"] = store.bench("--lock", *scale.next())["per_second"]
    report = store.bench("--watchers", 10_000 // scale.divisor, "--connections", 40, *scale.next())
    figures["watchers"] = report["last_from_sending_p50_us"] / 1000
    return figures


def with_tls(store: Store, scale: Scale) -> Figures:
    puts = store.bench(*clients(store, 256), *scale.first())["puts"]
    gets = store.bench("--mix", "get", *clients(store, 256), *scale.next())["gets"]
    return {"tls-put-256": puts["per_second"], "tls-get-256": gets["per_second"]}


def with_slow_syncs(store: Store, scale: Scale) -> Figures:
    store.bench(*clients(store, 256), *scale.first())
    figures = {
        f"slow-put-{count}": store.bench(*clients(store, count), *scale.next())["puts"]["per_second"]
        for count in (1, 8, 256)
    }
    if figures["slow-put-1"] * store.conditions.sync_ms > 1000:
        raise Failure(f"one client made {figures['slow-put-1']:.0f} puts a second, so the syncs were not delayed")
    return figures


def size(value_bytes: int, store: Store, scale: Scale) -> Figures:
    options = [*clients(store, 256), "--value-bytes", value_bytes, "--keys", 10_000 // scale.divisor]
    figures = {f"put-{value_bytes}-bytes": store.bench(*options, *scale.first())["puts"]["per_second"]}
    if value_bytes in (256, 4096):
        report = store.bench(*options, "--mix", "get", *scale.next())
        figures[f"get-{value_bytes}-bytes"] = report["gets"]["per_second"]
    return figures


def latency(store: Store, scale: Scale) -> Figures:
    """Doubles the rate of puts until the store falls behind."""
    figures: Figures = {}
    store.bench(*clients(store, 256), "--warm-up-seconds", scale.warm_up, "--seconds", 1)
    # The disk is busy for a while after that burst, which would count against the lowest rate.
    store.bench(*clients(store, 256), "--rate", RATES[0], *scale.first())
    for rate in RATES:
        puts = store.bench(*clients(store, 256), "--rate", rate, *scale.next())["puts"]
        if puts["per_second"] < 0.95 * rate:
            break
        figures |= {f"p50-at-{rate}": puts["p50_us"] / 1000, f"p99-at-{rate}": puts["p99_us"] / 1000}
    return figures
