"""Gets with the clients for Python and JavaScript, and with redis-py and ioredis."""

from .commands import ROOT, TOOLS, Word, run
from .scale import Figures, Scale
from .stores import Store

PROGRAMS = ROOT / "bench/libraries"
PYTHON = ("env", f"PYTHONPATH={ROOT}/clients/python/src", TOOLS / "bin/python", PROGRAMS / "gets.py")
#: The program, and its number of callers.
LOADS: dict[str, tuple[tuple[Word, ...], int]] = {
    "python-64": (PYTHON, 64),
    "python-1": (PYTHON, 1),
    "javascript-64": (("node", PROGRAMS / "gets.mjs"), 64),
}


def gets(store: Store, scale: Scale) -> Figures:
    store.bench("--warm-up-seconds", scale.warm_up, "--seconds", 1)
    return {
        name: float(run(*program, store.api, store.endpoints(), callers, scale.seconds))
        for name, (program, callers) in LOADS.items()
    }
