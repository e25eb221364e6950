"""The messages of `map.proto` and `cluster.proto`, in JSON, and what surrounds them in the Connect protocol."""

import json
import struct
from binascii import a2b_base64, b2a_base64
from collections.abc import Mapping
from typing import Any, Literal

from .._types import Change, Condition, Entry, Member, Members, Operation, OperationResult, Role
from .retry import NEXT, RETRY_AFTER_MAX, Failed, Next

#: The names of `Failure.Code` in `map.proto`, by their numbers.
CODES = [
    "CODE_UNSPECIFIED",
    "INVALID",
    "TOO_LARGE",
    "OVERLOADED",
    "NO_LEADER",
    "NO_QUORUM",
    "DEADLINE",
    "LEADERSHIP_LOST",
    "DISK_FULL",
    "NODE_UNFIT",
    "SHUTTING_DOWN",
    "UNAUTHENTICATED",
    "DENIED",
    "SESSION_UNKNOWN",
    "SEQUENCE_FORGOTTEN",
    "SEQUENCE_REUSED",
    "BEHIND",
    "SCAN_LOST",
    "UNSUPPORTED",
    "NOT_A_NUMBER",
    "OUT_OF_RANGE",
]
#: The content types of calls with one message, and of streams.
UNARY, STREAM = "application/json", "application/connect+json"
#: The longest timeout that is sent to a server: a day. A call can have an infinite one.
TIMEOUT_MAX_MS = 24 * 60 * 60 * 1000
_NOT_APPLIED = 1
_ENCODER = json.JSONEncoder(separators=(",", ":"), check_circular=False)
_DECODER = json.JSONDecoder()
#: By the names of `Change.Cause`.
_KINDS: dict[Any, Literal["put", "extended", "deleted", "expired"]] = {
    "PUT": "put",
    "EXTENDED": "extended",
    "DELETED": "deleted",
    "EXPIRED": "expired",
}


def encode(message: object) -> bytes:
    return _ENCODER.encode(message).encode()


def extended(message: bytes, fields: bytes) -> bytes:
    """An encoded message with further fields, which are encoded, too: `"name":value`."""
    return b"{%s}" % fields if message == b"{}" else b"%s,%s}" % (message[:-1], fields)


def decode(data: bytes) -> Any:
    # `json.loads` spends as long on guessing the encoding and skipping spaces as on a small response.
    return _DECODER.raw_decode(data.decode().lstrip())[0]


def timeout_ms(seconds: float, wait: float = 0.0) -> int:
    """What a server is told of an attempt that has so many seconds left, of which it may wait for `wait`."""
    # A little less than the time that is left, so that the server's own error arrives in time.
    ms = (seconds - wait) * 900 + wait * 1000
    return TIMEOUT_MAX_MS if ms > TIMEOUT_MAX_MS else 1 if ms < 1 else int(ms)


def base64(data: bytes) -> str:
    return b2a_base64(data, newline=False).decode("ascii")


def put_entry(key: bytes, value: bytes, ttl_ms: int) -> dict[str, Any]:
    message = {"key": base64(key), "value": base64(value)}
    return {**message, "ttlMs": str(ttl_ms)} if ttl_ms else message


def condition(condition: Condition) -> dict[str, Any]:
    expected = condition.expected
    key = base64(condition.key)
    if isinstance(expected, bool):
        return {"key": key, "exists": expected}
    if isinstance(expected, int):
        return {"key": key, "revision": str(expected)}
    return {"key": key, "value": base64(expected)}


def operation(operation: Operation) -> dict[str, Any]:
    if operation.kind == "put":
        return {"put": put_entry(operation.key, operation.value, operation.ttl_ms)}
    if operation.kind == "extend":
        return {"extend": {"key": base64(operation.key), "ttlMs": str(operation.ttl_ms)}}
    if operation.kind == "add":
        return {"add": {"key": base64(operation.key), "amount": str(operation.amount)}}
    return {operation.kind: base64(operation.key)}


def entry(message: Mapping[str, Any] | None) -> Entry | None:
    """An optional `Entry`. Fields that are zero or empty are omitted."""
    if message is None:
        return None
    return Entry(
        a2b_base64(message["key"]),
        a2b_base64(message.get("value", "")),
        int(message.get("revision", 0)),
        int(message["expiresAtMs"]) if "expiresAtMs" in message else None,
    )


def entries(results: list[Mapping[str, Any]], count: int) -> list[Entry | None]:
    """The entries of `count` results, of which each can be empty."""
    if len(results) != count:
        raise ValueError(f"{len(results)} results for {count} keys")
    return [entry(result.get("entry")) for result in results]


