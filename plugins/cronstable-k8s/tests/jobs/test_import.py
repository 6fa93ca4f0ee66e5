"""The output of ``cronstable import cronjob`` validates and means the same."""

import json
import re
import subprocess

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
def convert(load_text):
    def run(given, code=0):
        text = given if isinstance(given, str | bytes) else json.dumps(given)
        result = CliRunner().invoke(cronjob_command, ["-"], input=text, standalone_mode=False, catch_exceptions=False)
        loaded = load_text(result.stdout)
        # State stores come from other plugins.
        findings = [each for each in loaded.findings if "without a `state` section" not in each.message]
        assert (result.return_value, findings) == (code, [])
        return loaded.config.jobs, result.stderr

    return run


@pytest.mark.parametrize(
    "dump",
    [
        yaml.safe_dump_all,
        lambda items: yaml.safe_dump({"kind": "List", "items": items}).encode("utf-16"),
        lambda items: json.dumps({"kind": "List", "items": items}, indent="\t"),
        lambda items: "".join(map(json.dumps, items)),
        lambda items: b"".join(json.dumps(item).encode("utf-8-sig") for item in items),
        lambda items: b"".join(yaml.safe_dump(item, explicit_start=True).encode("utf-8-sig") for item in items),
        lambda items: yaml.safe_dump_all(items).encode("utf-32"),
        lambda items: yaml.safe_dump_all(items).encode("utf-16-le"),
        lambda items: yaml.safe_dump_all(items).replace("kind: ", "kind:\t").replace("\nspec:", "\nspec:\t# tab"),
        lambda items: re.sub("(?m)^ +", lambda indent: "\xa0" * len(indent[0]), yaml.safe_dump_all(items)),
        lambda items: yaml.safe_dump_all(items).replace(" name: ", " name: &same ").replace("image: ", "image: !x "),
        lambda items: yaml.safe_dump_all(items) + "data: {a: !!binary aGk=, b: !!timestamp 2020-01-01, c: <<}",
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
    assert "refuses starts by hand" in notes


def test_a_suspended_cronjob_whose_schedule_never_fires_can_be_started(load_text):
    result = CliRunner().invoke(cronjob_command, ["-"], input=json.dumps(cronjob(suspend=True, schedule="0 0 30 2 *")))
    (job,) = load_text(result.stdout).config.jobs
    assert (job.options.enabled, job.schedule.never_fires, result.stderr) == (True, True, "")


WRITTEN = """\
apiVersion: batch/v1
kind: CronJob
metadata: {generateName: report-}
spec:
  schedule: "@daily"
  suspend: n
  jobTemplate:
    spec:
      backoffLimit: 2.0
      template:
        spec:
          restartPolicy: Never
          activeDeadlineSeconds: 1e+06
          securityContext: {runAsUser: 1.00068e+09, runAsNonRoot: y}
          volumes: [{name: v, secret: {secretName: s, defaultMode: 0o400}}]
          containers:
            - name: &name first
              image: !image app:1
              workingDir: &name /srv
              command:	[*name, !!binary aGk=]
              args:
                - |
                  echo
                  \u2003 indented
"""


def test_values_are_read_as_kubectl_reads_them(convert):
    (job,), _ = convert(WRITTEN)
    pod = json.loads(job.runner_settings.template)["spec"]["template"]["spec"]
    assert (job.name, job.options.enabled, pod["activeDeadlineSeconds"]) == ("report", True, 10**6)
    assert pod["securityContext"] == {"runAsUser": 1000680000, "runAsNonRoot": True}
    assert [pod["containers"][0][key] for key in ("command", "args")] == [["/srv", "hi"], ["echo\n\u2003 indented\n"]]


def test_a_file_that_is_not_utf_8_gets_one_error():
    result = CliRunner().invoke(cronjob_command, ["-"], input=b"kind: CronJob\n# caf\xe9\n# caf\xe9\n")
    assert (result.exit_code, result.stdout) == (1, "")
    assert result.stderr == "Error: <stdin>:2: not UTF-8; save the file as UTF-8\n"


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("apiVersion", "{{- if .Values.enabled }}\napiVersion"),
        ("2.0", "{{ $retries }}"),
        ("@daily", "{{ .Values.schedule }}"),
        ("app:1", "app:{{ .Chart.AppVersion }}"),
        ("{generateName: report-}", '\n  name: {{ include "app.name" . }}'),
    ],
)
def test_a_helm_template_gets_the_hint_to_render_it(old, new):
    assert "helm template" in CliRunner().invoke(cronjob_command, ["-"], input=WRITTEN.replace(old, new)).stderr


