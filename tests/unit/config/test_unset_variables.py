"""A value with an unset variable gets one error, and none about its unexpanded text."""

import pytest

from cronstable.config import load
from cronstable.model.finding import ProblemKind, Severity, format_key_path
from tests.daemons import DUE, get_plugins

JOB = "jobs:\n  - name: own\n    command: x\n    schedule: '@daily'\n"


@pytest.fixture
def list_errors(tmp_path):
    """Load these files in the order of the arguments, and return their errors."""

    def run(*texts):
        for number, text in enumerate(texts):
            (tmp_path / f"{number}.yaml").write_text(text)
        result = load(str(tmp_path), plugins=get_plugins(), environ={}, hostname="a", now=DUE)
        assert result.config is None
        errors = [each for each in result.findings if each.severity is Severity.ERROR]
        return [(format_key_path(each.path), each.kind, each.variable) for each in errors]

    return run


@pytest.mark.parametrize(
    ("text", "path"),
    [
        (JOB.replace("@daily", "${NOPE}"), "jobs[0].schedule"),
        (JOB.replace("'@daily'", "{hour: '${NOPE}'}"), "jobs[0].schedule.hour"),
        (JOB + "    timezone: ${NOPE}\n", "jobs[0].timezone"),
        (JOB + "    user: ${NOPE}\n", "jobs[0].user"),
        (JOB + "    env_file: ${NOPE}\n", "jobs[0].env_file"),
        (JOB + "    except: ['${NOPE}']\n", "jobs[0].except[0]"),
        (JOB + "defaults: {timezone: '${NOPE}'}\n", "defaults.timezone"),
        (JOB + "include: ['${NOPE}']\n", "include[0]"),
        (JOB + "cluster: {backend: '${NOPE}'}\n", "cluster.backend"),
        (JOB + "state: {backend: '${NOPE}'}\n", "state.backend"),
        (JOB + "web: {listen: ['${NOPE}']}\n", "web.listen[0]"),
    ],
)
def test_the_variable_is_the_only_error(list_errors, text, path):
    assert list_errors(text) == [(path, ProblemKind.UNSET_VARIABLE, "NOPE")]


def test_that_holds_for_the_shared_defaults_of_a_later_file(list_errors):
    errors = list_errors(JOB, "sharedDefaults: {timezone: '${NOPE}'}\n")
    assert errors == [("sharedDefaults.timezone", ProblemKind.UNSET_VARIABLE, "NOPE")]


def test_each_unset_variable_of_a_value_is_named(list_errors):
    errors = list_errors(JOB.replace("@daily", "${MINUTE} ${HOUR} * * *"))
    assert [variable for _, _, variable in errors] == ["MINUTE", "HOUR"]


def test_the_other_mistakes_of_the_job_are_still_errors(list_errors):
    errors = list_errors(JOB.replace("@daily", "${NOPE}") + "    timezone: Nowhere\n    usr: root\n")
    assert [path for path, _, _ in errors] == ["jobs[0].schedule", "jobs[0].timezone", "jobs[0].usr"]
