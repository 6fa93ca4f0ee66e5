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
        ({"nomad": {"job": "a"}}, ("nomad",), "unknown key `nomad`"),
        ({"http": HTTP, "command": "true"}, ("http",), "also has `command`"),
        ({"http": {}}, ("http",), "`url` is missing"),
        ({"http": HTTP["url"]}, ("http",), "must be a mapping"),
        ({"http": HTTP, "shell": "/bin/sh"}, ("shell",), "needs a local process"),
        ({"http": HTTP, "memoryLimit": "1GiB"}, ("memoryLimit",), "needs a local process"),
        ({"http": {"url": "example.org/hunter2"}}, ("http", "url"), "must be a URL"),
        ({"http": {"url": {"fromEnvVar": "U"}}}, ("http", "url", "fromEnvVar"), "is not set"),
        ({"http": HTTP | {"body": "{{ nmae }}"}}, ("http", "body"), "unknown variable `nmae`"),
        ({"http": HTTP | {"body": "{{"}}, ("http", "body"), "not valid"),
        ({"http": HTTP | {"expectedStatus": 20}}, ("http", "expectedStatus"), "at least 200"),
        ({"http": HTTP | {"headers": {"A": "hunter2\nB: c"}}}, ("http", "headers", "A"), "printable ASCII"),
        ({"http": HTTP | {"headers": {"A": "{{ secrets.a }}"}}}, ("http", "headers", "A"), "only `body` is a template"),
        ({"http": {"url": "http://a/{{name}}"}}, ("http", "url"), "only `body` is a template"),
        ({"http": HTTP | {"body": "key=hunter2"}}, ("http", "body"), "not valid JSON"),
        ({"http": HTTP | {"body": "{{ secrets.a }}{{ secrets.b | default(1) }}"}}, ("http", "body"), "secret `a`"),
        ({"http": HTTP | {"headers": {"A": "1", "a": "2"}}}, ("http", "headers", "a"), "given twice"),
        ({"http": {"url": "http://u:hunter2@a", "headers": {"Authorization": "1"}}}, ("http", "url"), "has a login"),
        ({"http": {"url": "http://a..b/"}}, ("http", "url"), "must be a URL"),
        ({"http": {"url": "http://a/", "tls": {"ca": "ca.pem"}}}, ("http", "tls"), "begins with https://"),
        ({"http": HTTP | {"tls": {"cert": "a.pem"}}}, ("http", "tls", "cert"), "needs tls.key"),
    ],
)
def test_a_mistake_gets_one_finding(load_files, keys, path, message):
    (finding,) = load_files(write(**keys)).findings
    assert finding.path == ("jobs", 0, *path)
    assert message in finding.message
    assert "hunter2" not in repr(finding)


@pytest.mark.parametrize(
    "keys", [{"successExitCodes": [1]}, {"failsWhen": {"nonzeroReturn": False}}, {"killTimeout": 0}]
)
def test_a_key_that_the_runner_ignores_gets_a_warning_unless_it_is_a_default(load_files, keys):
    loaded = load_files(write(http=HTTP, **keys))
    assert [(each.path[2], each.message) for each in loaded.findings] == [(*keys, "has no effect with `http`")]
    assert loaded.config.jobs
    assert not load_files(write(keys, http=HTTP)).findings


def test_the_hint_for_a_missing_command_lists_the_runners(load_files):
    (finding,) = load_files(write()).findings
    assert finding.hint.startswith("add `command` or ")
    assert "`http`" in finding.hint


def test_process_settings_in_defaults_are_accepted(load_files):
    (job,) = load_files(write({"shell": "/bin/sh"}, http=HTTP)).config.jobs
    assert (job.runner, job.command) == ("http", "HTTP POST example.org")


@pytest.fixture
def load_with(load_files, plugins):
    """Return a loader whose ``http`` runner has other declarations."""

    def build(**declared):
        http = plugins.runners["http"]
        runners = {"http": structs.replace(http, descriptor=replace(http.descriptor, **declared))}
        return replace(load_files, plugins=structs.replace(plugins, runners=runners))

    return build


@pytest.mark.parametrize("durable", [False, True])
def test_a_durable_runner_refuses_every_node(load_with, durable):
    findings = load_with(durable=durable)(write(http=HTTP, clusterPolicy="EveryNode")).findings
    assert [f.path[-1] for f in findings if "would collide" in f.message] == ["clusterPolicy"] * durable


@pytest.mark.parametrize(("defaults", "captured"), [({}, True), ({"captureStdout": False}, False)])
def test_a_runner_can_capture_stdout_by_default(load_with, defaults, captured):
    (job,) = load_with(capture_stdout=True)(write(defaults, http=HTTP)).config.jobs
    assert job.options.capture_stdout is captured


