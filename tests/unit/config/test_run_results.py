"""The validation of ``failsWhen.outputContains`` and ``skipExitCodes``."""

import json

import pytest

from cronstable.model.definition import definitions
from cronstable.model.finding import Severity
from tests.daemons import get_plugins

HTTP = {"http": {"url": "https://example.org/"}}
CELERY = {"celery": {"task": "shop.export", "broker": "redis://queue", "resultBackend": "redis://queue"}}


def write(defaults=None, work=None, **keys):
    job = {"name": "a", "schedule": "@daily", **(work or {"command": "true"}), **keys}
    return json.dumps({"defaults": defaults or {}, "jobs": [job]})


def contains(*texts, **keys):
    return {"captureStdout": True, "failsWhen": {"outputContains": list(texts)}} | keys


@pytest.fixture
def load(load_files):
    return type(load_files)(load_files.directory, get_plugins())


@pytest.mark.parametrize(
    ("text", "path", "message"),
    [
        (write(**contains("ERROR", "")), ("failsWhen", "outputContains", 1), "a blank text"),
        (write(**contains(" ")), ("failsWhen", "outputContains", 0), "a blank text"),
        (write(**contains("${EMPTY}")), ("failsWhen", "outputContains", 0), "a blank text"),
        (write(**contains("ERROR\n")), ("failsWhen", "outputContains", 0), "has a line break"),
        (write(captureStdout=True, failsWhen={"outputContains": "ERROR"}), ("failsWhen", "outputContains"), "a list"),
        (write(skipExitCodes=[0]), ("skipExitCodes",), "0 always means a success"),
        (write(skipExitCodes=[256]), ("skipExitCodes", 0), "255"),
        (write(skipExitCodes=[3, 9], successExitCodes=[9]), ("skipExitCodes",), "9 is also in `successExitCodes`"),
        (write({"successExitCodes": [9]}, skipExitCodes=[9]), ("skipExitCodes",), "9 is also in `successExitCodes`"),
        (write(work=HTTP, skipExitCodes=[99]), ("skipExitCodes",), "needs exit codes, and `http` has none"),
        (write(work=CELERY, skipExitCodes=[99]), ("skipExitCodes",), "needs exit codes, and `celery` has none"),
    ],
)
def test_a_mistake_gets_one_error(load, text, path, message):
    (finding,) = load(text, environ={"EMPTY": ""}).findings
    assert (finding.severity, finding.path) == (Severity.ERROR, ("jobs", 0, *path))
    assert message in finding.message


@pytest.mark.parametrize(
    "work",
    [
        {"ssh": {"hosts": ["db1"], "command": "true"}},
        {"docker": {"image": "shop:1"}},
        {"kubernetesJob": {"image": "shop:1"}},
    ],
)
def test_a_runner_with_exit_codes_takes_both_keys(load, work):
    (job,) = load(write(work=work, skipExitCodes=[99], failsWhen={"outputContains": ["ERROR"]})).config.jobs
    assert (job.options.skip_exit_codes, job.options.fails_when.output_contains) == ({99}, ("ERROR",))
    assert job.options.capture_stdout


def test_skip_codes_in_defaults_do_not_change_a_job_without_exit_codes(load):
    loaded = load(write({"skipExitCodes": [1]}, HTTP))
    assert (loaded.findings, loaded.config.jobs[0].options.skip_exit_codes) == ((), frozenset())
    assert loaded.config.job_set_id == load(write(work=HTTP)).config.job_set_id


def test_validation_warns_if_stdout_is_not_read(load):
    keys = {"failsWhen": {"outputContains": ["ERROR"]}}
    (finding,) = load(write(**keys, captureStdout=False)).findings
    assert (finding.severity, finding.hint) == (Severity.ADVISORY, "remove `captureStdout: false`")
    assert finding.message == "`failsWhen.outputContains` has no effect on stdout, which the daemon does not read"
    assert load(write(**keys)).findings == ()


def test_a_jobs_texts_and_codes_add_to_those_of_defaults(load):
    (job,) = load(write(contains("ERROR", skipExitCodes=[3]), **contains("FATAL", skipExitCodes=[4]))).config.jobs
    ((_, definition),) = definitions([job])
    assert definition.keys["failsWhen"] == {"outputContains": ["ERROR", "FATAL"]}
    assert job.options.skip_exit_codes == {3, 4}


def test_empty_lists_keep_the_id_and_the_definition_of_a_job(load):
    plain, empty = (load(text).config for text in (write(captureStdout=True), write(**contains(skipExitCodes=[]))))
    assert plain.job_set_id == empty.job_set_id
    assert [each.keys for _, each in definitions(plain.jobs)] == [each.keys for _, each in definitions(empty.jobs)]