def operation_result(message: Mapping[str, Any]) -> OperationResult:
    return OperationResult(entry(message.get("entry")), message.get("deleted", False), entry(message.get("previous")))


def changes(messages: list[Mapping[str, Any]]) -> list[Change]:
    """What a watch tells."""
    known = []
    for message in messages:
        kind, changed = _KINDS.get(message.get("cause")), entry(message.get("entry"))
        # A later version can have more kinds.
        if kind and changed:
            exists = kind in ("put", "extended")
            known.append(Change(changed.key, kind, changed if exists else None, int(message["revision"])))
    return known


def members(message: Mapping[str, Any]) -> Members:
    known = [
        Member(
            int(member["id"]),
            member.get("clientAddress", ""),
            # A later version can have more roles.
            Role.__members__.get(member.get("role", ""), Role.ROLE_UNSPECIFIED),
            member.get("leader", False),
            member.get("version", ""),
            member.get("peerAddress", ""),
        )
        for member in message.get("members", [])
    ]
    return Members(int(message.get("term", 0)), known, int(message.get("membershipIndex", 0)))


def refused(server: str, body: bytes | Mapping[str, Any], status: int = 200) -> Failed:
    """What an error response says. All errors of a server have a `Failure` in their details; others come from
    something between the client and the server."""
    try:
        error = json.loads(body) if isinstance(body, bytes) else body
        details = (detail for detail in error["details"] if detail["type"].endswith("raftmap.v1.Failure"))
        encoded = next(details)["value"]
        fields = _protobuf_fields(a2b_base64(encoded + "=" * (-len(encoded) % 4)))
    except LookupError, StopIteration, TypeError, ValueError, AttributeError:
        is_refusal = 400 <= status < 500
        reason = f"the response is not from a raftmap server: HTTP status {status}"
        return Failed(server, reason, maybe_applied=not is_refusal, is_refusal=is_refusal)

    def text(number: int) -> str:
        value = fields.get(number, b"")
        return value.decode(errors="replace") if isinstance(value, bytes) else ""

    def integer(number: int) -> int:
        value = fields.get(number, 0)
        return value if isinstance(value, int) else 0

    # A later version can have more codes.
    code = CODES[integer(4)] if integer(4) < len(CODES) else str(integer(4))
    return _failed(server, text(1), integer(2) == _NOT_APPLIED, code, text(5), integer(6), integer(7))


def failure(server: str, message: Mapping[str, Any]) -> Failed:
    """What a `Failure` in a pipeline says."""
    return _failed(
        server,
        message.get("reason", ""),
        message.get("outcome") == "NOT_APPLIED",
        str(message.get("code", CODES[0])),
        message.get("field", ""),
        int(message.get("limit", 0)),
        int(message.get("retryAfterMs", 0)),
    )


def _failed(
    server: str, reason: str, is_not_applied: bool, code: str, field: str, limit: int, retry_after_ms: int
) -> Failed:
    return Failed(
        server,
        reason,
        # An unknown session applies nothing. What is unknown then is whether an earlier attempt was applied.
        maybe_applied=not is_not_applied and code != "SESSION_UNKNOWN",
        next=NEXT.get(code, Next.END),
        code=code,
        field=field,
        limit=limit,
        retry_after=min(retry_after_ms / 1000, RETRY_AFTER_MAX),
    )


def _protobuf_fields(message: bytes) -> dict[int, int | bytes]:
    """The fields of a protobuf message, by their numbers."""
    at = 0

    def varint() -> int:
        nonlocal at
        value = shift = 0
        while True:
            byte = message[at]
            at += 1
            value |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                return value

    fields: dict[int, int | bytes] = {}
    while at < len(message):
        tag = varint()
        kind = tag & 7
        if kind == 0:
            fields[tag >> 3] = varint()
        else:
            size = {1: 8, 5: 4}.get(kind) or varint()
            fields[tag >> 3] = message[at : at + size]
            at += size
    return fields


class Envelopes:
    """The messages of a stream: each begins with a byte of flags, and its length in 4 bytes."""

    #: The flag of the last message, which says whether the stream succeeded.
    END = 2

    def __init__(self) -> None:
        self._data = bytearray()

    @staticmethod
    def wrap(message: bytes) -> bytes:
        return struct.pack(">BI", 0, len(message)) + message

    def feed(self, data: bytes) -> None:
        self._data += data

    def take(self) -> tuple[int, dict[str, Any]] | None:
        """The flags and the content of the next message, if all of it is here."""
        if len(self._data) < 5:
            return None
        flags, size = struct.unpack_from(">BI", self._data)
        if len(self._data) < 5 + size:
            return None
        message = json.loads(self._data[5 : 5 + size])
        del self._data[: 5 + size]
        return flags, message
