"""Gives hand-written answers the words that a node would add."""

from cronstable.api import Outcome, RunKey, RunRecord
from cronstable_daemon.builtin.web.documents.runs import describe_skip, explain_row

TEXTS = ("fail_reason", "skip_reason", "skip_detail", "skip_cause")


def add_words(value):
    """Return a copy of a JSON value in which each row and each decision to skip has its words."""
    if isinstance(value, list):
        return [*map(add_words, value)]
    if not isinstance(value, dict):
        return value
    fields = {name: add_words(item) for name, item in value.items()}
    if fields.get("verdict") == "skip":
        return describe_skip(fields["reason"], fields.get("evidence") or {}) | fields
    if fields.get("outcome") not in [*Outcome]:
        return fields
    texts = {name: fields.get(name) for name in TEXTS}
    row = RunRecord(RunKey("", "job", None), Outcome(fields["outcome"]), fields.get("exit_code"), 0, 0, 0, **texts)
    return explain_row(row) | fields
