"""Refuses a function that moves a copy of a value, because a copy lacks the fields that its type does not know.

For example, the key a holds `{"count": 1, "color": "red"}`, and the type knows only `count`. A function that deletes a,
and sets the new key b to `Item(count=1)`, would lose the color. If it sets b to the object that it has read from a, the
color moves along.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple

from .._coding.coding import Coding
from .._coding.kept_fields import names_in


class Stored(NamedTuple):
    coding: Coding[Any, Any]
    key: Any
    data: bytes


def check_nothing_is_lost(removed: Sequence[Stored], inserted: Sequence[Stored]) -> None:
    """`removed` were read and deleted, and their objects were set nowhere. `inserted` are new objects at new keys."""
    for old in removed if inserted else ():
        original = old.coding.original(old.data)
        if not (original and original.encoded and (unknown := old.coding.unknown_field(original))):
            continue
        known = names_in(original.encoded)
        for new in inserted:
            if new.coding.values == old.coding.values or (known and known <= names_in(new.data)):
                raise ValueError(
                    f"the function deletes the key {old.key!r} of the map {old.coding.name!r}, whose value{unknown} "
                    f"the type does not know, and sets the key {new.key!r} of the map {new.coding.name!r} without it: "
                    "in `client.transact`, use `move` to keep such fields, or `replace` to set a value without them"
                )
