"""Values that pydantic converts. Its models and adapters are recognized by their methods, so it is never imported."""

import json
import sys
from typing import Any, Protocol

from .forms import Form, Mismatch, expected
from .round_trip import UNCONVERTED, difference

#: What pydantic writes instead of a secret.
_MASK = b'"**********"'


class Adapter[V](Protocol):
    """A `pydantic.TypeAdapter`."""

    def validate_json(self, data: bytes, /) -> V: ...


def is_model(kind: object) -> bool:
    return isinstance(kind, type) and hasattr(kind, "model_validate_json") and hasattr(kind, "model_dump_json")


def is_adapter(kind: object) -> bool:
    return not isinstance(kind, type) and hasattr(kind, "validate_json") and hasattr(kind, "dump_json")


def adapter_of_dataclass(kind: object) -> object | None:
    """Returns an adapter if pydantic has made the dataclass. The program has then imported pydantic."""
    is_ours = isinstance(kind, type) and hasattr(kind, "__pydantic_validator__")
    return sys.modules["pydantic"].TypeAdapter(kind) if is_ours else None


class Pydantic:
    """The codec of a model or an adapter."""

    def __init__(self, kind: Any) -> None:
        self._model = kind if is_model(kind) else None
        if self._model:
            self.decode, self._to_json = kind.model_validate_json, kind.model_dump_json
            self._from_python, self._to_python = kind.model_validate, kind.model_dump
        else:
            self.decode, self._to_json = kind.validate_json, kind.dump_json
            self._from_python, self._to_python = kind.validate_python, kind.dump_python

    def encode(self, value: Any) -> bytes:
        """Returns JSON that pydantic reads back as the same value, with aliases if possible. Raises if there is none.

        pydantic does not check assignments, and it writes some values that it reads differently.
        """
        # A subclass would come back without its class and its own fields. `Page(...)` can be a `Page[int]`.
        if self._model and type(value) not in (self._model, self._model.__pydantic_generic_metadata__["origin"]):
            raise expected(self._model.__name__, value).explained()
        failure = lost = None
        forms = dict.fromkeys(self._json(value, by_alias) for by_alias in (True, False))
        for data in forms:
            try:
                read = self.decode(data)
            except ValueError as error:
                failure = failure or error
                continue
            if not (lost := difference(value, read, UNCONVERTED)):
                return data
            may_be_converted = len(forms) == 1 and _MASK not in data
            if may_be_converted and not (lost := difference(value, read, self._validated(value))):
                return self._json(read, True)
        raise failure or ValueError(
            f"pydantic would read another value than it writes: value{lost}; check its secrets, aliases and types"
        )

    def _validated(self, value: Any) -> Any:
        """What the validators make of a value, without the way through JSON."""
        try:
            return self._from_python(self._to_python(value, round_trip=True, warnings=False))
        except TypeError, ValueError:
            # The models in a set become dicts, which a set cannot hold.
            return UNCONVERTED

    def _json(self, value: Any, by_alias: bool) -> bytes:
        data = self._to_json(value, by_alias=by_alias, round_trip=True, warnings=False)
        return data.encode() if isinstance(data, str) else bytes(data)


def form(model: Any) -> Form:
    """Returns the form of a model that is a part of another type, such as `list[Model]`."""
    codec = Pydantic(model)

    def write(value: Any) -> Any:
        try:
            return json.loads(codec.encode(value))
        except TypeError:
            raise expected(model.__name__, value) from None
        except ValueError as error:
            raise Mismatch(f"is invalid: {error}", ValueError) from None

    def read(value: Any) -> Any:
        try:
            return codec.decode(json.dumps(value))
        except ValueError as error:
            raise Mismatch(f"is invalid: {error}", ValueError) from None

    is_root = getattr(model, "__pydantic_root_model__", False)
    return Form(
        write, read, (bool, int, float, str, list, dict) if is_root else (dict,), is_converted=True, is_lenient=True
    )
