"""Lists what a program can rely on, one fact a line: `PATH: FACT`.

A change is compatible if it keeps every line. So each list that must not grow is one line: the fields of a struct that
programs can write as a literal, the variants of an enum that they can match, and the required items of a trait.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial

from crates import Crates, Item, Json
from signatures import Signatures, enclosed

#: Traits that programs cannot require, or hardly do.
IGNORED_TRAITS = {"Drop", "Freeze", "RefUnwindSafe", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin", "UnwindSafe"}


def facts(crates: Crates, offered: Sequence[str]) -> set[str]:
    """The facts about the items of the crates `offered`, and about all items that those mention."""
    lines = {f"{path}: is {name}" for path, name in crates.foreign.items() if path.split("::")[0] in offered}
    writer = Writer(crates)
    for item, paths in crates.paths.items():
        for path in paths:
            if path.split("::")[0] in offered and (name := writer.mention(item)) != path:
                lines.add(f"{path}: is {name}")
    while writer.waiting:
        item = writer.waiting.pop()
        lines.update(writer.describe(item, crates.name(item)))
    return lines


class Writer:
    """Describes items, and collects those that it has mentioned."""

    def __init__(self, crates: Crates) -> None:
        self.crates = crates
        self.mentioned: set[Item] = set()
        self.waiting: list[Item] = []

    def mention(self, item: Item) -> str:
        if item not in self.mentioned:
            self.mentioned.add(item)
            self.waiting.append(item)
        return self.crates.name(item)

    def name_of(self, crate: str, id: int) -> str:
        item = self.crates.find(crate, id)
        return self.mention(self.crates.original(item)) if item else self.crates.foreign_name(crate, id)

    def signatures(self, item: Item) -> Signatures:
        return Signatures(partial(self.name_of, item.crate))

    def describe(self, item: Item, path: str) -> Iterator[str]:
        inner, text = item.inner, self.signatures(item)
        match item.kind:
            case "struct" | "enum":
                yield f"{path}: {item.kind}{text.generics(inner['generics'])}"
                yield from self.fields(item, path) if item.kind == "struct" else self.variants(item, path)
                yield from self.implementations(item, path)
            case "variant":
                number = inner["discriminant"]
                yield f"{path}: variant" + (f" = {number['value']}" if number else "")
                yield from self.fields(item, path)
            case "trait":
                yield from self.trait(item, path)
            case "function":
                yield f"{path}: {text.function(inner)}"
                if inner["header"]["is_const"]:
                    yield f"{path}: const fn"
            case "constant" | "assoc_const" | "static":
                yield f"{path}: {item.kind} {text.type(inner['type'])}"
            case "type_alias":
                yield f"{path}: type{text.generics(inner['generics'])} = {text.type(inner['type'])}"
            case "assoc_type":
                yield f"{path}: type {text.bounds(inner['bounds'])}".rstrip()
            case kind:
                yield f"{path}: {kind}"

    def fields(self, item: Item, path: str) -> Iterator[str]:
        match item.inner["kind"]:
            case {"tuple": ids}:
                brackets, has_private = "()", None in ids
            case {"plain": named} | {"struct": named}:
                ids, brackets, has_private = named["fields"], "{}", named["has_stripped_fields"]
            case _:
                ids, brackets, has_private = [], "", False
        fields = self.crates.members(item, (id for id in ids if id is not None))
        for field in fields:
            yield f"{path}.{field.name}: {self.signatures(field).type(field.inner)}"
        if item.is_exhaustive and not has_private and len(fields) == len(ids):
            names = ", ".join(sorted(field.name for field in fields))
            yield f"{path}: literal {brackets[:1]}{names}{brackets[1:]}".rstrip()

    def variants(self, item: Item, path: str) -> Iterator[str]:
        variants = self.crates.members(item, item.inner["variants"])
        for variant in variants:
            yield from self.describe(variant, f"{path}::{variant.name}")
        if item.is_exhaustive and len(variants) == len(item.inner["variants"]):
            yield f"{path}: match {{{', '.join(sorted(variant.name for variant in variants))}}}"

    def trait(self, item: Item, path: str) -> Iterator[str]:
        inner, text = item.inner, self.signatures(item)
        yield f"{path}: trait{text.generics(inner['generics'])} {text.bounds(inner['bounds'])}".rstrip()
        if inner["is_dyn_compatible"]:
            yield f"{path}: dyn"
        for member in self.crates.members(item, inner["items"]):
            yield from self.describe(member, f"{path}::{member.name}")
        members = (self.crates.local(item.crate, id) for id in inner["items"])
        required = sorted(member.name for member in members if not has_default(member))
        yield f"{path}: requires {{{', '.join(required)}}}"
        for block in self.crates.members(item, inner["implementations"]):
            implementor = block.inner["for"].get("resolved_path")
            # The types of these crates list their traits themselves.
            if not implementor or not self.crates.find(item.crate, implementor["id"]):
                yield f"{path}: impl{text.generics(block.inner['generics'])} for {text.type(block.inner['for'])}"

    def implementations(self, item: Item, path: str) -> Iterator[str]:
        text = self.signatures(item)
        for block in self.crates.members(item, item.inner["impls"]):
            inner: Json = block.inner
            if inner["blanket_impl"] or inner["is_negative"]:
                continue
            generics, members = text.generics(inner["generics"]), self.crates.members(block, inner["items"])
            if inner["trait"] is None:
                for member in members:
                    yield from (
                        f"{line}{generics and ' in impl'}{generics}"
                        for line in self.describe(member, f"{path}::{member.name}")
                    )
            elif (trait := text.path(inner["trait"])) not in IGNORED_TRAITS:
                types = (
                    f"{each.name} = {text.type(each.inner['type'])}" for each in members if each.kind == "assoc_type"
                )
                implementor = text.type(inner["for"])
                for_other = "" if implementor == path else f" for {implementor}"
                yield f"{path}: impl{generics} {trait}{for_other}{enclosed(' {', sorted(types), '}')}"


def has_default(member: Item) -> bool:
    """Whether an item of a trait has a default."""
    return bool(member.inner[{"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[member.kind]])
