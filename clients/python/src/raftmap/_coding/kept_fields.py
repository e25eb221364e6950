"""Keeps the fields that a type does not know, by a three-way merge of JSON. Pure.

The invariant: an update keeps each stored field that its type does not know, or it fails with `WouldDrop`. For example,
the type knows only `count`, and the function adds 1:

    stored   {"count": 1, "color": "red"}   what the update has read
    before   {"count": 1}                   how the type writes that value
    after    {"count": 2}                   how the type writes the new value
    result   {"count": 2, "color": "red"}

`color` is unknown, because `stored` has it and `before` lacks it. A field that only `after` lacks was deleted on
purpose. All three clients are tested with the cases in `tests/typed/kept-fields.json`.
"""

import json
from collections import defaultdict, deque
from collections.abc import Callable, Container
from typing import Any

type Path = tuple[str, ...]


def _number(text: str) -> tuple[str]:
    """Represents a number by its text, so that it keeps all digits, and 1 differs from `True`."""
    return (text,)


_DECODER = json.JSONDecoder(parse_int=_number, parse_float=_number, parse_constant=_number)
_quote = json.JSONEncoder(ensure_ascii=False).encode


class WouldDrop(ValueError):
    def __init__(self, path: str) -> None:
        super().__init__(
            f"the change would drop value{path}, which the map's type does not know: "
            "add the field to the type, or replace the whole value with `put`, or with `replace` in a transaction"
        )
        self.path = path


def keep(stored: bytes, before: bytes | None, after: bytes, recode: Callable[[bytes], bytes | None]) -> bytes:
    """Returns the bytes to write instead of `after`. Raises `WouldDrop`.

    `recode` decodes and encodes again. Its result, like `before`, is `None` if that fails.
    """
    try:
        old, base, new = parse(stored), parse(before or after), parse(after)
    except ValueError:
        return after
    wanted = _fingerprint(new, is_ordered=False)

    def is_intact(merged: Any) -> bool:
        again = recode(_encode(merged))
        return again is not None and _fingerprint(parse(again), is_ordered=False) == wanted

    if before is not None:
        merged = Merge().of(old, base, new)
        complete = completed(merged, new)
        if complete == old and new == base:
            return stored
        if complete == new:
            return after
        # A field that seems to be missing may be stored under an alias.
        for candidate in (complete, merged):
            if is_intact(candidate):
                return _encode(candidate)

    # The stored value means more to the type than it seemed: it has an alias, or lacks a field whose default varies.
    everything = Merge(keeps_forms=False)
    merged = everything.of(old, base, new)
    if merged == new:
        return after
    if is_intact(merged) or not is_intact(new):
        return _encode(merged)
    kept: set[Path] = set()
    if not is_intact(Merge(keeps_forms=False, only=kept).of(old, base, new)):
        raise WouldDrop(everything.carried)
    for path in everything.unknown:
        if is_intact(Merge(keeps_forms=False, only=kept | {path}).of(old, base, new)):
            kept.add(path)
    return _encode(Merge(keeps_forms=False, only=kept).of(old, base, new))


def completed(merged: Any, after: Any) -> Any:
    """Adds the fields that only `after` has: the defaults within those parts that have kept their stored form."""
    if type(merged) is type(after) is dict:
        known = {name: completed(merged[name], value) if name in merged else value for name, value in after.items()}
        return merged | known
    if type(merged) is type(after) is list and len(merged) == len(after):
        return list(map(completed, merged, after, strict=True))
    return after if type(after) is dict and type(merged) is not list else merged


def unknown_field(stored: bytes, before: bytes, recode: Callable[[bytes], bytes | None]) -> str:
    """The path of a field that an update would keep; empty if there is none."""
    try:
        return _unknown(parse(keep(stored, before, before, recode)), parse(before))
    except WouldDrop as error:
        return error.path
    except ValueError:
        return ""


def names_in(data: bytes) -> set[str]:
    """Returns the names of the fields, if the bytes are a JSON object."""
    try:
        value = parse(data)
    except ValueError:
        return set()
    return set(value) if type(value) is dict else set()


