"""Where the programs are, and how they are run."""

import shlex
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TOOLS = ROOT / "target/bench/tools"
#: The program of bench/tool.
TOOL = TOOLS / "bin/bench-tool"
Word = str | int | Path


class Failure(Exception):
    """Ends the run with a message."""


def run(*words: Word, timeout: float = 900, may_fail: bool = False) -> str:
    """Returns the output of a command. It must succeed, or with `may_fail` at least print its report."""
    command = [str(word) for word in words]
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=timeout)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Failure(str(error)) from error
    if done.returncode != 0 and not (may_fail and done.stdout):
        raise Failure(f"{shlex.join(command)} exited with {done.returncode}: {done.stderr[-2000:].strip()}")
    return done.stdout


def timed(action: Callable[[], object]) -> float:
    """Returns the seconds that the action takes."""
    began = time.monotonic()
    action()
    return time.monotonic() - began
