"""Rewords a node's refusal for the command line: with the job's name and with options, and without fields of the API.

The texts are matched here, and not changed on the node, because the API's clients read them too.
"""

from __future__ import annotations

import re
from datetime import UTC, tzinfo
from http import HTTPStatus
from typing import Final
from urllib.parse import unquote

from cronstable.cli.terminal import convert_times, sanitize
from cronstable_builtin.answers.requests import MAX_PAUSE_SECONDS

_LONGEST_PAUSE: Final = f"{MAX_PAUSE_SECONDS // 86_400}d"
_FOR_LONGER: Final = "for longer, set `enabled: false`"

_IN_OPTIONS: Final = (
    (r"^durationSeconds must be .*", f"--for is from 1s to {_LONGEST_PAUSE}; {_FOR_LONGER}"),
    (r"^until must be in the future.*", f"--until must be within the next {_LONGEST_PAUSE}; {_FOR_LONGER}"),
    (r"^scheduledAt (must be a time from \d+ to \d+).*", r"--scheduled-at \1"),
    (r"^(from|to) (must be a time from \d+ to \d+).*", r"--\1 \2"),
    (r"^(note|reason|node|since|limit) must be ", r"--\1 must be "),
    (r"^the job is disabled$", "the job is disabled; to run it, remove `enabled: false` from its file"),
    (r"\bforce the (?:start|rerun|drain)\b(?: \(--force\))?", "use --force"),
)
"""Patterns for the API's words, and what takes their place."""

_JOB_PATH: Final = re.compile(r"/jobs/([^/?]+)")
_ABOUT_NODE: Final = re.compile(r"\bthis (?:node|host|daemon)\b|\bthe daemon\b|^there is no (?:/|state section)")
_ABOUT_REQUEST: Final = (HTTPStatus.BAD_REQUEST, HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT)


def reword(refusal: str, job: str | None = None, zone: tzinfo | None = UTC) -> str:
    """Return a refusal with options for fields, the name ``job`` for "the job", and short times in ``zone``."""
    text = sanitize(refusal)
    for pattern, replacement in _IN_OPTIONS:
        text = re.sub(pattern, replacement, text)
    if job is not None:
        text = re.sub(r"^the job\b|(?<= runs )the job\b", lambda _: sanitize(job), text)
    return convert_times(text, zone)


def is_about_node(status: int, refusal: str) -> bool:
    """Return True if the node is the cause of an error response, so that the message must say which node it is."""
    if status == HTTPStatus.FORBIDDEN:
        return "web.authToken" in refusal
    return status not in _ABOUT_REQUEST or _ABOUT_NODE.search(refusal) is not None


def read_job(path: str) -> str | None:
    """Return the name of the job in a path of the API, if it has one."""
    found = _JOB_PATH.match(path)
    return unquote(found[1]) if found else None
