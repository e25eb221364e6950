"""The one type of all programs, and what a write makes of a stored value that has more fields, or fewer.

The type is `{n, tag = "none", part: Part, items: [Part]}`, and `Part` is `{n, size = 7}`.
"""

from __future__ import annotations

from typing import Any

Json = dict[str, Any]


class Refused(Exception):
    """The call fails, and writes nothing."""

    def __init__(self, reason: str, error: str | None = None) -> None:
        super().__init__(reason)
        #: The names of the errors that it may fail with. A client may notice a loss of fields later than the model, and
        #: so report another mistake of the function first.
        self.errors = {error} if error else {"refused", "type error", "beside tx"}


def view(stored: Json) -> Json:
    """What a read returns: the known fields, with their defaults."""
    items = [_view_of_part(item) for item in stored["items"]]
    return {"n": stored["n"], "tag": stored.get("tag", "none"), "part": _view_of_part(stored["part"]), "items": items}


def _view_of_part(stored: Json) -> Json:
    return {"n": stored["n"], "size": stored.get("size", 7)}


def has_unknown_fields(stored: Json) -> bool:
    return written(view(stored), stored) != view(stored)


def written(value: Json, base: Json | None) -> Json:
    """All fields of the value, and the unknown fields of `base`."""
    value = view(value)
    if base is None:
        return value
    old = {item["n"]: item for item in base["items"]}
    new = {item["n"] for item in value["items"]}
    if new - old.keys() and any(item.keys() - {"n", "size"} for n, item in old.items() if n not in new):
        raise Refused("a new item may be a changed one that has unknown fields")
    items = [old.get(item["n"], {}) | item for item in value["items"]]
    return base | value | {"part": base["part"] | value["part"], "items": items}


def change(value: Json, field: str, number: int) -> None:
    """Changes a value in place. Each step has a number of its own, so no two items are equal."""
    if field == "items":
        value["items"].append({"n": number, "size": 1})
    else:
        (value["part"] if field == "part" else value)["n"] += number
