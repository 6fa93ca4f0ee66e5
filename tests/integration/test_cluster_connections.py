"""Connections to cluster servers over real TLS: CAs without a key identifier, and the options of a kubeconfig."""

import json
import select
import socket
import ssl
import threading
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
import trustme
from cronstable_k8s import official_client
from cronstable_k8s.access import Access
from cronstable_k8s.settings import parse
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from cronstable.api import PluginError, TlsFiles, TlsLoader
from cronstable.system.clock import SystemClock
from cronstable.testing.host import FakeHost

pytestmark = [pytest.mark.integration, pytest.mark.anyio]


def write_certificates(directory):
    """Write a CA and a certificate for localhost, both without key identifiers and key usage."""
    keys = {name: ec.generate_private_key(ec.SECP256R1()) for name in ("ca", "server")}
    extensions = {
        "ca": x509.BasicConstraints(ca=True, path_length=None),
        "server": x509.SubjectAlternativeName([x509.DNSName("localhost")]),
    }
    for name, key in keys.items():
        issuer, subject = (x509.Name.from_rfc4514_string(f"CN={text}") for text in ("ca", name))
        validity = (datetime(year, 1, 1, tzinfo=UTC) for year in (2020, 2120))
        builder = x509.CertificateBuilder(issuer, subject, key.public_key(), x509.random_serial_number(), *validity)
        certificate = builder.add_extension(extensions[name], critical=False).sign(keys["ca"], hashes.SHA256())
        (directory / f"{name}.pem").write_bytes(certificate.public_bytes(Encoding.PEM))
        (directory / f"{name}.key").write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))


class Handler(BaseHTTPRequestHandler):
    """A server that checks a bearer token, and a proxy to loopback."""

    def do_GET(self):
        self.server.seen.append(self.headers)
        self.send_response(200 if self.headers["authorization"] == f"Bearer {self.server.token}" else 401)
        self.send_header("content-length", "0")
        self.end_headers()

    def do_CONNECT(self):
        self.server.seen.append(self.headers)
        self.send_response(200)
        self.end_headers()
        with socket.create_connection(("127.0.0.1", int(self.path.split(":")[1]))) as upstream, suppress(OSError):
            other = {upstream: self.connection, self.connection: upstream}
            while (ready := select.select(other, [], [], 30)[0]) and (data := ready[0].recv(65536)):
                other[ready[0]].sendall(data)


@contextmanager
def serve(context=None):
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.seen, server.token = [], "first"
        if context is not None:
            server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server
        finally:
            server.shutdown()


@pytest.fixture(autouse=True)
def no_proxy(monkeypatch):
    for name in ("https_proxy", "http_proxy", "all_proxy", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)


@pytest.fixture
def server(tmp_path):
    write_certificates(tmp_path)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
    with serve(context) as server:
        yield server


@pytest.fixture
def host():
    return FakeHost(SystemClock(), "a")


@pytest.fixture
def configure(tmp_path, server):
    def write(name="localhost", cluster=(), user=()):
        address = {"server": f"https://{name}:{server.server_port}", "certificate-authority": "ca.pem"}
        document = {
            "current-context": "x",
            "contexts": [{"name": "x", "context": {"cluster": "x", "user": "x"}}],
            "clusters": [{"name": "x", "cluster": address | dict(cluster)}],
            "users": [{"name": "x", "user": {"tokenFile": "token"} | dict(user)}],
        }
        (tmp_path / "token").write_text("first\n")
        (tmp_path / "kubeconfig").write_text(json.dumps(document))
        return parse({"kubeconfig": str(tmp_path / "kubeconfig")})

    return write


async def get_status(transport):
    return (await transport.request("GET", "/apis", timeout=30)).status


@pytest.mark.parametrize("client", ["etcd", "kubernetes", "official client"])
async def test_a_ca_without_a_key_identifier_still_verifies_chain_and_name(client, server, host, configure, tmp_path):
    async def connect(name):
        if client == "official client":
            assert await get_status(await official_client.connect(host, configure(name))) == 200
            return
        source = (
            TlsLoader(TlsFiles(str(tmp_path / "ca.pem")), host, "cluster.etcd")
            if client == "etcd"
            else Access(configure(name), host)
        )
        await source.load()
        with socket.create_connection(server.server_address) as plain:
            source.context.wrap_socket(plain, server_hostname=name).close()

    await connect("localhost")
    with pytest.raises(OSError, match="mismatch"):
        await connect("127.0.0.1")
    trustme.CA().cert_pem.write_to_path(tmp_path / "ca.pem")
    with pytest.raises(OSError, match="unable to get local issuer"):
        await connect("localhost")


async def test_the_official_client_follows_a_rotated_token_file(server, host, configure, tmp_path):
    transport = await official_client.connect(host, configure())
    assert await get_status(transport) == 200
    server.token = "second"
    (tmp_path / "token").write_text("")
    assert await get_status(transport) == 401
    (tmp_path / "token").write_text("second\n")
    assert await get_status(transport) == 200


async def test_the_official_client_impersonates_through_a_proxy(server, host, configure):
    user = {"as": "zoë", "as-uid": "7", "as-groups": ["a, b", "c"], "as-user-extra": {"example.com/team": ["x", "y"]}}
    with serve() as proxy:
        cluster = {"proxy-url": f"http://me:p%40ss@127.0.0.1:{proxy.server_port}", "tls-server-name": "localhost"}
        assert await get_status(await official_client.connect(host, configure("127.0.0.1", cluster, user))) == 200
    (tunnel,), (headers,) = proxy.seen, server.seen
    assert (tunnel["proxy-authorization"], tunnel["authorization"]) == ("Basic bWU6cEBzcw==", None)
    assert (headers["impersonate-user"].encode("latin-1").decode(), headers["impersonate-uid"]) == ("zoë", "7")
    assert headers.get_all("impersonate-group") == ["a, b", "c"]
    assert headers.get_all("impersonate-extra-example.com%2Fteam") == ["x", "y"]
    assert "proxy-authorization" not in headers


@pytest.mark.parametrize(
    ("cluster", "user", "message"),
    [
        ({}, {"as-groups": ["a"]}, "need a user name"),
        ({}, {"as": "a", "as-groups": "b"}, "as-groups"),
        ({}, {"as": "a\r\nb: c"}, "control character"),
        ({"proxy-url": "ftp://me:hunter2@127.0.0.1"}, {}, "proxy-url .* must begin with"),
    ],
)
async def test_unusable_options_are_named(host, configure, cluster, user, message):
    with pytest.raises(PluginError, match=message) as error:
        await official_client.connect(host, configure(cluster=cluster, user=user))
    assert "hunter2" not in str(error.value)
