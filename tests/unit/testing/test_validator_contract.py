"""Each check of the validator contract catches planted faults in both hooks, and names their remedy."""

import anyio
import pytest

from cronstable.testing.validator_contract import ValidatorContract, ValidatorHarness
from tests.unit.testing.planted_plugins import find_check, install, list_cases, read_failure

SOURCE = """
import os, shlex, sys
from cronstable.api import Problem, hookimpl
seen = []

@hookimpl
def cronstable_check_{hook}({hook}):
    for i, job in enumerate({jobs}):
        keys, command = {values}
        path, message, more = ("jobs", i, "command"), "no reboot", {{}}
        {fault}
        if "reboot" in command:
            yield Problem(path, message, **more)
"""
HOOKS = {
    "config": {"jobs": "config['jobs']", "values": "job, job.get('command', '')"},
    "jobs": {"jobs": "jobs", "values": "job.options.raw, job.command"},
}
CONFIG = """
jobs:
  - name: a
    schedule: "@daily"
    command: reboot  # problem: no reboot
    onFailure: {report: {sentry: {dsn: {value: "http://sesame@127.0.0.1/1"}}}}
"""
IS_DISABLED = "not (job.get('enabled', True) if isinstance(job, dict) else job.options.enabled)"
FAULTS = [
    ("marked", "continue", "cronstable.yaml:5 is marked, but has no finding"),
    ("marked", "path = ('jobs', i, 'schedule')", "cronstable.yaml:4:"),
    ("marked", "path = ('jobs', i, 'execution_timeout')", "there is no jobs[0].execution_timeout"),
    ("marked", "message = 'other'", "has no finding with 'no reboot'"),
    ("marked", "yield Problem(('jobs', i, 'name'), 'other')", "cronstable.yaml:3 has a finding"),
    ("marked", "yield 'no reboot'", "not a Problem"),
    ("path", "path = 'jobs[0].command'", "write the path as a tuple"),
    ("path", "path = ('command',)", "there is no command"),
    ("path", "path = ('jobs', i + 1)", "there is no jobs[1]"),
    ("path", "path = ('jobs', 'a')", "there is no jobs.a"),
    ("path", "path = ('jobs', i, 'execution_timeout')", "keys as in YAML"),
    ("marked_lines", "print('checking')", "has printed 'checking"),
    ("marked", "print('checking', file=sys.stderr)", "has printed 'checking"),
    ("marked", "os.system('echo checking')", "has printed 'checking"),
    ("names_the_job", f"if {IS_DISABLED}: return", "If a disabled job comes first"),
    ("names_the_job", "path = ('jobs', 0, 'command')", "no longer names command of the job 'a'"),
    ("unchanged", "keys['onFailure']['report'].clear()", "has changed its argument"),
    ("well_formed", "more = {'severity': 'error'}", "pass a Severity"),
    ("well_formed", "more = {'allowed': 'halt'}", "as a tuple of texts"),
    ("well_formed", "message = ''", "what is wrong"),
    ("well_formed", "message = ValueError()", "as text"),
    ("secret", "more = {'hint': str(keys)}", "Name only its key"),
    ("second_load", "seen.append(i); message += str(seen)", "Remember nothing"),
    ("second_load", "seen.append('a'); command = command if len(seen) < 3 else ''", "remember nothing"),
    ("unusual", "keys['onFailure']", "The input was a job without optional keys"),
    ("unusual", "isinstance(command, str) or print('skipped')", "has printed 'skipped"),
    ("unusual", "command.split()", "whose command is a list"),
    ("unusual", "isinstance(command, str) and shlex.split(command)", "has an open quote"),
    ("unusual", "'onFailure' in keys and keys['onFailure']['report']", "without jobs[0].onFailure.report"),
]


def plant(monkeypatch, hook, fault="pass"):
    install(monkeypatch, SOURCE.format(hook=hook, fault=fault, **HOOKS[hook]))


