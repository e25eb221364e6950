"""The package's imports point one way, and its folders are invisible to users."""

import ast
import inspect
import pickle
from collections import defaultdict
from collections.abc import Iterator
from graphlib import TopologicalSorter
from importlib.util import resolve_name
from pathlib import Path

import pytest

import raftmap

SOURCE = Path(raftmap.__file__).parents[1]
FILES = {".".join(path.relative_to(SOURCE).with_suffix("").parts): path for path in SOURCE.glob("raftmap/**/*.py")}


def imported_by(module: str) -> Iterator[str]:
    """Also finds the imports within functions, and those for type checkers."""
    for node in ast.walk(ast.parse(FILES[module].read_bytes())):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            base = resolve_name("." * node.level + (node.module or ""), module.rpartition(".")[0])
            for alias in node.names:
                yield next((name for name in (f"{base}.{alias.name}", f"{base}.__init__") if name in FILES), base)


@pytest.mark.parametrize("depth", [3, 2], ids=["files", "folders"])
def test_imports_have_no_circle(depth: int) -> None:
    """Among folders, each file at the top of the package counts as a folder of its own."""
    needs = defaultdict(set)
    for module in FILES:
        for other in FILES.keys() & imported_by(module):
            user, used = (".".join(name.split(".")[:depth]) for name in (module, other))
            needs[user] |= {used} - {user}
    order = list(TopologicalSorter(needs).static_order())
    assert order.index("raftmap._errors") < order.index("raftmap._client") < order.index("raftmap.testing")


def test_errors_and_entries_that_0_5_has_pickled_still_load() -> None:
    error = pickle.loads(b"craftmap._errors\nNotApplied\n(Vwhy\ntR(dVcode\nVDEADLINE\nsb.")
    assert (type(error), str(error)) == (raftmap.NotApplied, "why (DEADLINE)")
    assert pickle.loads(b"craftmap._types\nEntry\n.") is raftmap.Entry


@pytest.mark.parametrize("name", raftmap.__all__)
def test_annotations_can_be_evaluated(name: str) -> None:
    """`inspect.signature` does so, and with it many libraries for mocks and for dependency injection."""
    public = getattr(raftmap, name)
    methods = [method for _, method in inspect.getmembers(public, inspect.isfunction)]
    for function in [public] if inspect.isfunction(public) else methods:
        assert not any(isinstance(each, str) for each in function.__annotations__.values()), function
