"""The parts of HTTP/2 that raftmap's servers seldom use, but proxies may."""

from typing import Any
from unittest.mock import Mock, call

import pytest
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import DataReceived, PingAckReceived, RequestReceived
from h2.settings import SettingCodes

from raftmap._network.http2 import Http2, ProtocolError, encode_headers

HEADERS = [(":method", "POST"), (":scheme", "http"), (":authority", "a:1"), (":path", "/")]


class Pair:
    def __init__(self) -> None:
        self.client, self.listener = Http2(), Mock()
        self.server = H2Connection(H2Configuration(client_side=False, header_encoding="utf-8"))
        self.server.initiate_connection()

    def exchange(self, kind: type = RequestReceived) -> list[Any]:
        """Passes on what the server has sent, byte by byte, then the reverse. Returns the server's events of a kind."""
        for byte in self.server.data_to_send():
            self.client.receive(bytes([byte]), self.listener)
        return [event for event in self.server.receive_data(self.client.take()) if isinstance(event, kind)]


@pytest.mark.parametrize("size", [126, 127, 255, 20_000])
def test_long_headers_arrive(size: int) -> None:
    pair, headers = Pair(), [*HEADERS, ("authorization", "x" * size)]
    pair.client.request(encode_headers(headers), b"{}")
    assert pair.exchange()[0].headers == headers


def test_a_response_can_have_padding_long_headers_and_trailers() -> None:
    pair = Pair()
    stream, _ = pair.client.request(encode_headers(HEADERS), b"{}")
    pair.exchange()
    pair.server.streams[stream].max_outbound_frame_size = 100
    pair.server.send_headers(stream, [(":status", "103")])
    pair.server.send_headers(stream, [(":status", "503"), ("long", "~" * 300)])
    pair.server.send_data(stream, b"body", pad_length=9)
    pair.server.send_headers(stream, [("trailer", "1")], end_stream=True)
    pair.server.ping(b"12345678")
    assert pair.exchange(PingAckReceived)[0].ping_data == b"12345678"
    told = [each for each in pair.listener.mock_calls if each != call.on_room()]
    assert told == [call.on_status(stream, 503), call.on_data(stream, b"body"), call.on_end(stream)]


def test_a_request_stays_within_the_windows_of_the_server() -> None:
    pair = Pair()
    pair.server.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 10})
    pair.exchange()
    stream, rest = pair.client.request(encode_headers(HEADERS), bytes(100_000))
    assert [len(event.data) for event in pair.exchange(DataReceived)] == [10]
    for make_room, expected in [
        (lambda: pair.server.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 30}), 30),
        (lambda: pair.server.increment_flow_control_window(100_000, stream), 65_535),
        (lambda: pair.server.increment_flow_control_window(100_000), 100_000),
    ]:
        make_room()
        pair.exchange()
        rest = pair.client.send(stream, rest)
        assert 100_000 - len(rest) == expected
    assert pair.exchange(DataReceived)[-1].stream_ended


def test_small_requests_stay_within_the_windows_too() -> None:
    pair, head = Pair(), encode_headers(HEADERS)
    assert [len(pair.client.request(head, bytes(16_000))[1]) for _ in range(5)] == [0, 0, 0, 0, 80_000 - 65_535]
    pair.exchange()
    pair.server.increment_flow_control_window(100_000)
    pair.server.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 10})
    pair.exchange()
    assert len(pair.client.request(head, bytes(11))[1]) == 1


def test_the_server_says_which_requests_it_has_not_looked_at() -> None:
    pair = Pair()
    streams = [pair.client.request(encode_headers(HEADERS), b"{}")[0] for _ in range(3)]
    pair.exchange()
    pair.server.reset_stream(streams[0], 7)
    pair.server.reset_stream(streams[1], 2)
    pair.server.close_connection(last_stream_id=streams[1])
    pair.client.receive(pair.server.data_to_send(), pair.listener)
    assert pair.listener.mock_calls[-3:] == [call.on_reset(1, True), call.on_reset(3, False), call.on_goaway(3)]


def test_another_protocol_is_an_error() -> None:
    with pytest.raises(ProtocolError):
        Http2().receive(b"-ERR unknown command\r\n", Mock())
