"""Words a node's refusal for the command line: with the job's name and with options, and without fields of the API."""

import re
from collections.abc import Mapping
from datetime import UTC, tzinfo
from http import HTTPStatus
from typing import Final
from urllib.parse import unquote

from cronstable_daemon.cli.terminal import convert_times, sanitize
from cronstable_daemon.http_api.field_refusals import MAX_PAUSE_SECONDS
from cronstable_daemon.http_api.refusal_codes import Code, CodedJson, Refusal

_LONGEST_PAUSE: Final = f"{MAX_PAUSE_SECONDS // 86_400}d"
_FOR_LONGER: Final = "for longer, set `enabled: false`"
_CHECK_WORK: Final = "check its work; if it has succeeded, use `{confirm}`; if not, use --force"

_WORDING: Final[Mapping[str, str]] = {
    Code.BAD_FIELD: "{option} must be {expected}",
    Code.BAD_TIME: "{option} must be a time from {first_year} to {last_year}",
    Code.BAD_PAUSE_LENGTH: f"--for is from 1s to {_LONGEST_PAUSE}; {_FOR_LONGER}",
    Code.BAD_PAUSE_END: f"--until must be within the next {_LONGEST_PAUSE}; {_FOR_LONGER}",
    Code.DISABLED: "{job} is disabled; to run it, remove `enabled: false` from its file",
    Code.QUEUE_FULL: "{job} is running, and another run is already queued",
    Code.ALREADY_RUNNING: "{job} is already running and its concurrencyPolicy is Forbid",
    Code.SLOT_HELD: "{node} runs {job}, and its concurrencyScope is cluster",
    Code.RUNNING_ELSEWHERE: "{job} is already running on {nodes} (run {run}), and its concurrencyPolicy is {policy}",
    Code.MAY_BE_RUNNING: "{job} may still be running, because {node} was lost during run {run}, "
    "which no node follows yet",
    Code.NOT_RUNNING: "{job} is not running",
    Code.NOT_RUNNING_HERE: "{job} is not running on {node}; {note}",
    Code.MUST_WAIT: "{cause}; try again later, or use --force to run it anyway",
    Code.NOT_ADMITTED: "{cause}; use --force to run it anyway",
    Code.RETRY_RUNNING: "{cause}; let it end, cancel it, or use --force",
    Code.DISMISSED: "{cause}; use --force to do it after all",
    Code.INTERRUPTED: "{cause}; check its work, and use --force if it is not done",
    Code.RERUN_DATE_IN_DOUBT: "{cause}; use --force if that date is right, or restore the old zone first",
    Code.CHILD_NOT_DONE: "{cause}; name that job, or use --force",
    Code.MAY_HAVE_SUCCEEDED: "{cause}; " + _CHECK_WORK,
    Code.RETRY_MAY_HAVE_SUCCEEDED: "{cause}; `cronstable audit --to-repair` may have a safe repair; otherwise "
    + _CHECK_WORK,
    Code.BEFORE_JOB: "{cause}; another scheduler may have run it, so check that before you use --force",
    Code.NO_RESULT: "{cause}; check its work before you use --force; to repeat a manual run, use `cronstable run`",
    Code.NO_SUCCESSOR: "{cause}; use --force to leave the cluster without a leader",
}
"""The text for each code whose text in the API does not suit a command. It has the values, ``job`` and ``option``."""
_OPTIONS: Final = {
    "scheduledAt": "--scheduled-at",
    **{name: f"--{name}" for name in ("from", "to", "since", "limit", "node", "note", "reason")},
}
"""The option for each field of a request."""

_JOB_PATH: Final = re.compile(r"/jobs/([^/?]+)")
_ABOUT_NODE: Final = (
    Code.NO_ROUTE,
    Code.NO_TOKENS,
    Code.FOREIGN_HOST,
    Code.WRONG_NODE,
    Code.NOT_RUNNING_HERE,
    Code.NO_SUCCESSOR,
)
_ABOUT_REQUEST: Final = (HTTPStatus.BAD_REQUEST, HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT)


def read_refusal(text: str, answer: CodedJson) -> Refusal:
    """Return the refusal whose ``text`` stands in ``answer``. A proxy's answer has no code."""
    values = answer.get("values")
    return Refusal(text, str(answer.get("code", Code.OTHER)), values if isinstance(values, dict) else {})


def word_refusal(text: str, answer: CodedJson, job: str | None = None, zone: tzinfo | None = UTC) -> str:
    """Return the refusal whose ``text`` stands in ``answer`` as a command prints it, with short times in ``zone``."""
    worded = _fill_in(read_refusal(text, answer), job)
    return convert_times(sanitize(worded or text), zone)


def _fill_in(refusal: Refusal, job: str | None) -> str | None:
    """Return the refusal in the words of the table, or None if the node's text has to do."""
    if refusal.code not in _WORDING:
        return None
    values = {"job": job or "the job"}
    for name, value in refusal.values.items():
        values[name] = ", ".join(map(str, value)) if isinstance(value, list) else str(value)
    if option := _OPTIONS.get(values.get("field", "")):
        values["option"] = option
    try:
        return _WORDING[refusal.code].format_map(values)
    except KeyError:
        return None  # The field has no option, or a newer node has left out a value.


def is_about_node(status: int, answer: CodedJson) -> bool:
    """Return True if the node is the cause of an error response, so that the message must say which node it is."""
    if status not in _ABOUT_REQUEST:
        return True
    return answer.get("code") in _ABOUT_NODE


def read_job(path: str) -> str | None:
    """Return the name of the job in a path of the API, if it has one."""
    found = _JOB_PATH.match(path)
    return unquote(found[1]) if found else None
