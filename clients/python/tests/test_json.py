"""Which values a typed map accepts, and how it stores them."""

# Programs use it, and it hides `NotRequired` from a `TypedDict`.
from __future__ import annotations

import math
from dataclasses import InitVar, dataclass, field
from decimal import Decimal
from typing import Annotated, Any, Literal, Never, NewType, NotRequired, Optional, ReadOnly, TypedDict

import pytest

from raftmap import Client
from raftmap._coding.json import Json

Name = NewType("Name", str)


@dataclass(frozen=True)
class Tree:
    name: Name
    children: list[Tree] = field(default_factory=list)
    weight: float | None = None


@dataclass(frozen=True)
class Oak(Tree):
    acorns: int = 0


@dataclass
class Counted:
    count: int = field(default=0, init=False)


@dataclass
class Seeded:
    seed: InitVar[int]


class User(TypedDict):
    name: str
    age: NotRequired[int]


class Prices(TypedDict, extra_items=ReadOnly[Decimal]):
    currency: str


class LocalPrices(Prices):
    pass


class Folder(TypedDict, extra_items="Folder | Name"):
    pass


class Point(TypedDict, closed=True):
    x: int


class Empty(TypedDict, extra_items=Never):
    pass


@pytest.mark.parametrize(
    ("kind", "value", "stored"),
    [
        (int, 2**70, "1180591620717411303424"),
        (float, 0.1, "0.1"),
        (float | int, 1, "1"),
        (Optional[bool], None, "null"),  # noqa: UP045
        (Annotated[Literal["on", "off"], "a switch"], "on", '"on"'),
        (dict[str, list[int | None]], {"ä": [1, None]}, '{"ä":[1,null]}'),
        (list, [{"a": 1.5}, "b"], '[{"a":1.5},"b"]'),
        (
            Tree,
            Tree(Name("a"), [Tree(Name("b"), weight=2.0)]),
            '{"name":"a","children":[{"name":"b","children":[],"weight":2.0}],"weight":null}',
        ),
        (User | None, {"name": "ann"}, '{"name":"ann"}'),
        (User, {"name": "ann", "age": 3, "new": [1]}, '{"name":"ann","age":3,"new":[1]}'),
        (Prices, {"currency": "EUR", "tea": Decimal("1.50")}, '{"currency":"EUR","tea":"1.50"}'),
        (LocalPrices, {"currency": "EUR", "tea": Decimal("1.50")}, '{"currency":"EUR","tea":"1.50"}'),
        (Folder, {"a": {"b": "c"}}, '{"a":{"b":"c"}}'),
    ],
)
def test_a_value_comes_back_as_it_was(kind: Any, value: Any, stored: str) -> None:
    codec = Json(kind)
    assert codec.encode(value) == stored.encode()
    assert repr(codec.decode(stored.encode())) == repr(value)


def test_what_other_programs_write_is_read() -> None:
    assert repr(Json(Tree).decode(b'{ "weight": 1, "name": "a" }')) == "Tree(name='a', children=[], weight=1.0)"
    assert Json(Counted).decode(b' {"count":3}\n').count == 3


@pytest.mark.parametrize(
    ("kind", "value", "reason"),
    [
        (int, True, "value must be int, not bool"),
        (int, 1.0, "must be int, not float"),
        (str, None, "must be str, not None"),
        (str, "\ud800", "surrogates"),
        (float, math.nan, "must be finite"),
        (float, 2**53 + 1, "cannot hold exactly"),
        (float, 10**400, "cannot hold exactly"),
        (int | None, "1", r"must be int \| None, not str"),
        (Literal[1], True, "must be one of 1"),
        (list[int], (1, 2), "must be list, not tuple"),
        (Any, {"a": [math.inf]}, r"value\['a'\]\[0\] must be finite"),
        (Any, {1: 2}, "keys in JSON are str"),
        (Any, {"a"}, "not set"),
        (Tree, Oak(Name("a")), "must be Tree, not Oak"),
        (Tree | None, Tree(Name("a"), [Tree(1)]), r"value\['children'\]\[0\]\['name'\] must be str"),
        (User, {"age": 3}, "lacks the field 'name'"),
    ],
)
def test_a_value_that_would_change_is_refused(kind: Any, value: Any, reason: str) -> None:
    with pytest.raises((TypeError, ValueError), match=reason):
        Json(kind).encode(value)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (LocalPrices, {"currency": "EUR", "y": []}),
        (Folder, {"a": {"y": 1}}),
        (Point, {"x": 1, "y": 2}),
        (Empty, {"y": 2}),
    ],
)
def test_further_keys_of_a_typed_dict_must_have_their_type(kind: Any, value: Any) -> None:
    with pytest.raises(TypeError, match=r"\['y'\]"):
        Json(kind).encode(value)


def test_an_update_keeps_the_stored_keys_that_a_closed_typed_dict_lacks(client: Any) -> None:
    client.put("point", '{"x":1,"y":2}')
    assert client.typed("", str, Point).update("point", lambda point: point | {"x": 3}) == {"x": 3}
    assert client.get("point").value == b'{"x":3,"y":2}'


def test_a_value_that_contains_itself_is_refused() -> None:
    endless: list[Any] = []
    endless.append(endless)
    with pytest.raises(ValueError, match="contains itself"):
        Json(Any).encode(endless)


@pytest.mark.parametrize(
    ("kind", "stored", "reason"),
    [
        (int, b"", "not JSON"),
        (int, b"1 2", "not JSON"),
        (int, b"true", "must be int"),
        (str, b'"\xff"', "utf-8"),
        (float, b"NaN", "finite"),
        (Any, b"[1e999]", "finite"),
        (float, b"9007199254740993", "exactly"),
        (Tree, b"{}", "lacks the field 'name'"),
        (User, b'{"name":"ann","age":"3"}', r"\['age'\] must be int"),
    ],
)
def test_a_stored_value_of_another_type_is_refused(kind: Any, stored: bytes, reason: str) -> None:
    with pytest.raises((TypeError, ValueError), match=reason):
        Json(kind).decode(stored)


@pytest.mark.parametrize("kind", [complex, list[object], dict[float, str], Seeded, Tree | User, "int", 0])
def test_an_unsupported_type_is_refused_when_the_map_is_made(kind: Any) -> None:
    with Client("127.0.0.1:1") as client, pytest.raises(TypeError, match="Pass a codec"):
        client.typed("m", str, kind)
