"""A job prints its secrets. They reach no reporter, check-in, trace, route, log or store of a real daemon."""

import gzip
import json
import re

import httpx
import pytest

pytestmark = pytest.mark.integration

SECRETS = {name: f"planted-{name}-4711" for name in ("file", "variable", "inherited", "param", "default", "config")}


def test_planted_secrets_are_found_nowhere(daemon, endpoint, mail_server, free_ports, wait_until, tmp_path):
    (port,), mail, host = free_ports(1), mail_server(), endpoint.url.removeprefix("http://")
    (tmp_path / "job.env").write_text(f"PGPASSWORD={SECRETS['file']}\n")
    (tmp_path / "token").write_text(SECRETS["config"])
    report = {
        "webhook": {"url": {"value": f"{endpoint.url}/ok/webhook"}},
        "apprise": {"url": {"value": f"json://{host}/ok/apprise"}},
        "sentry": {"dsn": {"value": f"http://key@{host}/ok/sentry/1"}},
        "mail": {"from": "a@example.org", "to": "b@example.org", "smtpHost": "127.0.0.1", "smtpPort": mail.port},
        "shell": {"command": f"env -u INHERITED_TOKEN >> {tmp_path}/shell"},
    }
    job = {
        "name": "leak",
        "command": f"set -x; echo seen $PGPASSWORD $API_KEY $INHERITED_TOKEN $A $B $(cat {tmp_path}/token); false",
        "schedule": "@manual",
        "env_file": str(tmp_path / "job.env"),
        "environment": [{"key": "API_KEY", "value": SECRETS["variable"]}],
        "params": {"A": {"secret": True}, "B": {"secret": True, "default": SECRETS["default"]}},
        "captureStdout": True,
        "archiveOutput": True,
        "monitor": {"url": {"value": f"{endpoint.url}/ok/check-in"}, "log": True},
        "onFailure": {"report": report},
        "alert": {"report": report},
    }
    config = {
        "jobs": [job],
        "state": {"path": str(tmp_path / "state")},
        "web": {"listen": [f"http://127.0.0.1:{port}"], "authToken": {"fromFile": str(tmp_path / "token")}},
    }
    environment = {"INHERITED_TOKEN": SECRETS["inherited"], "OTEL_EXPORTER_OTLP_ENDPOINT": f"{endpoint.url}/ok/traces"}
    running = daemon(json.dumps(config), level="DEBUG", **environment)
    running.wait_for("job set")
    headers = {"Authorization": f"Bearer {SECRETS['config']}"}
    with httpx.Client(base_url=f"http://127.0.0.1:{port}", headers=headers, trust_env=False) as client:
        run = client.post("/jobs/leak/start", json={"params": {"A": SECRETS["param"]}}).json()["run_id"]
        for name, count in (("webhook", 2), ("apprise", 2), ("sentry", 2), ("check-in", 3)):
            endpoint.arrived(count, f"/ok/{name}")
        wait_until(lambda: len(mail.mails) == 2, lambda: running.text)
        paths = [path for path, methods in client.get("/openapi.json").json()["paths"].items() if "get" in methods]
        routes = {path: read_route(client, path, run) for path in paths}
    assert running.stop() == 0
    endpoint.arrived(1, "/ok/traces")
    sent = {name: b"".join(map(decode, endpoint.of(f"/ok/{name}"))) for name in (*report, "check-in", "traces")}
    sent["mail"] = "".join(f"{each} {each.get_content()}" for each in mail.mails).encode()
    sent["shell"] = (tmp_path / "shell").read_bytes()
    stored = b"".join(path.read_bytes() for path in (tmp_path / "state").rglob("*") if path.is_file())
    places = {**sent, **routes, "store": stored, "log": running.text.encode()}
    assert [name for name, data in places.items() if b"planted-" in data] == []
    with_output = {name for name, data in places.items() if re.search(rb"seen( \[redacted\]){2}", data)}
    assert with_output >= {*report, "check-in", "store", "/jobs/{name}/logs", "/jobs/{name}/output"}


def read_route(client, path, run):
    query = {"run": run} if path.endswith(("logs", "output")) else {}
    found = b""
    try:
        with client.stream("GET", re.sub(r"\{\w+\}", "leak", path), params=query, timeout=0.5) as response:
            for part in response.iter_bytes():
                found += part
    except httpx.ReadTimeout:
        assert path.endswith(("logs", "events")), path
    return found


def decode(request):
    is_packed = request.body.startswith(b"\x1f\x8b")
    return request.path.encode() + (gzip.decompress(request.body) if is_packed else request.body)