@pytest.mark.parametrize(
    ("text", "hint"), [("a:\n\tb: c", "not tabs"), ("```yaml", "Markdown"), ("kind: Cronjob", "only 'Cronjob'")]
)
def test_a_common_mistake_is_named(text, hint):
    assert hint in CliRunner().invoke(cronjob_command, ["-"], input=text).stderr


def test_other_braces_get_no_hint(convert):
    assert convert(WRITTEN.replace("echo", "echo {{ .metadata.name }}"))[1] == ""


@pytest.mark.parametrize(
    ("given", "retries", "timeout", "kept"),
    [
        ({}, 6, None, {"backoffLimit": 0}),
        ({"backoffLimit": 2.0}, 2, None, {"backoffLimit": 0}),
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
        ("? 3-4 ? * 1-5", "* 3-4 * * 1-5"),
        ("0 0 */2 * 1", "0 0 1-31/2 * 1"),
        ("0 0 5,* * 1/2", "0 0 * * 1-6/2"),
        ("CRON_TZ=Asia/Tokyo 0 1 * * *", "0 1 * * *"),
        ("@every 120m0s", "0 */2 * * *"),
        ("@every 7m", "every 7m"),
        ("@every 1.05h", "every 63m"),
        ("@every 336h", "every 336h"),
        ("@every 7s900ms", "every 7s"),
    ],
)
def test_schedules_keep_their_times(convert, given, expected):
    (job,), _ = convert(cronjob(schedule=given))
    assert (job.schedule.text, job.options.timezone) == (expected, "Asia/Tokyo" if "TZ" in given else None)


@pytest.mark.parametrize(("status", "day"), [({}, 4), ({"lastScheduleTime": "2026-05-18T09:00:07Z"}, 18)])
def test_an_interval_of_an_exported_cronjob_keeps_its_times(convert, status, day):
    exported = {**cronjob(schedule="@every 336h"), "status": status}
    exported["metadata"]["creationTimestamp"] = "2026-05-04T09:00:07Z"
    (job,), notes = convert(exported)
    assert job.schedule.text == f"every 336h from 2026-05-{day:02}T09:00:07Z"
    assert "counts from" not in notes


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ({"schedule": "@every 7d"}, "spec.schedule: @every needs a duration in h, m and s"),
        ({"schedule": "@every 99999999999h"}, "spec.schedule: "),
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
    "text",
    [
        "",
        pytest.param("- " * 10**5, id="deep"),
        "NAME SCHEDULE\nreport @daily",
        "a: [",
        b"\xff\x00\x01",
        "&a [*a]",
        "!!bool x",
        "!!timestamp x",
    ],
)
def test_other_input_is_refused(text):
    result = CliRunner().invoke(cronjob_command, ["-"], input=text)
    assert (result.exit_code, result.stdout, result.stderr[:6]) == (1, "", "Error:")


@pytest.mark.integration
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


@pytest.mark.integration
@pytest.mark.kubernetes
@pytest.mark.parametrize("plane", ["real"], indirect=True)
def test_kubectl_reads_a_file_as_the_importer_does(plane, convert):
    command = ["kubectl", f"--kubeconfig={plane.cluster.kubeconfig()}", "create", "--dry-run=client", "-ojson", "-f-"]
    read = subprocess.run(command, input=WRITTEN.encode(), stdout=subprocess.PIPE, check=True).stdout
    (expected,), (job,) = convert(read)[0], convert(WRITTEN)[0]
    assert job.runner_settings.template == expected.runner_settings.template


@pytest.mark.parametrize(("schedule", "limit"), [("*/10 * * * *", 6), ("0,5 9 * * *", 6), ("*/15 * * * *", 0)])
def test_kubernetes_keeps_the_retries_that_the_next_occurrence_would_end(convert, schedule, limit):
    (job,), notes = convert(cronjob(schedule=schedule))
    assert json.loads(job.runner_settings.template)["spec"]["backoffLimit"] == limit
    assert ("onFailure" in job.options.raw, "would cut the retries short" in notes) == (not limit, bool(limit))
