"""Checks that a server has the Redis collections, and the revisions and leases of etcd clients, of a release's sample.

    other_maps.py other-maps.json REDIS_PORT ETCD_PORT [--restored]

A restored cluster has no old revisions.
"""

from __future__ import annotations

import base64
import hashlib
import json
import subprocess
import sys
import urllib.request
from pathlib import Path
from typing import Any

LEASE = 7001


def digest(value: object) -> str:
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()


def collections(port: str) -> dict[str, object]:
    def redis(database: int, command: str) -> list[str]:
        arguments = ["redis-cli", "-p", port, "-n", str(database), *command.split()]
        return subprocess.run(arguments, check=True, capture_output=True, text=True, timeout=60).stdout.split()

    return {
        "hash": digest(sorted(redis(1, "HGETALL large-hash"))),
        "sets": digest([sorted(redis(1, f"SMEMBERS {size}-set")) for size in ("large", "small")]),
        "ranks": digest([redis(2, f"ZRANGE {size}-ranks 0 -1 WITHSCORES") for size in ("large", "small")]),
        "rank": redis(2, "ZRANK large-ranks player-77"),
        "dropped": redis(3, "EXISTS dropped"),
    }


def history(port: str, revisions: list[str], changes: int) -> dict[str, object]:
    def etcd(path: str, **request: object) -> Any:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://127.0.0.1:{port}/v3/{path}", json.dumps(request).encode(), timeout=60) as response:
            return json.load(response)

    def at(revision: str) -> Any:
        start, end = (base64.b64encode(key).decode() for key in (b"/", b"0"))
        return etcd("kv/range", key=start, range_end=end, revision=revision)

    return {
        "leased": len(etcd("lease/timetolive", ID=LEASE, keys=True)["keys"]),
        "revisions": {revision: digest(at(revision)["kvs"]) for revision in revisions},
        "changes at least": min(int(at("0")["header"]["revision"]), changes),
    }


def main() -> None:
    file, redis_port, etcd_port, *options = sys.argv[1:]
    expected = json.loads(Path(file).read_text())
    if options == ["--restored"]:
        expected["revisions"] = {"0": expected["revisions"]["0"]}
    found = collections(redis_port) | history(etcd_port, list(expected["revisions"]), expected["changes at least"])
    if different := {name: (value, found[name]) for name, value in expected.items() if found[name] != value}:
        sys.exit(f"expected and found: {json.dumps(different, indent=1)}")


if __name__ == "__main__":
    main()
