"""The output of ``cronstable import cronjob`` validates and means the same."""

import json

import pytest
import yaml
from click.testing import CliRunner
from cronstable_k8s.importer.command import cronjob_command

CONTAINER = {
    "name": "main",
    "image": "app:1",
    "args": ["echo ${HOME} $$ $(A)\n  é\n", "010", "no", ""],
    "env": [{"name": "A", "value": "${TAG} $$(B) 😀"}, {"name": "B", "value": "1e3"}],
}
POD = {
    "containers": [CONTAINER],
    "restartPolicy": "Never",
    "volumes": [{"name": "v", "secret": {"secretName": "s", "defaultMode": 256}}],
}


def cronjob(name="report", namespace="batch", job=(), **spec):
    spec = {"schedule": "@daily", "jobTemplate": {"spec": {"template": {"spec": POD}, **dict(job)}}, **spec}
    return {
        "apiVersion": "batch/v1",
        "kind": "CronJob",
        "metadata": {"name": name, "namespace": namespace},
        "spec": spec,
    }


@pytest.fixture
def convert(load_text, tmp_path):
    def run(given, code=0):
        text = given if isinstance(given, str | bytes) else json.dumps(given)
        result = CliRunner().invoke(cronjob_command, ["-"], input=text, standalone_mode=False, catch_exceptions=False)
        loaded = load_text(f"{result.stdout}state: {{path: {tmp_path}}}")
        assert (result.return_value, list(loaded.findings)) == (code, [])
        return loaded.config.jobs, result.stderr

    return run


@pytest.mark.parametrize(
    "dump",
    [
        yaml.safe_dump_all,
        lambda items: yaml.safe_dump({"kind": "List", "items": items}).encode("utf-16"),
        lambda items: json.dumps({"kind": "List", "items": items}, indent="\t"),
    ],
)
def test_each_format_gives_the_same_pods(convert, dump):
    jobs, notes = convert(dump([cronjob(), cronjob(namespace="test"), cronjob("123"), {"kind": "Secret"}]))
    assert [job.name for job in jobs] == ["batch_report", "test_report", "123"]
    assert [job.runner_settings.namespace for job in jobs] == ["batch", "test", "batch"]
    assert [json.loads(job.runner_settings.template)["spec"]["template"]["spec"] for job in jobs] == [POD] * 3
    assert notes.endswith("object 4: left out: its kind is Secret\n")


def test_the_keys_of_the_cronjob_are_mapped(convert):
    keys = {"timeZone": "Asia/Tokyo", "suspend": True, "concurrencyPolicy": "Replace", "startingDeadlineSeconds": 90}
    (job,), notes = convert(cronjob(**keys, failedJobsHistoryLimit=9, job={"ttlSecondsAfterFinished": 0}))
    options = job.options
    assert (options.timezone, options.enabled, options.concurrency_policy) == ("Asia/Tokyo", False, "Replace")
    assert options.raw["startingDeadlineSeconds"] == 90
    assert "failedJobsHistoryLimit is dropped" in notes
    assert "raised to 300" in notes


@pytest.mark.parametrize(
    ("given", "retries", "timeout", "kept"),
    [
        ({}, 6, None, {"backoffLimit": 0}),
        ({"backoffLimit": 0, "activeDeadlineSeconds": 60}, None, 60, {"backoffLimit": 0}),
        ({"activeDeadlineSeconds": 60}, None, None, {"backoffLimit": 6, "activeDeadlineSeconds": 60}),
        ({"backoffLimit": 2, "completions": 3}, None, None, {"backoffLimit": 2, "completions": 3}),
    ],
)
def test_retries_and_deadlines_apply_in_one_place(convert, given, retries, timeout, kept):
    (job,), _ = convert(cronjob(job=given))
    assert job.options.raw.get("onFailure", {}).get("retry", {}).get("maximumRetries") == retries
    assert job.options.execution_timeout == timeout
    assert json.loads(job.runner_settings.template)["spec"].items() >= kept.items()


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("? 3 ? * 1-5", "* 3 * * 1-5"),
        ("0 0 */2 * 1", "0 0 1-31/2 * 1"),
        ("0 0 5,* * 1/2", "0 0 * * 1-6/2"),
        ("CRON_TZ=Asia/Tokyo 0 1 * * *", "0 1 * * *"),
        ("@every 120m0s", "0 */2 * * *"),
    ],
)
def test_schedules_keep_their_times(convert, given, expected):
    (job,), _ = convert(cronjob(schedule=given))
    assert (job.schedule.text, job.options.timezone) == (expected, "Asia/Tokyo" if "TZ" in given else None)


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ({"schedule": "@every 7m"}, "spec.schedule: no cron expression repeats every 7m"),
        ({"schedule": "61 * * * *"}, "spec.schedule: "),
        ({"timeZone": "Mars"}, "spec.timeZone: unknown time zone"),
        ({"timezone": "UTC"}, "spec: unknown key `timezone`"),
        ({"jobTemplate": {"spec": []}}, "spec.jobTemplate.spec: expected a mapping"),
    ],
)
def test_a_cronjob_that_cannot_be_converted_is_named(convert, keys, message):
    (job,), notes = convert([cronjob("bad", **keys), cronjob()], code=1)
    assert job.name == "report"
    assert f"batch/bad: left out: {message}" in notes


@pytest.mark.parametrize(
    "text", ["", "NAME SCHEDULE\nreport @daily", "a: [", b"\xff\x00\x01", "&a [*a]", "!!bool x", "!!timestamp x"]
)
def test_other_input_is_refused(text):
    result = CliRunner().invoke(cronjob_command, ["-"], input=text)
    assert (result.exit_code, result.stdout, result.stderr[:6]) == (1, "", "Error:")


@pytest.mark.kubernetes
@pytest.mark.parametrize("plane", ["real"], indirect=True)
def test_an_exported_cronjob_gives_the_same_pod(play, convert):
    @play
    async def _(world):
        path = world.jobs.replace("/jobs", "/cronjobs")
        stored = world.call("POST", path, cronjob(namespace=world.namespace))
        (job,), notes = convert(world.call("GET", path))
        await world.start(**job.options.raw["kubernetesJob"])
        (created,) = world.call("GET", world.jobs)["items"]
        assert created["spec"]["template"]["spec"] == stored["spec"]["jobTemplate"]["spec"]["template"]["spec"]
        assert notes == ""
