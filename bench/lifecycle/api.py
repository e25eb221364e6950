"""A client of one server, by JSON over HTTPS. Unlike the command, it never moves to another server."""

import base64
import http.client
import json
import ssl
import struct
from pathlib import Path
from typing import Any, NamedTuple

from .failure import Failure

TIMEOUT_SECONDS = 30
KEYS_PER_GET = 100
# In a stream of Connect, each message begins with its flags and its length.
ENVELOPE = struct.Struct(">BI")


class Entry(NamedTuple):
    revision: int
    value: bytes


def encode(data: str | bytes) -> str:
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


class Api:
    def __init__(self, port: int, certs: Path) -> None:
        tls = ssl.create_default_context(cafile=certs / "ca.pem")
        tls.load_cert_chain(certs / "admin.pem", certs / "admin.key")
        self._connection = http.client.HTTPSConnection("127.0.0.1", port, timeout=TIMEOUT_SECONDS, context=tls)

    def put(self, map_name: str, key: str, value: str | bytes) -> None:
        self._call("Map/Put", {"map": map_name, "entries": [{"key": encode(key), "value": encode(value)}]})

    def get(self, map_name: str, keys: list[str]) -> dict[str, Entry]:
        """Leaves out missing keys."""
        entries = {}
        for first in range(0, len(keys), KEYS_PER_GET):
            batch = keys[first : first + KEYS_PER_GET]
            response = self._call("Map/Get", {"map": map_name, "keys": [encode(key) for key in batch]})
            for key, result in zip(batch, response["results"], strict=True):
                if entry := result.get("entry"):
                    entries[key] = Entry(int(entry["revision"]), base64.b64decode(entry.get("value", "")))
        return entries

    def count(self, start: str, end: str) -> int:
        """Counts keys of the default map. An empty `end` means no bound."""
        request = json.dumps({"start": encode(start), "end": encode(end)}).encode()
        stream = self._post("Ranges/Count", "connect+json", ENVELOPE.pack(0, len(request)) + request)
        message: dict[str, Any] = {}
        while stream and not message.get("done"):
            end_offset = ENVELOPE.size + ENVELOPE.unpack_from(stream)[1]
            message, stream = json.loads(stream[ENVELOPE.size : end_offset]), stream[end_offset:]
        if not message.get("done"):
            raise Failure(f"the count is incomplete: {message}")
        return int(message.get("keys", 0))

    def _call(self, method: str, request: dict[str, object]) -> Any:
        return json.loads(self._post(method, "json", json.dumps(request).encode()))

    def _post(self, method: str, encoding: str, body: bytes) -> bytes:
        try:
            self._connection.request("POST", f"/raftmap.v1.{method}", body, {"content-type": f"application/{encoding}"})
            response = self._connection.getresponse()
            content = response.read()
        except (OSError, http.client.HTTPException) as error:
            self._connection.close()
            raise Failure(f"{method} at port {self._connection.port}: {error!r}") from error
        if response.status != http.HTTPStatus.OK:
            raise Failure(f"{method} at port {self._connection.port}: {content.decode(errors='replace')}")
        return content