@pytest.mark.release
class TestWithoutFault(ValidatorContract):
    @pytest.fixture(params=HOOKS)
    def harness(self, request, monkeypatch):
        plant(monkeypatch, request.param)
        return ValidatorHarness("planted", CONFIG)


@pytest.mark.parametrize("hook", HOOKS)
@pytest.mark.parametrize(("check", "fault", "remedy"), list_cases(FAULTS))
def test_a_planted_fault_is_caught(monkeypatch, hook, check, fault, remedy):
    plant(monkeypatch, hook, fault)
    assert remedy in read_failure(ValidatorContract, check, ValidatorHarness("planted", CONFIG))


JOBS_SOURCE = """
from cronstable.api import Problem, hookimpl

@hookimpl
def cronstable_check_jobs(jobs):
    for i, job in {numbered}:
        if {rule}:
            yield Problem(("jobs", i, "command"), "no reboot")
            {after}
"""
WRONG_POSITIONS = [
    ("names_the_job", "enumerate(job for job in jobs if job.options.enabled)", "a disabled job"),
    ("names_the_job", "enumerate(job for job in jobs if isinstance(job.command, str))", "a job whose command is"),
    ("names_the_job", "enumerate(job for job in jobs if not job.runner)", "a job with a runner"),
    ("names_the_job", "enumerate(job for job in jobs if not job.options.from_crontab)", "a job of a crontab"),
    ("names_the_job", "enumerate(job for job in jobs if 'reboot' in job.command)", "a disabled job"),
    ("names_the_job", "enumerate(sorted(jobs, key=lambda job: job.name))", "a disabled job"),
    ("names_the_job", "((len(jobs) - 1, job) for job in jobs)", "a disabled job"),
]


@pytest.mark.parametrize(("check", "numbered", "first"), list_cases(WRONG_POSITIONS))
def test_a_position_in_another_list_is_caught(monkeypatch, check, numbered, first):
    install(monkeypatch, JOBS_SOURCE.format(numbered=numbered, rule="'reboot' in job.command", after="pass"))
    assert f"If {first}" in read_failure(ValidatorContract, check, ValidatorHarness("planted", CONFIG))


@pytest.mark.parametrize(
    ("rule", "after"),
    [("job.options.enabled and not job.options.tags", "return"), ("i == 1", "pass")],
    ids=["only the first mistake", "one job too many"],
)
def test_a_finding_may_rightly_move_to_another_job(monkeypatch, rule, after):
    install(monkeypatch, JOBS_SOURCE.format(numbered="enumerate(jobs)", rule=rule, after=after))
    harness = ValidatorHarness("planted", CONFIG + "  - {name: b, schedule: '@daily', command: x}")
    anyio.run(ValidatorContract().test_a_finding_names_the_job_that_has_the_mistake, harness)


def test_a_misspelled_optional_hook_is_explained(monkeypatch):
    source = SOURCE.format(hook="job", fault="pass", **HOOKS["jobs"])
    install(monkeypatch, source.replace("@hookimpl", "@hookimpl(optionalhook=True)"))
    assert "a misspelled name" in read_failure(ValidatorContract, "marked", ValidatorHarness("planted", CONFIG))


def test_each_check_has_a_planted_fault():
    assert {find_check(ValidatorContract, fault[0]) for fault in FAULTS} == set(ValidatorContract.kit_tests())


@pytest.mark.parametrize(
    ("name", "config", "remedy"),
    [
        ("other", CONFIG, "pip install -e ."),
        ("planted", "jobs: []", "Break a rule"),
        ("planted", CONFIG + "unknown: 1", "The host refuses"),
        ("planted", {"a.crontab": "@daily reboot  # problem: no reboot\n"}, "Only cronstable_check_jobs sees crontabs"),
    ],
)
def test_a_wrong_harness_is_explained(monkeypatch, name, config, remedy):
    plant(monkeypatch, "config")
    assert remedy in read_failure(ValidatorContract, "marked", ValidatorHarness(name, config))
