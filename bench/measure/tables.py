"""The tables of the manual, in Markdown."""

import re
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import median

from .commands import ROOT, Failure
from .results import Results
from .stores import ETCDS


@dataclass(frozen=True)
class Row:
    name: str
    label: str
    #: More is better only for rates.
    unit: str = "/s"


OWN = (
    Row("put-64", "Rust client: puts, 64 clients"),
    Row("put-256", "puts, 256 clients"),
    Row("get-64", "gets, 64 clients"),
    Row("get-256", "gets, 256 clients"),
    Row("tls-put-256", "with TLS: puts, 256 clients"),
    Row("tls-get-256", "gets, 256 clients"),
    Row("single-put-64", "single calls on one key: puts, 64 clients"),
    Row("single-put-256", "puts, 256 clients"),
    Row("single-get-64", "gets, 64 clients"),
    Row("single-get-256", "gets, 256 clients"),
    Row("put-cpu", "CPU time of all servers per put, 256 clients", " µs"),
    Row("lock", "owners of a lock that 64 clients want"),
    Row("watchers", "a put reaches the last of 10,000 watchers", " ms"),
)
LONE = (
    Row("lone-put", "put, median", " µs"),
    Row("least-put", "the machine: a sync and two round trips", " µs"),
    Row("lone-put-multiple", "put, as a multiple of that", ""),
    Row("lone-get", "linearizable get, median", " µs"),
    Row("least-get", "the machine: two round trips", " µs"),
    Row("lone-get-multiple", "get, as a multiple of that", ""),
)
PLAIN = (
    Row("put-64", "puts, 64 clients"),
    Row("put-256", "puts, 256 clients"),
    Row("get-64", "gets, 64 clients"),
    Row("get-256", "gets, 256 clients"),
)
LIBRARIES = (
    Row("python-64", "Python, asyncio: gets, 64 callers; redis-py"),
    Row("python-1", "Python, blocking: gets, one caller; redis-py"),
    Row("javascript-64", "JavaScript: gets, 64 callers; ioredis"),
)
ETCD = (
    Row("put-256-bytes", "puts of 256 B"),
    Row("put-4096-bytes", "puts of 4 KiB"),
    Row("put-16384-bytes", "puts of 16 KiB"),
    Row("get-256-bytes", "gets of 256 B"),
    Row("get-4096-bytes", "gets of 4 KiB"),
    Row("slow-put-1", "with a sync of 4 ms: puts, one client"),
    Row("slow-put-8", "puts, 8 clients"),
    Row("slow-put-256", "puts, 256 clients"),
    Row("creates", "Kubernetes: creates"),
    Row("updates", "updates, each with its event"),
    Row("paced-updates", "the same if 1,000/s are offered"),
    Row("event-p50", "from update to event then, median", " ms"),
    Row("event-p99", "the same, 99th percentile", " ms"),
    Row("watch-memory", "memory during the updates", " MiB"),
    Row("list", "list of all pods, in pages of 500", " s"),
    Row("delete", "delete of all pods in one request", " s"),
    Row("leader-killed", "pause of writes: leader killed", " ms"),
    Row("leader-paused", "leader stops responding", " ms"),
)
REDIS = (
    Row("put-1-of-128", "`SET`"),
    Row("put-16-of-128", "`SET`, 16 at a time"),
    Row("put-1-of-4096", "`SET` of 4 KiB"),
    Row("get-1-of-128", "`GET`"),
    Row("get-16-of-128", "`GET`, 16 at a time"),
    Row("get-1-of-4096", "`GET` of 4 KiB"),
)
QUEUES = (
    Row("own-key", "busy key: script on it and on another key"),
    Row("follower", "the same at a follower; Redis: at its primary"),
    Row("undeclared-key", "script that does not declare it"),
    Row("transaction", "transaction with `HSET` and `ZADD`"),
    Row("zadd", "`ZADD`, 4 clients, 100 at a time"),
    Row("bullmq", "jobs: BullMQ, a worker for 32 at once"),
    Row("bullmq-16", "BullMQ, 16 workers"),
    Row("sidekiq", "Sidekiq, 10 threads"),
    Row("asynq", "asynq, 32 at once"),
)
DISTANCE = (
    Row("distant-own-key", "busy key: script on it and on another key"),
    Row("distant-bullmq", "jobs: BullMQ, a worker for 32 at once"),
    Row("distant-sidekiq", "Sidekiq, 10 threads"),
    Row("distant-asynq", "asynq, 32 at once"),
)
ROUND_TRIPS = (
    Row("lpush-round-trips", "`LPUSH` on one list, 8 clients", ""),
    Row("get-round-trips", "`GET`, 64 clients", ""),
)
SORTED_SET = (
    Row("change", "script with `ZADD` and `ZREMRANGEBYRANK`", " µs"),
    Row("rank", "`ZREVRANK`", " µs"),
)
LARGE = (
    Row("large-fill", "writing all keys, in batches", " s"),
    Row("large-disk", "disk space then", " MiB"),
    Row("large-gets", "gets"),
    Row("large-disk-reads", "read from disk per get", " B"),
    Row("large-puts", "puts"),
    Row("large-p99", "their 99th percentile", " ms"),
    Row("large-memory", "memory then", " MiB"),
    Row("large-restart", "all servers killed: until two have synced a write", " s"),
)
DISK = (
    Row("disk-load", "loading all keys in ascending order", " s"),
    Row("disk-load-cpu", "the server's CPU time for that", " s"),
    Row("disk-load-writes", "bytes written per byte of values", ""),
    Row("disk-gets", "random gets"),
    Row("disk-random-reads", "the disk: random reads of 4 KiB"),
    Row("disk-share", "gets, as a share of that", ""),
    Row("disk-get-reads", "read from disk per get", " KiB"),
    Row("disk-puts", "random puts afterwards"),
    Row("disk-put-writes", "bytes written per byte of their values", ""),
)
LOSSY_TIMES = (
    Row("lossy-small", "put of 128 B, median", " ms"),
    Row("lossy-p50", "put of 1 MB, median", " s"),
    Row("lossy-max", "the longest that succeeded", " s"),
)
LOSSY_COUNTS = (
    Row("lossy-succeeded", "puts that succeeded, in all rounds", ""),
    Row("lossy-failed", "puts that failed, in all rounds", ""),
    Row("lossy-elections", "elections, in all rounds", ""),
)
#: For the README: the row, raftmap's store and the peer.
HEADLINES = (
    (Row("put-256", "own Rust client: puts of 128 B"), "raftmap", "etcd"),
    (Row("get-256", "linearizable gets"), "raftmap", "etcd"),
    (Row("lone-put", "put of a lone caller", " µs"), "raftmap", "etcd"),
    (Row("put-4096-bytes", "etcd client: puts of 4 KiB"), "etcd-port", "etcd"),
    (Row("updates", "Kubernetes updates with 10,000 watches"), "etcd-port", "etcd"),
    (Row("leader-killed", "pause of writes when the leader is killed", " ms"), "etcd-port", "etcd"),
    (Row("leader-paused", "pause of writes when the leader hangs", " ms"), "etcd-port", "etcd"),
    (Row("put-1-of-128", "Redis client: `SET`, synced on two servers"), "redis-port", "redis"),
    (Row("get-1-of-128", "`GET`"), "redis-port", "redis"),
    (Row("bullmq", "BullMQ jobs"), "redis-port", "redis"),
)


