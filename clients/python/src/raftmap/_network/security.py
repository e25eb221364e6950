"""Certificates, keys and tokens, as users give them and as connections need them."""

import json
import os
import re
import ssl
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from .._errors import ConfigurationError

_CLOSE_ON_EXEC = 1

#: PEM, or the path of a file that contains it.
type Pem = bytes | str | os.PathLike[str]

_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----", re.DOTALL)
_KEY = re.compile(r"-----BEGIN [A-Z ]*PRIVATE KEY-----.+?-----END [A-Z ]*PRIVATE KEY-----", re.DOTALL)


class Source(NamedTuple):
    """A certificate, a key or a token, and the file that it was read from, if any."""

    content: bytes
    path: Path | None = None

    @staticmethod
    def of(given: Pem) -> Source:
        if isinstance(given, bytes):
            return Source(given)
        if isinstance(given, str) and "-----BEGIN " in given:
            return Source(given.encode())
        # The program may change its directory. Links stay unresolved: Kubernetes renews a secret by replacing one.
        path = Path(given).expanduser().absolute()
        return Source(path.read_bytes(), path)

    @property
    def text(self) -> str:
        """Editors and shells of Windows add a byte-order mark, or write UTF-16."""
        return self.content.decode(json.detect_encoding(self.content), errors="replace")

    def again(self) -> Source:
        """A pipe can be read only once, and a program may delete a file after it has created its client."""
        return Source(self.path.read_bytes(), self.path) if self.path and self.path.is_file() else self


def tls_context(ca: Source, certificate: Source | None, key: Source | None) -> ssl.SSLContext:
    """TLS 1.3 with servers whose certificates `ca` signed."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    # The CA can itself be signed by another one.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.set_alpn_protocols(["h2"])
    try:
        context.load_verify_locations(cadata=_sections(ca, _CERTIFICATE, "CA certificate"))
    except (ssl.SSLError, UnicodeError, TypeError) as error:
        raise ConfigurationError(f"the CA certificate is invalid: {error}") from error
    if certificate is not None and key is not None:
        _load_identity(context, certificate, key)
    elif certificate is not None or key is not None:
        raise ConfigurationError("a client certificate needs its private key, and the other way round")
    return context


def _load_identity(context: ssl.SSLContext, certificate: Source, key: Source) -> None:
    chain = _sections(certificate, _CERTIFICATE, "client certificate")
    identity = (chain + _sections(key, _KEY, "private key")).encode()

    def password() -> str:
        raise ConfigurationError(
            f"the private key{_place(key)} is encrypted: decrypt it with `openssl pkey -in KEY -out DECRYPTED`"
        )

    try:
        with _in_memory(identity) as path:
            if path:
                context.load_cert_chain(path, password=password)
            elif certificate.path and key.path and certificate.path.is_file() and key.path.is_file():
                context.load_cert_chain(certificate.path, key.path, password)
            else:
                with tempfile.TemporaryDirectory() as folder:
                    path = Path(folder, "identity.pem")
                    path.write_bytes(identity)
                    context.load_cert_chain(path, password=password)
    except ssl.SSLError as error:
        if error.reason == "KEY_VALUES_MISMATCH":
            reason = f"the private key{_place(key)} does not belong to the client certificate{_place(certificate)}"
            raise ConfigurationError(reason) from error
        raise ConfigurationError(f"the client certificate or its key is invalid: {error}") from error


@contextmanager
def _in_memory(content: bytes) -> Iterator[Path | None]:
    """The `ssl` module reads keys only from files. Linux has files that need no writable disk."""
    handle = -1
    if sys.platform == "linux":
        # A Python that was built for old systems lacks `os.memfd_create`, even on a new one.
        with suppress(AttributeError, ImportError, OSError):
            import ctypes

            handle = ctypes.CDLL(None).memfd_create(b"raftmap", _CLOSE_ON_EXEC)
    if handle < 0:
        yield None
        return
    with os.fdopen(handle, "wb") as file:
        file.write(content)
        file.flush()
        path = Path(f"/proc/self/fd/{handle}")
        yield path if os.access(path, os.R_OK) else None


def _sections(source: Source, kind: re.Pattern[str], name: str) -> str:
    """The sections of a PEM that are of this kind, without what surrounds them."""
    found = kind.findall(source.text)
    if not found:
        raise ConfigurationError(f"there is no {name} in PEM format{_place(source, ' in ')}")
    return "\n".join(found) + "\n"


def _place(source: Source, before: str = " ") -> str:
    """The name of the file, if there is one."""
    return f"{before}{source.path}" if source.path else ""


def in_folder(folder: str | os.PathLike[str], file_name: str) -> Path:
    """A file that `raftmap certs` wrote. If it is missing, the error says which names there are."""
    path = Path(folder).expanduser() / file_name
    if path.is_file():
        return path
    keys = (key.stem for key in path.parent.glob("*.key"))
    names = sorted(name for name in keys if name != "ca" and not name.startswith("node-"))
    hint = f" (the folder has certificates for: {', '.join(names)})" if names else ""
    raise FileNotFoundError(2, f"No such file or directory{hint}", str(path))


def bearer(token: Source) -> str:
    """The header for a token."""
    # In a file that `raftmap token` wrote, its hash follows on a line of its own.
    text = token.text.strip().partition("\n")[0].strip()
    # The error does not show it, because it is a secret.
    if not re.fullmatch(r"[!-~]+", text):
        raise ConfigurationError("the token is empty or has invalid characters: copy it as `raftmap token` printed it")
    return f"Bearer {text}"
