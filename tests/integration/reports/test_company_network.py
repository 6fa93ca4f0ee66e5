"""Messages reach a server that has a private CA, directly and through a real proxy."""

import json
import os
import shutil
import socket
import ssl
import subprocess
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import certifi
import pytest
import trustme

from cronstable.api import explain_connection_error, with_proxy
from cronstable.system.http import HttpxClient

pytestmark = [pytest.mark.integration, pytest.mark.anyio]


@pytest.fixture
def anyio_backend():
    return "asyncio"


@pytest.fixture(autouse=True)
def no_proxy_of_the_machine(monkeypatch):
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)


@pytest.fixture
def encrypt(endpoint):
    """``encrypt(certificate)`` turns on TLS for the endpoint, and returns its new URL."""

    def start(certificate):
        context, accept = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), endpoint.socket.accept
        certificate.configure_cert(context)

        def get_request():
            connection, address = accept()
            return context.wrap_socket(connection, server_side=True), address

        endpoint.get_request = get_request
        return endpoint.url.replace("http:", "https:")

    return start


@pytest.fixture
def proxy(tmp_path, free_ports, wait_until, endpoint):
    """A tinyproxy that asks for a login, and opens tunnels only to the endpoint."""
    if shutil.which("tinyproxy") is None:
        pytest.skip("needs tinyproxy: apt-get install tinyproxy-bin")
    (port,), config, log = free_ports(1), tmp_path / "tinyproxy.conf", tmp_path / "tinyproxy.log"
    config.write_text(
        f"Port {port}\nListen 127.0.0.1\nBasicAuth ops sesame\nConnectPort {endpoint.server_port}\n"
        f'LogFile "{log}"\nLogLevel Info\nTimeout 60\n'
    )
    with subprocess.Popen(["tinyproxy", "-d", "-c", config]) as process:
        try:
            wait_until(lambda: log.exists() and "Accepting connections" in log.read_text(), lambda: "tinyproxy's start")
            yield SimpleNamespace(
                url=f"http://ops:sesame@127.0.0.1:{port}", count=lambda: log.read_text().count("Request (file desc")
            )
        finally:
            process.kill()


def configure(url, **keys):
    """Return a configuration that sends one request to each of ``PATHS``."""
    webhook, monitor, heartbeat = ({"url": {"value": url + path}, **keys} for path in PATHS[:3])
    job = {"name": "call", "schedule": "@reboot", "http": {"url": url + PATHS[3], **keys}}
    job |= {"monitor": {**monitor, "start": False}, "onFailure": {"report": {"webhook": webhook}}}
    return json.dumps({"jobs": [job], "heartbeat": {**heartbeat, "interval": 3600}})


PATHS = ("/ok/webhook", "/busy/monitor", "/ok/heartbeat", "/no/job")


@pytest.mark.parametrize(("is_encrypted", "is_wanted"), [(True, True), (False, True), (True, False)])
def test_each_sender_uses_the_proxy_only_if_asked(daemon, endpoint, encrypt, authority, proxy, is_encrypted, is_wanted):
    url = encrypt(authority[0].issue_cert("127.0.0.1")) if is_encrypted else endpoint.url
    config = configure(url, proxyFromEnvironment=True) if is_wanted else configure(url)
    running = daemon(config, level="DEBUG", SSL_CERT_FILE=authority[1], HTTPS_PROXY=proxy.url, http_proxy=proxy.url)
    for path in PATHS:
        # The first check-in gets a 503.
        endpoint.arrived(1 + path.startswith("/busy"), path)
    assert running.stop() == 0
    assert proxy.count() == 5 * is_wanted
    assert "sesame" not in running.text + str(endpoint.requests)


@pytest.mark.parametrize(
    ("login", "fault"),
    [("ops:sesame@", "its certificate is not trusted (unable"), ("", "the proxy in HTTPS_PROXY answers 407")],
)
def test_each_sender_names_the_fault(daemon, encrypt, authority, proxy, wait_until, login, fault):
    config = configure(encrypt(authority[0].issue_cert("127.0.0.1")), proxyFromEnvironment=True)
    running = daemon(config, level="DEBUG", HTTPS_PROXY=proxy.url.replace("ops:sesame@", login))
    for sender in ("webhook", "check-in", "heartbeat", "job call: failed"):
        wait_until(lambda s=sender: any(s in line and fault in line for line in running.log), lambda: running.text)
    assert "sesame" not in running.text


def test_sentry_trusts_a_folder_of_cas(daemon, endpoint, encrypt, authority, tmp_path):
    if shutil.which("openssl") is None:
        pytest.skip("needs openssl: apt-get install openssl")
    dsn = encrypt(authority[0].issue_cert("127.0.0.1")).replace("//", "//key@") + "/1"
    subprocess.run(["openssl", "rehash", tmp_path], check=True)
    job = {"name": "a", "command": "false", "schedule": "@reboot"}
    config = {"jobs": [job], "defaults": {"onFailure": {"report": {"sentry": {"dsn": {"value": dsn}}}}}}
    daemon(json.dumps(config), SSL_CERT_DIR=str(tmp_path), SSL_CERT_FILE=certifi.where())
    endpoint.arrived(1, "/api/1/envelope")


