"""Reads the sentences that releases up to 2.9, and their plugins, have stored or sent without a code.

No other module looks into the wording of one of our messages. A caller comes here only if the code is missing. These
releases do not change, so never adapt a pattern to a new wording.
"""

import ast
import re
from contextlib import suppress
from typing import Final

type _Values = dict[str, str | int | list[str]]

# -- refusals ---------------------------------------------------------------------------------------------------------

_CODES: Final = {
    "bad-pause-length": r"durationSeconds must be ",
    "bad-pause-end": r"until must be in the future",
    "bad-time": r"(?P<field>scheduledAt|from|to) must be a time from (?P<first_year>\d+) to (?P<last_year>\d+)",
    "bad-field": r"(?P<field>\w+) must be (?P<expected>.*)",
    "unknown-key": r"unknown key '(?P<key>\w+)'",
    "no-route": r"there is no (?P<path>/.*)",
    "disabled": r"the job is disabled$",
}
"""The beginning of the text that has got each code. The groups are its values."""
_UNKNOWN_JOB: Final = r"""(?:there is no job|no job(?: with the tag .*)? matches) ('(?:[^'\\]|\\.)*'|"[^"]*")"""
_LEFT_OUT: Final = r"have left out some jobs(?: \((.*)\))?;"
_ABOUT_NODE: Final = r"\bthis (?:node|host|daemon)\b|\bthe daemon\b|^there is no (?:/|state section)"


def read_refusal(text: str) -> tuple[str, _Values]:
    """Return the code and the values of a node's refusal, as far as a command decides by them."""
    for code, pattern in _CODES.items():
        if found := re.match(pattern, text):
            return code, {**found.groupdict()}
    if found := re.match(_UNKNOWN_JOB, text):
        values: _Values = {}
        with suppress(ValueError, SyntaxError):
            values["job"] = ast.literal_eval(found[1])
        if left_out := re.search(_LEFT_OUT, text):
            values["left_out"] = re.split(", | and ", left_out[1] or "")
        return "unknown-job", values
    # If force would override a refusal, its text ends in that advice.
    return "other", {"cause": text.rpartition("; ")[0]}


def reword_refusal(text: str, job: str | None, *, can_force: bool) -> str:
    """Return a refusal with the option ``--force``, and with the name ``job`` for "the job"."""
    text = re.sub(r"\bforce the (?:start|rerun|drain)\b(?: \(--force\))?", "use --force", text)
    if can_force and "--force" not in text:
        text += " (--force)"
    if job is not None:
        text = re.sub(r"^the job\b|(?<= runs )the job\b", lambda _: job, text)
    return text


def is_about_node(text: str, *, is_forbidden: bool) -> bool:
    """Return True if the node is the cause of a refusal. ``is_forbidden``: the status is 403."""
    if is_forbidden:
        return "web.authToken" in text
    return re.search(_ABOUT_NODE, text) is not None


# -- reloads ----------------------------------------------------------------------------------------------------------

_PARTLY_USABLE: Final = "only a part of the configuration can be used: "


def read_faults(error: str) -> str | None:
    """Return the faults in the error of a reload, if it says that the node uses the rest of its configuration."""
    return error.removeprefix(_PARTLY_USABLE) if error.startswith(_PARTLY_USABLE) else None


# -- output -----------------------------------------------------------------------------------------------------------


def is_output_absent(problem: str) -> bool:
    """Return True if the problem of a node's page of output is only that the node does not have the output."""
    return problem.endswith("does not have it in memory")


# -- rows -------------------------------------------------------------------------------------------------------------

_PARENT_NOT_OK: Final = r" (failed|has no result|was (cancelled|interrupted|skipped)|is disabled)([,;]| and |$)"
"""The rows of 2.8 say "was skipped" in place of "has no result"."""


def names_parent_without_success(detail: str) -> bool:
    """Return True if an admission rule's words for a skip say that a parent has no success."""
    return re.search(_PARENT_NOT_OK, detail) is not None
