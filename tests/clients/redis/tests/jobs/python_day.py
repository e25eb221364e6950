"""What the programs of Celery and RQ share. ../bad_day/libraries.py describes the calls."""

from __future__ import annotations

import json
import os
import socket
import sys
import traceback
from collections.abc import Callable

PORTS = [int(port) for port in os.environ["SENTINELS"].split(",")]
LOST_SECONDS = int(os.environ.get("LOST_SECONDS", "0"))


class JobFails(Exception):
    pass


def result_of(text: str) -> str:
    """Large jobs have large results."""
    return text if len(text) > 10_000 else text[:20]


def run(text: str) -> str:
    with socket.socket(socket.AF_UNIX) as ledger:
        ledger.connect(os.environ["LEDGER"])
        ledger.sendall(f"{text}\n".encode())
        if ledger.recv(4) != b"ok":
            raise JobFails
    return result_of(text)


def produce(**calls: Callable[..., object]) -> None:
    for line in sys.stdin:
        name, count = line.split()
        jobs = [sys.stdin.readline().rstrip() for _ in range(int(count))]
        try:
            reply = calls[name](jobs) if jobs else calls[name]()
            print(json.dumps(reply if name == "count" else {}), flush=True)
        except Exception as error:
            traceback.print_exc()
            print(json.dumps(f"{type(error).__name__}: {error}"), flush=True)
