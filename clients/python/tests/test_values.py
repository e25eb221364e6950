"""Everyday values, and the fields that a type does not know."""

import datetime as dt
import enum
import json
import subprocess
import sys
from dataclasses import dataclass, field
from decimal import Decimal
from pathlib import Path
from typing import Any, Literal, NamedTuple, Tuple  # noqa: UP035
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import pydantic
import pytest

from raftmap import DecodeError
from raftmap._coding.coding import Coding
from raftmap._coding.kept_fields import Merge, WouldDrop, parse

SHARED = Path(__file__).parents[3] / "tests/typed"
EVERYDAY, KEPT = (json.loads((SHARED / f"{name}.json").read_bytes()) for name in ("everyday", "kept-fields"))
NOON = dt.datetime(2026, 3, 1, 12, tzinfo=dt.UTC)


class State(enum.Enum):
    PAID = "paid"
    SENT = "sent"


class Rights(enum.IntFlag):
    READ = 1
    WRITE = 2


class Point(NamedTuple):
    x: int
    at: dt.date


@dataclass(frozen=True)
class Line:
    item: str


@dataclass
class Order:
    count: int
    at: dt.datetime | None = None
    lines: list[Line] = field(default_factory=list)
    tags: frozenset[Line | int] = frozenset()


@dataclass
class Tagged:
    count: int
    id: UUID = field(default_factory=uuid4)


class User(pydantic.BaseModel):
    visits: int = pydantic.Field(0, ge=0, validation_alias=pydantic.AliasChoices("hits", "visits"))
    name: str = pydantic.Field("", alias="userName")


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


class Renamed(pydantic.BaseModel):
    count: int = pydantic.Field(0, serialization_alias="n")


class Meeting(pydantic.BaseModel):
    begins: dt.datetime = NOON
    hours: float | None = None
    host: User | None = None


class Guest(User):
    company: str = ""


@pydantic.dataclasses.dataclass
class Link:
    target: pydantic.AnyUrl


KINDS = {
    "datetime": dt.datetime,
    "naive_datetime": dt.datetime,
    "date": dt.date,
    "time": dt.time,
    "duration": dt.timedelta,
    "uuid": UUID,
    "decimal": Decimal,
    "enum": State,
    "bytes": bytes,
    "tuple": tuple[int, str],
    "set": set[int],
}


def coding(kind: Any) -> Coding[str, Any]:
    return Coding("m", str, kind)


@pytest.mark.parametrize("case", EVERYDAY["values"] + EVERYDAY["other_forms"], ids=lambda case: case["stored"])
def test_everyday_values_are_stored_as_in_all_languages(case: dict[str, str]) -> None:
    kind, written = KINDS[case["kind"]], case.get("same_as", case["stored"])
    value = coding(kind).read_value(b"a", case["stored"].encode())
    assert coding(kind).value("a", value) == written.encode()
    if kind is not bytes:
        assert value == pydantic.TypeAdapter(kind).validate_json(written)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        *[(dt.timedelta, dt.timedelta(seconds=seconds)) for seconds in (0, 10, -0.000001, 400 * 86_400, -3600)],
        (dt.time, dt.time(1, 2, 3, 4, dt.timezone(dt.timedelta(hours=-3, minutes=-30)))),
        (Decimal, Decimal("1E+30")),
        (bytes, b""),
        (Rights | None, Rights.READ | Rights.WRITE),
        (Literal[State.PAID], State.PAID),
        (tuple[int, ...], ()),
        (tuple[()], ()),
        (list[Point], [Point(1, NOON.date())]),
        (frozenset[tuple[int, str | None]], frozenset({(1, None), (1, "a")})),
        (dict[UUID, dict[int, State]], {uuid4(): {-1: State.SENT}}),
        (dict[Rights, float], {Rights.READ: 0.5}),
        (list[dt.date | dt.datetime | UUID | State | int | None], [NOON, NOON.date(), uuid4(), State.PAID, 1, None]),
        (list[Decimal | float | int], [Decimal("1.10"), 1.5, 1]),
        (list[bytes | list[int]], [b"a", [97]]),
        (User, User(userName="ann", visits=1)),
        (Link, Link(pydantic.AnyUrl("http://localhost/"))),
        (Tuple, (1, "a")),  # noqa: UP006
        (Renamed, Renamed(count=5)),
        (dict[str, User | None], {"a": User(userName="ann"), "b": None}),
        (pydantic.TypeAdapter(list[User]), [User(userName="ann")]),
    ],
)
def test_a_value_comes_back_as_it_was(kind: Any, value: Any) -> None:
    read = coding(kind).read_value(b"a", coding(kind).value("a", value))
    assert (read, type(read)) == (value, type(value))
    if isinstance(value, list):
        assert list(map(type, read)) == list(map(type, value))


