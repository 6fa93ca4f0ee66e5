"""Starts a job, and asks or warns if another node already runs it."""

from __future__ import annotations

import sys
from collections.abc import Callable

import click

from cronstable.cli.remote.client import ErrorResponse
from cronstable.cli.terminal import sanitize
from cronstable.model.job import Json


def start_with_consent(post: Callable[[str], dict[str, Json]], *, yes: bool) -> dict[str, Json]:
    """Return the response to a start. ``post`` sends the request with the given query.

    A user at a terminal is asked before an overlap, unless ``yes`` is set. Anyone else gets a warning on stderr.
    """
    if not yes and can_ask():
        try:
            return post("?onOverlap=refuse")
        except ErrorResponse as error:
            if not error.document.get("overlaps"):
                raise
            if not click.confirm(f"{sanitize(error.document.get('error'))}. Start another run?", err=True):
                raise click.ClickException("not started") from None
            return post("")
    response = post("")
    if warning := response.get("warning"):
        click.echo(f"cronstable: warning: {sanitize(warning)}", err=True)
    return response


def can_ask() -> bool:
    """Return True if a user can see a question and answer it."""
    return all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stdout, sys.stderr))
