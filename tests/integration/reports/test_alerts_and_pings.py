"""Alerts, check-ins, the heartbeat and switched-off reporters of real daemons."""

import json

import pytest

from tests.integration.forks import run_forked

pytestmark = pytest.mark.integration


def test_an_alert_survives_a_restart_and_every_ping_arrives(daemon, endpoint, mail_server, tmp_path, wait_until):
    server = mail_server()
    mail = {"from": "c@example.org", "to": "o@example.org", "smtpHost": "127.0.0.1", "smtpPort": server.port}
    job = {
        "name": "a/b c",
        "command": f"test -e {tmp_path}/fixed || exit 3",
        "schedule": {"second": "*"},
        "monitor": {"url": {"value": f"{endpoint.url}/ok/job"}, "fail": "/{{ exit_status }}?job={{ name }}"},
        "alert": {
            "report": {
                "mail": {**mail, "username": "u", "password": {"fromEnvVar": "EMPTY"}},
                "webhook": {"url": {"fromEnvVar": "EMPTY"}},
                "sentry": {"dsn": {"value": ""}},
                "shell": {"command": f'echo "$YACRON_JOB_NAME $YACRON_RETCODE $CRONSTABLE_ALERT" >> {tmp_path}/told'},
            }
        },
    }
    heartbeat = {"url": {"value": f"{endpoint.url}/ok/alive"}, "interval": 1, "body": "[]"}
    config = json.dumps({"jobs": [job], "heartbeat": heartbeat, "state": {"path": str(tmp_path / "state")}})
    failure = "/ok/job/3?job=a%2Fb%20c"

    first = daemon(config, EMPTY="")
    server.arrived()
    assert first.stop() == 0
    second = daemon(config, EMPTY="")
    endpoint.arrived(len(endpoint.of(failure)) + 1, failure)
    (tmp_path / "fixed").touch()
    server.arrived(2)
    ping = endpoint.arrived(1, "/ok/alive")[0]
    wait_until(lambda: "recovered" in (tmp_path / "told").read_text(), lambda: second.text)
    assert second.stop() == 0

    assert [m["Subject"] for m in server.mails] == ["Cron job 'a/b c' has failed", "Cron job 'a/b c' has recovered"]
    assert (tmp_path / "told").read_text() == "a/b c 3 failing\na/b c 0 recovered\n"
    assert (ping.method, ping.body) == ("POST", b"[]")
    assert "could not be told" not in first.text + second.text


def test_each_sender_tells_of_a_ping_that_is_ignored(daemon, endpoint, wait_until, tmp_path):
    address, fault = {"url": {"value": f"{endpoint.url}/deleted/sesame"}}, "the service has no such check"
    job = {"name": "a", "command": "false", "schedule": "@reboot", "monitor": address}
    job["onFailure"] = {"report": {"webhook": address}}
    running = daemon(json.dumps({"jobs": [job], "heartbeat": address}))
    for sender in ("webhook", "check-in", "heartbeat"):
        wait_until(lambda s=sender: any(s in line and fault in line for line in running.log), lambda: running.text)
    code, said = run_forked(["test-alert", "-c", str(running.path)], cwd=tmp_path, env={}, timeout=90)
    assert code == 1
    assert fault in said
    assert "sesame" not in running.text + said