@pytest.mark.parametrize(
    "kind",
    [
        *(dt.datetime | str, bytes | UUID, State | str, State | Literal["paid"], Rights | int, Rights | float),
        *(set[int] | list[int], tuple[int] | list[int], User | Line, User | Login),
    ],
)
def test_an_ambiguous_union_is_refused(kind: Any) -> None:
    with pytest.raises(TypeError, match="look alike"):
        coding(kind)


@pytest.mark.parametrize(
    ("kind", "value", "reason"),
    [
        (dt.date, NOON, "must be date, not datetime"),
        (dt.datetime, NOON.date(), "must be datetime, not date"),
        (Decimal, 1.5, "must be Decimal, not float"),
        (Decimal, Decimal("NaN"), "finite"),
        (State, "paid", "must be State, not str"),
        (tuple[int, int], (1,), "must have 2 items"),
        (set[int], [1], "must be set, not list"),
        (User, {"visits": 1}, "must be User, not dict"),
        (User, User.model_construct(visits=-1), "greater than or equal to 0"),
        (Login, Login(password=pydantic.SecretStr("secret")), "check its secrets"),
        (Meeting, Meeting(hours=float("inf")), "would come back as None"),
        (Meeting, Meeting(host=Guest()), "would come back as User"),
    ],
)
def test_a_value_that_would_change_is_refused(kind: Any, value: Any, reason: str) -> None:
    with pytest.raises((TypeError, ValueError), match=reason):
        coding(kind).value("a", value)


@pytest.mark.parametrize(
    ("kind", "stored"),
    [(dt.datetime, '"2026-13-01T00:00:00Z"'), (bytes, '"a b"'), (bytes, "[256]"), (Rights, "true"), (User, "[]")],
)
def test_a_stored_value_of_another_type_is_refused(kind: Any, stored: str) -> None:
    with pytest.raises(DecodeError):
        coding(kind).read_value(b"a", stored.encode())


