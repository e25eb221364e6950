"""A name from a `type` statement stands for its type, wherever a typed map takes one."""

from dataclasses import dataclass
from typing import Any, Literal, NewType

import pydantic
import pytest

from raftmap._coding.coding import Coding

type Sku = str
type Place = tuple[Sku, Shelf]
type Count = int
type Counts = dict[Sku, Count] | None
type Nested = int | list[Nested]
type Pair[T] = tuple[T, T]
type Kept = Model
type Open = Literal["open"]
type MaybeCount = int | None
type Itself = Itself
type Unknown = Missing  # noqa: F821
Shelf = NewType("Shelf", int)


@dataclass
class Folder:
    children: Folders


type Folders = list[Folder]


class Model(pydantic.BaseModel):
    count: int = pydantic.Field(alias="n")


@pytest.mark.parametrize(("alias", "plain", "key"), [(Sku, str, "a b"), (Place, tuple[str, int], ("a b", 7))])
def test_a_key_is_stored_as_without_the_alias(alias: Any, plain: Any, key: Any) -> None:
    assert Coding("m", alias, int).key(key) == Coding("m", plain, int).key(key)


@pytest.mark.parametrize(
    ("alias", "plain", "value"),
    [
        (Count, int, 3),
        (Counts, dict[str, int] | None, {"apples": 3}),
        (Folders, list[Folder], [Folder([Folder([])])]),
        (Literal[Open, "shut"] | None, Literal["open", "shut"] | None, "open"),
        (Counts | MaybeCount, dict[str, int] | int | None, 3),
        (Kept, Model, Model(n=3)),
        (list[Kept], list[Model], [Model(n=3)]),
    ],
)
def test_a_value_is_stored_and_checked_as_without_the_alias(alias: Any, plain: Any, value: Any) -> None:
    coding, expected = Coding("m", str, alias), Coding("m", str, plain)
    assert coding.value("k", value) == expected.value("k", value)
    # Transactions compare them, to know whether two maps have the same type.
    assert coding.values == plain
    assert coding.has_integers == expected.has_integers
    with pytest.raises(TypeError):
        coding.value("k", 1.5)


@pytest.mark.parametrize(
    ("alias", "reason"),
    [
        (Nested, "contains itself"),
        (Itself, "contains itself"),
        (Pair[int], "has type parameters"),
        (Unknown, "Missing"),
    ],
)
def test_an_alias_that_cannot_be_followed_is_refused(alias: Any, reason: str) -> None:
    with pytest.raises(TypeError, match=reason):
        Coding("m", str, alias)
