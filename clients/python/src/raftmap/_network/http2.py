"""The client's side of HTTP/2 (RFC 9113), as far as POST requests need it. Pure: no clock and no sockets.

The library `h2` takes several times as long for a request as the rest of a call. The tests use it as the server.
HTTP/1.1 has no pings, and would need a connection for each thread.
"""

import struct
from collections.abc import Iterable
from typing import Protocol

from hpack import Decoder, HPACKError

#: How much of one response can wait here to be read. A scan that is read slowly holds back no other response.
STREAM_WINDOW = 1 << 20
#: The same for all responses together, which is no limit of its own.
CONNECTION_WINDOW = 1 << 30
#: The largest part of a response that comes in one piece.
FRAME_MAX = 256 << 10
#: How many requests a connection takes until its server has named the limit (section 6.5.2).
STREAMS_AT_FIRST = 100

_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
#: The length and the type in one number, the flags, and the stream (section 4.1).
_HEAD, _HEAD_BYTES = struct.Struct(">IBI"), 9
_SETTING = struct.Struct(">HI")
_DATA, _HEADERS, _RST_STREAM, _SETTINGS, _PING, _GOAWAY, _WINDOW_UPDATE, _CONTINUATION = 0, 1, 3, 4, 6, 7, 8, 9
_END_STREAM, _ACK, _END_HEADERS, _PADDED, _PRIORITY = 1, 1, 4, 8, 32
_HEADER_TABLE_SIZE, _ENABLE_PUSH, _MAX_CONCURRENT_STREAMS, _INITIAL_WINDOW_SIZE, _MAX_FRAME_SIZE = 1, 2, 3, 4, 5
_REFUSED_STREAM, _CANCEL = 7, 8
#: Streams and windows have 31 bits.
_NUMBER_MAX = 2**31 - 1
_DEFAULT_WINDOW, _DEFAULT_FRAME_MAX = 65_535, 16_384
#: `:status: 200` in the static table (RFC 7541, appendix A).
_STATUS_OK = 0x88
_NOTHING = memoryview(b"")


class ProtocolError(Exception):
    """The server has broken the rules of HTTP/2."""


class Listener(Protocol):
    """Learns what the server has sent. A stream may be one that the client has reset."""

    def on_status(self, stream: int, status: int) -> None: ...

    def on_data(self, stream: int, data: bytes) -> None: ...

    def on_end(self, stream: int) -> None: ...

    def on_reset(self, stream: int, is_rejected: bool) -> None: ...

    def on_room(self) -> None:
        """More can be sent."""

    def on_goaway(self, last_stream: int) -> None: ...


def encode_headers(headers: Iterable[tuple[str, str]]) -> bytes:
    """Literals that no table stores (RFC 7541, section 6.2.3), so the results can be kept and joined."""
    return b"".join(b"\x10" + _literal(name) + _literal(value) for name, value in headers)


def _literal(text: str) -> bytes:
    """RFC 7541, sections 5.1 and 5.2."""
    data = text.encode()
    if len(data) < 0x7F:
        return bytes([len(data)]) + data
    length, rest = [0x7F], len(data) - 0x7F
    while rest > 0x7F:
        length.append(rest & 0x7F | 0x80)
        rest >>= 7
    return bytes([*length, rest]) + data