def test_a_model_can_have_a_time_of_the_hour_that_daylight_saving_repeats() -> None:
    twice = dt.datetime(2026, 10, 25, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"))
    assert b"2026-10-25T02:30:00+02:00" in coding(Meeting).value("a", Meeting(begins=twice))


def test_pydantic_stays_optional() -> None:
    program = "import sys, raftmap; raftmap.Client('a:1').typed('m', str, set[bytes]); exit('pydantic' in sys.modules)"
    subprocess.run([sys.executable, "-c", program], check=True)


@pytest.mark.parametrize("case", KEPT["cases"], ids=lambda case: case["name"])
def test_the_merge_is_that_of_all_languages(case: dict[str, Any]) -> None:
    given = {name: parse(json.dumps(value).encode()) for name, value in case.items()}
    if "written" in case:
        assert Merge().of(given["stored"], given["before"], given["after"]) == given["written"]
    else:
        with pytest.raises(WouldDrop):
            Merge().of(given["stored"], given["before"], given["after"])


def rewritten(kind: Any, stored: str, **changes: Any) -> str:
    value, original = coding(kind).open(b"a", stored.encode())
    for name, each in changes.items():
        setattr(value, name, each)
    return coding(kind).replacement("a", value, original).decode()


def test_unknown_fields_and_unchanged_values_keep_every_digit() -> None:
    rest = (
        '"at":"2026-03-01T12:00:00.123456789+00:00","lines":[],"tags":[],"x":[0.10000000000000000001,1e999,"\\ud83c"]}'
    )
    assert rewritten(Order, f'{{"count":1,{rest}', count=2) == f'{{"count":2,{rest}'


def test_a_set_that_is_stored_in_another_order_keeps_its_items_and_their_fields() -> None:
    stored = '{"count":1,"tags":[{"item":"b","x":2},3,{"item":"a","x":1},1]}'
    tags = json.loads(rewritten(Order, stored, tags=frozenset({Line("a"), Line("b"), 1, 7})))["tags"]
    assert tags == [1, 7, {"item": "a", "x": 1}, {"item": "b", "x": 2}]


def test_an_alias_does_not_undo_the_change() -> None:
    written = rewritten(User, '{"hits":1,"email":"a@b"}', visits=2)
    assert json.loads(written) == {"visits": 2, "userName": "", "email": "a@b"}


def test_a_default_that_varies_is_written_also_in_an_unchanged_part() -> None:
    tagged = coding(dict[str, Tagged])
    value, original = tagged.open(b"a", b'{"a":{"count":1,"x":1},"b":{"count":1}}')
    value["b"].count = 2
    assert json.loads(tagged.replacement("a", value, original))["a"] == {"count": 1, "id": str(value["a"].id), "x": 1}


def test_updates_keep_unknown_fields_or_refuse(client: Any) -> None:
    def stored(key: str) -> Any:
        return json.loads(client.get(key).value)

    orders, users = client.typed("", str, Order), client.typed("", str, User)
    client.put_many({"a": '{"count":1,"x":1,"lines":[{"item":"tea","size":2}]}', "u": '{"visits":1,"email":"a@b"}'})
    orders.update("a", lambda order: Order(2, NOON, [*order.lines, Line("milk")]))
    assert (stored("a")["x"], stored("a")["lines"]) == (1, [{"item": "tea", "size": 2}, {"item": "milk"}])
    with pytest.raises(ValueError, match=r"key 'a'.* drop value\['lines'\]\[0\]\['size'\].*add the field"):
        orders.update("a", lambda _: Order(3, NOON, [Line("coffee")]))
    orders.transact(["a", "b"], lambda found: found.update(b=found.pop("a")))
    assert (stored("b")["count"], stored("b")["x"]) == (2, 1)
    users.update("u", lambda user: user.model_copy(update={"visits": 2}))
    assert (users.get("u").visits, stored("u")["email"]) == (2, "a@b")
    orders.put("b", Order(0))
    assert "x" not in stored("b")


def test_a_function_that_forgets_to_return_stores_no_null(client: Any) -> None:
    anything = client.typed("", str, Any)
    anything.put("a", [1])
    for key in "ab":
        with pytest.raises(TypeError, match="returned None"):
            anything.update(key, lambda found: found.append(2), default=[])
    assert anything.get_many(["a", "b"], "absent") == [[1], "absent"]
    assert (anything.update("a", lambda _: None), anything.get("a", "absent")) == (None, None)


def test_a_number_that_pydantic_would_round_is_refused() -> None:
    class Price(pydantic.BaseModel):
        amount: float

    coding, price = Coding("m", str, Price), Price(amount=0)
    for price.amount in (2**53 + 1, Decimal("0.1234567890123456789")):
        with pytest.raises(ValueError, match="would be rounded"):
            coding.value("a", price)
    for price.amount in (2**53, Decimal("0.1")):
        assert coding.copy(coding.value("a", price)).amount == float(price.amount)
