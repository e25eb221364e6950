"""The addresses of servers, as people write them."""

import re
from collections.abc import Iterable
from ipaddress import IPv6Address
from typing import NamedTuple

from .._errors import ConfigurationError

_HOST = re.compile(r"[a-z0-9_]([a-z0-9_.-]*[a-z0-9_.])?")


class Endpoint(NamedTuple):
    """Where a server listens for clients. Two that are written differently are equal."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    def without_zone(self) -> Endpoint:
        """The zone of an IPv6 address names an interface of this machine, so it is not sent (RFC 6874, section 4)."""
        return Endpoint(self.host.partition("%")[0], self.port)


def parse_all(given: str | Iterable[str], *, tls: bool) -> list[Endpoint]:
    """The endpoints of a list, which can have spaces, empty parts and a comma at its end."""
    lists = [given] if isinstance(given, str) else given
    parts = [part.strip() for text in lists for part in text.split(",") if part.strip()]
    if not parts:
        raise ConfigurationError("no endpoint given: name at least one server as host:port")
    for part in parts:
        # The other way round, the connection is safer than it was asked to be.
        if not tls and part.lower().startswith("https://"):
            raise ConfigurationError(f"{part!r} needs TLS, but no CA certificate is given")
    return list(dict.fromkeys(parse(part) for part in parts))


def parse(given: str) -> Endpoint:
    """One endpoint, or a URL that has nothing else."""

    def invalid(reason: str) -> ConfigurationError:
        return ConfigurationError(f"{given!r} is not an endpoint: {reason}; write host:port")

    text = re.sub(r"^https?://([^/]*)/?$", r"\1", given, flags=re.IGNORECASE)
    host, colon, port = text.rpartition(":")
    if not colon:
        raise invalid("it has no port")
    if not (port.isascii() and port.isdigit() and 0 < int(port) < 65536):
        raise invalid("the port is not a number from 1 to 65535")
    if host.startswith("[") and host.endswith("]"):
        try:
            return Endpoint(str(IPv6Address(host[1:-1])), int(port))
        except ValueError:
            raise invalid("the brackets do not contain an IPv6 address") from None
    if ":" in host:
        raise invalid("an IPv6 address must be in brackets")
    if not _HOST.fullmatch(host.lower()):
        raise invalid("the host is neither a name nor an address")
    return Endpoint(host.lower(), int(port))
