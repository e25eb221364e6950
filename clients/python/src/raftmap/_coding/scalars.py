"""The forms of values without parts. Those that JSON lacks are written as pydantic, serde and JavaScript write them."""

import datetime as dt
import math
import re
from base64 import b64decode, b64encode
from collections.abc import Callable
from decimal import Decimal
from enum import Enum, Flag
from types import NoneType
from typing import Any
from uuid import UUID

from .forms import Convert, Form, Mismatch, expected, unsupported

_DATE = r"(\d{4})-(\d\d)-(\d\d)"
_TIME = r"(\d\d):(\d\d)(?::(\d\d)(?:[.,](\d+))?)?(?:(Z)|([+-])(\d\d)(?::?(\d\d)(?::(\d\d(?:\.\d+)?))?)?)?"
_DURATION = (
    r"([+-])?P(?=.*\d)(?:(\d+)Y)?(?:(\d+)M)?(?:(\d+)W)?(?:(\d+)D)?(?:T(?:(\d+)H)?(?:(\d+)M)?(?:(\d+)(?:\.(\d+))?S)?)?"
)
_DECIMAL = r"([+-]?(?:\d+\.?\d*|\.\d+)(?:E[+-]?\d+)?)"
_UUID = r"([0-9A-F]{8}(?:-[0-9A-F]{4}){3}-[0-9A-F]{12})"
_FROM_URL_SAFE = str.maketrans("-_", "+/")


class ExactFloat(float):
    """A number of JSON that keeps its digits, for a `Decimal`."""

    def __init__(self, text: str) -> None:
        self.text = text


def _plain(kind: type, name: str) -> Form:
    def check(value: Any) -> Any:
        if type(value) is kind or (isinstance(value, kind) and not isinstance(value, bool)):
            return value
        raise expected(name, value)

    return Form(check, check, (kind,))


def finite(value: Any) -> float:
    """JavaScript writes 1.0 as 1, and type checkers accept an int for a float."""
    if isinstance(value, float):
        if not math.isfinite(value):
            raise Mismatch(f"must be finite, not {value}", ValueError)
        return float(value)
    if isinstance(value, bool) or not isinstance(value, int):
        raise expected("float", value)
    if value.bit_length() > 1023 or float(value) != value:
        raise Mismatch("is an int that a float cannot hold exactly", ValueError)
    return float(value)


def literal(choices: tuple[Any, ...]) -> Form:
    def check(value: Any) -> Any:
        if any(type(value) is type(choice) and value == choice for choice in choices):
            return value
        raise Mismatch(f"must be one of {', '.join(map(repr, choices))}")

    return Form(check, check, tuple({type(choice) for choice in choices}), choices=choices)


def enum(kind: type[Enum], only: tuple[Enum, ...] = ()) -> Form:
    """`only` has the members that a `Literal` names."""
    values = tuple(member.value for member in only or kind.__members__.values())
    kinds = tuple({type(value) for value in values})
    if not set(kinds) <= PLAIN.keys():
        raise unsupported(kind, "the values of its members must be None, bool, int, float or str")

    def write(value: Any) -> Any:
        if not isinstance(value, kind) or (only and value not in only):
            raise expected(" or ".join(map(str, only)) or kind.__name__, value)
        return value.value

    def read(value: Any) -> Any:
        if not isinstance(value, kinds) and not (float in kinds and type(value) is int):
            raise expected(f"a value of {kind.__name__}", value)
        try:
            member = kind(value)
        except ValueError:
            member = None
        if member is None or (only and member not in only) or isinstance(value, bool) != isinstance(member.value, bool):
            raise Mismatch(f"must be one of {', '.join(map(repr, values))}", ValueError)
        return member

    # Flags can be combined.
    return Form(write, read, kinds, is_converted=True, choices=() if issubclass(kind, Flag) else values)


def _text(name: str, accepts: Callable[[Any], bool], show: Convert, pattern: str, build: Callable[..., Any]) -> Form:
    """`build` gets the groups of the pattern."""
    match = re.compile(pattern, re.ASCII | re.IGNORECASE).fullmatch

    def write(value: Any) -> Any:
        if not accepts(value):
            raise expected(name, value)
        return show(value)

    def read(value: Any) -> Any:
        if not isinstance(value, str):
            raise expected(f"a {name} as text", value)
        if not (found := match(value)):
            raise Mismatch(f"is not a {name}: {value[:50]!r}", ValueError)
        try:
            return build(*found.groups())
        except (ArithmeticError, ValueError) as error:
            raise Mismatch(f"is not a {name}: {error}", ValueError) from None

    return Form(write, read, (str,), is_converted=True, has_pattern=True)


