"""The cause of a run's end: its stored text, which is that of 3.0 and earlier, and its words."""

from dataclasses import asdict, replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cronstable.api import EndCause, EndKind, Outcome, RowKind, RunKey, RunRecord
from cronstable.model.policies import RetryPolicy

CODE = "failsWhen=nonzeroReturn and retcode="


def exited(code: int) -> EndCause:
    return EndCause(EndKind.EXIT_CODE, exit_code=code)


PLAIN = [
    ("", EndCause(EndKind.NONE), ""),
    (f"{CODE}0", exited(0), "exit 0"),
    (f"{CODE}9", exited(9), "exit 9"),
    (f"{CODE}128", exited(128), "exit 128"),
    (f"{CODE}137", exited(137), "exit 137, killed by signal 9 (SIGKILL)"),
    (f"{CODE}160", exited(160), "exit 160"),
    (f"{CODE}-9", exited(-9), "killed by signal 9 (SIGKILL)"),
    (f"{CODE}-30", exited(-30), "killed by signal 30"),
    ("failsWhen=producesStdout and stdout is not empty", EndCause(EndKind.WROTE_TO_STDOUT), "wrote to stdout"),
    ("failsWhen=producesStderr and stderr is not empty", EndCause(EndKind.WROTE_TO_STDERR), "wrote to stderr"),
    ("failsWhen=outputContains and stdout has a match", EndCause(EndKind.ERROR_ON_STDOUT), "wrote an error to stdout"),
    ("failsWhen=outputContains and stderr has a match", EndCause(EndKind.ERROR_ON_STDERR), "wrote an error to stderr"),
    ("failsWhen=always", EndCause(EndKind.ALWAYS), "set to always fail"),
    ("executionTimeout of 1e+06 s expired", EndCause(EndKind.TIMEOUT, limit="1e+06 s"), "timed out after 1e+06 s"),
    (
        "failsWhen=always (executionTimeout of 0.5 s expired)",
        EndCause(EndKind.TIMEOUT, limit="0.5 s", rule=EndCause(EndKind.ALWAYS)),
        "timed out after 0.5 s",
    ),
    (
        f"{CODE}-100 (executionTimeout of 3 s expired)",
        EndCause(EndKind.TIMEOUT, limit="3 s", rule=exited(-100)),
        "timed out after 3 s",
    ),
    (
        "used more than 1.5 GiB of memory",
        EndCause(EndKind.MEMORY_LIMIT, limit="1.5 GiB"),
        "used more than 1.5 GiB of memory",
    ),
    ("interrupted", EndCause(EndKind.NODE_DOWN), "interrupted"),
    ("interrupted: may have started", EndCause(EndKind.MAY_HAVE_STARTED), "interrupted: may have started"),
    ("cancelled", EndCause(EndKind.CANCELLED), "cancelled"),
    ("replaced", EndCause(EndKind.REPLACED), "replaced"),
]
DETAILED = [
    (
        "executionTimeout of 3 s expired; it may still run",
        EndCause(EndKind.TIMEOUT, "; it may still run", limit="3 s"),
        "timed out after 3 s; it may still run",
        "timed out after 3 s",
    ),
    (
        f"{CODE}127 (launch failed: no (such) file)",
        EndCause(EndKind.LAUNCH_FAILED, "no (such) file", rule=exited(127)),
        "could not start: no (such) file",
        "could not start",
    ),
    ("launch failed: a\n{b}", EndCause(EndKind.LAUNCH_FAILED, "a\n{b}"), "could not start: a\n{b}", "could not start"),
    ("lost: no result", EndCause(EndKind.LOST, "no result"), "lost: no result", "lost"),
    ("interrupted: lost: gone", EndCause(EndKind.INTERRUPTED, "lost: gone"), "interrupted: lost: gone", "interrupted"),
    ("replaced by a run on b", EndCause(EndKind.REPLACED, " by a run on b"), "replaced by a run on b", "replaced"),
]
FOREIGN = [
    "HTTP 503 (busy)",
    "failsWhen=newRule and more",
    "failsWhen=hunter2 (cancelled)",
    f"{CODE}007",
    "executionTimeout of hunter2 s expired",
    "used more than 1 hunter2 of memory",
    "interrupted by the user",
]
CASES = [
    *((text, cause, words, words) for text, cause, words in PLAIN),
    *DETAILED,
    *((text, EndCause(EndKind.OTHER, text), text, "") for text in FOREIGN),
]


@pytest.mark.parametrize(("text", "cause", "usual", "brief"), CASES)
def test_a_cause_has_its_stored_text_and_its_words(text: str, cause: EndCause, usual: str, brief: str) -> None:
    assert EndCause.parse(text) == cause
    assert (cause.format(), cause.explain(), cause.explain("brief")) == (text, usual, brief)


def test_every_kind_has_a_case() -> None:
    assert {cause.kind for _, cause, *_ in CASES} == set(EndKind)


def test_a_text_that_was_cut_keeps_its_kind() -> None:
    assert EndCause.parse(f"{CODE}127 (launch failed: cut sho").explain() == "could not start: cut sho"


@given(st.sampled_from([text for text, *_ in CASES]), st.text("a :;(){}\n"))
def test_a_plugins_text_is_stored_as_it_is(start: str, rest: str) -> None:
    cause = EndCause.parse(start + rest)
    if cause.rule is None:
        assert cause.format() == start + rest


def test_a_record_that_a_program_builds_or_changes_has_the_cause_of_its_text() -> None:
    record = RunRecord(RunKey("1", "backup", 0), Outcome.FAILURE, 3, 0.0, 1.0, 1.0, f"{CODE}3")
    changed = replace(record, fail_reason="lost: no result")
    assert (record.end_cause, record.kind) == (exited(3), RowKind.FAILURE)
    assert (changed.end_cause.kind, changed.kind) == (EndKind.LOST, RowKind.LOST)
    assert RunRecord(**asdict(record) | {"key": record.key}) == record


@pytest.mark.parametrize(
    ("text", "is_retried"),
    [
        (f"{CODE}127", False),
        (f"{CODE}127 (launch failed: no such file)", False),
        ("the runner's own words", False),
        ("launch failed: no connection", True),
        ("lost: no result", True),
    ],
)
def test_an_excepted_code_does_not_count_if_it_was_made_up(text: str, is_retried: bool) -> None:
    assert RetryPolicy(1, except_exit_codes=(127,)).follows(0, 127, EndCause.parse(text)) is is_retried


@pytest.mark.parametrize(("suffix", "is_retried"), [("", False), (" (executionTimeout of 3 s expired)", True)])
def test_output_on_stderr_prevents_a_retry_only_if_it_is_the_cause(suffix: str, is_retried: bool) -> None:
    cause = EndCause.parse(f"failsWhen=producesStderr and stderr is not empty{suffix}")
    assert RetryPolicy(1).follows(0, 0, cause) is is_retried
