"""The default codec of typed maps: JSON that is checked against a type, in both directions."""

import dataclasses
import json
import sys
from contextlib import suppress
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from types import NoneType, SimpleNamespace, UnionType
from typing import (
    Annotated,
    Any,
    Literal,
    Never,
    NoExtraItems,
    NoReturn,
    NotRequired,
    ReadOnly,
    Required,
    Union,
    get_args,
    get_origin,
    get_type_hints,
)

from . import pydantic, scalars
from .forms import Convert, Form, Mismatch, expected, unaliased, union, unsupported
from .scalars import PLAIN, ExactFloat, finite

_ENCODER = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), check_circular=False)
_DECODER, _EXACT_DECODER = json.JSONDecoder(), json.JSONDecoder(parse_float=ExactFloat)
#: Wrappers of a type, such as that of a field in a `TypedDict`.
_QUALIFIERS = (Annotated, Required, NotRequired, ReadOnly)


class Json:
    def __init__(self, value_type: object) -> None:
        """Raises `TypeError` if JSON cannot hold values of this type."""
        forms = _Forms()
        form = forms.of(value_type)
        self._write, self._read, *_ = form
        self.has_integers = form is PLAIN[int]
        self._decoder = _EXACT_DECODER if forms.has_decimals else _DECODER

    def encode(self, value: Any) -> bytes:
        try:
            written = self._write(value)
            # Starting the encoder takes ten times as long as this, and counters are the busiest keys.
            return b"%d" % written if type(written) is int else _ENCODER.encode(written).encode()
        except Mismatch as mismatch:
            raise mismatch.explained() from None
        except RecursionError:
            raise ValueError("the value contains itself, or is nested too deeply") from None

    def decode(self, data: bytes) -> Any:
        try:
            return self._read(_parse(self._decoder, data.decode()))
        except Mismatch as mismatch:
            raise mismatch.explained() from None
        except json.JSONDecodeError as error:
            raise ValueError(f"the value is not JSON: {error}") from None


def _parse(decoder: json.JSONDecoder, text: str) -> Any:
    """`json.loads` takes three times as long for a small value, because it looks for spaces around it."""
    try:
        value, end = decoder.raw_decode(text)
        if end == len(text):
            return value
    except json.JSONDecodeError:
        pass
    return decoder.decode(text)