def _iso(value: dt.datetime | dt.time) -> str:
    text = value.isoformat()
    return f"{text[:-6]}Z" if text.endswith("+00:00") else text


def _microseconds(fraction: str | None) -> int:
    return int((fraction or "")[:6].ljust(6, "0"))


def _time(hour: str, minute: str, second: str | None, fraction: str | None, utc: str, sign: str, *offset: str) -> Any:
    """The arguments of `time`."""
    zone = dt.UTC if utc else None
    if sign:
        hours, minutes, seconds = (float(part or 0) for part in offset)
        ahead = dt.timedelta(hours=hours, minutes=minutes, seconds=seconds)
        zone = dt.timezone(ahead if sign == "+" else -ahead)
    return int(hour), int(minute), int(second or 0), _microseconds(fraction), zone


def _show_duration(value: dt.timedelta) -> str:
    size = abs(value)
    seconds = f"{size.seconds % 60}.{size.microseconds:06d}".rstrip("0").rstrip(".")
    parts = ((size.seconds // 3600, "H"), (size.seconds // 60 % 60, "M"), (seconds, "S"))
    clock = "".join(f"{count}{unit}" for count, unit in parts if count not in (0, "0"))
    text = (f"{size.days}D" if size.days else "") + (f"T{clock}" if clock else "")
    return f"{'-' if value.days < 0 else ''}P{text or 'T0S'}"


def _duration(sign: str | None, *parts: str | None) -> dt.timedelta:
    years, months, weeks, days, hours, minutes, seconds = (int(part or 0) for part in parts[:-1])
    # pydantic writes 365 days as a year.
    size = dt.timedelta(365 * years + 30 * months + days, seconds, _microseconds(parts[-1]), 0, minutes, hours, weeks)
    return -size if sign == "-" else size


def _show_decimal(value: Decimal) -> str:
    if not value.is_finite():
        raise Mismatch(f"must be finite, not {value}", ValueError)
    return str(value)


def _decimal() -> Form:
    text = _text("Decimal", lambda value: isinstance(value, Decimal), _show_decimal, _DECIMAL, Decimal)

    def read(value: Any) -> Any:
        return Decimal(value) if type(value) is int else text.read(value.text if type(value) is ExactFloat else value)

    return text._replace(read=read, is_lenient=True)


def _write_bytes(value: Any) -> str:
    if not isinstance(value, (bytes, bytearray)):
        raise expected("bytes", value)
    return b64encode(value).decode()


def _read_bytes(value: Any) -> bytes:
    try:
        if isinstance(value, str):
            return b64decode(value.translate(_FROM_URL_SAFE) + "=" * (-len(value) % 4), validate=True)
        # serde writes `Vec<u8>` so.
        if isinstance(value, list) and all(type(each) is int for each in value):
            return bytes(value)
    except ValueError as error:
        raise Mismatch(f"is neither base64 nor a list of bytes: {error}", ValueError) from None
    raise expected("bytes as base64 text", value)


def of_class(kind: Any) -> Form | None:
    """By `issubclass`, because freezegun replaces `datetime` and `date` with classes of its own."""
    if issubclass(kind, Enum):
        return enum(kind)
    if issubclass(kind, dt.datetime):
        return _text(
            "datetime",
            lambda value: isinstance(value, kind),
            _iso,
            f"{_DATE}[T ]{_TIME}",
            lambda year, month, day, *time: kind(int(year), int(month), int(day), *_time(*time)),
        )
    if issubclass(kind, dt.date):
        return _text(
            "date",
            lambda value: isinstance(value, kind) and not isinstance(value, dt.datetime),
            lambda value: value.isoformat(),
            _DATE,
            lambda *parts: kind(*map(int, parts)),
        )
    return _CONVERTED.get(kind)


PLAIN: dict[type, Form] = {
    NoneType: _plain(NoneType, "None"),
    bool: _plain(bool, "bool"),
    int: _plain(int, "int"),
    float: Form(finite, finite, (int, float), is_lenient=True),
    str: _plain(str, "str"),
}
_CONVERTED: dict[type, Form] = {
    dt.time: _text("time", lambda value: isinstance(value, dt.time), _iso, _TIME, lambda *all: dt.time(*_time(*all))),
    dt.timedelta: _text(
        "timedelta", lambda value: isinstance(value, dt.timedelta), _show_duration, _DURATION, _duration
    ),
    UUID: _text("UUID", lambda value: isinstance(value, UUID), str, _UUID, UUID),
    Decimal: _decimal(),
    bytes: Form(_write_bytes, _read_bytes, (str,), is_converted=True, is_lenient=True),
}
