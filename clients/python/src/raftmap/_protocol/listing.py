"""Merges a page of a range with the writes of a transaction, and decides on which part its commit depends. Pure.

For example, the keys a, c and e are stored, and the transaction has set b and deleted c. With a limit of 2, it sees a
and b. Its commit depends on the range up to b having one key, so a new key d causes no conflict.
"""

from collections.abc import Mapping
from typing import NamedTuple

from .._types import Entry


class Span(NamedTuple):
    """The keys of a map from `start` (inclusive) to `end` (exclusive; empty: no upper bound)."""

    map: str
    start: bytes
    end: bytes

    def has(self, key: bytes) -> bool:
        return self.start <= key and (not self.end or key < self.end)

    def includes(self, map: str, key: bytes) -> bool:
        return map == self.map and self.has(key)

    def without(self, map: str, key: bytes) -> list[Span]:
        if not self.includes(map, key):
            return [self]
        parts = self._replace(end=key), self._replace(start=key + b"\0")
        return [part for part in parts if part.start != part.end]


class Query(NamedTuple):
    """What a transaction asks for, or what is left of that."""

    span: Span
    reverse: bool = False
    limit: int | None = None

    def split_at(self, last: bytes) -> tuple[Span, Span]:
        """The part up to and including `last`, and the part that follows."""
        if self.reverse:
            return self.span._replace(start=last), self.span._replace(end=last)
        return self.span._replace(end=last + b"\0"), self.span._replace(start=last + b"\0")


class Page(NamedTuple):
    """The first stored entries of a query."""

    revision: int
    entries: list[Entry]
    has_more: bool


class Listing(NamedTuple):
    #: The keys that the transaction sees, in the order of the query.
    seen: list[bytes]
    #: The part of the range that this depends on, and its stored entries.
    read: Span
    stored: dict[bytes, Entry]
    rest: Query | None


def merge(query: Query, page: Page, written: Mapping[bytes, bool]) -> Listing:
    """`written` says for each key that the transaction has written whether it exists."""
    read, rest = query.split_at(page.entries[-1].key) if page.has_more else (query.span, None)
    stored = {entry.key: entry for entry in page.entries}
    keys = stored.keys() | filter(read.has, written)
    seen = sorted((key for key in keys if written.get(key, True)), reverse=query.reverse)
    if query.limit is not None and len(seen) >= query.limit:
        seen = seen[: query.limit]
        read, rest = query.split_at(seen[-1])[0], None
        stored = {key: entry for key, entry in stored.items() if read.has(key)}
    left = query.limit and query.limit - len(seen)
    return Listing(seen, read, stored, rest and Query(rest, query.reverse, left))
