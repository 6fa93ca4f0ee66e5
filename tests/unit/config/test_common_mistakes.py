"""A common mistake gets the hint that fixes it, and stops no more than it must."""

import os

import pytest

from cronstable.config import format_findings
from cronstable.model.policies import FailsWhen


def write_job(*lines):
    keys = {line.split(":")[0]: line for line in ("name: a", "command: a", "schedule: 0 3 * * *", *lines)}
    return "jobs:\n  - " + "\n    ".join(keys.values()) + "\n"


@pytest.mark.parametrize(
    "line",
    [
        "schedule: */5 * * * *",
        "schedule: * * * * *",
        "schedule: @daily",
        "command: echo: hi",
        "command: curl -H \"Accept: a\" 'b'",
        'command: "/my dir/a" --all',
        "command: [ -f /a ] && b",
    ],
)
def test_following_the_hint_gives_the_intended_value(load_files, line):
    (finding,) = load_files(write_job(line)).findings
    (job,) = load_files(write_job(finding.hint.partition(": write ")[2])).config.jobs
    assert line.partition(": ")[2] in (job.command, job.schedule.text)


@pytest.mark.parametrize(
    ("line", "hint"),
    [
        ("timeout: 60", "`executionTimeout`"),
        ("tz: UTC", "`timezone`"),
        ("env: []", "`environment`"),
        ("disabled: true", "`enabled: false`"),
        ("max_retries: 3", "`onFailure.retry`"),
        ("schedule: CRON_TZ=Asia/Tehran 0 8 * * *", "`timezone: Asia/Tehran`"),
        ("schedule: 0 8 * * * Europe/Berlin", "`timezone: Europe/Berlin`"),
        ("schedule: -*/15 * * * *", "write */15 * * * *"),
        ("schedule: /5 * * * *", "write */5"),
        ("schedule: {minute: */5}", 'write minute: "*/5"'),
        ("schedule: {minute: ~}", 'write "*" or H'),
        ("value: @hunter2", "put it in single quotes"),
    ],
)
def test_hints(load_files, line, hint):
    (finding,) = load_files(write_job(line)).findings
    assert hint in finding.hint


def test_one_key_of_fails_when_is_enough(load_files):
    (job,) = load_files(write_job("failsWhen: {producesStderr: false}")).config.jobs
    assert job.options.fails_when == FailsWhen(produces_stderr=False)


@pytest.mark.parametrize(
    "line",
    [
        "user: who-left",
        "group: who-left",
        "env_file: gone.env",
        "timezone: Mars/Base",
        "workingDirectory: ${GONE}",
        "monitor: {url: {fromFile: gone}}",
        "concurrencyScope: cluster",
    ],
)
def test_a_disabled_job_does_not_stop_the_others(load_files, line):
    defaults = f"defaults:\n  {line}\n"
    for text in (
        write_job(line, "enabled: false"),
        "defaults: {enabled: false}\n" + write_job(line),
        defaults + write_job("enabled: false"),
    ):
        result = load_files(text)
        assert result.findings
        assert [job.options.enabled for job in result.config.jobs] == [False]
    enabled = "  - {name: b, command: b, schedule: '@daily'}"
    assert load_files(defaults + write_job("enabled: false") + enabled).config is None


@pytest.mark.parametrize(("line", "warns"), [("user: 33", 0), ("group: 34", 0), ("user: root", 1), ("group: 33", 1)])
def test_an_impossible_switch_is_announced(load_files, monkeypatch, line, warns):
    monkeypatch.setattr(os, "geteuid", lambda: 33)
    monkeypatch.setattr(os, "getegid", lambda: 34)
    result = load_files(write_job(line))
    assert result.config is not None
    assert format_findings(result.findings).count("only root can") == warns


@pytest.mark.parametrize(
    ("sources", "says"),
    [
        ("fromFile: token, value: hunter2", "`value` wins, and `fromFile` is ignored"),
        ("fromEnvVar: A, fromFile: token, value: null", "`fromFile` wins, and `fromEnvVar` is ignored"),
    ],
)
def test_a_secret_with_two_sources_says_which_wins(load_files, sources, says):
    text = f"web: {{listen: ['http://127.0.0.1:1'], authToken: {{{sources}}}}}"
    result = load_files({"cronstable.yaml": text, "token": "t"})
    assert "web" in result.config.settings
    assert [says in finding.message for finding in result.findings] == [True]
