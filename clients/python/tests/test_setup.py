"""How a client reaches its servers, and what it says if it cannot."""

import copy
import json
import pickle
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from servers import PATIENCE, Servers, free_ports, raftmap

from raftmap import Client, ConfigurationError, NotApplied, OutcomeUnknown
from raftmap._network.endpoints import parse_all


def works(client: Client) -> bool:
    with client:
        return client.put("setup", "1") > 0


def test_certificates_are_a_folder_and_a_name_or_files_or_pem(servers: Servers) -> None:
    certs, endpoints = servers.certs, servers.endpoints
    assert works(Client(endpoints, certs=certs))
    assert works(Client(endpoints, certs=str(certs), name="app"))
    files = {"ca": certs / "ca.pem", "certificate": certs / "app.pem", "key": certs / "app.key"}
    assert works(Client(endpoints, **files))
    assert works(Client(endpoints, **{name: str(path) for name, path in files.items()}))
    assert works(Client(endpoints, **{name: path.read_bytes() for name, path in files.items()}))
    assert works(Client(endpoints, **{name: path.read_text() for name, path in files.items()}))
    for encoding in ("utf-8-sig", "utf-16"):
        assert works(Client(endpoints, **{name: path.read_text().encode(encoding) for name, path in files.items()}))


def test_the_variables_are_those_of_the_command_line(servers: Servers, monkeypatch: pytest.MonkeyPatch) -> None:
    one, two, three = servers.endpoints
    monkeypatch.setenv("RAFTMAP_ENDPOINTS", f" {one}, {two} ,{three},")
    monkeypatch.setenv("RAFTMAP_CERTS", str(servers.certs))
    assert works(Client.from_environment())
    monkeypatch.setenv("RAFTMAP_AS", "app")
    assert works(Client.from_environment(timeout=5))
    monkeypatch.delenv("RAFTMAP_CERTS")
    for name, file in (("CA", "ca.pem"), ("CERT", "app.pem"), ("KEY", "app.key")):
        monkeypatch.setenv(f"RAFTMAP_{name}", str(servers.certs / file))
    assert works(Client.from_environment())
    monkeypatch.setenv("RAFTMAP_TIMEOUT_MS", "70")
    monkeypatch.setenv("RAFTMAP_ENDPOINTS", f"127.0.0.1:{free_ports(1)[0]}")
    with Client.from_environment() as client, pytest.raises(NotApplied, match=r"gave up after 0\.07 s"):
        client.get("a")


@pytest.fixture
def with_users(tmp_path: Path, start: Callable[..., Servers]) -> tuple[Servers, Path]:
    """A server whose user `till` has a token, and may write only orders."""
    token = tmp_path / "till.token"
    hashed = json.loads(raftmap("token", "till", "--out", token, "--json"))["hash"]
    users = tmp_path / "users.toml"
    role = '[roles.till]\nread = ["orders/"]\nwrite = ["orders/"]\n'
    users.write_text(f'{role}[users.till]\nroles = ["till"]\ntokens = ["{hashed}"]\n')
    return start(size=1, options=("--users", str(users), "--client-auth", "optional")), token


