"""What a job keeps private without a key that asks for it."""

import json
import os
import pwd

import pytest

from cronstable.config import format_findings
from cronstable.model.finding import Severity
from tests.daemons import get_plugins

OTHER = os.geteuid() + 4711
SSH = {"ssh": {"hosts": ["db"], "command": "true"}}


@pytest.fixture
def plugins():
    return get_plugins()


@pytest.fixture
def load_job(load_files):
    def load(**keys):
        action = {} if "ssh" in keys else {"command": "true"}
        job = {"name": "a", "schedule": "@daily", **action, **keys}
        result = load_files({"cronstable.yaml": json.dumps({"jobs": [job]})})
        assert result.config is not None, format_findings(result.findings)
        return result.config.jobs[0].options, result.config.job_set_id

    return load


@pytest.mark.parametrize(
    ("keys", "inherits"),
    [
        ({}, True),
        ({"group": os.getegid()}, True),
        ({"user": os.geteuid()}, True),
        ({"user": pwd.getpwuid(os.geteuid()).pw_name}, True),
        ({"user": OTHER}, False),
        ({"user": "not-yet-created", "enabled": False}, False),
        ({"user": OTHER, "inheritEnvironment": True}, True),
        ({"inheritEnvironment": False}, False),
    ],
)
def test_a_job_of_another_user_does_not_inherit_the_environment(load_job, keys, inherits):
    options, _ = load_job(**keys)
    assert options.inherits_environment is inherits


@pytest.mark.parametrize(
    ("name", "param", "keys", "is_secret"),
    [
        ("API_TOKEN", {}, {}, True),
        ("dbPassword", {}, {}, True),
        ("clientsecret", {}, {}, True),
        *((name, {}, {}, True) for name in ("PASS", "DB_PASS", "DBPASS", "API_KEY", "accessKey", "SSH_PRIVATE_KEY")),
        *((name, {}, {}, False) for name in ("REGION", "BYPASS_CACHE", "PASS_RATE", "S3_KEY", "BASE_URL")),
        ("MAX_TOKENS", {"default": "1000"}, {}, False),
        ("USE_TOKEN", {"default": "false"}, {}, False),
        ("PASSWORD_FILE", {"default": "/run/secrets/db"}, {}, False),
        ("PASSWORD", {"default": "1000"}, {}, True),
        ("API_TOKEN", {"default": "none"}, {}, True),
        ("API_KEY", {"default": ""}, {}, True),
        ("API_TOKEN", {"secret": False}, {}, False),
        ("TOKEN_KIND", {"choices": ["a", "b"]}, {}, False),
        ("API_TOKEN", {}, SSH, False),
    ],
)
def test_a_parameter_with_the_name_of_a_secret_is_secret(load_job, name, param, keys, is_secret):
    options, _ = load_job(params={name: {"default": "a", **param}}, **keys)
    assert options.secret_params == ([name] if is_secret else [])


@pytest.mark.parametrize(
    ("name", "param", "has_note"),
    [
        ("S3_KEY", {}, True),
        ("S3_KEY", {"secret": False}, False),
        ("S3_KEY", {"choices": ["a"]}, False),
        ("API_KEY", {}, False),
        ("SORT_KEY", {}, False),
        ("BASE_URL", {}, False),
    ],
)
def test_a_parameter_that_may_be_secret_gets_a_note(load_files, name, param, has_note):
    job = {"name": "a", "schedule": "@manual", "command": "true", "params": {name: {"default": "a", **param}}}
    findings = load_files(json.dumps({"jobs": [job]})).findings
    assert [each.severity for each in findings if name in each.path] == [Severity.NOTE] * has_note


def test_neither_default_is_in_the_job_set_id(load_job):
    _, implied = load_job(user=OTHER, params={"TOKEN": {"default": "a"}})
    _, written = load_job(user=OTHER, inheritEnvironment=True, params={"TOKEN": {"default": "a", "secret": False}})
    assert implied == written
