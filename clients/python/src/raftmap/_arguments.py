"""Refuses arguments of the wrong type, before anything is sent."""

from numbers import Integral
from typing import Any

#: An argument that was not given.
MISSING: Any = sentinel("MISSING")


def check_integer(name: str, value: object, hint: str = "") -> None:
    if type(value) is not int and (isinstance(value, bool) or not isinstance(value, Integral)):
        raise TypeError(f"`{name}` must be an int, not {type(value).__name__}{hint}")


def check_flag(name: str, value: object) -> None:
    if not isinstance(value, bool):
        raise TypeError(f"`{name}` must be True or False, not {type(value).__name__}")


def check_seconds(name: str, value: object, *, is_optional: bool = True) -> None:
    # `wait=False` does what it says.
    if (value is None and is_optional) or (value is False and name == "wait"):
        return
    if isinstance(value, bool) or not hasattr(value, "__float__"):
        raise TypeError(f"`{name}` must be a number of seconds, not {type(value).__name__}")


def bounds_to_delete(**bounds: Any) -> dict[str, Any]:
    """Turns the bounds that were not given into `None`.

    Elsewhere, `None` means no bound. But a variable that holds it by mistake must not select every key for deletion.
    """
    given = {name: bound for name, bound in bounds.items() if bound is not MISSING}
    if given and all(bound is None for bound in given.values()):
        raise TypeError(f"`{next(iter(given))}` is None, so the range has all keys: if you mean that, pass no bound")
    return dict.fromkeys(bounds) | given


def check_map_name(name: object) -> None:
    if not isinstance(name, str):
        raise TypeError(f'the name of a map must be a str, not {type(name).__name__}: the default map has the name ""')


def check_leader_value(value: object) -> None:
    if value is None:
        raise TypeError("`value` must be str or bytes, not None: others read it to find the leader")
