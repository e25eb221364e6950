"""Copies a file to standard output, and frees its disk space on the way. Run it as `drain.py FILE`."""

import subprocess
import sys
from pathlib import Path

PART_BYTES = 256 << 20
BLOCK_BYTES = 1 << 20


def drain(path: Path) -> None:
    with path.open("rb") as file:
        while block := file.read(BLOCK_BYTES):
            sys.stdout.buffer.write(block)
            if file.tell() % PART_BYTES == 0:
                subprocess.run(["fallocate", "--punch-hole", "--length", str(file.tell()), path], check=True)


if __name__ == "__main__":
    drain(Path(sys.argv[1]))
