"""Applies ``failsWhen`` to a finished process."""

from __future__ import annotations

from collections.abc import Container

from cronstable.model.clock import Seconds
from cronstable.model.job import FailsWhen


def find_fail_reason(rule: FailsWhen, exit_code: int, streams: Container[str], detail: str | None = None) -> str | None:
    """Return the first ``failsWhen`` rule that matches as a failure reason, or None if the run succeeded.

    ``streams`` names the captured streams to which the run wrote a line, even if that line was discarded.
    ``detail`` describes a failed launch or a timeout. It is added to the reason and always makes the run a failure.
    """
    reason = _match_rules(rule, exit_code, streams)
    if detail is None:
        return reason
    return detail if reason is None else f"{reason} ({detail})"


def _match_rules(rule: FailsWhen, exit_code: int, streams: Container[str]) -> str | None:
    if rule.always:
        return "failsWhen=always"
    if rule.nonzero_return and exit_code != 0:
        return f"failsWhen=nonzeroReturn and retcode={exit_code}"
    if rule.produces_stdout and "stdout" in streams:
        return "failsWhen=producesStdout and stdout is not empty"
    if rule.produces_stderr and "stderr" in streams:
        return "failsWhen=producesStderr and stderr is not empty"
    return None


def describe_timeout(limit: Seconds) -> str:
    """Describe the expiry of an ``executionTimeout`` of ``limit`` seconds."""
    return f"executionTimeout of {limit:g} s expired"
