"""How a typed map stores its keys and values. The clients of all languages share this form."""

from typing import Any, NamedTuple, Protocol, get_origin

from .._arguments import check_map_name
from .._errors import DecodeError
from .._types import Entry
from . import kept_fields
from .forms import unaliased
from .json import Json
from .keys import Key, Keys
from .pydantic import Pydantic, adapter_of_dataclass, is_adapter, is_model

#: Values of these types cannot be changed in place.
IMMUTABLE = frozenset({type(None), bool, int, float, str, bytes})


class Codec[V](Protocol):
    """Converts the values of a typed map to bytes and back. Both methods raise if they cannot."""

    def encode(self, value: V, /) -> bytes:
        """Returns the bytes to store for a value."""
        ...

    def decode(self, data: bytes, /) -> V:
        """Returns the value of stored bytes."""
        ...


class Original(NamedTuple):
    """A value that was read in order to be changed."""

    stored: bytes
    #: As its type writes it, which lacks unknown fields. `None` if it cannot: the value can still be replaced.
    encoded: bytes | None

    @property
    def has_fields(self) -> bool:
        """Whether unknown fields follow the object to another key. Equal numbers or texts can be one object."""
        return self.stored.lstrip()[:1] in (b"{", b"[") and self.encoded not in (b"[]", b"null")


class Coding[K: Key, V]:
    """The types of one map."""

    def __init__(self, name: str, keys: Any, values: Any) -> None:
        check_map_name(name)
        self.keys: Keys[K] = Keys(name, keys)
        self.key, self.read_key = self.keys.encode, self.keys.decode
        self.name, self.values = name, unaliased(values)
        self._codec: Codec[V] = _codec_of(self.values)
        #: Whether the values are any integers, stored as the digits that the servers can add to.
        self.has_integers = isinstance(self._codec, Json) and self._codec.has_integers

    def value(self, key: K, value: V) -> bytes:
        try:
            data = self._codec.encode(value)
        except (TypeError, ValueError) as error:
            kind = TypeError if isinstance(error, TypeError) else ValueError
            raise kind(f"cannot write the key {key!r} of the map {self.name!r}: {error}") from error
        if not isinstance(data, bytes):
            raise TypeError(f"the codec of the map {self.name!r} must return bytes, not {type(data).__name__}")
        return data

    def open(self, key: bytes, stored: bytes) -> tuple[V, Original]:
        """Reads a value that may be changed."""
        value = self.read_value(key, stored)
        return value, Original(stored, self.encoded(value))

    def original(self, stored: bytes) -> Original | None:
        """`None` for a value of another type, which can always be overwritten."""
        try:
            return self.open(b"", stored)[1]
        except DecodeError:
            return None

    def encoded(self, value: V) -> bytes | None:
        """`None` if the value cannot be written."""
        try:
            return self._codec.encode(value)
        except TypeError, ValueError:
            return None

    def fingerprint(self, value: V) -> bytes | str:
        """Differs after a change in place, even if the value cannot be written."""
        encoded = self.encoded(value)
        return repr(value) if encoded is None else encoded

    def replacement(self, key: K, value: V, original: Original | None) -> bytes:
        """The bytes of a value, with the fields of its original that the type does not know."""
        return self.merged(key, self.value(key, value), original)

    def merged(self, key: K, encoded: bytes, original: Original | None) -> bytes:
        """Like `replacement`, for a value that is encoded already."""
        if original is None or original.stored == original.encoded:
            return encoded
        try:
            return kept_fields.keep(original.stored, original.encoded, encoded, self._recode)
        except kept_fields.WouldDrop as error:
            raise ValueError(f"cannot write the key {key!r} of the map {self.name!r}: {error}") from None

    def unknown_field(self, original: Original) -> str:
        """The path of a stored field that the type does not know; empty if there is none."""
        if original.encoded is None or original.stored == original.encoded:
            return ""
        return kept_fields.unknown_field(original.stored, original.encoded, self._recode)

    def _recode(self, data: bytes) -> bytes | None:
        try:
            return self._codec.encode(self._codec.decode(data))
        except Exception:
            return None

    def read(self, entry: Entry) -> V:
        return self.read_value(entry.key, entry.value)

    def read_value(self, stored: bytes, value: bytes) -> V:
        try:
            return self._codec.decode(value)
        except Exception as error:
            what = f"the key {self.describe(stored)} of the map {self.name!r}"
            raise DecodeError(f"cannot read {what}: {error}", map=self.name, key=stored, value=value) from error

    def read_item(self, entry: Entry) -> tuple[K, V]:
        return self.read_key(entry.key), self.read(entry)

    def copy(self, encoded: bytes) -> V:
        """A new value from a result of `value`."""
        return self._codec.decode(encoded)

    def describe(self, stored: bytes) -> str:
        """A stored key, for a message."""
        try:
            return repr(self.read_key(stored))
        except DecodeError:
            return repr(stored)


def _codec_of(values: Any) -> Codec[Any]:
    if is_model(values) or is_adapter(values):
        return Pydantic(values)
    if hasattr(values, "encode") and hasattr(values, "decode") and not isinstance(get_origin(values) or values, type):
        codec: Codec[Any] = values
        return codec
    try:
        return Json(values)
    except TypeError:
        # Only now, because earlier releases stored pydantic's dataclasses like all others, without their aliases.
        if adapter := adapter_of_dataclass(values):
            return Pydantic(adapter)
        raise
