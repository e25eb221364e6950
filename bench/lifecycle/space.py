"""The disk space that a run needs."""

import shutil
from pathlib import Path

# What a run leaves free.
SPARE_GB = 15
# The size of a data directory or a backup, for each byte of keys and values.
COPY_FACTOR = 1.1
# The log of a server, and its replaced rows and merges: see "Disk space" in docs/planning.md.
LOG_GB = 0.2
MERGES_GB_MAX = 3


def needed_gb(map_gb: float, servers: int, has_backup: bool) -> float:
    copies = servers + has_backup
    return copies * COPY_FACTOR * map_gb + servers * (LOG_GB + min(map_gb, MERGES_GB_MAX))


def usable_gb(folder: Path) -> float:
    return shutil.disk_usage(folder).free / 1e9 - SPARE_GB
