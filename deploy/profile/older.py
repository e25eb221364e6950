"""Rewrites the raw profiles in a folder from the format of LLVM 23 to that of LLVM 22, which Debian 12 has.

The newer format adds counters for graphics processors, which a server does not use. All fields have 8 bytes.
"""

import struct
import sys
from pathlib import Path

HEADER, RECORD = struct.Struct("<19Q"), struct.Struct("<2Qq6Q")
#: The positions of fields in the header.
VERSION, BINARY_IDS_BYTES, RECORDS, BITMAP_BYTES, NEW_IN_HEADER = 1, 2, 3, 7, slice(9, 12)
#: The positions of fields in the record of a function.
COUNTERS, NEW_IN_RECORD = 2, 3


def older(profile: bytes) -> bytes:
    header = list(HEADER.unpack_from(profile))
    # The upper half of the version has flags.
    if header[VERSION] % 2**32 != 11 or header[BITMAP_BYTES] or any(header[NEW_IN_HEADER]):
        sys.exit("the profile has an unknown format: rustup component add llvm-tools")
    start = HEADER.size + header[BINARY_IDS_BYTES]
    end = start + header[RECORDS] * RECORD.size
    header[VERSION] -= 1
    del header[NEW_IN_HEADER]
    parts = [struct.pack("<16Q", *header), profile[HEADER.size : start]]
    for position, (*record,) in enumerate(RECORD.iter_unpack(profile[start:end])):
        # This is an offset from the record, and each record before it has lost a field.
        record[COUNTERS] += 8 * position
        del record[NEW_IN_RECORD]
        parts.append(struct.pack("<2Qq5Q", *record))
    return b"".join([*parts, profile[end:]])


for file in Path(sys.argv[1]).glob("*.profraw"):
    file.write_bytes(older(file.read_bytes()))