class _Forms:
    """Builds the form of one type. A class can contain itself, so each is built once."""

    def __init__(self) -> None:
        self._classes: dict[type, Form] = {}
        self.has_decimals = False

    def of(self, kind: Any) -> Form:
        kind = unaliased(kind)
        origin, arguments = get_origin(kind) or kind, get_args(kind)
        if kind is Any:
            return _ANY
        if kind is None or kind in (NoneType, bool, int, float, str):
            return PLAIN[kind or NoneType]
        if origin in _QUALIFIERS:
            return self.of(arguments[0])
        if hasattr(kind, "__supertype__"):
            return self.of(kind.__supertype__)
        if origin is Literal and all(type(choice) in (NoneType, bool, int, str) for choice in arguments):
            return scalars.literal(arguments)
        if origin is Literal and all(
            isinstance(choice, Enum) and type(choice) is type(arguments[0]) for choice in arguments
        ):
            return scalars.enum(type(arguments[0]), arguments)
        if origin in (Union, UnionType):
            members = [self.of(member) for member in arguments]
            return _ANY if _ANY in members else union(kind, members)
        if origin in (list, set, frozenset) or (
            origin is tuple and (not hasattr(kind, "__args__") or ... in arguments)
        ):
            return _collection(origin, self.of(arguments[0]) if arguments else _ANY)
        if origin is tuple:
            return _tuple(tuple, [self.of(each) for each in arguments])
        if origin is dict and len(arguments) in (0, 2):
            return self._of_dict(kind, *(arguments or (str, Any)))
        if isinstance(kind, type) and kind is origin:
            self.has_decimals |= kind is Decimal
            if pydantic.is_model(kind):
                return pydantic.form(kind)
            if form := scalars.of_class(kind):
                return form
            if dataclasses.is_dataclass(kind) or _is_typed_dict(kind) or _is_named_tuple(kind):
                return self._classes.get(kind) or self._of_class(kind)
        raise unsupported(kind, "JSON cannot hold it")

    def _of_dict(self, kind: Any, keys: Any, values: Any) -> Form:
        key, item = self.of(keys), self.of(values)
        write, read = _dict(item.write), _dict(item.read)
        if key is PLAIN[str]:
            return Form(write, read, (dict,))
        if key.kinds not in ((str,), (int,)):
            raise unsupported(kind, "keys in JSON are text, which can also hold an integer")
        write_keys = _keys(lambda name: str(int(key.write(name))) if key.kinds == (int,) else key.write(name))
        read_keys = _keys(lambda name: key.read(_integer(name) if key.kinds == (int,) else name))
        return Form(lambda value: write(write_keys(value)), lambda value: read_keys(read(value)), (dict,))

    def _of_class(self, kind: Any) -> Form:
        try:
            hints = _hints(kind)
            extra = _extra_items(kind) if _is_typed_dict(kind) else Never
        except (NameError, TypeError) as error:
            raise unsupported(kind, f"the types of its fields are unknown ({error})") from None
        if _is_named_tuple(kind):
            items: list[Form] = []
            self._classes[kind] = _tuple(kind, items)
            items += (self.of(hints.get(name, Any)) for name in kind._fields)
            return self._classes[kind]
        writers: dict[str, Convert] = {}
        readers: dict[str, Convert] = {}
        if _is_typed_dict(kind):
            required = {name for name, hint in hints.items() if _is_required(kind, name, hint)}
            if extra is Never:
                # As for a dataclass, a read skips further keys, and an update keeps them.
                form = Form(_fields(writers, required, _refuse_key), _fields(readers, required, None), (dict,))
            else:
                # Their form is built below, because it can contain this one.
                write = _fields(writers, required, lambda value: further.write(value))
                form = Form(write, _fields(readers, required, lambda value: further.read(value)), (dict,))
        else:
            if any(isinstance(hint, dataclasses.InitVar) for hint in hints.values()):
                raise unsupported(kind, "an InitVar cannot be read from an instance")
            hints = {field.name: hints[field.name] for field in dataclasses.fields(kind)}
            form = _dataclass(kind, writers, readers)
        self._classes[kind] = form
        if extra is not Never:
            further: Form = self.of(extra)
        for name, hint in hints.items():
            writers[name], readers[name], *_ = self.of(hint)
        return form


@lru_cache(maxsize=256)
def _hints(kind: type) -> dict[str, Any]:
    """Slow, and some programs create a typed map for each request."""
    try:
        return get_type_hints(kind, include_extras=True)
    except NameError:
        # A class that is defined in a function, and names itself.
        return get_type_hints(kind, localns={kind.__name__: kind}, include_extras=True)


def _extra_items(kind: Any) -> Any:
    """The type of the further keys of a `TypedDict` (PEP 728): `Never` if it is closed, `Any` if it is open."""
    if getattr(kind, "__closed__", None):
        return Never
    if (given := getattr(kind, "__extra_items__", NoExtraItems)) is NoExtraItems:
        # A subclass inherits the type, but not these attributes.
        inherited = (_extra_items(get_origin(base) or base) for base in getattr(kind, "__orig_bases__", ()))
        return next((extra for extra in inherited if extra is not Any), Any)
    # This resolves names in quotes, and removes `ReadOnly`.
    names = getattr(sys.modules.get(kind.__module__), "__dict__", {})
    extra = get_type_hints(SimpleNamespace(__annotations__={"extra": given}), names, {kind.__name__: kind})["extra"]
    return Never if extra is NoReturn else Any if extra is object else extra


def _refuse_key(value: Any) -> Never:
    raise Mismatch("is not a key of this closed TypedDict")


