"""A command that reads a file refuses it or finishes within 512 MiB, in time that follows its size."""

import asyncio
import os
import re
import subprocess
from base64 import b64encode
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from bystander.clock import PATIENCE_S
from bystander.cluster import ENVIRONMENT

from .clients import HOME
from .group import Group
from .stage import Stage, Trial

RULE = "files"
_MB = 1_000_000
#: Success, or a refusal with a reason. See `raftmap --help`.
_ORDERLY_EXITS = (0, 1, 2, 6)


@dataclass(frozen=True)
class Shape:
    """A file of any size: its head, a part that is repeated, and its tail."""

    head: bytes
    part: bytes | Callable[[int], bytes]
    tail: bytes = b""

    def write(self, path: Path, size: int) -> None:
        with path.open("wb") as file:
            file.write(self.head)
            nth = 0
            while file.tell() < size:
                file.write(
                    self.part * (1 + 65536 // len(self.part)) if isinstance(self.part, bytes) else self.part(nth)
                )
                nth += 1
            file.write(self.tail)


_VALUE = b"dmFsdWUg" * 25


def _numbered(head: bytes, pattern: bytes, tail: bytes = b"", encode: Callable[[bytes], bytes] = bytes) -> Shape:
    return Shape(head, lambda nth: pattern % (encode(b"k%08d" % nth), _VALUE), tail)


def _text(head: bytes, pattern: bytes, opening: bytes) -> dict[str, Shape]:
    return {
        "many records": _numbered(head, pattern),
        "one huge record": Shape(head + opening, b"v", b'"\n'),
        "an unclosed quote": Shape(head + opening, b"a line of text\n"),
        "a wide record": Shape(head + opening + b'v"', b",\t"),
    }


def _json(many: Shape, opening: bytes, closing: bytes) -> dict[str, Shape]:
    """The other shapes put a value between `opening` and `closing`."""
    return {
        "many records": many,
        "one huge record": Shape(opening + b'"', b"dmFs", b'"' + closing),
        "an unclosed quote": Shape(opening + b'"', b"dmFs"),
        "deep": Shape(opening, b'[{"a":'),
        "wide": Shape(opening + b"[", b'{"id":1,"tags":["a","b"]},', b"0]" + closing),
    }


_ETCD = _numbered(b'{"header":{},"kvs":[', b'{"key":"%b","value":"%b"},', b'{"key":"eg=="}]}', b64encode)
_CONSUL = _numbered(b"[", b'{"key":"%b","flags":0,"value":"%b"},', b'{"key":"z","flags":0,"value":""}]')
_DUMPED = b'{"db":0,"key":"%b","ttl":-1,"type":"string","value":"%b"}\n'
#: The byte 0x80 announces a length of 32 bits, and 0x40 one of 14 bits. A checksum of 0 is not checked.
_RDB, _RDB_END = b"REDIS0009\xfe\x00", b"\xff" + bytes(8)
_FORMATS = {
    "tsv": _text(b"", b"%b\t%b\n", b'key\t"'),
    "csv": _text(b"key,value\n", b'%b,"%b"\n', b'key,"'),
    "sheet": _text(b"key\tvalue\n", b'%b\t"%b"\n', b'key\t"'),
    "env": _text(b"", b'%b="%b"\n', b'KEY="'),
    "redis": {**_text(b"", b"", b'"key","'), "many records": _numbered(b"", b'"%b","%b",', b'"z","z"\n')},
    "jsonl": _json(_numbered(b"", b'{"key":"%b","value":"%b"}\n'), b'{"key":"k","value":', b"}\n"),
    "json": _json(_numbered(b"{", b'"%b":"%b",', b'"z":"z"}'), b'{"users":', b"}"),
    "etcd": _json(_ETCD, b'{"header":{},"kvs":[{"key":"aw==","value":', b"}]}"),
    "consul": _json(_CONSUL, b'[{"key":"k","flags":0,"value":', b"}]"),
    "redis-dump": _json(_numbered(b"", _DUMPED), b'{"db":0,"key":"k","ttl":-1,"type":"list","value":', b"}\n"),
    "rdb": {
        "many records": _numbered(_RDB, b"\x00\x09%b\x40\xc8%b", _RDB_END),
        "one huge record": Shape(_RDB + b"\x00\x01k\x80\x7f\xff\xff\xff", b"v"),
        "a wide record": Shape(_RDB + b"\x01\x01k\x80\x7f\xff\xff\xff", b"\x01v"),
    },
}
_OTHER_READERS = [
    "put key --file FILE",
    "put key -",
    "shell",
    "check FILE",
    "revert --all --yes FILE",
    "config check FILE",
]


@dataclass(frozen=True)
class _Exit:
    code: int
    cpu_s: float
    output: str


def _run(stage: Stage, arguments: str, shape: Shape, size: int) -> _Exit:
    """The file is also the standard input."""
    path, log, group = stage.folder / "FILE", stage.folder / "output", Group(512)
    shape.write(path, size)
    cluster = {"RAFTMAP_ENDPOINTS": f"{HOME}:{stage.host.ports.own}", "RAFTMAP_INSECURE": "true"}
    environment = ENVIRONMENT | cluster | {"TMPDIR": str(stage.folder)}
    command = ["timeout", str(PATIENCE_S), *group.command(stage.program, *arguments.split())]
    try:
        with path.open("rb") as file, log.open("wb") as output:
            process = subprocess.Popen(
                command, cwd=stage.folder, env=environment, stdin=file, stdout=output, stderr=output
            )
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
    finally:
        group.remove()
    with log.open(errors="replace") as output:
        return _Exit(process.returncode, usage.ru_utime, output.read(200))


async def _read(arguments: str, name: str, shape: Shape, sizes: list[int], stage: Stage) -> None:
    is_valid = name.endswith("many records")
    previous: tuple[int, float] | None = None
    # The largest valid files would only test how fast the server writes.
    for size in sizes[:2] if is_valid else sizes:
        exit = await asyncio.to_thread(_run, stage, arguments, shape, size)
        what = f"{name}, {size / _MB:g} MB"
        if exit.code not in ((0,) if is_valid else _ORDERLY_EXITS):
            fates = {-9: "is killed", 137: "is killed", 124: f"takes over {PATIENCE_S:.0f} s"}
            stage.expect(False, f"{what}: it {fates.get(exit.code, f'exits with {exit.code}: {exit.output}')}")
            return
        if previous:
            smaller, its_s = previous
            is_linear = exit.cpu_s < 2.5 * size / smaller * its_s + 2
            stage.expect(is_linear, f"{what}: {exit.cpu_s:.1f} s, but {its_s:.1f} s for {smaller / _MB:g} MB")
        previous = size, exit.cpu_s


async def _import(formats: list[str], sizes: list[int], stage: Stage) -> None:
    for format in formats:
        for name, shape in _FORMATS[format].items():
            merge = "--merge" if format in ("redis-dump", "rdb") else ""
            await _read(f"import --restart {merge} --format={format} FILE", f"{format}, {name}", shape, sizes, stage)


def trials(program: Path) -> Iterator[Trial]:
    help = subprocess.run([program, "import", "--help"], capture_output=True, text=True, check=True).stdout
    formats = set(re.findall(r"^ +- ([a-z-]+): ", help, re.MULTILINE))
    if formats != set(_FORMATS):
        raise SystemExit(f"the formats of `raftmap import` and of {__file__} differ: {formats ^ set(_FORMATS)}")
    yield Trial("import", RULE, "small files in each format", partial(_import, list(_FORMATS), [_MB // 2]))
    run = partial(_read, "import FILE", "wide", _FORMATS["json"]["wide"], [40 * _MB])
    yield Trial("import", RULE, "JSON without --format", run)
    # 90 MB is just within the limit for a JSON object, and 600 MB exceeds the memory.
    sizes = [5 * _MB, 40 * _MB, 90 * _MB, 600 * _MB]
    for format in _FORMATS:
        yield Trial("import", RULE, f"large {format}", partial(_import, [format], sizes), needs_long=True)
    for arguments in _OTHER_READERS:
        run = partial(_read, arguments, "one huge line", Shape(b"", b"v"), sizes)
        yield Trial("other readers", RULE, arguments, run, needs_long=True)
