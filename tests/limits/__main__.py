"""The command line."""

import argparse
import asyncio
import os
import re
import signal
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory

from bystander.connections import Refused

from . import files, memory, refusals, scans, sizes, tables, turnover
from .stage import Stage, Trial


async def _findings_of(trial: Trial, stage: Stage) -> list[str]:
    try:
        await stage.start(trial)
        try:
            await trial.run(stage)
        except (Refused, OSError) as error:
            kind = "refused" if isinstance(error, Refused) else type(error).__name__
            stage.findings.append(f"{kind}: {str(error) or stage.note}")
        await stage.let_bystander_work()
        # All else is then only a consequence.
        if deaths := await stage.deaths():
            return [f"{deaths[0]}: {stage.note}"]
        return stage.complaints() + stage.findings
    finally:
        stage.stop()


def main() -> int:
    parser = argparse.ArgumentParser("tests/limits/run", description="Checks that a limit stops only who exceeds it.")
    parser.add_argument("program", type=Path, help="the program raftmap")
    parser.add_argument("--long", action="store_true", help="also the heavy trials, for an optimized program")
    parser.add_argument("--only", default="", metavar="REGEX", help="the trials whose 'limit | rule | case' matches")
    options = parser.parse_args()
    if os.geteuid():
        parser.error("control groups need root")
    # A trial that is interrupted removes its control groups.
    # A shell starts a job in the background with SIGINT ignored.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))
    program = options.program.resolve()
    trials = [trial for part in (turnover, refusals, sizes, memory, scans) for trial in part.trials()]
    trials += files.trials(program)
    tables.require_trials({trial.limit for trial in trials})
    chosen = [it for it in trials if (options.long or not it.needs_long) and re.search(options.only, str(it))]
    if not chosen:
        parser.error("no trial matches")

    findings = []
    for trial in chosen:
        began = time.monotonic()
        with TemporaryDirectory() as folder:
            stage = Stage(program, Path(folder), options.long)
            found = [f"{trial}: {' '.join(text.split())[:300]}" for text in asyncio.run(_findings_of(trial, stage))]
        print(f"{time.monotonic() - began:5.1f} s  {trial}{': ' if stage.note else ''}{stage.note}")
        for finding in found:
            print(f"    found: {finding}")
        findings += found
    print(
        f"\n{len(findings) or 'No'} findings in {len(chosen)} trials{':' if findings else '.'}", *findings, sep="\n  "
    )
    return 1 if findings else 0


sys.exit(main())
