"""Finds the program `raftmap` for a temporary server."""

import importlib
import os
import shutil
import sys
from typing import NamedTuple

HOW_TO_INSTALL = """Get the program in one of these ways (see docs/install.md in raftmap's repository):
- On Linux, in the folder of the release files: pip install ./raftmap_server-*_"$(uname -m)".whl
- In a clone of the repository: cargo install --locked --path crates/cli
- Set RAFTMAP_BIN to the path of a program that you have."""


class Program(NamedTuple):
    path: str
    origin: str

    def __str__(self) -> str:
        return f"{self.path} (from {self.origin})"


def find_program() -> Program:
    if sys.platform == "win32":
        raise RuntimeError("raftmap's server does not run on Windows: run these tests in WSL or in a Linux container")
    if path := os.environ.get("RAFTMAP_BIN"):
        return Program(path, "RAFTMAP_BIN")
    if path := _packaged():
        return Program(path, "the package raftmap-server")
    if path := shutil.which("raftmap"):
        return Program(path, "PATH")
    raise RuntimeError(
        "cannot find the program raftmap: RAFTMAP_BIN is not set, the package raftmap-server is not installed, "
        f"and PATH has no executable raftmap.\n{HOW_TO_INSTALL}"
    )


def _packaged() -> str | None:
    try:
        package = importlib.import_module("raftmap_server")
    except ModuleNotFoundError:
        return None
    # Any folder of that name can be imported, too.
    if not hasattr(package, "program"):
        return None
    try:
        return str(package.program())
    except OSError as error:
        raise RuntimeError(f"the package raftmap-server is incomplete: {error}\n{HOW_TO_INSTALL}") from None
