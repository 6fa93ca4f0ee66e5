"""Removes from a document all that can quote a job's command or output, for a caller who may only read the state.

A field's name decides, so each document that embeds a job, a run or a series is covered.
"""

import json
import re
from typing import Any, Final, cast

from cronstable_daemon.builtin.web.documents.encoding import dumps
from cronstable_daemon.builtin.web.server.streams import StreamSource

HIDDEN: Final = "(hidden without a token)"

_DROPPED: Final = ("description", "params", "param_values", "handle")
_REPLACED: Final = ("command", "error", "faults")
_KEPT: Final = (("repair", "command"), ("", "error"))
"""By parent and name: a command of cronstable, and the error of the node's backend or store."""
_BY_JOB: Final = ("jobs", "owed")
"""The fields whose keys are the names of jobs, if they are objects."""
_QUOTING_CONDITIONS: Final = {
    "report-undelivered": "a report was not delivered",
    "peer-report-undelivered": "a report of another node was not delivered",
    "cron-warning": "cron runs the line of an imported job, or a moved crontab has changed",
    "reload": "the files have an error",
}
"""What replaces the message of a condition or a trouble."""

# A stored row has only a text for its failure. Any text but these can have the words of a runner or of a command.
_TIMEOUT: Final = r"executionTimeout of \S+ s expired"
_RULE: Final = r"failsWhen=\w+( and (retcode=-?\d+|std(out|err) (has a match|is not empty)))?"
_PLAIN_REASON: Final = re.compile(rf"{_RULE}( \({_TIMEOUT}\))?|{_TIMEOUT}|cancelled|interrupted")
_KIND_OF_REASON: Final = re.compile(r"interrupted:|lost:|launch failed:|replaced")


def hide_details[T](value: T, parent: str = "") -> T:
    """Return a copy of a JSON value without the details. ``parent`` is the name of the field that holds it."""
    if isinstance(value, list):
        return cast("T", [hide_details(item, parent or "items") for item in value])
    if not isinstance(value, dict):
        return value
    fields = {}
    for name, item in value.items():
        if name in _BY_JOB and isinstance(item, dict):
            fields[name] = {job: hide_details(entry, name) for job, entry in item.items()}
        elif name not in _DROPPED:
            fields[name] = hide_details(item, name)
    _hide_texts(fields, parent)
    return cast("T", fields)


def _hide_texts(fields: dict[str, Any], parent: str) -> None:
    for name in _REPLACED:
        if fields.get(name) and (parent, name) not in _KEPT:
            fields[name] = HIDDEN
    if parent == "undone":
        fields.pop("error", None)  # Clients would show the placeholder as a line of output.
    if parent in ("conditions", "troubles") and fields["reason"] in _QUOTING_CONDITIONS:
        fields["message"] = f"{_QUOTING_CONDITIONS[fields['reason']]} {HIDDEN}"
    if parent == "reload" and fields.get("error"):
        fields["error"] = f"the files have an error {HIDDEN}"
    reason = fields.get("fail_reason")
    if reason and not _PLAIN_REASON.fullmatch(reason):
        kind = _KIND_OF_REASON.match(reason)  # Clients name the state by it.
        fields["fail_reason"] = HIDDEN if kind is None else f"{kind[0]} {HIDDEN}"
        if "fail_text" in fields:
            fields["fail_text"] = HIDDEN
    may_quote_reason = parent == "incidents" or fields.get("cause") in ("failure", "cancelled")
    if may_quote_reason and "text" in fields:
        fields["text"] = re.split(r"[:;]| \(", fields["text"])[0]


def hide_encoded(body: bytes, parent: str = "") -> bytes:
    """Act like ``hide_details`` on encoded JSON."""
    return dumps(hide_details(json.loads(body), parent))


class EventsWithoutDetails:
    """A ``StreamSource`` that applies ``hide_details`` to each event of another."""

    def __init__(self, source: StreamSource) -> None:
        self._source = source

    async def take(self) -> bytes | None:
        """Return the next chunk, which has whole events."""
        chunk = await self._source.take()
        return chunk and re.sub(rb"(?m)(?<=^data: ).*", lambda data: hide_encoded(data[0], "event"), chunk)
