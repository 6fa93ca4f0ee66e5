"""``cronstable test-alert`` against servers on the loopback address."""

import json
import logging
import sys
from types import MappingProxyType, SimpleNamespace

import pytest
from click.testing import CliRunner
from msgspec import structs

from cronstable.api import HealthChange, LeaderChange, NotifierBackend, QuorumLoss, Report, template_variables
from cronstable.plugin.manager import PluginInfo, Provided, load_plugins
from cronstable_daemon.cli import alert_test

pytestmark = pytest.mark.integration

SAMPLE = "cronstable-test-alert"


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Run the command on a configuration with the jobs ``a`` to ``c``. ``keys`` are those of job ``c``."""
    monkeypatch.setattr(logging, "basicConfig", lambda **_: None)

    def call(config, *arguments, keys=(), typed=None):
        jobs = [{"name": name, "command": "true", "schedule": "@daily"} for name in "abc"]
        jobs[-1].update(keys)
        (tmp_path / "c.yaml").write_text(json.dumps({**config, "jobs": jobs}))
        monkeypatch.setattr(alert_test, "sys", SimpleNamespace(stdin=SimpleNamespace(isatty=lambda: typed is not None)))
        words = ["-c", str(tmp_path / "c.yaml"), *arguments]
        result = CliRunner().invoke(alert_test.alert_test_command, words, input=typed, standalone_mode=False)
        return result.exception or result.return_value, result.stdout

    return call


def hook(**reporters):
    return {"report": reporters}


def webhook(endpoint, path, **keys):
    return {"url": {"value": f"{endpoint.url}/{path}/sesame"}, **keys}


def test_each_destination_gets_one_sample_and_each_answer_is_printed(run, endpoint, mail_server):
    server = mail_server()
    mail = {"from": "cron@example.org", "to": "ops@example.org", "smtpHost": "127.0.0.1", "smtpPort": server.port}
    chat = webhook(endpoint, "ok")
    defaults = {"alert": hook(mail=mail, webhook=chat), "onFailure": hook(mail={**mail, "subject": "{{ name }}"})}
    keys = {"onPermanentFailure": hook(webhook=webhook(endpoint, "no"), mail={"smtpHost": "127.0.0.1"})}
    config = {"defaults": defaults, "notify": hook(webhook=chat)}
    code, text = run(config, keys=keys)
    assert text.splitlines() == [
        "mail (alert of a and 2 more jobs; onFailure of a and 2 more jobs)",
        f'  ok      127.0.0.1:{server.port} took the mail for ops@example.org: "taken"',
        f'  ok      group: 127.0.0.1:{server.port} took the mail for ops@example.org: "taken"',
        "webhook (alert of a and 2 more jobs; notify)",
        "  ok      127.0.0.1 answers 200",
        "  ok      group: 127.0.0.1 answers 200",
        "webhook (onPermanentFailure of c)",
        "  FAILED  127.0.0.1 answers 403",
    ]
    assert code == 1
    assert [each["Subject"] for each in server.mails[:1]] == [f"[TEST] Cron job '{SAMPLE}' has failed"]
    assert [b"[TEST]" in each.body for each in endpoint.requests] == [True] * 3

    code, text = run(config, "b", "--reporter", "webhook", "--json", keys=keys)
    results = [{"step": step, "ok": True, "answer": "127.0.0.1 answers 200"} for step in ("sample", "group")]
    assert (code, json.loads(text)) == (0, [{"reporter": "webhook", "used_by": {"alert": ["b"]}, "results": results}])
    assert run(config, "--dry-run", "a")[0] == 0
    assert (len(server.mails), len(endpoint.requests)) == (2, 5)


def test_a_job_without_its_user_stops_no_sample(run, endpoint):
    config = {"defaults": {"alert": {"groupInterval": 0, **hook(webhook=webhook(endpoint, "ok"))}}}
    code, text = run(config, keys={"user": "no-such-user"})
    assert (code, text.splitlines()) == (0, ["webhook (alert of a and 2 more jobs)", "  ok      127.0.0.1 answers 200"])
    assert "cannot be used" in str(run(config, keys={"schedule": "never"})[0])


@pytest.mark.filterwarnings("ignore:.imghdr. is deprecated:DeprecationWarning")
@pytest.mark.parametrize("place", ["alert", "onFailure", "notify"])
def test_no_incident_stays_open_and_none_of_a_real_job_is_touched(run, endpoint, monkeypatch, place):
    monkeypatch.setattr("apprise.URLBase.throttle", lambda *args, **kwargs: None)
    address = endpoint.url.removeprefix("http://")
    urls = f"goalert://{address}/ab12cd34-ab12-4c5d-8e9f-0123456789ab\njson://{address}/chat"
    block = hook(apprise={"url": {"value": urls}})
    code, text = run({"notify": block} if place == "notify" else {"defaults": {place: block}})
    opened, closed = (json.loads(each.body) for each in endpoint.requests if each.path != "/chat")
    samples = 2 if place == "alert" else 1  # A chat also gets a group.
    assert (code, opened.get("action"), closed["action"], len(endpoint.of("/chat"))) == (0, None, "close", samples)
    assert SAMPLE in opened["dedup"] == closed["dedup"]
    assert "recovery: line 1 of `url` (GoAlert) has closed the incident" in text


def test_a_webhook_with_its_own_body_gets_the_recovery_that_an_alert_would_send(run, endpoint):
    pager = webhook(endpoint, "ok", body='{"key": "{{ name }}", "resolved": {{ success | tojson }}}')
    assert run({"defaults": {"alert": hook(webhook=pager)}})[0] == 0
    assert [json.loads(each.body) for each in endpoint.requests] == [
        {"key": SAMPLE, "resolved": each} for each in (False, True)
    ]


def test_a_sample_fills_every_variable_of_its_kind(run, endpoint, monkeypatch):
    empty = []

    def spy(message, environ):
        variables = template_variables(message, environ)
        empty.append({name for name, value in variables.items() if value in (None, "", [])})
        return variables

    monkeypatch.setattr("cronstable_notify_webhook.notifier.template_variables", spy)
    assert run({"defaults": {"alert": hook(webhook=webhook(endpoint, "ok"))}})[0] == 0
    assert empty == [{"sla_check", "threshold_seconds", "observed_seconds"}] * 2


@pytest.mark.parametrize(
    ("typed", "options", "has_run"), [(None, [], True), ("y\n", [], True), ("\n", [], False), ("", ["--yes"], True)]
)
def test_a_terminal_is_asked_before_a_command_runs(run, tmp_path, typed, options, has_run):
    shell = {"command": f'echo "$CRONSTABLE_JOB_NAME" >> {tmp_path}/seen'}
    assert run({"defaults": {"onFailure": hook(shell=shell)}}, *options, typed=typed)[0] == 0
    assert [path.read_text() for path in tmp_path.glob("seen")] == [f"{SAMPLE}\n"] * has_run


def test_a_test_that_can_send_nothing_fails(run):
    code, text = run({"notify": hook(webhook={"url": {"fromEnvVar": "NOT_SET_ANYWHERE"}, "body": "{{"})})
    assert (code, "the reporter is off" in text) == (1, True)
    assert "there is no reporter to test" in str(run({})[0])
    assert "there is no job 'aa'; did you mean 'a'?" in str(run({}, "aa")[0])


class OldNotifier:
    """A notifier of another package. It asks the host for the daemon's state, and returns no answer."""

    def __init__(self, settings, host):
        self.host, self.is_broken = host, settings.get("broken")

    async def send(self, message):
        if self.is_broken:
            raise ValueError("sesame")
        assert (list(self.host.snapshot().jobs), await self.host.runs("a")) == (["a", "b", "c"], ())
        self.seen.append(type(message))


