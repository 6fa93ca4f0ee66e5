"""Applies ``failsWhen`` to a finished process, and says which ends are interruptions."""

from collections.abc import Container
from dataclasses import replace
from typing import Final

from cronstable.model.clock import Seconds
from cronstable.model.end_cause import NO_CAUSE, EndCause, EndKind
from cronstable.model.job import Job, JobOptions
from cronstable.model.runs import Outcome, RowKind, RunRecord
from cronstable_daemon.model.open_run import needs_repeat

STOP_EXIT_CODES: Final = frozenset({-2, -3, -15, 128 + 2, 128 + 3, 128 + 15})
"""The exit codes of a process that a stop signal has ended, and of a shell whose command it has ended."""


def find_cause(
    options: JobOptions,
    exit_code: int,
    streams: Container[str],
    known: EndCause | None = None,
    *,
    matching_stream: str | None = None,
) -> EndCause:
    """Return the first ``failsWhen`` rule that matches, or ``NO_CAUSE``.

    ``streams`` names the captured streams to which the run wrote a line, even if that line was discarded.
    ``known`` is a failed launch or a timeout. It stays the cause, and only takes note of the rule.
    ``matching_stream`` is the stream that has a text of ``outputContains``.
    """
    rule = _match_rules(options, exit_code, streams, matching_stream)
    if known is None:
        return rule or NO_CAUSE
    return replace(known, rule=rule)


def _match_rules(
    options: JobOptions, exit_code: int, streams: Container[str], matching_stream: str | None
) -> EndCause | None:
    rule = options.fails_when
    if rule.always:
        return EndCause(EndKind.ALWAYS)
    if rule.nonzero_return and exit_code not in options.success_exit_codes | options.skip_exit_codes:
        return EndCause(EndKind.EXIT_CODE, exit_code=exit_code)
    if matching_stream is not None:
        return EndCause(EndKind.ERROR_ON_STDOUT if matching_stream == "stdout" else EndKind.ERROR_ON_STDERR)
    if rule.produces_stdout and "stdout" in streams:
        return EndCause(EndKind.WROTE_TO_STDOUT)
    if rule.produces_stderr and "stderr" in streams:
        return EndCause(EndKind.WROTE_TO_STDERR)
    return None


def choose_outcome(options: JobOptions, exit_code: int, cause: EndCause) -> Outcome:
    """Return the outcome of a run that has ended by itself. A cause of failure wins over ``skipExitCodes``."""
    if cause.kind is not EndKind.NONE:
        return Outcome.FAILURE
    return Outcome.SKIPPED if exit_code in options.skip_exit_codes else Outcome.SUCCESS


def mark_interruption(job: Job, record: RunRecord, *, stopping: bool) -> RunRecord:
    """Return ``record``, as interrupted if the daemon has ended the run unasked.

    A service manager may send its stop signal to the commands too. That is a failure, unless a rerun can follow.
    """
    if record.outcome is Outcome.CANCELLED and record.kind is RowKind.INTERRUPTED:
        return replace(record, outcome=Outcome.UNKNOWN)
    is_signalled = stopping and job.runner is None and record.exit_code in STOP_EXIT_CODES
    if record.outcome is Outcome.FAILURE and is_signalled and needs_repeat(job, record.key):
        cause = EndCause(EndKind.INTERRUPTED, "the stop signal reached it too")
        return replace(record, outcome=Outcome.UNKNOWN, fail_reason=cause.format())
    return record


def make_timeout_cause(limit: Seconds, detail: str = "") -> EndCause:
    """Return the cause of a run whose ``executionTimeout`` of ``limit`` seconds has expired."""
    return EndCause(EndKind.TIMEOUT, detail, limit=f"{limit:g} s")
