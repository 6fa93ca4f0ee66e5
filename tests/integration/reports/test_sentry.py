"""The Sentry reporter with the real SDK against a local HTTP server."""

import gzip
import json

import pytest

from cronstable.plugin.contract.notifier import LeaderChange
from cronstable.system.clock import SystemClock
from cronstable.testing.host import FakeHost, RealHttp
from cronstable_daemon.builtin import sentry

pytestmark = pytest.mark.integration


def config(**keys):
    job = {
        "name": "loud",
        "command": "echo 12 files; echo disk full >&2; exit 3",
        "schedule": "@reboot",
        "captureStdout": True,
        "onFailure": {"report": {"sentry": {"dsn": {"fromEnvVar": "DSN"}, **keys}}},
    }
    return json.dumps({"jobs": [job]})


def parse_event(request):
    body = gzip.decompress(request.body) if request.headers.get("content-encoding") == "gzip" else request.body
    lines = [json.loads(line) for line in body.splitlines()]
    return next(line for line in lines if "event_id" in line and "logger" in line)


def test_an_event_has_the_reason_output_and_configured_extras(daemon, endpoint):
    text = config(
        level="warning",
        environment="production",
        fingerprint=["cron", "{{ name }}"],
        extra={"team": "ops-{{ exit_code }}"},
    )
    dsn = endpoint.url.replace("http://", "http://sesame@") + "/1"
    running = daemon(text, level="DEBUG", DSN=dsn)
    (request,) = endpoint.arrived(1, "/api/1/envelope")
    assert running.stop() == 0
    assert "sentry_key=sesame" in request.headers["x-sentry-auth"]
    event = parse_event(request)
    assert (event["level"], event["environment"], event["fingerprint"]) == ("warning", "production", ["cron", "loud"])
    message = event.get("message") or event["logentry"]["message"]
    for words in ("Cron job 'loud' failed", "exit 3", "12 files", "disk full"):
        assert words in message
    assert event["extra"]["team"] == "ops-3"
    assert event["extra"]["stderr"] == "disk full\n"
    assert "sesame" not in running.text
    assert len(endpoint.requests) == 1


def test_a_redirect_is_not_followed_and_no_part_of_the_dsn_is_logged(daemon, endpoint):
    dsn = endpoint.url.replace("http://", "http://sesame@") + "/away/hush/1"
    running = daemon(config(), level="DEBUG", DSN=dsn)
    running.wait_for("sentry could not be told: the event was not accepted")
    running.stop()
    assert {request.path for request in endpoint.requests} == {"/away/hush/api/1/envelope/"}
    assert "sesame" not in running.text
    assert "hush" not in running.text


def test_the_default_fingerprint_is_host_and_job(daemon, endpoint):
    dsn = endpoint.url.replace("http://", "http://sesame@") + "/1"
    daemon(config(), DSN=dsn, HOSTNAME="host-1")
    (request,) = endpoint.arrived(1, "/api/1/envelope")
    assert parse_event(request)["fingerprint"] == ["cronstable", "host-1", "loud"]


@pytest.mark.parametrize(
    ("dsn", "words"),
    [
        ("sesame", "the DSN is not one that Sentry's SDK understands"),
        ("http://sesame@127.0.0.1:1/1", "the event was not accepted (Connection refused)"),
    ],
)
def test_a_failed_delivery_is_logged_without_the_dsn(daemon, dsn, words):
    running = daemon(config(), DSN=dsn)
    running.wait_for(words)
    assert "sesame" not in running.text


def test_a_refusal_is_an_error(daemon, endpoint):
    # The path of the DSN becomes the prefix of the request path.
    running = daemon(config(), DSN=endpoint.url.replace("http://", "http://sesame@") + "/no/1")
    running.wait_for("the event was not accepted (status_403)")


@pytest.mark.anyio
async def test_an_event_needs_no_thread_of_the_sdk(endpoint, monkeypatch):
    from sentry_sdk.worker import BackgroundWorker

    # This is what the SDK does when a thread cannot start.
    monkeypatch.setattr(BackgroundWorker, "start", lambda self: None)
    dsn = endpoint.url.replace("http://", "http://sesame@") + "/1"
    notifier = sentry.make(sentry.parse({"dsn": {"value": dsn}}), FakeHost(SystemClock(), http=RealHttp()))
    await notifier.send(LeaderChange("a", True, "a", 0.0, "elected", "host"))
    assert len(endpoint.requests) == 1
