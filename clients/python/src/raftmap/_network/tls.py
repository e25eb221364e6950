"""TLS in memory: it does not matter how its bytes travel."""

import ssl

from .._runtime.io import RECEIVE_BYTES

#: The first byte of a TLS record that is an alert, or a part of a handshake (RFC 8446, section 5.1).
ALERT, HANDSHAKE = 0x15, 0x16


class ProtocolMismatch(OSError):
    """Only one side uses TLS, or the server does not speak HTTP/2."""


class Tls:
    """The client's side of a connection. One thread at a time can use it."""

    def __init__(self, context: ssl.SSLContext, host: str) -> None:
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=host)
        self._has_received = False
        #: Whether the handshake is complete.
        self.is_ready = False

    def shake_hands(self) -> None:
        """Continues the handshake, as far as the server has responded."""
        try:
            self._tls.do_handshake()
            self.is_ready = True
        except ssl.SSLWantReadError:
            pass

    def decrypt(self, data: bytes) -> bytes:
        if not self._has_received and data[0] not in (ALERT, HANDSHAKE):
            raise ProtocolMismatch("the server does not use TLS on this port")
        self._has_received = True
        self._incoming.write(data)
        if not self.is_ready:
            self.shake_hands()
        parts: list[bytes] = []
        # To read until that fails would cost each response an exception.
        while self.is_ready and (self._incoming.pending or self._tls.pending()):
            try:
                part = self._tls.read(RECEIVE_BYTES)
            except ssl.SSLWantReadError, ssl.SSLZeroReturnError:
                break
            if not part:
                break
            parts.append(part)
        return b"".join(parts)

    def encrypt(self, data: bytes) -> None:
        rest = memoryview(data)
        while rest:
            rest = rest[self._tls.write(rest) :]

    def take(self) -> bytes:
        """What is to be sent."""
        return self._outgoing.read()