def test_a_token_replaces_the_certificate(
    with_users: tuple[Servers, Path], kind: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    servers, token = with_users
    ca = servers.certs / "ca.pem"
    printed = f"{token.read_text()}\nhash = ..."  # as in a file that the output of `raftmap token` was sent to
    with kind(servers.endpoints, ca=ca, token=printed, timeout=PATIENCE) as client:
        client.put("orders/1", "tea")
        with pytest.raises(NotApplied) as denied:
            client.put("prices/tea", "0")
        assert denied.value.code == "DENIED"
    with kind(servers.endpoints, ca=ca, token="raftmap~till~AAAA") as client:
        with pytest.raises(NotApplied) as unknown:
            client.get("orders/1")
        assert (unknown.value.code, unknown.value.is_final) == ("UNAUTHENTICATED", True)
    monkeypatch.setenv("RAFTMAP_ENDPOINTS", servers.address(1))
    monkeypatch.setenv("RAFTMAP_CERTS", str(servers.certs))
    monkeypatch.setenv("RAFTMAP_TOKEN_FILE", str(token))
    text = token.read_text()
    for encoding in ("utf-8", "utf-8-sig", "utf-16"):
        token.write_text(text, encoding, newline="\r\n")
        with Client.from_environment() as client:
            assert client.get("orders/1").value_text == "tea"
    monkeypatch.setenv("RAFTMAP_AS", "app")
    with pytest.raises(ConfigurationError, match="RAFTMAP_AS"):
        Client.from_environment()


def test_servers_without_tls(start: Callable[..., Servers], servers: Servers, monkeypatch: pytest.MonkeyPatch) -> None:
    plain = start(size=1, tls=False)
    assert works(Client(plain.endpoints))
    monkeypatch.setenv("RAFTMAP_ENDPOINTS", plain.address(1))
    for value in ("true", "1", "YES"):
        monkeypatch.setenv("RAFTMAP_INSECURE", value)
        assert works(Client.from_environment())
    # An error at once, and not after the timeout: it would not help to wait.
    with Client(plain.endpoints, certs=servers.certs, timeout=PATIENCE) as client:
        with pytest.raises(NotApplied, match="the server does not use TLS on this port") as error:
            client.put("a", "1")
        assert error.value.is_final
    with Client(servers.endpoints, timeout=PATIENCE) as client:
        with pytest.raises(NotApplied, match="the server uses TLS on this port") as error:
            client.put("a", "1")
        assert error.value.is_final


def test_a_wrong_certificate_is_named(servers: Servers, kind: Any, tmp_path: Path) -> None:
    raftmap("certs", "--cluster", "test", "--out", tmp_path / "other", "--client", "client")
    for options, reason in [
        ({"certs": tmp_path / "other"}, "check that the CA certificate belongs to this cluster"),
        ({"ca": servers.certs / "ca.pem"}, "requires a client certificate"),
        ({"certs": tmp_path / "other", "ca": servers.certs / "ca.pem"}, "refused the client certificate"),
    ]:
        with kind(servers.endpoints, timeout=PATIENCE, **options) as client:
            with pytest.raises(NotApplied, match=reason) as error:
                client.put("a", "1")
            assert error.value.is_final


def test_unusable_files_are_named(servers: Servers, tmp_path: Path) -> None:
    certs, encrypted, der = servers.certs, tmp_path / "encrypted.key", tmp_path / "app.der"
    with pytest.raises(FileNotFoundError, match=r"certificates for: app, client.*nobody\.pem"):
        Client("a:1", certs=certs, name="nobody")
    with pytest.raises(FileNotFoundError):
        Client("a:1", certs=tmp_path / "missing")
    command = ["openssl", "pkcs8", "-topk8", "-passout", "pass:secret", "-in", certs / "app.key", "-out", encrypted]
    subprocess.run(command, check=True)
    subprocess.run(["openssl", "x509", "-outform", "DER", "-in", certs / "app.pem", "-out", der], check=True)
    for certificate, key, reason in [
        (certs / "app.pem", encrypted, r"encrypted\.key is encrypted"),
        (certs / "app.pem", certs / "client.key", r"client\.key does not belong to .*app\.pem"),
        (der, certs / "app.key", r"no client certificate in PEM format in .*app\.der"),
        (certs / "app.pem", certs / "app.pem", r"no private key in PEM format in .*app\.pem"),
        (certs / "app.pem", None, "needs its private key"),
    ]:
        with pytest.raises(ConfigurationError, match=reason):
            Client("a:1", ca=certs / "ca.pem", certificate=certificate, key=key)
    with pytest.raises(ConfigurationError, match="invalid characters") as error:
        Client("a:1", ca=certs / "ca.pem", token="secret secret")
    assert "secret" not in str(error.value)
    with pytest.raises(ConfigurationError, match="unencrypted"):
        Client("a:1", token="secret")


def test_a_ca_file_can_have_several_certificates_and_text_around_them(servers: Servers, tmp_path: Path) -> None:
    raftmap("certs", "--cluster", "test", "--out", tmp_path / "other", "--client", "x")
    ca = (servers.certs / "ca.pem").read_text().strip()
    text = "\ufeffAussteller: Müller\n" + (tmp_path / "other/ca.pem").read_text().strip() + ca
    (tmp_path / "both.pem").write_text(text)
    identity = {"certificate": servers.certs / "app.pem", "key": servers.certs / "app.key"}
    assert works(Client(servers.endpoints, ca=tmp_path / "both.pem", **identity))


def test_missing_and_wrong_variables_are_named(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(ConfigurationError, match="RAFTMAP_CERTS"):
        Client.from_environment()
    monkeypatch.setenv("RAFTMAP_INSECURE", "perhaps")
    with pytest.raises(ConfigurationError, match="neither true nor false"):
        Client.from_environment()
    monkeypatch.setenv("RAFTMAP_INSECURE", "true")
    with pytest.raises(ConfigurationError, match="no endpoint"):
        Client.from_environment()
    monkeypatch.setenv("RAFTMAP_ENDPOINTS", "a:1")
    Client.from_environment().close()
    monkeypatch.setenv("RAFTMAP_TOKEN", "secret")
    with pytest.raises(ConfigurationError, match="unencrypted"):
        Client.from_environment()


@pytest.mark.parametrize(
    "given",
    [
        "a:1,b:2,[::1]:3",
        " a:1, b:2 ,[::1]:3,",
        ["a:1", "", "\tB:2\n,,[::0001]:3"],
        ["https://A:1/", "http://b:2", "[::1]:3"],
    ],
)
def test_endpoints_are_read_as_people_write_them(given: Any) -> None:
    assert [str(endpoint) for endpoint in parse_all(given, tls=True)] == ["a:1", "b:2", "[::1]:3"]


@pytest.mark.parametrize(
    ("given", "reason"),
    [
        ("", "no endpoint"),
        ([" , "], "no endpoint"),
        ("localhost", "no port"),
        ("localhost:http", "port is not a number"),
        ("localhost:65536", "port is not a number"),
        ("::1:7000", "brackets"),
        ("[a]:7000", "IPv6"),
        ("a b:1", "neither a name"),
        ("ftp://a:1", "brackets|neither a name"),
        ("https://a:1", "needs TLS"),
    ],
)
def test_what_is_not_an_endpoint_says_why(given: Any, reason: str) -> None:
    with pytest.raises(ConfigurationError, match=reason):
        parse_all(given, tls=False)


def test_ipv6_addresses_work_with_tls_also_with_a_zone_and_when_a_member_has_told_them(
    kind: Any, start: Callable[..., Servers]
) -> None:
    assert parse_all("[FE80::1%enP1]:3", tls=True) == [("fe80::1%enP1", 3)]
    servers = start(host="[::1]")
    options = {"certs": servers.certs, "timeout": PATIENCE}
    with kind(servers.address(1).replace("::1", "::1%1"), discover=False, **options) as client:
        client.put("six", "1")
    with kind(servers.address(1), **options) as client:
        client.put("six", "2")
        servers.kill(1)
        assert client.get("six").value == b"2"


def test_errors_can_be_copied_and_sent_to_other_processes() -> None:
    error = OutcomeUnknown("why", code="DEADLINE", server="a:1", attempts=2)
    for other in (copy.copy(error), pickle.loads(pickle.dumps(error))):
        assert str(other) == "why (DEADLINE, server a:1, 2 attempts)"
        assert (type(other), other.code, other.maybe_applied) == (OutcomeUnknown, "DEADLINE", True)
