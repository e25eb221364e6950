"""What a client presents to its servers. Files are read again for each new connection, because issuers renew them."""

import logging
import ssl
from pathlib import Path
from typing import NamedTuple

from .._errors import ConfigurationError
from . import security
from .security import Pem, Source

_log = logging.getLogger("raftmap")


class Access(NamedTuple):
    """What one connection uses."""

    #: `None`: it is not encrypted.
    tls: ssl.SSLContext | None
    #: Sent with each request.
    headers: list[tuple[str, str]]


class Credentials:
    """Threads can share it."""

    def __init__(
        self,
        ca: Pem | None = None,
        certificate: Pem | None = None,
        key: Pem | None = None,
        token: str | Path | None = None,
    ) -> None:
        """Raises `ConfigurationError`, or `OSError` if a file cannot be read."""
        secret = token.encode(errors="replace") if isinstance(token, str) else token
        sources = tuple(None if given is None else Source.of(given) for given in (ca, certificate, key, secret))
        #: One attribute, so that threads replace both at once.
        self._loaded = sources, _access(*sources)
        #: Whether the files have ever changed.
        self.is_renewed = False

    def current(self) -> Access:
        """From the files as they are now. While they are only half renewed, the last good ones."""
        before, access = self._loaded
        try:
            sources = tuple(source and source.again() for source in before)
            if sources != before:
                access = _access(*sources)
                self._loaded, self.is_renewed = (sources, access), True
        except (OSError, ConfigurationError) as error:
            _log.warning("cannot reload the credentials, so the earlier ones are used: %s", error)
        return access


def _access(*sources: Source | None) -> Access:
    ca, certificate, key, token = sources
    return Access(
        security.tls_context(ca, certificate, key) if ca else None,
        [("authorization", security.bearer(token))] if token else [],
    )
