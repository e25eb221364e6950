"""Finds what a value has lost on its way through pydantic's JSON. Two dumps would not show it: both lose the same."""

import dataclasses
from collections import deque
from collections.abc import Mapping
from datetime import datetime
from decimal import Decimal
from typing import Any

#: Instead of a validated value: the validators explain no difference.
UNCONVERTED = sentinel("UNCONVERTED")

_SEQUENCES = (list, tuple, deque)
_SCALARS = frozenset({type(None), bool, int, float, str})


def difference(given: Any, read: Any, validated: Any) -> str:
    """The path and the kind of the first loss; empty if there is none. A part that the validators change may differ."""
    if type(given) in _SCALARS and type(read) is type(given) and given == read:
        return ""
    if (fields := _fields(given)) is not None:
        return _of_instances(given, fields, read, validated)
    if isinstance(given, Mapping) and isinstance(read, Mapping):
        if len(read) < len(given):
            return f"[{next(name for name in given if name not in read)!r}] would be dropped"
        if given.keys() == read.keys():
            return _of_parts(given, read, validated if isinstance(validated, Mapping) else {})
    elif isinstance(given, _SEQUENCES) and isinstance(read, _SEQUENCES) and len(given) == len(read):
        converted = validated if isinstance(validated, _SEQUENCES) else ()
        return _of_parts(dict(enumerate(given)), dict(enumerate(read)), dict(enumerate(converted)))
    if type(read) is float and isinstance(given, (int, Decimal)) and _is_rounded(Decimal(given), read):
        return " would be rounded"
    if _is_same(given, read) or (validated is not UNCONVERTED and not _is_same(given, validated)):
        return ""
    return " would change" if type(read) is type(given) else _becomes(given, read)


def _is_rounded(given: Decimal, read: float) -> bool:
    """pydantic converts a number to the nearest float. Any other result is that of a validator."""
    return given.is_finite() and float(given) == read and given not in (Decimal(read), Decimal(repr(read)))


def _of_instances(given: Any, fields: dict[str, Any], read: Any, validated: Any) -> str:
    if _class_of(given) is not _class_of(read):
        return _becomes(given, read)
    found = _fields(read) or {}
    # `model_copy` takes any name.
    unknown: set[str] = getattr(given, "model_fields_set", set()) - _declared(given).keys()
    if dropped := (unknown | fields.keys()) - found.keys() - _declared(given).keys():
        return f"[{min(dropped)!r}] would be dropped"
    # A field that pydantic looks for under another name gets its default, with or without JSON.
    taken = getattr(read, "model_fields_set", found)
    converted = {name: value for name, value in (_fields(validated) or {}).items() if name in taken}
    return _of_parts({name: value for name, value in fields.items() if name in found}, found, converted)


def _of_parts(given: Mapping[Any, Any], read: Mapping[Any, Any], validated: Mapping[Any, Any]) -> str:
    for name, value in given.items():
        if lost := difference(value, read[name], validated.get(name, UNCONVERTED)):
            return f"[{name!r}]{lost}"
    return ""


def _declared(value: Any) -> Mapping[str, Any]:
    kind = type(value)
    return getattr(kind, "__pydantic_fields__", None) or getattr(kind, "model_fields", {})


def _fields(value: Any) -> dict[str, Any] | None:
    """Those of a model or a dataclass, without private and excluded ones. `None` for other values."""
    if hasattr(type(value), "model_dump_json"):
        fields = {name: each for name, each in vars(value).items() if name in _declared(value)}
        fields |= value.model_extra or {}
    elif dataclasses.is_dataclass(type(value)):
        fields = {field.name: getattr(value, field.name, None) for field in dataclasses.fields(value)}
    else:
        return None
    for name, field in _declared(value).items():
        if field.exclude or (name in fields and (test := getattr(field, "exclude_if", None)) and test(fields[name])):
            fields.pop(name, None)
    return fields


def _class_of(value: Any) -> Any:
    """`Page(...)` can come back as a `Page[int]`."""
    return getattr(value, "__pydantic_generic_metadata__", {}).get("origin") or type(value)


def _is_same(one: Any, other: Any) -> bool:
    kind: Any = type(one)
    is_same_class = kind is type(other)
    # Some classes with a serializer of their own cannot be compared.
    if is_same_class and kind.__eq__ is object.__eq__ and not hasattr(kind, "__members__"):
        return True
    if isinstance(one, datetime) and isinstance(other, datetime) and one.tzinfo and other.tzinfo:
        # A time of an hour that daylight saving repeats or skips equals no time of another zone.
        return not one - other
    try:
        return bool(one == other or (one != one and other != other))
    except TypeError, ValueError:
        return is_same_class


def _becomes(given: Any, read: Any) -> str:
    return f" is {type(given).__name__}, and would come back as {'None' if read is None else type(read).__name__}"
