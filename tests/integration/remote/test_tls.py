"""Which servers a command accepts when it takes an HTTPS address from a configuration."""

import ssl
import threading
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
import trustme
from click.testing import CliRunner

from cronstable_daemon.cli.remote.health import health_command

CA = trustme.CA()
OWN, SIBLING, LOOPBACK = (CA.create_child_ca().issue_cert(name) for name in ("node-a", "node-b", "127.0.0.1"))
EXPIRED = CA.issue_cert("node-a", not_after=datetime(2020, 1, 1, tzinfo=UTC))


class Healthy(BaseHTTPRequestHandler):
    def do_GET(self):
        self.wfile.write(b'HTTP/1.0 200 OK\r\n\r\n{"status": "ok"}')


@pytest.mark.parametrize(
    ("served", "configured", "is_ca_trusted", "is_accepted"),
    [
        pytest.param(OWN, OWN, False, True, id="its own certificate"),
        pytest.param(SIBLING, OWN, True, False, id="another name of the same CA"),
        pytest.param(LOOPBACK, OWN, False, False, id="an unknown CA"),
        pytest.param(LOOPBACK, OWN, True, True, id="a valid certificate that is being replaced"),
        pytest.param(LOOPBACK, None, True, True, id="valid, without the file"),
        pytest.param(OWN, None, False, False, id="unknown, without the file"),
        pytest.param(EXPIRED, EXPIRED, False, False, id="expired"),
        pytest.param(LOOPBACK, EXPIRED, True, True, id="valid, with an expired file"),
    ],
)
def test_a_command_verifies_its_node(served, configured, is_ca_trusted, is_accepted, tmp_path):
    for name, certificate in (("served.pem", served), ("web.pem", configured)):
        if certificate:
            (tmp_path / name).write_bytes(certificate.private_key_and_cert_chain_pem.bytes() + CA.cert_pem.bytes())
    (CA if is_ca_trusted else trustme.CA()).cert_pem.write_to_path(tmp_path / "ca.pem")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "served.pem")
    with HTTPServer(("127.0.0.1", 0), Healthy) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        (tmp_path / "node.yaml").write_text(f"""
web:
  listen: ["https://*:{server.server_port}"]
  tls: {{cert: {tmp_path}/web.pem, key: {tmp_path}/web.pem}}
jobs:
  - {{name: export, command: "true", schedule: "${{ONLY_THE_DAEMON_HAS_THIS}}"}}
""")
        variables = {"SSL_CERT_FILE": str(tmp_path / "ca.pem")}
        result = CliRunner().invoke(health_command, ["--live", "-c", str(tmp_path / "node.yaml")], env=variables)
        server.shutdown()
    assert result.exit_code == (0 if is_accepted else 1), result.output
    assert ("has expired" in result.output) == (served is EXPIRED)
    assert ("SSL_CERT_FILE" in result.output) != (is_accepted or served is EXPIRED)
