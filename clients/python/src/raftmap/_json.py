"""The default codec of typed maps: JSON that is checked against a type, in both directions."""

from __future__ import annotations

import dataclasses
import json
import math
from collections.abc import Callable
from functools import lru_cache
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, NamedTuple, Union, get_args, get_origin, get_type_hints

Convert = Callable[[Any], Any]

_ENCODER = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), check_circular=False)
_DECODER = json.JSONDecoder()
#: Wrappers of a field's type in a `TypedDict`. By name, because Python 3.10 has them only in `typing_extensions`.
_QUALIFIERS = ("Required", "NotRequired", "ReadOnly")


class Form(NamedTuple):
    """How the values of one type become what `json` writes, and come back. Both functions raise `Mismatch`."""

    write: Convert
    read: Convert
    #: The types that `json` returns for it.
    kinds: tuple[type, ...]


class Mismatch(Exception):
    """A part of a value does not have its type, or JSON would change it."""

    def __init__(self, reason: str, error: type[Exception] = TypeError) -> None:
        super().__init__(reason)
        self.reason, self.error, self.path = reason, error, ""

    def within(self, place: int | str) -> Mismatch:
        self.path = f"[{place!r}]{self.path}"
        return self

    def explained(self) -> Exception:
        return self.error(f"value{self.path} {self.reason}")


class Json:
    def __init__(self, value_type: object) -> None:
        """Raises `TypeError` if JSON cannot hold values of this type."""
        self._write, self._read, _ = _Forms().of(value_type)

    def encode(self, value: Any) -> bytes:
        try:
            return _ENCODER.encode(self._write(value)).encode()
        except Mismatch as mismatch:
            raise mismatch.explained() from None
        except RecursionError:
            raise ValueError("the value contains itself, or is nested too deeply") from None

    def decode(self, data: bytes) -> Any:
        try:
            return self._read(_parse(data.decode()))
        except Mismatch as mismatch:
            raise mismatch.explained() from None
        except json.JSONDecodeError as error:
            raise ValueError(f"the value is not JSON: {error}") from None


def _parse(text: str) -> Any:
    """`json.loads` takes three times as long for a small value, because it looks for spaces around it."""
    try:
        value, end = _DECODER.raw_decode(text)
        if end == len(text):
            return value
    except json.JSONDecodeError:
        pass
    return json.loads(text)


class _Forms:
    """Builds the form of one type. A class can contain itself, so each is built once."""

    def __init__(self) -> None:
        self._classes: dict[type, Form] = {}

    def of(self, kind: Any) -> Form:
        origin, arguments = get_origin(kind) or kind, get_args(kind)
        if kind is Any:
            return _ANY
        if kind is None or kind in (NoneType, bool, int, float, str):
            return _SCALARS[kind or NoneType]
        if origin is Annotated or getattr(origin, "_name", None) in _QUALIFIERS:
            return self.of(arguments[0])
        if hasattr(kind, "__supertype__"):
            return self.of(kind.__supertype__)
        if origin is Literal and all(type(choice) in (NoneType, bool, int, str) for choice in arguments):
            return _literal(arguments)
        if origin in (Union, UnionType):
            return _union(kind, [self.of(member) for member in arguments])
        if origin is list:
            item = self.of(arguments[0]) if arguments else _ANY
            return Form(_list(item.write), _list(item.read), (list,))
        if origin is dict and (not arguments or (len(arguments) == 2 and arguments[0] is str)):
            item = self.of(arguments[1]) if arguments else _ANY
            return Form(_dict(item.write), _dict(item.read), (dict,))
        if isinstance(kind, type) and kind is origin and (dataclasses.is_dataclass(kind) or _is_typed_dict(kind)):
            return self._classes.get(kind) or self._of_class(kind)
        raise _unsupported(kind, "JSON cannot hold it")

    def _of_class(self, kind: Any) -> Form:
        try:
            hints = _hints(kind)
        except (NameError, TypeError) as error:
            raise _unsupported(kind, f"the types of its fields are unknown ({error})") from None
        writers: dict[str, Convert] = {}
        readers: dict[str, Convert] = {}
        if _is_typed_dict(kind):
            required = {name for name, hint in hints.items() if _is_required(kind, name, hint)}
            # A `TypedDict` may have further keys, which an update must not lose.
            form = Form(_fields(writers, required, _any), _fields(readers, required, _any), (dict,))
        else:
            if any(isinstance(hint, dataclasses.InitVar) for hint in hints.values()):
                raise _unsupported(kind, "an InitVar cannot be read from an instance")
            hints = {field.name: hints[field.name] for field in dataclasses.fields(kind)}
            form = _dataclass(kind, writers, readers)
        self._classes[kind] = form
        for name, hint in hints.items():
            writers[name], readers[name], _ = self.of(hint)
        return form


@lru_cache(maxsize=256)
def _hints(kind: type) -> dict[str, Any]:
    """Slow, and some programs create a typed map for each request."""
    try:
        return get_type_hints(kind, include_extras=True)
    except NameError:
        # A class that is defined in a function, and names itself.
        return get_type_hints(kind, localns={kind.__name__: kind}, include_extras=True)


def _is_typed_dict(kind: type) -> bool:
    return issubclass(kind, dict) and hasattr(kind, "__required_keys__")


def _is_required(kind: Any, name: str, hint: Any) -> bool:
    """`__required_keys__` misses qualifiers under `from __future__ import annotations`."""
    while (origin := get_origin(hint)) is Annotated or getattr(origin, "_name", None) in _QUALIFIERS:
        if origin is not Annotated and origin._name != "ReadOnly":
            return bool(origin._name == "Required")
        hint = get_args(hint)[0]
    return name in kind.__required_keys__