def test_a_runner_that_cannot_cancel_refuses_settings_that_end_runs(load_with):
    keys = {"executionTimeout": 5, "concurrencyPolicy": "Replace", "onLeaseLost": "kill"}
    result = load_with(cancellable=False)(write(keys, http=HTTP))
    assert {f.path[-1] for f in result.findings if "cannot end a run" in f.message} == set(keys)


def test_a_refused_default_names_each_job_that_inherits_it(load_with):
    keys = {"a": {}, "b": {"executionTimeout": None}, "c": {}, "d": {"executionTimeout": 1}}
    jobs = [{"name": name, "schedule": "@daily", "http": HTTP, **own} for name, own in keys.items()]
    result = load_with(cancellable=False)(json.dumps({"defaults": {"executionTimeout": 5}, "jobs": jobs}))
    assert [(f.path[0], f.message) for f in result.findings] == [
        ("defaults", "job `a`: `http` cannot end a run"),
        ("defaults", "job `c`: `http` cannot end a run"),
        ("jobs", "`http` cannot end a run"),
    ]


def test_the_job_set_id_covers_the_request_but_not_its_secrets(load_files):
    def identify(secret, body):
        http = {"url": {"value": f"http://a/{secret}"}, "headers": {"A": secret}, "body": body}
        return load_files(write(http=http)).config.job_set_id

    assert identify("x", "1") == identify("y", "1") != identify("y", "2")


@pytest.mark.parametrize(
    ("keys", "is_same"),
    [({"method": "POST"}, True), ({"timeout": 60.0, "keepAlive": False}, True), ({"method": "PUT"}, False)],
)
def test_writing_a_runners_default_keeps_the_job_set_id(load_files, keys, is_same):
    short, long = (load_files(write(http=HTTP | more)).config.job_set_id for more in ({}, keys))
    assert (short == long) is is_same


def test_null_in_place_of_a_runners_default_changes_the_job_set_id(load_with):
    schema = {"type": "object", "properties": {"limit": {"type": ["number", "null"], "default": 5}}}
    load = load_with(schema=schema, parse=None, describe=None, check=None)
    assert load(write(http={})).config.job_set_id != load(write(http={"limit": None})).config.job_set_id


def test_the_schema_for_editors_wants_exactly_one(plugins):
    validator = Draft202012Validator(compose_schema(plugins))
    jobs = ({}, {"command": "a"}, {"http": HTTP}, {"command": "a", "http": HTTP})
    assert [validator.is_valid(json.loads(write(**keys))) for keys in jobs] == [False, True, True, False]


def test_the_job_set_id_ignores_the_password_of_a_url(load_files):
    first, second, third = (load_files(write(http={"url": f"http://u:{x}"})).config for x in ("1@a", "2@a", "2@b"))
    assert first.job_set_id == second.job_set_id != third.job_set_id


@pytest.mark.parametrize(
    "section",
    [
        lambda name, value: {"env": {name: value}},
        lambda name, value: {"containers": [{"env": [{"name": name, "value": value}]}]},
    ],
)
def test_the_job_set_id_covers_only_the_names_of_variables(load_with, section):
    load = load_with(schema={"type": "object"}, parse=None, describe=None, check=None)
    first, second, third = (load(write(http=section(*pair))).config for pair in ("Ax", "Ay", "By"))
    assert first.job_set_id == second.job_set_id != third.job_set_id


def test_only_the_secrets_of_a_runner_have_relative_paths(load_files, tmp_path):
    text = write(http=HTTP | {"headers": {"env_file": "x", "A": {"fromFile": "x"}}})
    (job,) = load_files({"cronstable.yaml": text, "x": "hunter2"}).config.jobs
    assert job.options.raw["http"]["headers"] == {"env_file": "x", "A": {"fromFile": str(tmp_path / "x")}}


def test_arguments_that_look_like_a_secret_stay_as_written(load_with):
    section = {"args": [{"fromFile": "a.csv"}], "kwargs": {"fromFile": "b.csv"}}
    load = load_with(schema={"type": "object", "additionalProperties": {}}, parse=None, describe=None, check=None)
    (job,) = load(write(http=section | {"price": "$$1"})).config.jobs
    assert job.options.raw["http"] == section | {"price": "$1"}


def test_a_runner_in_defaults_is_refused(load_files):
    (finding,) = load_files(write({"http": {"timeout": 5}}, http=HTTP)).findings
    assert (finding.path, finding.message) == (("defaults", "http"), "a runner cannot be set in `defaults`")
