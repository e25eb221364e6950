"""A map that is ten times as large as its server's memory."""

import json
import time
from dataclasses import dataclass, replace

from .commands import Failure, Word
from .hosts import Host, Server
from .large import sampled
from .scale import Figures, Scale
from .stores import Store

MEMORY_MIB, KEYS, VALUE_BYTES = 512, 20_000_000, 256
MERGE_SECONDS_MAX = 300


@dataclass(frozen=True)
class Usage:
    cpu_seconds: float
    read_bytes: int
    written_bytes: int

    @staticmethod
    def of(server: Server) -> Usage:
        return Usage(server.cpu_seconds(), *server.disk_bytes())


def random_reads(host: Host, scale: Scale) -> float:
    """The disk's own rate, for blocks of 4 KiB with 64 in flight."""
    report = host.run(
        f"fio --name=reads --directory=data --size={1024 // scale.divisor}M --unlink=1 --rw=randread --bs=4k "
        f"--direct=1 --ioengine=libaio --iodepth=64 --time_based --runtime={scale.seconds} --output-format=json"
    )
    return float(json.loads(report)["jobs"][0]["read"]["iops"])


def written_after_merges(server: Server) -> int:
    """Waits until the server writes less than 1 MiB in a second, so that a load pays for the merges that it causes."""
    _, before = server.disk_bytes()
    for _ in range(MERGE_SECONDS_MAX):
        time.sleep(1)
        _, written = server.disk_bytes()
        if written - before < 1 << 20:
            return written
        before = written
    raise Failure(f"the server still writes {MERGE_SECONDS_MAX} s after its load")


def load_and_get(store: Store, scale: Scale, keys: int, options: list[Word]) -> Figures:
    """One command writes all keys and then reads them, so its times tell which samples belong to which phase."""
    server = store.servers[0]
    report, samples = sampled(lambda: store.bench(*options, "--mix", "get", *scale.first()), lambda: Usage.of(server))
    (began, first), (ended, last) = samples[0], samples[-1]
    loaded_at = ended - scale.seconds - scale.warm_up
    loaded = min(samples, key=lambda sample: abs(sample[0] - loaded_at))[1]
    since, before = [sample for sample in samples if sample[0] <= ended - scale.seconds][-1]
    rate = report["gets"]["per_second"]
    return {
        "disk-load": loaded_at - began,
        "disk-load-cpu": loaded.cpu_seconds - first.cpu_seconds,
        "disk-load-writes": (written_after_merges(server) - first.written_bytes) / (keys * VALUE_BYTES),
        "disk-gets": rate,
        "disk-get-reads": (last.read_bytes - before.read_bytes) / (ended - since) / rate / 1024,
    }


def random_puts(store: Store, scale: Scale, count: int, options: list[Word]) -> Figures:
    """The merges depend on the amount written, so this runs to a number of puts, and not for a time."""
    server, puts, seconds = store.servers[0], 0, 0
    _, before = server.disk_bytes()
    while puts < count:
        puts += store.bench(*options, "--warm-up-seconds", 0, "--seconds", scale.seconds)["puts"]["count"]
        seconds += scale.seconds
    written = written_after_merges(server) - before
    return {"disk-puts": puts / seconds, "disk-put-writes": written / (puts * VALUE_BYTES)}


def on_disk(store: Store, scale: Scale) -> Figures:
    keys = KEYS // scale.divisor
    # A stall should lower a figure, and not end the run.
    options: list[Word] = ["--clients", 256, "--keys", keys, "--value-bytes", VALUE_BYTES, "--timeout-ms", 60_000]
    # The gets wait for the last merges, and until the server has read its indexes and filters.
    figures = load_and_get(store, replace(scale, warm_up=5 * scale.warm_up, seconds=2 * scale.seconds), keys, options)
    figures["disk-random-reads"] = random_reads(store.hosts[0], scale)
    figures["disk-share"] = figures["disk-gets"] / figures["disk-random-reads"]
    return figures | random_puts(store, scale, keys // 10, options)
