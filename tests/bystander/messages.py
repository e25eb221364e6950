"""Protobuf messages: from and to dictionaries, in both encodings, and with a text in each field."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from google.protobuf import json_format
from google.protobuf.descriptor import FieldDescriptor, MethodDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

Fields = dict[str, Any]

#: The library refuses invalid UTF-8 in strings. So they get this character, which is replaced after encoding.
_STAND_IN = "\ufffd".encode()
_INVALID = b"\xff\xfe\xfd"


@dataclass(frozen=True)
class Rpc:
    """A request."""

    method: MethodDescriptor
    fields: Fields
    timeout_ms: int = 0

    @property
    def name(self) -> str:
        return f"{self.method.containing_service.full_name}/{self.method.name}"

    @property
    def is_endless(self) -> bool:
        return self.method.client_streaming or self.method.name in ("Watch", "Observe")

    def binary(self) -> bytes:
        return self._message().SerializeToString().replace(_STAND_IN, _INVALID)

    def json(self) -> bytes:
        fields = json_format.MessageToDict(self._message())
        return json.dumps(fields, ensure_ascii=False).encode().replace(_STAND_IN, _INVALID)

    def response_of_binary(self, data: bytes) -> Fields:
        return _fields(GetMessageClass(self.method.output_type).FromString(data))

    def response_of_json(self, parsed: Fields) -> Fields:
        empty = GetMessageClass(self.method.output_type)()
        return _fields(json_format.ParseDict(parsed, empty, ignore_unknown_fields=True))

    def with_text(self, text: bytes, prefix: bytes) -> Iterator[Rpc]:
        """One request for each field that can hold text, set or not. A field keeps the prefix if it has it."""
        message = self._message()
        for _ in _set_each(message, text, prefix):
            yield Rpc(self.method, _fields(message))

    def _message(self) -> Message:
        return GetMessageClass(self.method.input_type)(**self.fields)


def envelope(data: bytes) -> bytes:
    """A message of a stream, in gRPC and in Connect."""
    return b"\0" + len(data).to_bytes(4, "big") + data


def take_envelopes(buffer: bytearray) -> Iterator[bytes]:
    while len(buffer) >= 5 and len(buffer) >= (end := 5 + int.from_bytes(buffer[1:5], "big")):
        data = bytes(buffer[5:end])
        del buffer[:end]
        yield data


def _fields(message: Message) -> Fields:
    def plain(value: object) -> object:
        return _fields(value) if isinstance(value, Message) else value

    return {
        field.name: [plain(item) for item in value] if field.is_repeated else plain(value)
        for field, value in message.ListFields()
    }


def _set_each(message: Message, text: bytes, prefix: bytes) -> Iterator[None]:
    """Changes one field at a time, and yields meanwhile."""
    original = message.SerializeToString()
    for field in message.DESCRIPTOR.fields:
        value = getattr(message, field.name)
        if field.type == FieldDescriptor.TYPE_MESSAGE:
            inner = value if field.is_repeated else [value] if message.HasField(field.name) else []
            for item in inner:
                yield from _set_each(item, text, prefix)
        elif field.type in (FieldDescriptor.TYPE_STRING, FieldDescriptor.TYPE_BYTES):
            new: str | bytes = text.decode(errors="replace")
            if field.type == FieldDescriptor.TYPE_BYTES:
                new = prefix + text if isinstance(value, bytes) and value.startswith(prefix) else text
            if field.is_repeated:
                value[:1] = [new]
            else:
                setattr(message, field.name, new)
            yield
            message.ParseFromString(original)
