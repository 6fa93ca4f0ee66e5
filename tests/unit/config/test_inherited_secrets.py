"""The advisory about a secret in the daemon's environment that a job of another user inherits."""

import json
import os

import pytest

from cronstable.config import format_findings

OTHER = os.geteuid() + 4711
JOB = {"name": "a", "command": "true", "schedule": "@daily", "user": OTHER}
HEARTBEAT = {"heartbeat": {"url": {"fromEnvVar": "X"}}}

WEB = {"web": {"listen": ["http://127.0.0.1:1"], "authTokens": [{"fromEnvVar": "X", "scopes": ["control"]}]}}


@pytest.fixture
def advise(load_files, monkeypatch):
    def run(sections, jobs=(JOB,), value="https://h/k9x2q7f3a1", files=()):
        files = {"cronstable.yaml": json.dumps({**sections, "jobs": list(jobs)}), "env": "X=1", **dict(files)}
        monkeypatch.setenv("X", value)
        result = load_files(files, environ={"X": value})
        assert result.config is not None, format_findings(result.findings)
        return [each for each in result.findings if "is inherited" in each.message]

    return run


def address(text):
    return {"heartbeat": {"url": {"value": text}}}


def call(**keys):
    return {"name": "b", "schedule": "@daily", "http": {"url": "https://h", **keys}}


@pytest.mark.parametrize(
    ("sections", "jobs", "value", "count"),
    [
        (HEARTBEAT, [], "https://h/p", 1),
        (HEARTBEAT, [], "", 0),
        (WEB, [], "k9x2q7f3a1" * 3, 1),
        ({"defaults": {"monitor": {"url": {"fromEnvVar": "X"}}}, **HEARTBEAT}, [], "https://h/p", 1),
        (address("${X}"), [], "https://h/p", 1),
        (address("https://h/${X}"), [], "k9x2q7f3a1", 1),
        (address("https://${X}/k9x2q7f3a1"), [], "example.org", 0),
        ({"heartbeat": {"url": {"fromFile": "${X}"}}}, [], "url", 0),
        ({}, [call(url="${X}")], "https://app:hunter@h/p", 1),
        ({}, [call(url="https://app:${X}@h/p")], "hunter", 1),
        ({}, [call(url="https://${X}:hunter@h/p")], "billing", 0),
        ({}, [call(url="${X}/cleanup")], "https://example.org", 0),
        ({}, [call(headers={"Authorization": "Bearer ${X}"})], "k9x2q7f3a1", 1),
        ({}, [{**JOB, "name": "b", "environment": [{"key": "Y", "value": "${X}"}]}], "k9x2q7f3a1", 0),
    ],
)
def test_only_a_variable_with_a_secret_counts(advise, sections, jobs, value, count):
    assert len(advise(sections, [JOB, *jobs], value, {"url": "https://h/p"})) == count


@pytest.mark.parametrize(
    "keys",
    [
        {"user": os.geteuid()},
        {"user": "root"},
        {"enabled": False},
        {"environment": [{"key": "X", "value": ""}]},
        {"env_file": "env"},
    ],
)
def test_a_job_that_gains_nothing_is_not_named(advise, keys):
    assert advise(HEARTBEAT, [JOB | keys]) == []


def test_a_runner_inherits_nothing(advise):
    assert advise({**HEARTBEAT, "defaults": {"user": OTHER}}, [call()]) == []


def test_one_advisory_names_the_variable_the_jobs_and_the_remedy(advise):
    (finding,) = advise(HEARTBEAT, [JOB | {"name": name} for name in "abc"])
    assert finding.message == f"the secret in X is inherited by job `a` of user `{OTHER}` and by 2 more jobs"
    assert finding.path == ("heartbeat", "url", "fromEnvVar")
    assert "`fromFile` and unset X" in finding.hint


def test_a_job_that_does_not_inherit_is_no_heir(advise):
    assert advise(HEARTBEAT, [{**JOB, "inheritEnvironment": False}]) == []
