"""Every reporter delivers its first message after a limit of open files has passed."""

import json
import os
import resource
import ssl
import sys

import pytest

from cronstable.api import load_system_cas

pytestmark = [pytest.mark.integration, pytest.mark.skipif(not hasattr(resource, "prlimit"), reason="needs prlimit")]

LOWER_LIMIT = "import os, resource as r; r.prlimit(os.getppid(), r.RLIMIT_NOFILE, (3, r.getrlimit(r.RLIMIT_NOFILE)[1]))"


def test_reports_and_check_ins_arrive_after_the_limit(daemon, endpoint, mail_server, authority, wait_until, tmp_path):
    server, secret, told = mail_server(starttls=True), tmp_path / "url", tmp_path / "told"
    secret.write_text(f"{endpoint.url}/ok/webhook")
    report = {
        "mail": {"from": "a@x.org", "to": "b@x.org", "smtpPort": server.port, "starttls": True},
        "shell": {"command": f"echo >> {told}"},
        "webhook": {"url": {"fromFile": str(secret)}},
        "sentry": {"dsn": {"fromEnvVar": "DSN"}},
        "apprise": {"url": {"fromEnvVar": "APPRISE"}},
    }
    job = {
        "name": "nightly",
        "command": [sys.executable, "-c", f"{LOWER_LIMIT}; exit(1)"],
        "schedule": "@reboot",
        "onFailure": {"report": report},
        "monitor": {"url": {"value": f"{endpoint.url}/ok/monitor"}, "start": False},
    }
    running = daemon(
        json.dumps({"jobs": [job]}),
        may_fork=False,  # The imports of the reporters must meet the limit too.
        SSL_CERT_FILE=authority[1],
        DSN=endpoint.url.replace("http://", "http://key@") + "/1",
        APPRISE=endpoint.url.replace("http://", "json://") + "/ok/apprise",
    )
    for text in ("check-in of job nightly", *(f"{name} is tried for 24 h" for name in report)):
        running.wait_for(text)
    resource.prlimit(running.process.pid, resource.RLIMIT_NOFILE, resource.getrlimit(resource.RLIMIT_NOFILE))
    paths = ("/ok/webhook", "/api/1/envelope", "/ok/apprise", "/ok/monitor/fail")
    wait_until(lambda: server.mails and told.exists() and all(map(endpoint.of, paths)), lambda: running.text)
    assert running.stop() == 0
    assert (len(server.mails), told.read_text(), len(endpoint.requests)) == (1, "\n", len(paths))


def test_the_systems_authorities_are_not_skipped_in_silence(authority, monkeypatch):
    monkeypatch.setitem(os.environ, "SSL_CERT_FILE", authority[1])
    load_system_cas()  # Its imports need files too.
    usual = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, usual[1]))
    try:
        with pytest.raises(OSError, match="Too many open files"):
            load_system_cas()
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, usual)
    assert ssl.PEM_cert_to_DER_cert(authority[0].cert_pem.bytes().decode()) in load_system_cas().get_ca_certs(True)
