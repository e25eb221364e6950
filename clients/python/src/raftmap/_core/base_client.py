"""How both clients are created: from arguments, or from the variables of the command line."""

import os
import weakref
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Self

from .._arguments import check_flag, check_map_name, check_seconds
from .._errors import ConfigurationError
from .._network import isolation, security
from .._network.credentials import Credentials
from .._network.endpoints import Endpoint, parse, parse_all
from .._network.security import Pem
from .._network.settings import Settings
from .core import Core

_TRUE, _FALSE = ("y", "yes", "t", "true", "on", "1"), ("n", "no", "f", "false", "off", "0")


#: All clients, and those that `from_environment` has created.
_clients: weakref.WeakSet[BaseClient] = weakref.WeakSet()
_of_environment: weakref.WeakSet[BaseClient] = weakref.WeakSet()


class BaseClient:
    """What both clients have in common. Typed maps, transactions and locks know their client only as this class."""

    _is_closed = False
    #: Of a client for another map: the one that has the connections.
    _owner: Self | None = None

    def __init__(
        self,
        endpoints: str | Iterable[str],
        *,
        certs: str | os.PathLike[str] | None = None,
        name: str | None = None,
        ca: Pem | None = None,
        certificate: Pem | None = None,
        key: Pem | None = None,
        token: str | os.PathLike[str] | None = None,
        timeout: float = 10.0,
        attempt_timeout: float = 2.0,
        discover: bool = True,
        map: str = "",
    ) -> None:
        """Creates a client. It connects when it is first used.

        Args:
            endpoints: One or more servers, as `host:port`. The client learns the others from them.
            certs: The folder with the certificates from `raftmap certs`.
            name: The name of the client certificate in that folder; `client` by default.
            ca: The CA certificate, instead of `certs`. This and the next two are PEM, or the path of a file.
            certificate: The client certificate.
            key: Its private key.
            token: A user's token, instead of a client certificate. A `Path` names a file that contains it.
            timeout: Seconds that a call can take, with all its attempts.
            attempt_timeout: Seconds after which an attempt without a response moves to another server. Large requests
                and slow servers have more time.
            discover: Whether to use servers that are not among `endpoints`.
            map: The map to read and write. The default map has the empty name.

        Without `certs` and `ca`, connections are not encrypted. This is for servers that run with `--insecure`.
        Files are read again for each new connection, and when a server refuses them. While they are unreadable or do
        not match, the client uses the last good ones. Except on Linux, a key that is given as PEM needs a writable
        folder.

        Raises:
            ConfigurationError: If an argument is invalid.
            OSError: If a file cannot be read.
        """
        check_seconds("timeout", timeout, is_optional=False)
        check_seconds("attempt_timeout", attempt_timeout, is_optional=False)
        check_flag("discover", discover)
        check_map_name(map)
        if certs is not None:
            ca = ca if ca is not None else security.in_folder(certs, "ca.pem")
            if token is None and certificate is None and key is None:
                certificate = security.in_folder(certs, f"{name or 'client'}.pem")
                key = security.in_folder(certs, f"{name or 'client'}.key")
            elif name is not None:
                raise ConfigurationError("both `name` and a token or a certificate are given: remove one of them")
        elif name is not None:
            raise ConfigurationError("the name of a certificate needs the folder that contains it (`certs`)")
        if ca is None and (certificate is not None or key is not None):
            raise ConfigurationError("a client certificate needs the CA certificate of the servers (`ca`), too")
        if ca is None and token is not None:
            raise ConfigurationError("a token needs TLS, and so a CA certificate: it would be sent unencrypted")
        self._settings = Settings(
            endpoints=parse_all(endpoints, tls=ca is not None),
            credentials=Credentials(ca, certificate, key, Path(token) if isinstance(token, os.PathLike) else token),
            timeout=timeout,
            attempt_timeout=attempt_timeout,
            discover=discover,
        )
        self._map = map
        self._start()
        _clients.add(self)

    def _start(self) -> None:
        """Prepares the client for its first call."""
        raise NotImplementedError

    def _open_core(self) -> Core:
        """The current one of the client's map. Raises `ClientClosed`."""
        raise NotImplementedError

    def _move(self, settings: Settings, map: str) -> None:
        """Continues at a test server, or returns from one."""
        raise NotImplementedError

    @classmethod
    def from_environment(
        cls, *, timeout: float | None = None, attempt_timeout: float = 2.0, discover: bool = True
    ) -> Self:
        """Creates a client with the variables of the `raftmap` command.

        `RAFTMAP_ENDPOINTS` names the servers. The certificates are in the folder `RAFTMAP_CERTS`, under the name
        `RAFTMAP_AS`, or in the files `RAFTMAP_CA`, `RAFTMAP_CERT` and `RAFTMAP_KEY`. `RAFTMAP_TOKEN` or
        `RAFTMAP_TOKEN_FILE` replaces the client certificate. `RAFTMAP_INSECURE=true` is for servers without TLS.
        `RAFTMAP_TIMEOUT_MS` is the default of `timeout`. `RAFTMAP_MAP` names the map to use instead of the default one.
        """
        certs, name, ca = _variable("CERTS"), _variable("AS"), _variable("CA")
        certificate, key, token_file = _variable("CERT"), _variable("KEY"), _variable("TOKEN_FILE")
        token = Path(token_file) if token_file else _variable("TOKEN")
        if timeout is None:
            timeout = _milliseconds("TIMEOUT_MS", 10_000) / 1000
        if _is_true("INSECURE"):
            if token is not None:
                raise ConfigurationError("RAFTMAP_INSECURE cannot be used with a token: it would be sent unencrypted")
            certs = name = ca = certificate = key = None
        elif certs is None and ca is None:
            raise ConfigurationError(
                "no certificates given: set RAFTMAP_CERTS and RAFTMAP_AS, or RAFTMAP_CA, RAFTMAP_CERT and RAFTMAP_KEY; "
                "for servers that run with --insecure, set RAFTMAP_INSECURE=true"
            )
        if token is not None and name is not None:
            raise ConfigurationError("both a token and a certificate (RAFTMAP_AS) are given: remove one of them")
        client = cls(
            _variable("ENDPOINTS") or "",
            certs=certs,
            name=name if certs and certificate is None else None,
            ca=ca,
            certificate=certificate,
            key=key,
            token=token,
            timeout=timeout,
            attempt_timeout=attempt_timeout,
            discover=discover,
            map=_variable("MAP") or "",
        )
        _of_environment.add(client)
        return client


