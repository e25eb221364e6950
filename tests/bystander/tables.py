"""Reads which calls exist from the tables of the code."""

import re
import subprocess
import sys
from collections.abc import Collection
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.descriptor_pb2 import FileDescriptorSet
from google.protobuf.descriptor_pool import DescriptorPool

_CRATES = Path(__file__).parents[2] / "crates"
#: The server takes reflection from a library, so its files are here.
_PROTOS = {"own": [_CRATES / "proto/proto", Path(__file__).parent / "proto"], "etcd": [_CRATES / "etcd-proto/proto"]}
_HEALTH = "grpc.health.v1.Health"


def _found(path: str, pattern: str) -> list[str]:
    matches = re.findall(pattern, (_CRATES / path).read_text(), re.DOTALL)
    if not matches:
        raise SystemExit(f"crates/{path} has changed its form: adapt {__file__}")
    return matches


def redis_calls() -> set[str]:
    """Names such as `get`, `client kill` and `config set maxmemory`."""
    [table] = _found("redis-data/src/command/table.rs", r"static COMMANDS\b(.*?)\n\];")
    names = set(re.findall(r'\w\(\s*"([^"]+)",\s*-?\d', table))
    [helps] = _found("redis-data/src/command/help.rs", r"const SUBCOMMANDS\b(.*?)\n\];")
    for command, subcommand in re.findall(r'"(\w+)",\s*"([\w-]+)', helps):
        names.discard(command)
        names.update([f"{command} {subcommand.lower()}", f"{command} help"])
    config = "redis/src/server/config.rs"
    [fixed] = _found(config, r"const FIXED\b(.*?)\n\];")
    settings = [*_found(config, r'const \w+: &str = "([a-z-]+)";'), *re.findall(r'\("([^"]+)",', fixed)]
    names.remove("config set")
    return names | {f"config set {setting}" for setting in settings}


@cache
def methods(port: str) -> dict[str, MethodDescriptor]:
    """By names such as `raftmap.v1.Map/Get`."""
    folders = _PROTOS[port]
    # Only servers can use the peer port.
    files = [path for folder in folders for path in sorted(folder.rglob("*.proto")) if path.name != "peer.proto"]
    with TemporaryDirectory() as temporary:
        out = Path(temporary) / "descriptors"
        protoc = [sys.executable, "-m", "grpc_tools.protoc", "--include_imports", f"-o{out}"]
        subprocess.run([*protoc, *(f"-I{folder}" for folder in folders), *files], check=True)
        described = FileDescriptorSet.FromString(out.read_bytes()).file
    pool = DescriptorPool()
    for file in described:
        pool.Add(file)
    services = [it for file in described for it in pool.FindFileByName(file.name).services_by_name.values()]
    if port == "etcd":
        services.append(methods("own")[f"{_HEALTH}/Check"].containing_service)
    return {f"{service.full_name}/{method.name}": method for service in services for method in service.methods}


@cache
def gateway_paths() -> dict[str, str]:
    """The paths of etcd's JSON gateway, by the names of their methods."""
    routes = _found("etcd/src/method.rs", r'\broute\(\s*Method::\w+,\s*("/[^"]+",\s*"[^"]+")')
    pairs = [re.findall(r'"/?([^"]+)"', route) for route in routes]
    return {method: f"/v3/{path}" for method, path in pairs}


def require_recipes(calls: Collection[str], recipes: Collection[str], file: str) -> None:
    if missing := sorted(set(calls) - set(recipes)):
        raise SystemExit(f"add a recipe to {file} for: {', '.join(missing)}")