def number(value: float, digits: int) -> str:
    """With this many significant digits, since runs differ by more than that."""
    rounded = float(f"{value:.{digits}g}")
    return f"{rounded:,.0f}" if rounded >= 10 ** (digits - 1) else f"{rounded:#.{digits}g}"


def figure(value: float) -> str:
    return number(value, 3 if value >= 100 else 2)


def cell(results: Results, store: str, row: Row) -> str:
    value = results.median(store, row.name)
    return "" if value is None else figure(value) + row.unit


def cell_with_range(results: Results, store: str, row: Row) -> str:
    """Shows how much the rounds differ, in a table that has no factors to show it."""
    ends = [figure(value) for value in sorted(results.values(store, row.name))]
    return cell(results, store, row) + (f" ({ends[0]}\u2013{ends[-1]})" if len(set(ends)) > 1 else "")


def factors(results: Results, ours: str, peer: str, row: Row) -> list[float]:
    return results.ratios(ours, peer, row.name) if row.unit == "/s" else results.ratios(peer, ours, row.name)


def factor_of_medians(results: Results, ours: str, peer: str, row: Row) -> float:
    """The median of the rounds' factors could contradict the two cells beside it."""
    ratio = median(results.values(ours, row.name)) / median(results.values(peer, row.name))
    return ratio if row.unit == "/s" else 1 / ratio


