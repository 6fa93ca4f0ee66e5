"""Schema errors of disabled jobs are advisories, and they hide no other errors."""

import re
from types import SimpleNamespace

import pytest

from cronstable.model.finding import Problem
from cronstable.plugin.manager import Plugins

MISTAKES = ["team: a", "killTimeout: soon", "clusterPolicy: x", "failsWhen: {x: 1}", "onFailure: {report: {pager: {}}}"]
OFF = "enabled: false"


def write_jobs(*keys):
    return "jobs:\n" + "".join(f"- {{name: j{i}, command: a, schedule: '@daily', {k}}}\n" for i, k in enumerate(keys))


@pytest.mark.parametrize("mistake", MISTAKES)
def test_an_invalid_key_is_ignored(load_files, mistake):
    (expected,) = load_files(write_jobs(OFF)).config.jobs
    for defaults, keys in [("", f"{OFF}, {mistake}"), (OFF, mistake), (mistake, OFF), (f"{OFF}, {mistake}", "")]:
        result = load_files(f"defaults: {{{defaults}}}\n" + write_jobs(keys))
        assert [job.options for job in result.config.jobs] == [expected.options]
        assert [finding.message.endswith("(the job is disabled)") for finding in result.findings] == [True]


@pytest.mark.parametrize(
    ("defaults", "keys"), [("team: a", ""), ("", "team: a"), (OFF, "enabled: true, team: a"), (OFF, "enabled: maybe")]
)
def test_a_job_that_may_run_is_still_refused(load_files, defaults, keys):
    assert load_files(f"defaults: {{{defaults}}}\n" + write_jobs(OFF, keys)).config is None


def test_a_job_without_required_keys_is_left_out(load_files):
    result = load_files(write_jobs("") + "- {enabled: false}\n- {name: [a], schedule: [], enabled: false}")
    assert [job.name for job in result.config.jobs] == ["j0"]


def test_plugins_check_the_other_jobs(load_files, monkeypatch):
    def refuse_all(self, config):
        for i, job in enumerate(config["jobs"]):
            yield SimpleNamespace(distribution="acme"), Problem(("jobs", i), job["name"])

    monkeypatch.setattr(Plugins, "check_config", refuse_all)
    result = load_files(write_jobs(f"{OFF}, team: a", ""))
    assert result.config is None
    assert [(f.path, f.message) for f in result.findings if f.owner == "acme"] == [(("jobs", 1), "j1")]


def test_the_limit_on_errors_lets_no_job_pass_unchecked(load_files, monkeypatch):
    monkeypatch.setattr("cronstable.config.validation.validate.MAX_FINDINGS", 2)
    parked, broken = [f"{OFF}, team: a"] * 4, "enabled: true, killTimeout: soon"
    assert len(load_files(write_jobs(*parked, "")).config.jobs) == 5
    assert load_files(write_jobs(*parked, broken)).config is None
    assert load_files(f"defaults: {{{OFF}}}\n" + write_jobs(*["team: a"] * 4, broken)).config is None


@pytest.mark.parametrize("name", ['""', '" "', r'"a\tb"', r'"\u200b"'])
def test_a_job_with_an_invalid_name_is_left_out(load_files, name):
    result = load_files(write_jobs(OFF, "").replace("j0", name))
    assert [job.name for job in result.config.jobs] == ["j1"]
    assert [finding.path for finding in result.findings] == [("jobs", 0, "name")]


@pytest.mark.parametrize(("keys", "kept"), [(["", OFF], 0), ([OFF, ""], 1), ([OFF, OFF], 0), ([OFF, OFF, "", OFF], 2)])
def test_a_duplicate_name_goes_to_the_enabled_job_or_the_first(load_files, keys, kept):
    result = load_files(re.sub(r"j\d", "same", write_jobs(*keys)))
    assert [job.source.rpartition(":")[2] for job in result.config.jobs] == [str(kept + 2)]
    assert [f.path for f in result.findings] == [("jobs", i, "name") for i in range(len(keys)) if i != kept]


@pytest.mark.parametrize("keys", [(OFF, "", ""), ("", OFF, "")])
def test_two_enabled_jobs_still_cannot_share_a_name(load_files, keys):
    assert load_files(re.sub(r"j\d", "same", write_jobs(*keys))).config is None
