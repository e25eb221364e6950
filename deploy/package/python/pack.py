"""pack.py FOLDER WHEEL: writes the files of a folder into a wheel, with their RECORD.

`wheel pack` does the same, but would have to be installed.
"""

import base64
import hashlib
import os
import stat
import sys
import time
from pathlib import Path
from zipfile import ZIP_DEFLATED, ZipFile, ZipInfo

# A ZIP file has no time before 1980.
EARLIEST_TIME_S = 315532800


def add(wheel: ZipFile, name: str, content: bytes, mode: int) -> str:
    """Returns the file's line for RECORD."""
    time_s = max(int(os.environ["SOURCE_DATE_EPOCH"]), EARLIEST_TIME_S)
    entry = ZipInfo(name, time.gmtime(time_s)[:6])
    entry.external_attr = mode << 16
    wheel.writestr(entry, content, ZIP_DEFLATED, compresslevel=4)
    digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
    return f"{name},sha256={digest},{len(content)}\n"


def pack(folder: Path, file: Path) -> None:
    (info,) = folder.glob("*.dist-info")
    # The format recommends that the metadata comes last.
    paths = sorted(filter(Path.is_file, folder.rglob("*")), key=lambda path: (info in path.parents, path))
    with ZipFile(file, "w") as wheel:
        lines = [add(wheel, str(path.relative_to(folder)), path.read_bytes(), path.stat().st_mode) for path in paths]
        record = f"{info.name}/RECORD"
        add(wheel, record, "".join([*lines, f"{record},,\n"]).encode(), stat.S_IFREG | 0o644)


if __name__ == "__main__":
    pack(Path(sys.argv[1]), Path(sys.argv[2]))