@pytest.mark.parametrize(
    ("config", "kinds"),
    [
        ({"defaults": {"onFailure": hook(old={})}}, [Report]),
        ({"defaults": {"onFailure": hook(old={}), "onSuccess": hook(old={})}}, [Report, Report]),
        ({"notify": hook(old={})}, [QuorumLoss, HealthChange]),
        ({"notify": {**hook(old={}), "events": ["leader_change", "quorum_loss"]}}, [QuorumLoss]),
        ({"notify": {**hook(old={}), "events": ["leader_change"]}}, [LeaderChange]),
        ({"notify": {**hook(old={}), "events": ["reload_recovery", "reload_failure"]}}, [HealthChange, HealthChange]),
        ({"notify": hook(old={"broken": True})}, []),
    ],
)
def test_another_notifier_gets_only_the_kinds_that_a_daemon_would_send_it(run, monkeypatch, config, kinds):
    plugins, schema = load_plugins({}), {"type": "object", "properties": {"broken": {"type": "boolean"}}}
    backend = NotifierBackend(name="old", factory="old_notifier:make", schema=schema)
    old = Provided(backend, PluginInfo("old", "acme-old", "1.0", "old_notifier", builtin=False))
    plugins = structs.replace(plugins, notifiers=MappingProxyType({**plugins.notifiers, "old": old}))
    monkeypatch.setattr(alert_test, "load_plugins_and_warn", lambda _: plugins)
    monkeypatch.setitem(sys.modules, "old_notifier", SimpleNamespace(make=OldNotifier))
    monkeypatch.setattr(OldNotifier, "seen", [], raising=False)
    code, text = run(config)
    assert (code, OldNotifier.seen) == (int(not kinds), kinds)
    result = text.splitlines()[1].partition(" (")[0]  # A bug's place follows.
    assert result == ("  ok      delivered" if kinds else "  FAILED  ValueError in the notifier")


def test_the_output_of_a_failing_command_is_masked(run, monkeypatch):
    monkeypatch.setenv("CHAT_TOKEN", "xoxb-5512-Qm9vaw7hZk")
    code, text = run({}, "--yes", keys={"onFailure": hook(shell={"command": 'set -x; false "Bearer $CHAT_TOKEN"'})})
    assert (code, "Qm9v" in text, "Bearer [redacted]" in text) == (1, False, True)


def test_a_destination_with_group_interval_gets_a_group_or_the_reason_why_not(run, endpoint):
    alert = {"groupInterval": "10m", **hook(webhook=webhook(endpoint, "ok"), shell={"command": "true"})}
    code, text = run({"defaults": {"alert": alert}})
    assert code == 0
    assert "group: 127.0.0.1 answers 200" in text
    assert "group: not sent, because the text is for one job" in text
    assert json.loads(endpoint.requests[1].body)["text"].startswith("[TEST] 3 cron jobs have failed")
