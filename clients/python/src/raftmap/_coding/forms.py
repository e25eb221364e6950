"""What the JSON codec is built from: a pair of conversions for each type."""

import operator
from collections.abc import Callable
from typing import Any, NamedTuple, TypeAliasType, get_args, get_origin

type Convert = Callable[[Any], Any]


class Form(NamedTuple):
    """How the values of one type become what `json` writes, and come back. Both functions raise `Mismatch`."""

    write: Convert
    read: Convert
    #: The types of what `write` returns.
    kinds: tuple[type, ...]
    #: Whether JSON lacks the type, so that another member of a union could take its values for its own.
    is_converted: bool = False
    #: All that `write` can return, if that is a list.
    choices: tuple[Any, ...] = ()
    #: Whether it reads only text of one pattern, which no other form has.
    has_pattern: bool = False
    #: Whether it also reads other kinds, so that a union asks it last.
    is_lenient: bool = False
    #: Of a union.
    members: tuple[Form, ...] = ()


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


def expected(what: str, value: object) -> Mismatch:
    name = "None" if value is None else "float" if isinstance(value, float) else type(value).__name__
    return Mismatch(f"must be {what}, not {name}")


def unsupported(kind: object, reason: str) -> TypeError:
    name = kind.__name__ if isinstance(kind, type) and not hasattr(kind, "__origin__") else repr(kind)
    return TypeError(
        f"{name} is not a supported value type: {reason}. "
        "Pass a codec instead of the type: an object with the methods encode(value) and decode(data)"
    )


def union(kind: object, given: list[Form]) -> Form:
    """Raises `TypeError` if a value of one member could come back as one of another."""
    members = [member for form in given for member in form.members or [form]]
    for place, member in enumerate(members):
        if any(_look_alike(member, other) for other in members[:place]):
            raise unsupported(kind, "its members look alike in JSON")
    # In `float | int`, an int stays one, and so does a float in `Decimal | float`.
    members.sort(key=lambda member: (member.is_lenient, member.is_converted))

    def first_match(converters: list[Convert]) -> Convert:
        def convert(value: Any) -> Any:
            closest = expected(str(kind), value)
            for converter in converters:
                try:
                    return converter(value)
                except Mismatch as mismatch:
                    if mismatch.path or mismatch.error is not TypeError:
                        closest = mismatch
            raise closest

        return convert

    write, read = first_match([each.write for each in members]), first_match([each.read for each in members])
    return Form(write, read, tuple({kind for each in members for kind in each.kinds}), members=tuple(members))


def _look_alike(one: Form, other: Form) -> bool:
    shared = set(one.kinds) & set(other.kinds)
    if shared & {list, dict}:
        return True
    if not (shared and (one.is_converted or other.is_converted)):
        return False
    if one.choices or other.choices:
        return any(_reads(b, choice) for a, b in ((one, other), (other, one)) for choice in a.choices)
    return not (one.has_pattern and other.has_pattern)


def _reads(form: Form, stored: Any) -> bool:
    try:
        form.read(stored)
    except Mismatch:
        return False
    return True


def unaliased(kind: Any, outer: tuple[TypeAliasType, ...] = ()) -> Any:
    """The same type without the names from `type` statements. It does not look into classes."""
    origin, arguments = get_origin(kind) or kind, get_args(kind)
    if not isinstance(origin, TypeAliasType):
        plain = tuple(unaliased(argument, outer) for argument in arguments)
        if all(map(operator.is_, plain, arguments, strict=True)):
            return kind
        return origin[plain if len(plain) > 1 else plain[0]]
    if origin.__type_params__:
        raise unsupported(origin, "the alias has type parameters")
    if origin in outer:
        raise unsupported(origin, "the alias contains itself, which only a class can")
    try:
        return unaliased(origin.__value__, (*outer, origin))
    except NameError as error:
        raise unsupported(origin, f"its type is unknown ({error})") from None