def table(head: list[str], rows: list[list[str]]) -> str:
    """Leaves out the rows that were not measured."""
    rows = [row for row in rows if any(row[1:])]
    lines = [f"| {' | '.join(cells)} |" for cells in (head, *rows)]
    return "\n".join([lines[0], "|---" * len(head) + "|", *lines[1:]]) if rows else ""


def title(results: Results, store: str) -> str:
    titles = {
        "plain": "raftmap, plain build",
        "proxied-redis-port": "raftmap with proxy",
        "waiting-redis": "Redis that waits",
        "etcd": "etcd (version)",
        "redis": results.setup["redis"],
    }
    return titles.get(store, "raftmap")


def factor(results: Results, ours: str, peer: str, row: Row) -> str:
    if not (each := factors(results, ours, peer, row)):
        return ""
    overall = factor_of_medians(results, ours, peer, row)
    return f"{number(overall, 2)} ({number(min(each), 2)}\u2013{number(max(each), 2)})"


def best_version(results: Results, peer: str, row: Row) -> str:
    """The store of a peer that is ahead in this row."""
    measured = [store for store in ETCDS if peer == "etcd" and results.values(store, row.name)]
    best = max if row.unit == "/s" else min
    return best(measured, key=lambda store: median(results.values(store, row.name)), default=peer)


def comparison(results: Results, rows: tuple[Row, ...], *pairs: tuple[str, str]) -> str:
    """Three columns for each pair of raftmap's store and its peer."""
    head, lines = [""], [[row.label] for row in rows]
    for ours, peer in pairs:
        head += [title(results, ours), title(results, peer), "Factor"]
        for row, line in zip(rows, lines, strict=True):
            best = best_version(results, peer, row)
            theirs = cell(results, best, row)
            if theirs and best in ETCDS:
                theirs += f" ({results.setup[best].removeprefix('etcd ').rpartition('.')[0]})"
            line += [cell(results, ours, row), theirs, factor(results, ours, best, row)]
    return table(head, lines)


def plain(results: Results) -> str:
    """etcd's cells are those of `calls`."""
    if not results.values("plain", PLAIN[0].name):
        return ""
    text = f"{comparison(results, PLAIN, ('plain', 'etcd'))}\n\nPlain build: {results.setup['plain']}."
    if not any(results.values(store, PLAIN[0].name) for store in ETCDS):
        return f"{text} etcd was not measured: `--only calls plain --plain` fills its cells."
    return text


def with_delay(results: Results, text: str, name: str) -> str:
    """Adds the measured delay to a table."""
    if results.setup["delays"] == "skipped":
        return "Not measured: a delay is added only between servers on one machine."
    delays = [figures[name] for figures in results.steps.values() if name in figures]
    return (
        text
        and f"{text}\n\nA round trip between servers takes {number(median(delays), 3)} ms, measured on an idle relay."
    )


def round_trips(results: Results) -> str:
    medians = [(row, results.median("redis-port", row.name)) for row in ROUND_TRIPS]
    return table(["", "Median time, in round trips"], [[row.label, f"{trips:.2f}"] for row, trips in medians if trips])


def with_single_round(text: str, subject: str) -> str:
    return text and f"{text}\n\n{subject} ran in one round only."