def _is_typed_dict(kind: type) -> bool:
    return issubclass(kind, dict) and hasattr(kind, "__required_keys__")


def _is_named_tuple(kind: type) -> bool:
    return issubclass(kind, tuple) and hasattr(kind, "_fields")


def _is_required(kind: Any, name: str, hint: Any) -> bool:
    """`__required_keys__` misses qualifiers under `from __future__ import annotations`."""
    while (origin := get_origin(hint)) in _QUALIFIERS:
        if origin in (Required, NotRequired):
            return origin is Required
        hint = get_args(hint)[0]
    return name in kind.__required_keys__


def _at(place: int | str, convert: Convert, value: Any) -> Any:
    try:
        return convert(value)
    except Mismatch as mismatch:
        raise mismatch.within(place) from None


def _collection(kind: type, item: Form) -> Form:
    write, read = _list(item.write, kind), _list(item.read)
    if kind is list:
        return Form(write, read, (list,))

    def build(value: Any) -> Any:
        items = read(value)
        try:
            return kind(items)
        except TypeError as error:
            raise Mismatch(f"cannot be a {kind.__name__}: {error}") from None

    return Form(write if kind is tuple else lambda value: _sorted(write(value)), build, (list,))


def _sorted(items: list[Any]) -> list[Any]:
    """The same set has the same bytes in every process."""
    with suppress(TypeError):
        return sorted(items)
    return sorted(items, key=_ENCODER.encode)


def _tuple(kind: Any, items: list[Form]) -> Form:
    def convert(value: Any, accepted: type, converters: list[Convert]) -> list[Any]:
        if not isinstance(value, accepted):
            raise expected(accepted.__name__, value)
        given: Any = value
        if len(given) != len(converters):
            raise Mismatch(f"must have {len(converters)} items, not {len(given)}", ValueError)
        return [_at(place, converter, given[place]) for place, converter in enumerate(converters)]

    build = getattr(kind, "_make", tuple)
    return Form(
        lambda value: convert(value, kind, [item.write for item in items]),
        lambda value: build(convert(value, list, [item.read for item in items])),
        (list,),
    )


def _keys(key: Convert) -> Convert:
    def convert(value: Any) -> dict[Any, Any]:
        if not isinstance(value, dict):
            raise expected("dict", value)
        try:
            return {key(name): each for name, each in value.items()}
        except Mismatch as mismatch:
            raise Mismatch(f"has a key that {mismatch.reason}", mismatch.error) from None

    return convert


def _integer(name: str) -> int:
    with suppress(ValueError):
        if str(number := int(name)) == name:
            return number
    raise Mismatch(f"is not an integer: {name!r}", ValueError)


def _list(item: Convert, kind: Any = list) -> Convert:
    def convert(value: Any) -> list[Any]:
        if not isinstance(value, kind):
            raise expected(kind.__name__, value)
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


def _fields(known: dict[str, Convert], required: set[str], other: Convert | None) -> Convert:
    """Without `other`, unknown fields are skipped."""

    def convert(value: Any) -> dict[str, Any]:
        if not isinstance(value, dict):
            raise expected("dict", value)
        converted = {}
        for name, each in value.items():
            if not isinstance(name, str):
                raise Mismatch(f"has the key {name!r}, but keys in JSON are str", ValueError)
            try:
                if field := known.get(name, other):
                    converted[name] = field(each)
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

    read_fields = _fields(readers, required, None)

    def write(value: Any) -> dict[str, Any]:
        # A subclass would come back without its class and its own fields.
        if type(value) is not kind:
            raise expected(kind.__name__, value)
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
        return finite(value)
    if isinstance(value, list):
        return _any_list(value)
    if isinstance(value, dict):
        return _any_dict(value)
    raise expected("None, bool, int, float, str, list or dict", value)


_any_list, _any_dict = _list(_any), _dict(_any)
_ANY = Form(_any, _any, (NoneType, bool, int, float, str, list, dict))
