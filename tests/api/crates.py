"""Reads rustdoc's JSON of several crates, and finds the paths by which programs can name their items."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Container, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

Json = Any

#: The format of Rust 1.100.
FORMAT_VERSION = 61


@dataclass(frozen=True)
class Item:
    """An item of one of the crates."""

    crate: str
    id: int
    json: Json = field(compare=False)

    @property
    def name(self) -> str:
        return str(self.json["name"])

    @property
    def kind(self) -> str:
        return str(next(iter(self.json["inner"])))

    @property
    def inner(self) -> Json:
        return self.json["inner"][self.kind]

    @property
    def is_hidden(self) -> bool:
        return {"other": "#[doc(hidden)]"} in self.json["attrs"]

    @property
    def is_exhaustive(self) -> bool:
        return "non_exhaustive" not in self.json["attrs"]


class Crates:
    """The crates whose JSON is in a folder.

    `hidden` says whether hidden items count. An item with several paths is called by one in `released`, so that a new
    name for it is no change.
    """

    def __init__(self, folder: Path, *, hidden: bool, released: Container[str]) -> None:
        self.hidden = hidden
        self.released = released
        self.json = {file.stem: json.loads(file.read_bytes()) for file in sorted(folder.glob("*.json"))}
        self.defined: dict[tuple[str, ...], Item] = {}
        for crate, content in self.json.items():
            if content["format_version"] != FORMAT_VERSION:
                raise SystemExit(
                    f"rustdoc wrote format {content['format_version']}, not {FORMAT_VERSION}: use Rust 1.100"
                )
            for id, summary in content["paths"].items():
                if summary["crate_id"] == 0 and id in content["index"]:
                    self.defined[(summary["kind"], *summary["path"])] = Item(crate, int(id), content["index"][id])
        self.paths: defaultdict[Item, set[str]] = defaultdict(set)
        #: Re-exports of other people's crates.
        self.foreign: dict[str, str] = {}
        for crate, content in self.json.items():
            self.add_members(self.local(crate, content["root"]), crate)

    def local(self, crate: str, id: int) -> Item:
        return Item(crate, id, self.json[crate]["index"][str(id)])

    def members(self, parent: Item, ids: Iterable[int]) -> list[Item]:
        """The items with these IDs that count."""
        items = (self.local(parent.crate, id) for id in ids)
        return [item for item in items if self.hidden or not item.is_hidden]

    def find(self, crate: str, id: int) -> Item | None:
        """The item to which `crate` refers, or None if it is in other people's crates."""
        content = self.json[crate]
        if content["index"].get(str(id), {}).get("crate_id") == 0:
            return self.local(crate, id)
        summary = content["paths"].get(str(id))
        return summary and self.defined.get((summary["kind"], *summary["path"]))

    def original(self, item: Item) -> Item:
        """The type of which `item` is only another name, or else `item`."""
        if item.kind != "type_alias" or item.inner["generics"]["params"]:
            return item
        path = item.inner["type"].get("resolved_path")
        target = path and not path["args"] and self.find(item.crate, path["id"])
        return self.original(target) if target else item

    def name(self, item: Item) -> str:
        """The one path by which `item` is called. Private modules are no part of it."""
        paths = self.paths.get(item) or {f"{item.crate}::_::{item.name}"}
        return min(paths, key=lambda path: (path not in self.released, path.count("::"), path))

    def foreign_name(self, crate: str, id: int) -> str:
        path: list[str] = self.json[crate]["paths"][str(id)]["path"]
        if path[0] not in ("core", "alloc", "std"):
            return f"{path[0]}::{path[-1]}"
        # Items move between the crates of the standard library. Few have the same name in several modules.
        return f"{path[1]}::{path[-1]}" if path[-1] in ("Error", "Write") else path[-1]

    def add_members(self, module: Item, path: str) -> None:
        for member in self.members(module, module.inner.get("items") or module.inner.get("variants") or []):
            if member.kind != "use":
                if member.json["visibility"] == "public":
                    self.add(member, f"{path}::{member.name}")
                continue
            use = member.inner
            target = self.find(member.crate, use["id"])
            if target is None:
                self.foreign[f"{path}::{use['name']}"] = self.foreign_name(member.crate, use["id"])
            elif use["is_glob"]:
                self.add_members(target, path)
            elif self.hidden or not target.is_hidden:
                self.add(target, f"{path}::{use['name']}")

    def add(self, item: Item, path: str) -> None:
        self.paths[self.original(item)].add(path)
        # The members of a re-exported crate are listed under its own name.
        if item.kind == "module" and not item.inner["is_crate"]:
            self.add_members(item, path)