def sorted_set(results: Results) -> str:
    head, lines = [""], [[row.label] for row in SORTED_SET]
    for store in ("redis-port", "redis"):
        head += [f"{title(results, store)}: at first", "After a million changes", "Ratio"]
        for row, line in zip(SORTED_SET, lines, strict=True):
            both = [replace(row, name=f"{row.name}-{when}") for when in ("first", "later")]
            first, later = (results.median(store, each.name) for each in both)
            line += [
                *(cell(results, store, each) for each in both),
                number(later / first, 2) if first and later else "",
            ]
    return table(head, lines)


def ranges(results: Results, rows: tuple[Row, ...], ours: str, *peers: str) -> str:
    lines = [[row.label, *(cell_with_range(results, store, row) for store in (ours, *peers))] for row in rows]
    return table(["", "raftmap", *(results.setup[peer] for peer in peers)], lines)


def lossy(results: Results) -> str:
    """The counts are sums, because a median would hide the failures of a single round."""

    def total(store: str, row: Row) -> str:
        values = results.values(store, row.name)
        return f"{sum(values):.0f}" if values else ""

    stores = ("raftmap", "etcd")
    times = [[row.label, *(cell_with_range(results, store, row) for store in stores)] for row in LOSSY_TIMES]
    counts = [[row.label, *(total(store, row) for store in stores)] for row in LOSSY_COUNTS]
    return table(["", "raftmap", results.setup["etcd"]], times + counts)


def headlines(results: Results) -> str:
    rows = [
        [row.label, cell(results, ours, row), f"{results.setup[best]}: {cell(results, best, row)}"]
        for row, ours, peer in HEADLINES
        for best in [best_version(results, peer, row)]
        if results.values(ours, row.name)
    ]
    return table(["", "raftmap", "Peer"], rows) + f"\n\nBuild: {results.setup['build']}."


def sections(results: Results) -> dict[str, str]:
    """By the name of their place in a page."""
    setup = f"- **Machine:** {results.setup['machines']}.\n- **Build:** {results.setup['build']}."
    etcds = " and ".join(results.setup[name] for name in ETCDS)
    setup += f"\n- **Peers:** {etcds}, both built from source, and {results.setup['redis']}."
    setup += f"\n- **Faults of the leader:** {results.setup['faults']} of each kind in a round."
    if results.setup["scale"] == "quick":
        setup += "\n- **Quick run:** short, and with fewer keys, watches and jobs than the rows say. Do not compare it."
    waiting = ("proxied-redis-port", "waiting-redis")
    return {
        "setup": setup,
        "own": comparison(results, OWN, ("raftmap", "etcd")),
        "lone": ranges(results, LONE, "raftmap", *ETCDS),
        "plain": plain(results),
        "libraries": comparison(results, LIBRARIES, ("raftmap", "redis")),
        "etcd": comparison(results, ETCD, ("etcd-port", "etcd")),
        "redis": comparison(results, REDIS, ("redis-port", "redis")),
        "queues": comparison(results, QUEUES, waiting, ("redis-port", "redis")),
        "distance": with_delay(results, comparison(results, DISTANCE, waiting), "zones-ms"),
        "round-trips": with_delay(results, round_trips(results), "continents-ms"),
        "sorted-set": with_single_round(sorted_set(results), "Both stores"),
        "large": with_single_round(ranges(results, LARGE, "raftmap", "etcd", "redis"), "etcd"),
        "disk": ranges(results, DISK, "one-server"),
        "lossy": lossy(results),
    }


def filled(page: Path, parts: dict[str, str]) -> str:
    """Replaces what stands between `<!-- bench/all: NAME -->` and `<!-- end -->`."""
    text = page.read_text()
    for name, part in parts.items():
        start = f"<!-- bench/all: {name} -->"
        found = re.search(f"{start}.*?<!-- end -->", text, re.DOTALL)
        if not found:
            raise Failure(f"{page} has no line {start}")
        text = text.replace(found[0], f"{start}\n\n{part}\n\n<!-- end -->")
    return text


def pages(results: Results) -> dict[Path, str]:
    """The new text of each page that shows figures."""
    parts = {ROOT / "docs/performance.md": sections(results), ROOT / "README.md": {"headlines": headlines(results)}}
    return {page: filled(page, parts[page]) for page in parts}
