"""The ``failsWhen`` rules."""

import pytest

from cronstable.model.end_cause import NO_CAUSE, EndCause, EndKind
from cronstable.model.job import JobOptions
from cronstable.model.policies import FailsWhen
from cronstable_daemon.engine.runs.rules.outcome import find_cause, make_timeout_cause

NO_USER = EndCause(EndKind.LAUNCH_FAILED, "no such user")
DEFAULT = FailsWhen()
NOTHING = FailsWhen(produces_stdout=False, produces_stderr=False, nonzero_return=False)


@pytest.mark.parametrize(
    ("rule", "code", "produced", "expected"),
    [
        (DEFAULT, 0, [], None),
        (DEFAULT, 0, ["stdout"], None),
        (DEFAULT, 0, ["stderr"], "failsWhen=producesStderr and stderr is not empty"),
        (DEFAULT, 3, ["stderr"], "failsWhen=nonzeroReturn and retcode=3"),
        (DEFAULT, -9, [], "failsWhen=nonzeroReturn and retcode=-9"),
        (FailsWhen(produces_stdout=True), 0, ["stdout", "stderr"], "failsWhen=producesStdout and stdout is not empty"),
        (FailsWhen(always=True), 0, [], "failsWhen=always"),
        (FailsWhen(always=True), 5, ["stdout", "stderr"], "failsWhen=always"),
        (NOTHING, 5, ["stdout", "stderr"], None),
        (NOTHING, -15, [], None),
    ],
)
def test_the_first_rule_that_matches_names_the_reason(
    rule: FailsWhen, code: int, produced: list[str], expected: str | None
) -> None:
    assert find_cause(JobOptions(fails_when=rule), code, produced) == EndCause.parse(expected)


def test_a_detail_follows_the_rule_in_parentheses() -> None:
    assert find_cause(JobOptions(fails_when=DEFAULT), -100, [], make_timeout_cause(2.0)).format() == (
        "failsWhen=nonzeroReturn and retcode=-100 (executionTimeout of 2 s expired)"
    )


def test_launch_failure_fails_under_every_rule() -> None:
    assert find_cause(JobOptions(fails_when=NOTHING), 127, [], NO_USER).format() == "launch failed: no such user"


def test_a_success_code_excuses_only_the_code() -> None:
    options = JobOptions(raw={"successExitCodes": [24, 127]})
    assert find_cause(options, 24, []) == NO_CAUSE
    assert find_cause(options, 24, ["stderr"]).format() == "failsWhen=producesStderr and stderr is not empty"
    assert find_cause(options, 127, [], NO_USER) == NO_USER
