"""Starts a job, and asks or warns if another node already runs it or its time has succeeded."""

import sys
from collections.abc import Callable, Mapping
from datetime import UTC, tzinfo
from typing import IO, Final, Literal

import click

from cronstable_daemon.cli.remote.client import ErrorResponse, NodeError
from cronstable_daemon.cli.remote.refusals import word_refusal
from cronstable_daemon.cli.terminal import convert_times, sanitize
from cronstable_daemon.http_api.actions import StartedJson

_QUERIES: Final[Mapping[Literal["overlaps", "repeats"], str]] = {"overlaps": "onOverlap", "repeats": "onRepeat"}
"""The query parameter that causes each kind of refusal, by the field that marks it."""


class Declined(click.ClickException):
    """The user has answered a question with no. That ends the command with exit code 1, but is no error."""

    def show(self, file: IO[str] | None = None) -> None:
        click.echo(self.format_message(), file=file, err=True)


def start_with_consent(
    post: Callable[[dict[str, str]], StartedJson], *, yes: bool, once: bool = False, zone: tzinfo | None = UTC
) -> StartedJson:
    """Return the response to a start. ``post`` sends the request with the given query.

    A user at a terminal is asked before an overlap or a repeat, unless ``yes`` is set. For anyone else, the node
    decides: it warns of a repeat, and refuses an overlap unless the job accepts that.
    With ``once``, a repeat is always refused.
    """
    query = dict.fromkeys(_QUERIES.values(), "refuse") if not yes and can_ask() else {}
    always = {"onOverlap": "warn"} if yes else {}  # what the user is not asked about
    if once:
        query.pop("onRepeat", None)
        always["onRepeat"] = "refuse"
    answered: list[str] = []
    while True:
        try:
            response = post(query | always)
        except ErrorResponse as error:
            causes = (name for field, name in _QUERIES.items() if error.document.get(field))
            liftable = [name for name in causes if query.get(name) == "refuse"]
            if not liftable and error.document.get("overlaps"):
                raise NodeError(f"{error.message}; to start it anyway, use --yes") from None
            if not liftable:
                raise
            answered.append(str(error.refusal.values.get("cause", error.refusal.text)))
            refusal = word_refusal(error.refusal.text, error.document, zone=zone)
            if not click.confirm(f"{refusal}. Start another run?", err=True):
                raise Declined("not started") from None
            query[liftable[0]] = "warn"
            continue
        warning = str(response.get("warning") or "")
        for text in answered:
            warning = warning.replace(text, "").strip("; ")
        if warning:
            click.echo(f"cronstable: warning: {convert_times(sanitize(warning), zone)}", err=True)
        return response


def can_ask() -> bool:
    """Return True if a user can see a question and answer it."""
    return all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stdout, sys.stderr))
