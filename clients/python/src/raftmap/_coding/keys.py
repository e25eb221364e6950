"""How a typed map stores its keys. The clients of all languages share this form: see `docs/format.md`."""

import re
from collections.abc import Callable
from datetime import date, datetime
from typing import Any, NamedTuple, get_args, get_origin
from uuid import UUID

from .._errors import DecodeError
from .._protocol import calls
from .forms import unaliased

type Key = str | bytes | int | UUID | date | tuple[Any, ...]
#: What limits a range: a key, or the first parts of a tuple.
type Bound[K] = K | tuple[Any, ...] | None

#: An integer key has 20 digits, and a negative one is stored as its complement, so that the order is kept.
_INTEGER = re.compile(rb"-?[0-9]{20}")
_COMPLEMENT = 10**20
_INTEGERS = range(-(2**63), 2**64)

#: A space separates the parts of a tuple. All bytes of a part sort after it, because these are escaped.
_LOW_BYTE = re.compile(rb"[\x00-!]")
_ESCAPED = re.compile(rb"!([01][0-9a-f]|2[01])")


def _encode_integer(key: int) -> bytes:
    if not _INTEGERS.start <= key < _INTEGERS.stop:
        raise ValueError(f"integer keys range from -2**63 to 2**64 - 1: {key}")
    return b"%020d" % key if key >= 0 else b"-%020d" % (_COMPLEMENT + key)


def _decode_integer(stored: bytes) -> int:
    if not _INTEGER.fullmatch(stored):
        raise ValueError
    return int(stored[1:]) - _COMPLEMENT if stored.startswith(b"-") else int(stored)


class _Kind(NamedTuple):
    """A type of keys, or of the parts of tuples."""

    type: type
    encode: Callable[[Any], bytes]
    #: It may accept more than `encode` writes.
    decode: Callable[[bytes], Any]
    form: str

    def has(self, key: object) -> bool:
        return type(key) is self.type or (isinstance(key, self.type) and not isinstance(key, (bool, datetime)))


#: A subclass can print itself in another way.
_KINDS = (
    _Kind(str, str.encode, bytes.decode, "UTF-8"),
    _Kind(bytes, bytes, bytes, "bytes"),
    _Kind(int, _encode_integer, _decode_integer, "an integer of 20 digits"),
    _Kind(UUID, lambda key: UUID.__str__(key).encode(), lambda stored: UUID(stored.decode()), "a UUID in lower case"),
    _Kind(
        date,
        lambda key: date.isoformat(key).encode(),
        lambda stored: date.fromisoformat(stored.decode()),
        "a date as YYYY-MM-DD",
    ),
)


class Keys[K: Key]:
    """The key type of one map."""

    def __init__(self, map: str, keys: Any) -> None:
        self._map, keys = map, _base(keys)
        self._is_tuple = get_origin(keys) is tuple
        parts = [_base(part) for part in get_args(keys)] if self._is_tuple else [keys]
        self._kinds = [kind for part in parts for kind in _KINDS if part is kind.type]
        if len(self._kinds) != len(parts) or (self._is_tuple and len(parts) < 2):
            raise TypeError(
                "the key type must be str, bytes or int, UUID or date, "
                f"or a tuple of two or more of these such as tuple[str, int], not {keys!r}"
            )
        names = ", ".join(kind.type.__name__ for kind in self._kinds)
        self._name = f"tuple[{names}]" if self._is_tuple else names

    def encode(self, key: K) -> bytes:
        if self._is_tuple:
            return self._encode_parts(key, len(self._kinds))
        kind = self._kinds[0]
        if not kind.has(key):
            raise self._wrong_type(type(key).__name__)
        return kind.encode(key)

    def decode(self, stored: bytes) -> K:
        try:
            key: Any = self._decode_parts(stored) if self._is_tuple else self._kinds[0].decode(stored)
            # A key has only one stored form.
            if self.encode(key) == stored:
                return key  # type: ignore[no-any-return]
        except ValueError:
            pass
        form = f"a {self._name}" if self._is_tuple else self._kinds[0].form
        message = f"cannot read the key {stored!r} of the map {self._map!r}: it is not {form}"
        raise DecodeError(message, map=self._map, key=stored)

    def bounds(self, start: Bound[K], end: Bound[K], after: Bound[K], prefix: Bound[K]) -> tuple[bytes, bytes] | None:
        """The first stored key of a range, and the first one behind it or `b""`. `None` if no key can be in it."""
        first, behind = (b"", b"") if prefix is None else self._with_prefix(prefix)
        lowest, highest, last = (None if key is None else self._encode_bound(key) for key in (start, end, after))
        first = max(first, lowest or b"", last + b"\0" if last else b"")
        if highest is not None:
            behind = min(behind or highest, highest)
        return None if highest == b"" or (behind and first >= behind) else (first, behind)

    def _with_prefix(self, prefix: Any) -> tuple[bytes, bytes]:
        if self._is_tuple:
            first = self._encode_bound(prefix)
            return first, first + b"!" if prefix else b""
        if self._kinds[0].type not in (str, bytes):
            raise TypeError(
                f"the keys of the map {self._map!r} are {self._name}, which have no prefix: use `start` and `end`"
            )
        return calls.bounds(self.encode(prefix), b"", b"")

    def _encode_bound(self, key: Any) -> bytes:
        return self._encode_parts(key, 0) if self._is_tuple else self.encode(key)

    def _encode_parts(self, key: object, parts_min: int) -> bytes:
        if not isinstance(key, tuple):
            raise self._wrong_type(type(key).__name__)
        pairs = list(zip(self._kinds, key, strict=False))
        if not parts_min <= len(key) <= len(self._kinds) or not all(kind.has(part) for kind, part in pairs):
            raise self._wrong_type(f"tuple[{', '.join(type(part).__name__ for part in key)}]")
        return b" ".join(_LOW_BYTE.sub(lambda low: b"!%02x" % low[0][0], kind.encode(part)) for kind, part in pairs)

    def _decode_parts(self, stored: bytes) -> tuple[Any, ...]:
        parts = (_ESCAPED.sub(lambda escaped: bytes([int(escaped[1], 16)]), part) for part in stored.split(b" "))
        return tuple(kind.decode(part) for kind, part in zip(self._kinds, parts, strict=True))

    def _wrong_type(self, given: str) -> TypeError:
        return TypeError(f"the keys of the map {self._map!r} are {self._name}, not {given}")


def _base(keys: Any) -> Any:
    """A `NewType` is its base at run time, and freezegun's date is a date."""
    while hasattr(keys := unaliased(keys), "__supertype__"):
        keys = keys.__supertype__
    return _KINDS[-1].type if keys is date else keys
