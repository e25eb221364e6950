"""Finds the program `raftmap` that this package has installed."""

import os
from collections.abc import Iterator
from importlib.metadata import distributions
from pathlib import Path

__all__ = ["program"]


def program() -> Path:
    """Returns the path of the program, even if its folder is not on `PATH`.

    Raises:
        FileNotFoundError: If the program was deleted or moved.
    """
    packages = Path(__file__).absolute().parent.parent
    for path in _candidates(packages):
        if path.is_file():
            return path
    raise FileNotFoundError(
        f"raftmap-server in {packages} has lost its program: install its wheel again, with pip's --force-reinstall"
    )


def _candidates(packages: Path) -> Iterator[Path]:
    # `pip install --target` moves the program here after it has recorded another path.
    yield packages / "bin" / "raftmap"
    for distribution in distributions(name="raftmap-server", path=[str(packages)]):
        for file in distribution.files or []:
            if file.name == "raftmap":
                yield Path(os.path.normpath(packages / file))
