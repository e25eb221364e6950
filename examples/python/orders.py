"""Takes orders 1 to N in a raftmap cluster while its servers may fail, and then checks that each of them is there once.

Each order is one transaction. It puts the order, and increments the counter of the worker that took it, if the counter
is where that worker left it. An order that was taken twice, or in part, would show in the counters.
"""

import argparse
import secrets
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from raftmap import Client, NotApplied, OutcomeUnknown, absent, get, has_value, put

RETRY_SECONDS_MAX = 60.0  # seconds that one order may take


class Orders:
    """The orders of one run, under a prefix of their own."""

    def __init__(self, client: Client, pause: float) -> None:
        self._client, self._pause = client, pause
        self.prefix = f"orders/{secrets.token_hex(4)}/"
        self._lock = threading.Lock()
        self.acknowledged: dict[str, str] = {}
        self._last, self.gap = time.monotonic(), 0.0

    def take(self, worker: int, numbers: range) -> None:
        """Takes orders, one after the other."""
        counter = f"{self.prefix}taken-by/{worker}"
        for taken, number in enumerate(numbers):
            key, value = f"{self.prefix}order/{number:08}", f"order {number} by worker {worker}"
            self._take_one(counter, taken, key, value)
            with self._lock:
                self.acknowledged[key] = value
                now = time.monotonic()
                self._last, self.gap = now, max(self.gap, now - self._last)
            time.sleep(self._pause)

    def _take_one(self, counter: str, taken: int, key: str, value: str) -> None:
        condition = has_value(counter, str(taken)) if taken else absent(counter)
        then = [put(key, value), put(counter, str(taken + 1))]
        unknown = False
        deadline = time.monotonic() + RETRY_SECONDS_MAX
        while True:
            try:
                done = self._client.transact([condition], then, [get(counter)])
            except (NotApplied, OutcomeUnknown) as error:
                # The condition makes it safe to send the order again as a new write, even if the first one arrives
                # late: only one of the two finds the counter where this worker left it.
                unknown |= error.maybe_applied
                if error.is_final or time.monotonic() >= deadline:
                    raise
                print(f"an order takes long: {error}", file=sys.stderr, flush=True)
                continue
            if done.succeeded:
                return
            counted = done.entries[0].value_text if done.entries[0] else "nothing"
            if not (unknown and counted == str(taken + 1)):
                raise RuntimeError(
                    f"{counter} is {counted}, but {taken} orders are acknowledged: one was lost, or taken twice"
                )
            return

    def verify(self) -> bool:
        """Whether every acknowledged order is there, once."""
        entries = {
            entry.key_text: entry.value_text for entry in self._client.scan(self.prefix, timeout=RETRY_SECONDS_MAX)
        }
        counters = f"{self.prefix}taken-by/"
        counted = sum(int(value) for key, value in entries.items() if key.startswith(counters))
        found = sum(entries.get(key) == value for key, value in self.acknowledged.items())
        acked = len(self.acknowledged)
        print(f"counted {counted}, longest gap {self.gap * 1000:.0f} ms")
        print(f"acked {acked}, found {found}, lost {acked - found}")
        return found == acked == counted


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=2000, help="how many orders to take")
    parser.add_argument("--workers", type=int, default=8, help="how many are taken at once")
    parser.add_argument("--pause-ms", type=float, default=0.0, help="pause of a worker after each order")
    options = parser.parse_args()
    with Client.from_environment() as client, ThreadPoolExecutor(options.workers) as pool:
        orders = Orders(client, options.pause_ms / 1000)
        print(f"taking {options.count} orders under {orders.prefix}", flush=True)
        shares = [range(first, options.count + 1, options.workers) for first in range(1, options.workers + 1)]
        workers = [pool.submit(orders.take, number, share) for number, share in enumerate(shares)]
        shown = 0
        while not all(worker.done() for worker in workers):
            time.sleep(0.1)
            if (acked := len(orders.acknowledged)) - shown >= options.count / 20:
                shown = acked
                print(f"acked {acked} of {options.count}", flush=True)
        for worker in workers:
            worker.result()
        return 0 if orders.verify() else 1


if __name__ == "__main__":
    sys.exit(main())
