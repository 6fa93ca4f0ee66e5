"""Applies ``failsWhen`` to a finished process, and says which ends are interruptions."""

from collections.abc import Container
from dataclasses import replace
from typing import Final

from cronstable.model.clock import Seconds
from cronstable.model.job import Job, JobOptions
from cronstable.model.policies import WROTE_TO_STDERR
from cronstable.model.runs import INTERRUPTED, Outcome, RowKind, RunRecord
from cronstable_daemon.model.open_run import needs_repeat

STOP_EXIT_CODES: Final = frozenset({-2, -3, -15, 128 + 2, 128 + 3, 128 + 15})
"""The exit codes of a process that a stop signal has ended, and of a shell whose command it has ended."""
_TEXT_RULE: Final = "failsWhen=outputContains"


def find_fail_reason(
    options: JobOptions,
    exit_code: int,
    streams: Container[str],
    detail: str | None = None,
    *,
    matching_stream: str | None = None,
) -> str | None:
    """Return the first ``failsWhen`` rule that matches as a failure reason, or None if none does.

    ``streams`` names the captured streams to which the run wrote a line, even if that line was discarded.
    ``detail`` describes a failed launch or a timeout. It is added to the reason and always makes the run a failure.
    ``matching_stream`` is the stream that has a text of ``outputContains``.
    """
    reason = _match_rules(options, exit_code, streams, matching_stream)
    if detail is None:
        return reason
    return detail if reason is None else f"{reason} ({detail})"


def _match_rules(
    options: JobOptions, exit_code: int, streams: Container[str], matching_stream: str | None
) -> str | None:
    rule = options.fails_when
    if rule.always:
        return "failsWhen=always"
    if rule.nonzero_return and exit_code not in options.success_exit_codes | options.skip_exit_codes:
        return f"failsWhen=nonzeroReturn and retcode={exit_code}"
    if matching_stream is not None:
        return f"{_TEXT_RULE} and {matching_stream} has a match"
    if rule.produces_stdout and "stdout" in streams:
        return "failsWhen=producesStdout and stdout is not empty"
    if rule.produces_stderr and "stderr" in streams:
        return WROTE_TO_STDERR
    return None


def choose_outcome(options: JobOptions, exit_code: int, fail_reason: str | None) -> Outcome:
    """Return the outcome of a run that has ended by itself. A ``fail_reason`` wins over ``skipExitCodes``."""
    if fail_reason is not None:
        return Outcome.FAILURE
    return Outcome.SKIPPED if exit_code in options.skip_exit_codes else Outcome.SUCCESS


def is_failed_by_text(record: RunRecord) -> bool:
    """Return True if ``outputContains`` is the rule that has failed a run."""
    return (record.fail_reason or "").startswith(_TEXT_RULE)


def mark_interruption(job: Job, record: RunRecord, *, stopping: bool) -> RunRecord:
    """Return ``record``, as interrupted if the daemon has ended the run unasked.

    A service manager may send its stop signal to the commands too. That is a failure, unless a rerun can follow.
    """
    if record.outcome is Outcome.CANCELLED and record.kind is RowKind.INTERRUPTED:
        return replace(record, outcome=Outcome.UNKNOWN)
    is_signalled = stopping and job.runner is None and record.exit_code in STOP_EXIT_CODES
    if record.outcome is Outcome.FAILURE and is_signalled and needs_repeat(job, record.key):
        return replace(record, outcome=Outcome.UNKNOWN, fail_reason=f"{INTERRUPTED}: the stop signal reached it too")
    return record


def describe_timeout(limit: Seconds) -> str:
    """Describe the expiry of an ``executionTimeout`` of ``limit`` seconds."""
    return f"executionTimeout of {limit:g} s expired"