class Merge:
    def __init__(self, *, keeps_forms: bool = True, only: Container[Path] | None = None) -> None:
        """With `keeps_forms`, what is unchanged stays as it is stored, such as a time with more digits."""
        self._keeps_forms, self._only = keeps_forms, only
        #: `unknown` has the paths of the unknown fields outside of arrays. `carried` is the first one within an array.
        self.unknown: list[Path] = []
        self.carried = ""

    def of(self, stored: Any, before: Any, after: Any, path: Path = ()) -> Any:
        if self._keeps_forms and after == before:
            return stored
        if stored == before or not type(stored) is type(before) is type(after):
            return after
        if type(after) is dict:
            return self._of_objects(stored, before, after, path)
        return self._of_arrays(stored, before, after, path) if type(after) is list else after

    def _of_objects(self, stored: Any, before: Any, after: Any, path: Path) -> Any:
        merged = {
            name: self.of(stored[name], before[name], value, (*path, name))
            if name in stored and name in before
            else value
            for name, value in after.items()
        }
        for name, value in stored.items():
            if name not in before and name not in after and (self._only is None or (*path, name) in self._only):
                self.unknown.append((*path, name))
                merged[name] = value
        return merged

    def _of_arrays(self, stored: list[Any], before: list[Any], after: list[Any], path: Path) -> list[Any]:
        """Items have no names, so only an unchanged one can be recognized."""
        where = "".join(f"[{name!r}]" for name in path)
        if len(stored) != len(before):
            if unknown := _unknown(stored, before):
                raise WouldDrop(where + unknown)
            return after
        left: dict[str, deque[tuple[Any, str]]] = defaultdict(deque)
        for place, item in zip(_places(stored, before), before, strict=True):
            unknown = _unknown(stored[place], item)
            left[_fingerprint(item)].append((stored[place], unknown and f"{where}[{place}]{unknown}"))
        all_forms = {name: list(forms) for name, forms in left.items()}
        merged, has_new_items = [], False
        for item in after:
            forms = left.get(_fingerprint(item))
            has_new_items |= not forms
            form, unknown = forms.popleft() if forms else (item, "")
            self.carried = self.carried or unknown
            merged.append(form if unknown or self._keeps_forms else item)
        for name, rest in left.items():
            equals = all_forms[name]
            if rest and (unknown := next(filter(None, (unknown for _, unknown in equals)), "")):
                is_ambiguous = len(rest) < len(equals) and any(form != equals[0][0] for form, _ in equals)
                if has_new_items or is_ambiguous:
                    raise WouldDrop(unknown)
        return merged


def _places(stored: list[Any], before: list[Any]) -> list[int]:
    """Where each item of `before` is stored. A set can have another order."""
    known = {name for item in before if type(item) is dict for name in item}
    seen = [
        _fingerprint({name: item[name] for name in item.keys() & known} if type(item) is dict else item)
        for item in stored
    ]
    wanted = [_fingerprint(item) for item in before]
    free: dict[str, deque[int]] = defaultdict(deque)
    for place, name in enumerate(seen):
        if name != wanted[place]:
            free[name].append(place)
    found = [
        place if name == seen[place] else free[name].popleft() if free[name] else None
        for place, name in enumerate(wanted)
    ]
    rest = iter(sorted(place for places in free.values() for place in places))
    return [next(rest) if place is None else place for place in found]


def _unknown(stored: Any, before: Any) -> str:
    """The path of a field that `before` lacks; empty if there is none."""
    if type(stored) is dict and type(before) is dict:
        for name, value in stored.items():
            if name not in before:
                return f"[{name!r}]"
            if within := _unknown(value, before[name]):
                return f"[{name!r}]{within}"
    elif type(stored) is list and type(before) is list and stored != before:
        if len(stored) != len(before):
            known = set(map(_fingerprint, before))
            dropped = (
                place for place, item in enumerate(stored) if _has_fields(item) and _fingerprint(item) not in known
            )
            return next((f"[{place}]" for place in dropped), "")
        for place, item in zip(_places(stored, before), before, strict=True):
            if within := _unknown(stored[place], item):
                return f"[{place}]{within}"
    return ""


def _has_fields(value: Any) -> bool:
    return type(value) is dict or (type(value) is list and any(map(_has_fields, value)))


def parse(data: bytes) -> Any:
    return _DECODER.decode(data.decode())


def _fingerprint(value: Any, *, is_ordered: bool = True) -> str:
    """Returns a text that is the same for equal values."""
    if type(value) is dict:
        fields = (f"{name!r}:{_fingerprint(value[name], is_ordered=is_ordered)}" for name in sorted(value))
        return f"{{{','.join(fields)}}}"
    if type(value) is list:
        items = [_fingerprint(item, is_ordered=is_ordered) for item in value]
        return f"[{','.join(items if is_ordered else sorted(items))}]"
    return repr(value)


def _encode(value: Any) -> bytes:
    # Half of a surrogate pair gets its escape back.
    return _text(value).encode(errors="backslashreplace")


def _text(value: Any) -> str:
    if type(value) is dict:
        return f"{{{','.join(f'{_quote(name)}:{_text(each)}' for name, each in value.items())}}}"
    if type(value) is list:
        return f"[{','.join(map(_text, value))}]"
    return str(value[0]) if type(value) is tuple else _quote(value)
