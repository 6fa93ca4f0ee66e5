"""Improves the error that ends a command, with what a further request to the node tells.

The requests carry the caller's token, so a hint never names a job that the token may not see.
"""

import fnmatch
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import UTC
from functools import partial

import click

from cronstable_daemon.cli.job_names import suggest_job
from cronstable_daemon.cli.remote.client import ErrorResponse, NodeClient, NodeError, UnknownJobs, build_job_path
from cronstable_daemon.cli.remote.refusals import word_refusal
from cronstable_daemon.cli.remote.time_of_day import find_zone
from cronstable_daemon.cli.terminal import convert_times, is_terminal
from cronstable_daemon.http_api.jobs import JobJson
from cronstable_daemon.http_api.refusal_codes import Code


@contextmanager
def add_hints(node: NodeClient, jobs: Sequence[str]) -> Iterator[None]:
    """Give an error the nearest name if it says that one of the typed ``jobs`` is unknown, and the job's time zone."""
    try:
        yield
    except click.ClickException as error:
        if unknown := [name for name in jobs if _is_unknown(name, error)]:
            _set_message(error, error.message + fetch_suggestion(node, unknown))
        elif isinstance(error, ErrorResponse) and len(jobs) == 1 and is_terminal():
            _use_zone_of_job(node, jobs[0], error)
        raise


def _is_unknown(job: str, error: click.ClickException) -> bool:
    if isinstance(error.__cause__, click.ClickException):  # A command has given the error another exit code.
        return _is_unknown(job, error.__cause__)
    if isinstance(error, ErrorResponse):
        return error.refusal.code == Code.UNKNOWN_JOB and error.refusal.values.get("job") == job
    return isinstance(error, UnknownJobs) and job in error.names


def fetch_suggestion(node: NodeClient, typed: Sequence[str]) -> str:
    """Return the end of a message with the nearest name for the first of ``typed`` that is unknown, or ""."""
    return next(iter(_fetch_suggestions(node, typed).values()), "")


def warn_of_typos(node: NodeClient, typed: Sequence[str]) -> None:
    """Warn of each name that is near a job's name. This is for a command that ignores an unknown name."""
    for name, suggestion in _fetch_suggestions(node, typed).items():
        if suggestion:
            click.echo(f"cronstable: warning: there is no job {name!r}{suggestion}", err=True)


def _fetch_suggestions(node: NodeClient, typed: Sequence[str]) -> dict[str, str]:
    """Return ``suggest_job`` for each name or pattern that selects no job."""
    try:
        known = [str(row.get("name")) for row in node.get_rows(JobJson, "/jobs")]
    except NodeError:
        return {}  # A token may be allowed to start a job, but not to list any.
    unknown = [name for name in typed if name not in known and not fnmatch.filter(known, name)]
    return {name: suggest_job(name, known) for name in unknown}


def _use_zone_of_job(node: NodeClient, job: str, error: ErrorResponse) -> None:
    word = partial(word_refusal, error.refusal.text, error.document, job)
    if convert_times(error.refusal.text, UTC) == error.refusal.text:
        return  # It has no time, so the job's zone is not worth a request.
    with suppress(NodeError):
        zone = find_zone(node.get(JobJson, build_job_path(job)))
        _set_message(error, error.message.replace(word(UTC), word(zone)))


def _set_message(error: click.ClickException, message: str) -> None:
    error.message = message  # type: ignore[misc]  # Click calls it final, but a new error would lose the exit code.
