"""The comparison finds the changes that break programs, and only those."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from compare import breaks, record

INNER = """
pub struct Options { pub bytes: u64 }
pub struct Unexposed { pub a: u8 }
"""

OUTER = """
mod private { pub struct Moved; }
pub use private::Moved;
pub struct Config { pub log: inner::Options, pub moved: Moved }
#[non_exhaustive] pub struct Open { pub a: u8 }
#[derive(Clone)] pub struct Opaque { inside: u8 }
impl Opaque { pub fn get(&self, key: &str) -> Option<u32> { None } }
pub enum Answer { Yes, No { why: String } }
#[non_exhaustive] pub enum Reason { Late }
pub trait Service { fn call(&self); }
#[doc(hidden)] pub fn internal() {}
#[doc(hidden)] pub struct Secret(pub u8);
pub fn reveal(_: Secret) {}
"""


def document(folder: Path, inner: str, outer: str) -> None:
    for name, source in ("inner", inner), ("outer", outer):
        (folder / f"{name}.rs").write_text(source)
    options = ["--edition=2024", "--crate-type=lib", "--cap-lints=allow"]
    rustdoc = str(Path(__file__).with_name("rustdoc"))
    for command in (
        ["rustc", "--emit=metadata", "inner.rs"],
        [rustdoc, "-o.", "inner.rs"],
        [rustdoc, "-o.", "outer.rs", "--extern=inner=libinner.rmeta"],
    ):
        subprocess.run(command + options, cwd=folder, check=True)


@pytest.fixture(scope="module")
def released(tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    folder = tmp_path_factory.mktemp("released")
    document(folder, INNER, OUTER)
    return record(folder, ["outer"])


@pytest.mark.parametrize(
    ("old", "new", "broken"),
    [
        ("pub moved: Moved", "pub moved: Moved, pub added: u8", "outer::Config: literal"),
        ("pub moved: Moved", "pub moved: Moved, private: u8", "outer::Config: literal"),
        ("pub moved: Moved", "pub moved: Moved, #[doc(hidden)] pub added: u8", "outer::Config: literal"),
        ("pub struct Config", "#[non_exhaustive] pub struct Config", "outer::Config: literal"),
        ("pub bytes: u64", "pub bytes: u64, pub added: u8", "inner::Options: literal"),
        ("Yes,", "Yes, Maybe,", "outer::Answer: match"),
        ("why: String", "why: String, when: u8", "outer::Answer::No: literal"),
        ("Option<u32>", "Option<u64>", "outer::Opaque::get: fn"),
        ("pub fn get", "fn get", "outer::Opaque::get: fn"),
        ("#[derive(Clone)]", "", "outer::Opaque: impl Clone"),
        ("inside: u8", "inside: std::cell::Cell<u8>", "outer::Opaque: impl Sync"),
        ("fn call(&self);", "fn call(&self); fn more(&self);", "outer::Service: requires"),
        ("fn call(&self);", "fn call(&self); fn more(&self) {}", None),
        ("pub struct Open { pub a: u8", "pub struct Open { pub a: u8, pub b: u8", None),
        ("Late", "Late, Early", None),
        ("key: &str", "name: &str", None),
        ("private", "elsewhere", None),
        ("pub struct Moved; }", "pub struct A; pub type Moved = A; } pub use private::A;", None),
        ("pub use private", "#[doc(hidden)] pub use private", None),
        ("pub struct Config", "#[deprecated] pub struct Config", None),
        ("pub fn get", "#[deprecated] pub fn get", None),
        ("#[doc(hidden)] pub fn internal() {}", "", None),
        ("pub fn internal()", "pub fn internal(a: u8)", None),
        ("Secret(pub u8)", "Secret(pub u16)", None),
        ("_: Secret", "_: &Secret", "outer::reveal: fn"),
        ("Unexposed { pub a: u8", "Unexposed { pub b: u8", None),
    ],
)
def test_a_change(tmp_path: Path, released: list[str], old: str, new: str, broken: str | None) -> None:
    assert old in INNER + OUTER
    document(tmp_path, INNER.replace(old, new), OUTER.replace(old, new))
    found = breaks(tmp_path, ["outer"], released)
    assert [text.startswith(f"- {broken}") for text in found] == ([True] if broken else []), found
