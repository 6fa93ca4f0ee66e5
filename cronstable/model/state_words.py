"""The words that people see for the state of a job, an occurrence or a run. One state has one word.

JSON keeps its own values, such as the outcome ``success``. The functions here translate them.
"""

import re
from collections.abc import Mapping
from enum import StrEnum
from typing import Final

from cronstable.model.decision import STUCK, Reason
from cronstable.model.runs import Outcome, RowKind, RunRecord, classify_row

_BLOCKED_WORDS: Final = r" (failed|has no result|was (cancelled|interrupted|skipped)|is disabled)([,;]| and |$)"
"""Stored skips up to 2.9 have no cause, and only these words. Do not adapt the pattern to a new wording."""


class State(StrEnum):
    """The words, the most urgent one first. docs/concepts.md and the dashboard's ``STATES`` have the same ones."""

    STUCK = "stuck"
    FAILED = "failed"
    INTERRUPTED = "interrupted"
    MAY_HAVE_RUN = "may have run"
    MISSED = "missed"
    TO_REPAIR = "to repair"
    """Only of a job: its latest occurrence is fine, and an earlier one needs a person."""
    RETRYING = "retrying"
    BLOCKED = "blocked"
    RUNNING = "running"
    WAITING = "waiting"
    OK = "ok"
    CANCELLED = "cancelled"
    PAUSED = "paused"
    SKIPPED = "skipped"
    DISMISSED = "dismissed"
    NOT_KNOWN_HERE = "not known here"
    """Only of a job: the nodes share no history, and this one has not run it."""
    NO_RUN_YET = "no run yet"
    DISABLED = "disabled"


_RANKS: Final[Mapping[str, int]] = {state: rank for rank, state in enumerate(State)}
_JOB_STATES: Final = {"not done": State.TO_REPAIR, "unknown": State.INTERRUPTED}
"""The values of a job's ``state`` in JSON that are not shown as they are."""
_ROW_STATES: Final = {
    RowKind.SUCCESS: State.OK,
    RowKind.CONFIRMATION: State.OK,
    RowKind.FAILURE: State.FAILED,
    RowKind.LOST: State.FAILED,
    RowKind.INTERRUPTED: State.INTERRUPTED,
    RowKind.UNKNOWN: State.INTERRUPTED,
    RowKind.CANCELLED: State.CANCELLED,
    RowKind.REPLACED: State.CANCELLED,
    RowKind.MISSED: State.MISSED,
    RowKind.NOT_HERE: State.MAY_HAVE_RUN,  # on another node
    RowKind.DISMISSAL: State.DISMISSED,
}
_SKIP_STATES: Final[Mapping[str | None, State]] = {
    Reason.FATE_UNKNOWN: State.MAY_HAVE_RUN,
    Reason.CLAIMED_NOT_STARTED: State.MAY_HAVE_RUN,
    Reason.CANCELLED: State.CANCELLED,
    STUCK: State.STUCK,
}
"""The skips whose reason says more than their kind."""
PARENT_NOT_OK: Final = "parent-not-ok"
"""The ``skip_cause`` of an occurrence whose parent has no success."""


def name_state(state: str) -> str:
    """Return the word for a job's ``state`` in JSON. A newer node's word is returned as it is."""
    return _JOB_STATES.get(state, state)


def rank_state(word: str) -> float:
    """Return a key that sorts the most urgent word first. A newer node's word comes just before ``ok``."""
    return _RANKS.get(word, _RANKS[State.OK] - 0.5)


def name_row(
    outcome: str,
    skip_reason: str | None = None,
    fail_reason: str | None = None,
    skip_detail: str | None = None,
    skip_cause: str | None = None,
) -> str:
    """Return the word for a history row. Any other ``outcome``, such as ``running``, is returned as it is."""
    try:
        kind = classify_row(Outcome(outcome), fail_reason, skip_reason, skip_detail)
    except ValueError:
        return outcome
    if skip_reason == Reason.NOT_ADMITTED and _is_blocked(skip_cause, skip_detail):
        return State.BLOCKED
    return _SKIP_STATES.get(skip_reason) or _ROW_STATES.get(kind, State.SKIPPED)


def _is_blocked(cause: str | None, detail: str | None) -> bool:
    if cause is None:
        return re.search(_BLOCKED_WORDS, detail or "") is not None
    return cause == PARENT_NOT_OK


def name_record(row: RunRecord) -> str:
    """Return ``name_row`` of a record."""
    return name_row(row.outcome, row.skip_reason, row.fail_reason, row.skip_detail, row.skip_cause)


def name_json_row(row: Mapping[str, object]) -> str:
    """Return ``name_row`` of a row in an answer of the HTTP API."""
    texts = (row.get(key) for key in ("skip_reason", "fail_reason", "skip_detail", "skip_cause"))
    return name_row(str(row.get("outcome")), *(text if isinstance(text, str) else None for text in texts))