class Http2:
    """One connection. One thread at a time can use it."""

    def __init__(self) -> None:
        self.streams_max = STREAMS_AT_FIRST
        #: Whether all numbers of streams are used.
        self.is_exhausted = False
        self._next_stream = 1
        #: What is to be sent.
        self.output: list[bytes | memoryview] = [_PREFACE]
        self._input = b""
        #: What the server has room for: in all, in a new stream, and in each stream that has more to send.
        self._room = self._room_at_first = _DEFAULT_WINDOW
        self._rooms: dict[int, int] = {}
        self._open: set[int] = set()
        self._frame_max = _DEFAULT_FRAME_MAX
        self._unacknowledged = 0
        self._has_settings = False
        #: The encoded headers of responses, for the streams that have an entry.
        self.kept_headers: dict[int, bytes] = {}
        #: Headers that continue in the next frame, and the flags of their first one.
        self._block, self._block_flags = b"", 0
        settings = {
            # Without a table, the headers of a response can be skipped.
            _HEADER_TABLE_SIZE: 0,
            _ENABLE_PUSH: 0,
            _INITIAL_WINDOW_SIZE: STREAM_WINDOW,
            _MAX_FRAME_SIZE: FRAME_MAX,
        }
        self._frame(_SETTINGS, 0, 0, b"".join(_SETTING.pack(*setting) for setting in settings.items()))
        self.grant(0, CONNECTION_WINDOW)

    def request(self, headers: bytes, body: bytes, stays_open: bool = False) -> tuple[int, memoryview]:
        """Sends a request. Returns its stream, and the part of its body that the server has no room for.

        If it `stays_open`, `send` adds to its body, and only `reset` ends it.
        """
        stream, size = self._next_stream, len(body)
        self._next_stream = stream + 2
        self.is_exhausted = stream + 2 > _NUMBER_MAX
        if stays_open:
            self._open.add(stream)
        elif len(headers) + size <= self._frame_max and 0 < size <= self._room and size <= self._room_at_first:
            # Most requests fit into two frames.
            self._room -= size
            first = _HEAD.pack(len(headers) << 8 | _HEADERS, _END_HEADERS, stream)
            self.output += (first, headers, _HEAD.pack(size << 8 | _DATA, _END_STREAM, stream), body)
            return stream, _NOTHING
        kind = _HEADERS
        while len(headers) > self._frame_max:
            self._frame(kind, 0, stream, headers[: self._frame_max])
            kind, headers = _CONTINUATION, headers[self._frame_max :]
        self._frame(kind, _END_HEADERS, stream, headers)
        return stream, self.send(stream, memoryview(body))

    def send(self, stream: int, body: memoryview) -> memoryview:
        """Sends as much of a request's body as the server has room for, and returns the rest."""
        room = self._rooms.pop(stream, self._room_at_first)
        while (size := min(len(body), room, self._room, self._frame_max)) > 0:
            part, body = body[:size], body[size:]
            self._frame(_DATA, 0 if body or stream in self._open else _END_STREAM, stream, part)
            room -= size
            self._room -= size
        if body or stream in self._open:
            self._rooms[stream] = room
        return body

    def grant(self, stream: int, size: int) -> None:
        """Lets the server send so much more; with stream 0, in all."""
        self._frame(_WINDOW_UPDATE, 0, stream, size.to_bytes(4, "big"))

    def reset(self, stream: int) -> None:
        self._forget(stream)
        self._frame(_RST_STREAM, 0, stream, _CANCEL.to_bytes(4, "big"))

    def _forget(self, stream: int) -> None:
        self._rooms.pop(stream, None)
        self._open.discard(stream)

    def ping(self) -> None:
        self._frame(_PING, 0, 0, bytes(8))

    def take(self) -> bytes:
        """What is to be sent."""
        output, self.output = self.output, []
        return b"".join(output)

    def receive(self, data: bytes, listener: Listener) -> None:
        data = self._input + data
        at, length = 0, len(data)
        while (start := at + _HEAD_BYTES) <= length:
            first, flags, stream = _HEAD.unpack_from(data, at)
            size, kind, stream = first >> 8, first & 0xFF, stream & _NUMBER_MAX
            if size > FRAME_MAX or not (self._has_settings or kind == _SETTINGS):
                raise ProtocolError(f"unexpected frame of type {kind} with {size} bytes")
            if start + size > length:
                break
            at = start + size
            if kind == _DATA:
                if size or flags & _PADDED:
                    self._unacknowledged += size
                    payload = data[start:at]
                    listener.on_data(stream, self._without_padding(stream, payload) if flags & _PADDED else payload)
                if flags & _END_STREAM:
                    listener.on_end(stream)
            elif kind == _HEADERS and flags == _END_HEADERS and size and data[start] == _STATUS_OK:
                if stream in self.kept_headers:
                    self.kept_headers[stream] = data[start:at]
                listener.on_status(stream, 200)
            elif kind in (_HEADERS, _CONTINUATION):
                self._take_headers(kind, flags, stream, data[start:at], listener)
            else:
                self._take_control(kind, flags, stream, data[start:at], listener)
        self._input = data[at:]
        if self._unacknowledged > CONNECTION_WINDOW // 2:
            self.grant(0, self._unacknowledged)
            self._unacknowledged = 0

    def _without_padding(self, stream: int, payload: bytes) -> bytes:
        content = _unpad(payload)
        # Padding counts against the window, but nobody reads it.
        self.grant(stream, len(payload) - len(content))
        return content

    def _take_headers(self, kind: int, flags: int, stream: int, payload: bytes, listener: Listener) -> None:
        if kind == _HEADERS:
            payload = _unpad(payload) if flags & _PADDED else payload
            self._block, self._block_flags = payload[5:] if flags & _PRIORITY else payload, flags
        elif len(self._block) > FRAME_MAX:
            raise ProtocolError("the headers are too long")
        else:
            self._block += payload
        if flags & _END_HEADERS:
            status = 200 if self._block and self._block[0] == _STATUS_OK else _status(self._block)
            # Trailers have no status, and one below 200 is followed by another.
            if status >= 200:
                if stream in self.kept_headers:
                    self.kept_headers[stream] = self._block
                listener.on_status(stream, status)
            if self._block_flags & _END_STREAM:
                listener.on_end(stream)

    def _take_control(self, kind: int, flags: int, stream: int, payload: bytes, listener: Listener) -> None:
        """Frames of unknown types are ignored (section 5.5)."""
        number = int.from_bytes(payload[:4], "big") & _NUMBER_MAX
        if kind == _WINDOW_UPDATE:
            if not stream:
                self._room += number
            elif stream in self._rooms:
                self._rooms[stream] += number
            if self._rooms:
                listener.on_room()
        elif kind == _RST_STREAM:
            self._forget(stream)
            listener.on_reset(stream, number == _REFUSED_STREAM)
        elif kind == _GOAWAY:
            # A truncated one must not make a request look rejected.
            listener.on_goaway(number if len(payload) >= 8 else _NUMBER_MAX)
        elif kind == _PING and not flags & _ACK:
            self._frame(_PING, _ACK, 0, payload)
        elif kind == _SETTINGS and not flags & _ACK:
            self._take_settings(payload)
            listener.on_room()

    def _take_settings(self, payload: bytes) -> None:
        if len(payload) % _SETTING.size:
            raise ProtocolError("the settings are incomplete")
        if not self._has_settings:
            self._has_settings, self.streams_max = True, _NUMBER_MAX
        for name, value in _SETTING.iter_unpack(payload):
            if name == _MAX_CONCURRENT_STREAMS:
                self.streams_max = value
            elif name == _MAX_FRAME_SIZE:
                self._frame_max = max(value, _DEFAULT_FRAME_MAX)
            elif name == _INITIAL_WINDOW_SIZE:
                # It also changes the windows of open streams (section 6.9.2).
                self._rooms = {stream: room + value - self._room_at_first for stream, room in self._rooms.items()}
                self._room_at_first = value
        self._frame(_SETTINGS, _ACK, 0, b"")

    def _frame(self, kind: int, flags: int, stream: int, payload: bytes | memoryview) -> None:
        self.output += (_HEAD.pack(len(payload) << 8 | kind, flags, stream), payload)


def _unpad(payload: bytes) -> bytes:
    if not payload or payload[0] >= len(payload):
        raise ProtocolError("the padding is longer than its frame")
    return payload[1 : len(payload) - payload[0]]


def find_header(block: bytes, name: str) -> str:
    """Empty if the headers do not have it."""
    try:
        fields = Decoder().decode(block, raw=True)
    except HPACKError as error:
        raise ProtocolError(f"invalid headers: {error}") from None
    return next((field[1].decode("latin-1") for field in fields if field[0] == name.encode()), "")


def _status(block: bytes) -> int:
    """0 if the headers have none."""
    try:
        return int(find_header(block, ":status") or 0)
    except ValueError as error:
        raise ProtocolError(f"invalid headers: {error}") from None
