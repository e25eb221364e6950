"""A queue of jobs, whose consumers rarely compete for a job.

Jobs are keys with a common prefix, in order of their numbers. See README.md for how to run it.
"""

import argparse
import random
import threading
import time
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from raftmap import Client, Entry, absent, add, delete, has_revision, put

#: How many jobs a consumer looks at. Consumers that all want the first one would all process it.
WINDOW = 128


class Queue:
    """The jobs under a prefix. Threads and programs can share it."""

    def __init__(self, client: Client, prefix: str) -> None:
        self._client, self._prefix = client, prefix
        self._seen: list[Entry] = []
        self._has_rivals = False

    def push(self, job: str) -> None:
        """Appends a job. To take a number needs no condition, so producers do not hinder each other."""
        counted = self._client.transact([], [add(f"{self._prefix}.last", 1)])
        number = int(counted.results[0].entry.value_text)
        self._client.transact([absent(self._key(number))], [put(self._key(number), job)])

    def process_next[T](self, process: Callable[[str], T]) -> T:
        """Waits for a job, processes it, removes it, and returns the result.

        The job stays in the queue until it is processed, so a consumer that fails loses none. Two consumers can process
        the same job, so `process` must be safe to repeat. Only the one that removes the job returns its result.

        A single consumer gets the jobs in order. With others, it takes any of the first ones.
        """
        while True:
            if not self._seen:
                self._look()
            job = self._seen.pop(random.randrange(len(self._seen)) if self._has_rivals else 0)
            result = process(job.value_text)
            if self._client.transact([has_revision(job.key, job.revision)], [delete(job.key)]).succeeded:
                return result
            # Another consumer has finished it, and probably others of these.
            self._has_rivals, self._seen = True, []

    def _look(self) -> None:
        """Finds the first jobs. The next ones are taken from these, without another scan."""
        while True:
            found = self._client.scan(f"{self._prefix}/", limit=WINDOW)
            self._seen = list(found)
            if self._seen:
                return
            next(self._client.watch(f"{self._prefix}/", after=found.revision))

    def _key(self, number: int) -> str:
        return f"{self._prefix}/{number:012}"


def measure(client: Client, consumers: int, count: int) -> float:
    """How many jobs a second so many consumers take. Each job must be finished once."""
    prefix = f"jobs-{uuid.uuid4().hex[:8]}"
    with ThreadPoolExecutor(16) as producers:
        list(producers.map(Queue(client, prefix).push, map(str, range(count))))
    finished: list[int] = []
    left = threading.Semaphore(count)

    def consume() -> None:
        queue = Queue(client, prefix)
        while left.acquire(blocking=False):
            finished.append(queue.process_next(int))

    threads = [threading.Thread(target=consume) for _ in range(consumers)]
    began = time.monotonic()
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    seconds = time.monotonic() - began
    client.delete(f"{prefix}.last")
    if sorted(finished) != list(range(count)):
        raise SystemExit(
            f"{count} jobs were pushed, and {len(finished)} finished, {len(set(finished))} of them different"
        )
    return count / seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--consumers", type=int, nargs="+", default=[1, 4, 16])
    parser.add_argument("--count", type=int, default=500)
    arguments = parser.parse_args()
    with Client.from_environment(timeout=60) as client:
        for consumers in arguments.consumers:
            print(f"{consumers} consumers: {measure(client, consumers, arguments.count):.0f} jobs a second", flush=True)


if __name__ == "__main__":
    main()