def _unsupported(kind: object, reason: str) -> TypeError:
    name = kind.__name__ if type(kind) is type else repr(kind)
    return TypeError(
        f"{name} is not a supported value type: {reason}. "
        "Pass a codec instead of the type: an object with the methods encode(value) and decode(data)"
    )


def _expected(what: str, value: object) -> Mismatch:
    return Mismatch(f"must be {what}, not {'None' if value is None else type(value).__name__}")


def _scalar(kind: type, name: str) -> Form:
    def check(value: Any) -> Any:
        if type(value) is kind or (isinstance(value, kind) and not isinstance(value, bool)):
            return value
        raise _expected(name, value)

    return Form(check, check, (kind,))


def _float(value: Any) -> float:
    """JavaScript writes 1.0 as 1, and type checkers accept an int for a float."""
    if isinstance(value, float):
        if not math.isfinite(value):
            raise Mismatch(f"must be finite, not {value}", ValueError)
        return value
    if isinstance(value, bool) or not isinstance(value, int):
        raise _expected("float", value)
    if value.bit_length() > 1023 or float(value) != value:
        raise Mismatch("is an int that a float cannot hold exactly", ValueError)
    return float(value)


def _literal(choices: tuple[Any, ...]) -> Form:
    def check(value: Any) -> Any:
        if any(type(value) is type(choice) and value == choice for choice in choices):
            return value
        raise Mismatch(f"must be one of {', '.join(map(repr, choices))}")

    return Form(check, check, tuple({type(choice) for choice in choices}))


def _union(kind: object, members: list[Form]) -> Form:
    if _ANY in members:
        return _ANY
    containers = [each for member in members for each in member.kinds if each in (list, dict)]
    if len(set(containers)) < len(containers):
        raise _unsupported(kind, "its members look alike in JSON")
    # In `float | int`, an int stays one.
    members.sort(key=lambda member: member is _SCALARS[float])

    def first_match(converters: list[Convert]) -> Convert:
        def convert(value: Any) -> Any:
            closest = _expected(str(kind), value)
            for converter in converters:
                try:
                    return converter(value)
                except Mismatch as mismatch:
                    if mismatch.path or mismatch.error is not TypeError:
                        closest = mismatch
            raise closest

        return convert

    writers, readers, kinds = zip(*members, strict=True)
    return Form(first_match(list(writers)), first_match(list(readers)), sum(kinds, ()))


def _at(place: int | str, convert: Convert, value: Any) -> Any:
    try:
        return convert(value)
    except Mismatch as mismatch:
        raise mismatch.within(place) from None


def _list(item: Convert) -> Convert:
    def convert(value: Any) -> list[Any]:
        if not isinstance(value, list):
            raise _expected("list", value)
        converted: list[Any] = []
        try:
            for each in value:
                converted.append(item(each))
        except Mismatch as mismatch:
            raise mismatch.within(len(converted)) from None
        return converted

    return convert


def _dict(item: Convert) -> Convert:
    return _fields({}, set(), item)


def _fields(known: dict[str, Convert], required: set[str], other: Convert) -> Convert:
    def convert(value: Any) -> dict[str, Any]:
        if not isinstance(value, dict):
            raise _expected("dict", value)
        converted = {}
        for name, each in value.items():
            if not isinstance(name, str):
                raise Mismatch(f"has the key {name!r}, but keys in JSON are str", ValueError)
            try:
                converted[name] = known.get(name, other)(each)
            except Mismatch as mismatch:
                raise mismatch.within(name) from None
        if not converted.keys() >= required:
            raise Mismatch(f"lacks the field {min(required - converted.keys())!r}", ValueError)
        return converted

    return convert


def _dataclass(kind: Any, writers: dict[str, Convert], readers: dict[str, Convert]) -> Form:
    fields, missing = dataclasses.fields(kind), dataclasses.MISSING
    required = {each.name for each in fields if each.init and each.default is each.default_factory is missing}
    set_later = [each.name for each in fields if not each.init]

    def unknown(_: Any) -> Any:
        # The next update would drop it.
        raise Mismatch(f"is not a field of {kind.__name__}")

    read_fields = _fields(readers, required, unknown)

    def write(value: Any) -> dict[str, Any]:
        # A subclass would come back without its class and its own fields.
        if type(value) is not kind:
            raise _expected(kind.__name__, value)
        return {name: _at(name, writer, getattr(value, name)) for name, writer in writers.items()}

    def read(value: Any) -> Any:
        arguments = read_fields(value)
        if not set_later:
            return kind(**arguments)
        later = {name: arguments.pop(name) for name in set_later if name in arguments}
        instance = kind(**arguments)
        for name, each in later.items():
            object.__setattr__(instance, name, each)
        return instance

    return Form(write, read, (dict,))


def _any(value: Any) -> Any:
    if value is None or isinstance(value, (str, int)):
        return value
    if isinstance(value, float):
        return _float(value)
    if isinstance(value, list):
        return _any_list(value)
    if isinstance(value, dict):
        return _any_dict(value)
    raise _expected("None, bool, int, float, str, list or dict", value)


_any_list, _any_dict = _list(_any), _dict(_any)
_ANY = Form(_any, _any, (NoneType, bool, int, float, str, list, dict))
_SCALARS: dict[type, Form] = {
    NoneType: _scalar(NoneType, "None"),
    bool: _scalar(bool, "bool"),
    int: _scalar(int, "int"),
    float: Form(_float, _float, (int, float)),
    str: _scalar(str, "str"),
}
