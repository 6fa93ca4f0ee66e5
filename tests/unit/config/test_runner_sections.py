"""A job has one runner or a command, and settings that its runner cannot honour are refused."""

import json
from dataclasses import replace

import pytest
from jsonschema import Draft202012Validator
from msgspec import structs

from cronstable.config import compose_schema

HTTP = {"url": "https://example.org/hunter2"}


def write(defaults=None, **keys):
    return json.dumps({"defaults": defaults or {}, "jobs": [{"name": "a", "schedule": "@daily", **keys}]})


@pytest.mark.parametrize(
    ("keys", "path", "message"),
    [
        ({}, (), "`command` is missing"),
        ({"http": HTTP, "command": "true"}, ("http",), "also has `command`"),
        ({"http": {}}, ("http",), "`url` is missing"),
        ({"http": HTTP["url"]}, ("http",), "must be a mapping"),
        ({"http": HTTP, "shell": "/bin/sh"}, ("shell",), "needs a local process"),
        ({"http": {"url": "example.org/hunter2"}}, ("http", "url"), "must be a URL"),
        ({"http": {"url": {"fromEnvVar": "U"}}}, ("http", "url", "fromEnvVar"), "is not set"),
        ({"http": HTTP | {"body": "{{ nmae }}"}}, ("http", "body"), "unknown variable `nmae`"),
        ({"http": HTTP | {"body": "{{"}}, ("http", "body"), "not valid"),
        ({"http": HTTP | {"expectedStatus": 20}}, ("http", "expectedStatus"), "at least 200"),
        ({"http": HTTP | {"headers": {"A": "hunter2\nB: c"}}}, ("http", "headers", "A"), "printable ASCII"),
    ],
)
def test_a_mistake_gets_one_finding(load_files, keys, path, message):
    (finding,) = load_files(write(**keys)).findings
    assert finding.path == ("jobs", 0, *path)
    assert message in finding.message
    assert "hunter2" not in repr(finding)


def test_process_settings_in_defaults_are_accepted(load_files):
    (job,) = load_files(write({"shell": "/bin/sh"}, http=HTTP)).config.jobs
    assert (job.runner, job.command) == ("http", "HTTP POST example.org")


def test_a_runner_that_cannot_cancel_refuses_settings_that_end_runs(load_files, plugins):
    http = plugins.runners["http"]
    runners = {"http": structs.replace(http, descriptor=replace(http.descriptor, cancellable=False))}
    keys = {"executionTimeout": 5, "concurrencyPolicy": "Replace", "onLeaseLost": "kill"}
    result = replace(load_files, plugins=structs.replace(plugins, runners=runners))(write(keys, http=HTTP))
    assert {f.path[-1] for f in result.findings if "cannot end a run" in f.message} == set(keys)


def test_the_job_set_id_covers_the_request_but_not_its_secrets(load_files):
    def identify(secret, body):
        http = {"url": {"value": f"http://a/{secret}"}, "headers": {"A": secret}, "body": body}
        return load_files(write(http=http)).config.job_set_id

    assert identify("x", "1") == identify("y", "1") != identify("y", "2")


def test_the_schema_for_editors_wants_exactly_one(plugins):
    validator = Draft202012Validator(compose_schema(plugins))
    jobs = ({}, {"command": "a"}, {"http": HTTP}, {"command": "a", "http": HTTP})
    assert [validator.is_valid(json.loads(write(**keys))) for keys in jobs] == [False, True, True, False]
