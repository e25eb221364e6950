"""Prints docs/python-reference.md, and fails if a public name has no docstring.

griffe reads the source without running it, so it sees the same docstrings as an editor. The page is laid out here,
because griffe's Markdown renderer omits overloads and prints internal constructors and base classes.
"""

import sys
from collections.abc import Iterator
from pathlib import Path

import griffe

INTRODUCTION = """\
<!-- Generated from the docstrings. To renew it, run in clients/python: \
pip install -r tests/requirements.txt && python reference.py > ../../docs/python-reference.md -->
# Python reference

The [guide](python.md) has examples. Import classes and functions from `raftmap`, except `TemporaryServer`, which is \
in `raftmap.testing`. Times are in seconds, unless a name ends in `_ms`. Each `Async` class lists only the methods \
that its counterpart lacks.

In the signatures, `K` and `V` are the types of a map's keys and values, and `Text` is `str | bytes`. `Bound[K]` is a \
key, the first parts of a tuple key, or `None`. `Pem` is PEM itself, or the path of a file. `LoopOptions` and \
`RangeOptions` are the arguments of `range`, and `Adapter` is pydantic's `TypeAdapter`.\
"""

#: The names of each section. An `Async` class follows its counterpart.
SECTIONS = {
    "Clients": "Client",
    "Typed maps": "TypedMap Codec",
    "Transactions": "Transaction TransactionMap outside_transaction",
    "Watches": "TypedWatch TypedChanges TypedChange TypedPut TypedRemoval Watch Changes Change",
    "Mirrors": "TypedMirror Mirror",
    "Locks": "Lock Lost",
    "Conditions and operations": "Condition absent present has_revision has_value Operation put delete get extend add",
    "Results": "Entry Scan Written Cleared Committed OperationResult Members Member Role",
    "Errors": "RaftmapError NotApplied NotFree OutcomeUnknown DecodeError ConfigurationError",
    "Test servers": "TemporaryServer",
}
LINE_LENGTH = 100


def public_objects() -> dict[str, griffe.Object]:
    package = griffe.load("raftmap", search_paths=[Path(__file__).parent / "src"], allow_inspection=False)
    paths = [str(name) for name in package.exports or ()]
    paths += [f"testing.{name}" for name in package["testing"].exports]
    # `lock.lost` returns these, although they are not exported.
    paths += ["_lock.lock.Lost", "_lock.lock.AsyncLost"]
    return {package[path].name: resolved(package[path]) for path in paths}


def resolved(member: griffe.Object | griffe.Alias) -> griffe.Object:
    return member.final_target if isinstance(member, griffe.Alias) else member


def public_members(owner: griffe.Class) -> dict[str, griffe.Object]:
    return {name: resolved(member) for name, member in owner.all_members.items() if not name.startswith("_")}


def description(item: griffe.Object) -> str:
    if not item.docstring:
        sys.exit(f"{item.path} has no docstring")
    parts = []
    for section in item.docstring.parse("google", warnings=False):
        if isinstance(section, griffe.DocstringSectionParameters):
            parts.append("\n".join(f"- `{each.name}`: {one_line(each.description)}" for each in section.value))
        elif isinstance(section, griffe.DocstringSectionRaises):
            parts.append("\n\n".join(f"**Raises `{each.annotation}`:** {each.description}" for each in section.value))
        elif isinstance(section, griffe.DocstringSectionText):
            parts.append(section.value)
        else:
            sys.exit(f"{item.path}: a section of the kind {section.kind.value} cannot be shown")
    return "\n\n".join(parts)


def one_line(text: str) -> str:
    return " ".join(text.split())


def signature(function: griffe.Function, name: str, owner: str) -> str:
    kinds = griffe.ParameterKind
    parameters = [each for each in function.parameters if each.name not in ("self", "cls")]
    parts = []
    for each in parameters:
        stars = "**" if each.kind is kinds.var_keyword else ""
        default = f" = {each.default}" if each.default and not stars else ""
        parts.append(f"{stars}{each.name}: {each.annotation}{default}")
    if keywords := sum(each.kind is kinds.keyword_only for each in parameters):
        parts.insert(-keywords, "*")
    if positional := sum(each.kind is kinds.positional_only for each in parameters):
        parts.insert(positional, "/")
    result = "" if function.name == "__init__" else f" -> {function.returns}"
    if str(function.returns) == "Self":
        result = f" -> {owner}"
    if any(str(decorator.value) == "contextmanager" for decorator in function.decorators):
        result = result.replace("Iterator", "ContextManager")
    name = f"async {name}" if "async" in function.labels else name
    line = f"{name}({', '.join(parts)}){result}"
    return line if len(line) <= LINE_LENGTH else f"{name}(\n" + "".join(f"    {p},\n" for p in parts) + f"){result}"


def call(function: griffe.Function, name: str, owner: str = "") -> Iterator[str]:
    forms = function.overloads or [function]
    yield "```python\n" + "\n".join(signature(form, name, owner) for form in forms) + "\n```"
    yield description(function)


def class_blocks(owner: griffe.Class, counterpart: griffe.Class | None) -> Iterator[str]:
    is_error = owner.module.name == "_errors"
    yield description(owner) + (f" It is a subclass of `{owner.bases[0]}`." if is_error else "")
    # Only the constructors that users call have a docstring.
    constructor = resolved(owner.all_members.get("__init__", owner))
    if isinstance(constructor, griffe.Function) and constructor.docstring and not counterpart:
        yield from call(constructor, owner.name)

    members = public_members(owner)
    descriptions = {name: description(member) for name, member in members.items()}
    shown = {name: each for name, each in members.items() if not counterpart or name not in counterpart.all_members}
    attributes = []
    for name, member in shown.items():
        # A subclass of an error does not repeat the attributes of `RaftmapError`.
        if isinstance(member, griffe.Attribute) and not (is_error and name in owner.inherited_members):
            typed = f"{name}: {member.annotation}" if member.annotation else name
            attributes.append(f"- `{typed}`. {one_line(descriptions[name])}")
    if attributes:
        yield "\n".join(attributes)
    for name, member in shown.items():
        if isinstance(member, griffe.Function):
            yield f"#### `{owner.name}.{name}`"
            yield from call(member, name, owner.name)


def page() -> Iterator[str]:
    objects = public_objects()
    yield INTRODUCTION
    yield "\n".join(
        f"- **{title}:** " + ", ".join(f"[`{name}`](#{name.lower()})" for name in names.split())
        for title, names in SECTIONS.items()
    )
    for title, names in SECTIONS.items():
        yield f"## {title}"
        for name in names.split():
            item = objects.pop(name)
            yield f"### `{name}`"
            if isinstance(item, griffe.Function):
                yield from call(item, name)
            elif isinstance(item, griffe.Class):
                yield from class_blocks(item, None)
                if isinstance(twin := objects.pop(f"Async{name}", None), griffe.Class):
                    yield f"### `{twin.name}`"
                    yield from class_blocks(twin, item)
    if objects:
        sys.exit(f"add these names to SECTIONS: {', '.join(objects)}")


if __name__ == "__main__":
    sys.stdout.buffer.write(("\n\n".join(page()) + "\n").encode())