def endpoints_outside_tests() -> list[Endpoint]:
    """Those of the open clients that were created while no test server ran."""
    settings = [client._settings for client in _clients.copy() if not client._is_closed]
    return [endpoint for each in settings if not each.isolations for endpoint in each.endpoints]


@contextmanager
def redirected(endpoint: str) -> Iterator[None]:
    """Meanwhile, the existing clients from `from_environment` use this test server, unless they use another one."""
    endpoints, credentials = [parse(endpoint)], Credentials(None, None, None, None)
    with ExitStack() as restore:
        for client in list(_of_environment):
            if not isolation.are_test_servers(client._settings.endpoints):
                restore.callback(client._move, client._settings, client._map)
                client._move(replace(client._settings, endpoints=endpoints, credentials=credentials), "")
        yield


def _variable(name: str) -> str | None:
    """The value of `RAFTMAP_NAME`. An empty one counts as not set."""
    return os.environ.get(f"RAFTMAP_{name}") or None


def _is_true(name: str) -> bool:
    text = (_variable(name) or "false").lower()
    if text not in _TRUE + _FALSE:
        raise ConfigurationError(f"RAFTMAP_{name} is neither true nor false: {text!r}")
    return text in _TRUE


def _milliseconds(name: str, default: int) -> int:
    text = _variable(name)
    if text is None:
        return default
    if not (text.isascii() and text.isdigit()):
        raise ConfigurationError(f"RAFTMAP_{name} is not a number of milliseconds: {text!r}")
    return int(text)
