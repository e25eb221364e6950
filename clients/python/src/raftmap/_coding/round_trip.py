"""Finds what a value would lose if pydantic wrote it as JSON and read it back.

The invariant: a value is stored only if each of its parts comes back the same, or is changed by a validator of its
model. Two dumps cannot show a loss, because both lose the same. So `difference` compares three objects, part by part:

- `given` is the value that the program writes.
- `read` is what pydantic reads from the JSON of `given`.
- `validated` is what the validators make of `given` without JSON.

For example, a model has the fields `name: str`, with a validator that strips spaces, and `price: float`. pydantic does
not check assignments, so a program can set them to these values:

    field   given              read                 validated            result
    name    " tea "            "tea"                "tea"                allowed: the validator changes it
    price   3                  3.0                  3.0                  allowed: the numbers are equal
    price   9007199254740993   9007199254740992.0   9007199254740992.0   "['price'] would be rounded"

In the last row, `validated` differs from `given`, too. But pydantic's own conversion to a float is no validator of the
program, so it excuses nothing.
"""

import dataclasses
from collections import deque
from collections.abc import Mapping
from datetime import datetime
from decimal import Decimal
from typing import Any

#: Stands for `validated` where that is unknown. Each difference between `given` and `read` then counts as a loss.
UNCONVERTED = sentinel("UNCONVERTED")

_SEQUENCES = (list, tuple, deque)
_SCALARS = frozenset({type(None), bool, int, float, str})


def difference(given: Any, read: Any, validated: Any) -> str:
    """Describes the first loss, such as `['price'] would be rounded`. The result is empty if nothing is lost."""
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
    """Whether `read` is the float nearest to `given`, but another number. Any other float comes from a validator.

    `Decimal("0.1")` does not count as rounded, because its float prints as 0.1.
    """
    return given.is_finite() and float(given) == read and given not in (Decimal(read), Decimal(repr(read)))


def _of_instances(given: Any, fields: dict[str, Any], read: Any, validated: Any) -> str:
    """Compares two models or dataclasses. `fields` are those of `given`."""
    if _class_of(given) is not _class_of(read):
        return _becomes(given, read)
    found = _fields(read) or {}
    # `model_copy(update=...)` accepts a misspelled name, which pydantic then does not write.
    unknown: set[str] = getattr(given, "model_fields_set", set()) - _declared(given).keys()
    if dropped := (unknown | fields.keys()) - found.keys() - _declared(given).keys():
        return f"[{min(dropped)!r}] would be dropped"
    # If pydantic expects a field under an alias, the field gets its default in both `read` and `validated`. No
    # validator has made that change, so only the fields that pydantic has found are taken from `validated`.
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
    """Returns the fields that pydantic should write of a model or a dataclass, and `None` for any other value."""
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
    """Returns the class without its type arguments, because a generic `Page(...)` can come back as a `Page[int]`."""
    return getattr(value, "__pydantic_generic_metadata__", {}).get("origin") or type(value)


def _is_same(one: Any, other: Any) -> bool:
    kind: Any = type(one)
    is_same_class = kind is type(other)
    # A class without `__eq__` compares by identity, so its copy would always differ. Enum members are never copied.
    if is_same_class and kind.__eq__ is object.__eq__ and not hasattr(kind, "__members__"):
        return True
    if isinstance(one, datetime) and isinstance(other, datetime) and one.tzinfo and other.tzinfo:
        # If daylight saving repeats or skips 2:30, Python finds that time unequal to every time of another zone.
        # JSON keeps only the offset, so this compares the instants.
        return not one - other
    try:
        # NaN is the only value that differs from itself.
        return bool(one == other or (one != one and other != other))
    except TypeError, ValueError:
        # The comparison of arrays, for example, has no truth value.
        return is_same_class


def _becomes(given: Any, read: Any) -> str:
    return f" is {type(given).__name__}, and would come back as {'None' if read is None else type(read).__name__}"
