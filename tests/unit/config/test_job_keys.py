"""The table of job keys agrees with the schema, the job-set ID, the definition and the properties of ``JobOptions``."""

import json
import os
from dataclasses import replace

import pytest

from cronstable.config import compose_schema
from cronstable.model.definition import definitions
from cronstable.model.fingerprint import hash_job
from cronstable.model.job import JobOptions
from cronstable.model.job_keys import JOB_KEYS, InId
from cronstable.model.policies import (
    NO_RETRIES,
    RETRY_DEFAULTS,
    OnLeaseLost,
    OnMissed,
    read_alert_policy,
    read_retry_policy,
)

REPORT = {"report": {"shell": {"command": "true"}}}
OTHER_VALUES = {
    "name": "b",
    "except": ["closed"],
    "onlyOn": ["closed"],
    "env_file": "a.env",
    "user": os.getuid(),
    "group": os.getgid(),
    "saveLimit": 7,
    "maxLineLength": 7,
    "streamPrefix": "> ",
    "killTimeout": 7,
    "onFailure": REPORT,
    "onPermanentFailure": REPORT,
    "onSuccess": REPORT,
    "onLate": REPORT,
    "monitor": {"url": {"value": "http://127.0.0.1/check"}},
}
"""Values for the keys whose example in the schema is missing, is the default, or depends on the machine."""
PROPERTIES = {
    "archive_output": ("archiveOutput", False, True, True),
    "redact_archived_secrets": ("redactArchivedSecrets", True, False, False),
    "cluster_scoped": ("concurrencyScope", False, "cluster", True),
    "on_missed": ("onMissed", OnMissed.SKIP, "run-all", OnMissed.RUN_ALL),
    "starting_deadline": ("startingDeadlineSeconds", None, 60, 60.0),
    "catch_up_jitter": ("catchupJitterSeconds", 0.0, 5, 5.0),
    "success_exit_codes": ("successExitCodes", frozenset({0}), [24], frozenset({0, 24})),
    "skip_exit_codes": ("skipExitCodes", frozenset(), [99], frozenset({99})),
    "only_if_last_succeeded": ("onlyIfLastSucceeded", False, True, True),
    "on_lease_lost": ("onLeaseLost", OnLeaseLost.CONTINUE, "kill", OnLeaseLost.KILL),
    "rerun_unfinished": ("onUnfinishedClaim", False, "rerun", True),
}
"""Each property with its key, its result by default, a written value, and its result for that value."""


@pytest.fixture(scope="module")
def schemas(builtins):
    found = compose_schema(builtins)["properties"]["jobs"]["items"]["properties"]
    return {**found, "onFailure.retry": found["onFailure"]["properties"]["retry"]}


@pytest.fixture
def load_job(load_files):
    def load(keys):
        job = {"name": "a", "command": "true", "schedule": "0 3 * * *", "concurrencyPolicy": "Forbid", **keys}
        job.setdefault("sla", {"maxRuntimeSeconds": 1})
        if "http" in job:
            del job["command"]
        text = json.dumps({"state": {"backend": "memory"}, "calendars": {"closed": {"ranges": []}}, "jobs": [job]})
        result = load_files({"cronstable.yaml": text, "a.env": "A=1\n"})
        assert result.config is not None, result.findings
        return result.config

    return load


def write_other_value(name, schema):
    """Return job keys that give ``name`` a valid value other than its default."""
    if name in OTHER_VALUES:
        value = OTHER_VALUES[name]
    elif "enum" in schema:
        value = [word for word in schema["enum"] if word != JOB_KEYS[name].default][-1]
    else:
        value = not JOB_KEYS[name].default if schema["type"] == "boolean" else schema["examples"][0]
    for step in reversed(name.split(".")):
        value = {step: value}
    return value


def test_every_built_in_key_has_a_row_and_every_row_a_key(schemas):
    assert sorted(schemas) == sorted(JOB_KEYS), "add a row to JOB_KEYS in cronstable/model/job_keys.py"


@pytest.mark.parametrize("name", JOB_KEYS)
def test_the_schema_has_the_default_of_the_row(schemas, name):
    schema, default = schemas[name], JOB_KEYS[name].default
    assert schema.get("default", default) == default
    if "enum" in schema:
        assert default in schema["enum"]
    if schema["type"] == "boolean":
        assert isinstance(default, bool)


@pytest.mark.parametrize("name", JOB_KEYS)
def test_a_value_changes_the_id_as_the_row_says_and_appears_in_the_definition(schemas, load_job, name):
    needed = {"clusterPolicy": "EveryNode"} if name == "onNodes" else {}
    before, after = load_job(needed), load_job(needed | write_other_value(name, schemas[name]))
    assert (before.job_set_id != after.job_set_id) == (JOB_KEYS[name].in_id is not InId.NEVER)
    (_, old), (_, new) = definitions([*before.jobs, *after.jobs])
    key = name.partition(".")[0]
    assert name == "name" or old.keys.get(key) != new.keys.get(key)


@pytest.mark.parametrize("name", [name for name, key in JOB_KEYS.items() if key.field is None and "." not in name])
def test_writing_the_default_keeps_the_id(load_job, name):
    (job,) = load_job({}).jobs
    raw = json.loads(json.dumps({name: JOB_KEYS[name].default}))
    assert hash_job(replace(job, options=replace(job.options, raw=raw))) == hash_job(job)


@pytest.mark.parametrize("name", PROPERTIES)
def test_a_property_reads_its_key_or_the_default(name):
    key, default, written, expected = PROPERTIES[name]
    for raw, result in (({}, default), ({"team": "ops"}, default), ({key: written}, expected)):
        found = getattr(JobOptions(raw=raw), name)
        assert (found, type(found)) == (result, type(result))


def test_the_policies_use_the_declared_defaults(schemas):
    assert read_retry_policy({"onFailure": {"retry": dict(RETRY_DEFAULTS)}}) == NO_RETRIES
    assert read_alert_policy({}).repeat_after == schemas["alert"]["properties"]["repeatAfter"]["default"]