@pytest.mark.parametrize(
    ("variable", "exempt", "tunnels"),
    [("ALL_PROXY", "example.org", 1), ("ALL_PROXY", "127.0.0.0/8", 0), ("HTTP_PROXY", "example.org", 1)],
)
def test_sentry_follows_the_same_proxy_rules(daemon, endpoint, encrypt, authority, proxy, variable, exempt, tunnels):
    dsn = encrypt(authority[0].issue_cert("127.0.0.1")).replace("//", "//key@") + "/1"
    job = {"name": "a", "command": "false", "schedule": "@reboot"}
    job["onFailure"] = {"report": {"sentry": {"dsn": {"value": dsn}}}}
    daemon(json.dumps({"jobs": [job]}), REQUESTS_CA_BUNDLE=authority[1], NO_PROXY=exempt, **{variable: proxy.url})
    endpoint.arrived(1, "/api/1/envelope")
    assert proxy.count() == tunnels


@pytest.fixture
def plain_authority(authority, tmp_path):
    """Make ``authority`` a CA without key usage, as ``openssl req -x509`` does. Python's strict mode refuses it."""
    if shutil.which("openssl") is None:
        pytest.skip("needs openssl: apt-get install openssl")
    authority[0].private_key_pem.write_to_path(tmp_path / "ca.key")
    command = ["openssl", "req", "-x509", "-key", tmp_path / "ca.key", "-subj", "/CN=plain", "-out", authority[1]]
    subprocess.run(command, check=True)
    plain = trustme.CA.from_pem(Path(authority[1]).read_bytes(), authority[0].private_key_pem.bytes())
    vars(authority[0]).update(vars(plain))
    return authority


def test_apprise_and_traces_trust_the_same_cas(daemon, endpoint, encrypt, plain_authority, mail_server):
    ca, file = plain_authority
    url, mails = encrypt(ca.issue_cert("127.0.0.1")), mail_server(starttls=True)
    services = (
        f"{url.replace('https', 'jsons')}/ok\nmailtos://127.0.0.1:{mails.port}?from=a@example.org&to=b@example.org"
    )
    job = {"name": "a", "command": "false", "schedule": "@reboot"}
    job["onFailure"] = {"report": {"apprise": {"url": {"value": services}}}}
    traces = {"OTEL_EXPORTER_OTLP_ENDPOINT": url, "OTEL_BSP_SCHEDULE_DELAY": "50"}
    daemon(json.dumps({"jobs": [job]}), SSL_CERT_FILE=file, REQUESTS_CA_BUNDLE="", CURL_CA_BUNDLE="", **traces)
    endpoint.arrived(1, "/ok")
    endpoint.arrived(1, "/v1/traces")
    mails.arrived()


def test_apprise_trusts_more_than_the_variable_of_requests(daemon, endpoint, encrypt, authority):
    url = encrypt(authority[0].issue_cert("127.0.0.1")).replace("https", "jsons") + "/ok"
    job = {"name": "a", "command": "false", "schedule": "@reboot"}
    job["onFailure"] = {"report": {"apprise": {"url": {"value": url}}}}
    daemon(json.dumps({"jobs": [job]}), SSL_CERT_FILE=authority[1], REQUESTS_CA_BUNDLE=certifi.where())
    endpoint.arrived(1, "/ok")


async def fail(url, timeout=30):
    client = HttpxClient()
    with pytest.raises(OSError) as caught:
        await with_proxy(client).request("GET", url, timeout=timeout)
    return explain_connection_error(caught.value)


@pytest.mark.parametrize(
    ("issue", "fault"),
    [
        (lambda ca: ca.issue_cert("127.0.0.1", not_after=datetime(2020, 1, 1, tzinfo=UTC)), "certificate has expired)"),
        (lambda ca: ca.issue_cert("other.test"), "not valid for '127.0.0.1')"),
        (lambda ca: trustme.CA().issue_cert("127.0.0.1"), "for a private CA, set SSL_CERT_FILE to a file that has it"),
    ],
)
async def test_the_fault_of_a_certificate(encrypt, authority, monkeypatch, issue, fault):
    monkeypatch.setenv("SSL_CERT_FILE", authority[1])
    assert (await fail(encrypt(issue(authority[0])))).endswith(fault)


async def test_the_fault_of_a_proxy(proxy, endpoint, free_ports, monkeypatch):
    closed = f"127.0.0.1:{free_ports(1)[0]}"
    with socket.create_server(("127.0.0.1", 0)) as silent:
        for address, url, timeout, fault in [
            (proxy.url, f"https://{closed}", 30, "answers 403 Forbidden"),
            (proxy.url.replace("ops:sesame@", ""), endpoint.url, 30, "answers 407 Proxy Authentication Required"),
            (closed, endpoint.url, 30, "fails: Connection refused"),
            (f"127.0.0.1:{silent.getsockname()[1]}", f"https://{closed}", 1, "has not connected within 1 s"),
        ]:
            monkeypatch.setenv("all_proxy", address)
            assert await fail(url, timeout) == f"the proxy in all_proxy {fault}"


async def test_a_connection_works_after_a_failed_tunnel(proxy, encrypt, authority, monkeypatch):
    monkeypatch.setenv("https_proxy", proxy.url)
    monkeypatch.setenv("SSL_CERT_FILE", authority[1])
    connection, statuses = with_proxy(HttpxClient()).create_connection(), []
    for issuer in (trustme.CA(), authority[0]):
        with suppress(OSError):
            async with connection.stream("GET", encrypt(issuer.issue_cert("127.0.0.1")) + "/ok", timeout=30) as answer:
                statuses.append(answer.status)
    await connection.close()
    assert statuses == [200]
