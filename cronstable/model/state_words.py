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
_OUTCOME_STATES: Final = {
    "success": State.OK,
    "failure": State.FAILED,
    "unknown": State.INTERRUPTED,
    "cancelled": State.CANCELLED,
}
"""The keys are the values of ``Outcome``. Naming that class here would make `status` import the model of runs."""
PARENT_NOT_OK: Final = "parent-not-ok"
"""The ``skip_cause`` of an occurrence whose parent has no success."""


def name_state(state: str) -> str:
    """Return the word for a job's ``state`` in JSON. A newer node's word is returned as it is."""
    return _JOB_STATES.get(state, state)


def rank_state(word: str) -> float:
    """Return a key that sorts the most urgent word first. A newer node's word comes just before ``ok``."""
    return _RANKS.get(word, _RANKS[State.OK] - 0.5)


def name_record(row: RunRecord) -> str:
    """Return the word that people see for a history row."""
    if row.outcome is Outcome.SKIPPED:
        return name_skip(row.skip_reason, row.skip_detail, row.skip_cause)
    if row.kind is RowKind.INTERRUPTED:
        return State.INTERRUPTED  # Its outcome is `cancelled` if its node has ended it.
    return _OUTCOME_STATES[row.outcome]


def name_skip(reason: str | None, detail: str | None = None, cause: str | None = None) -> str:
    """Return the word that people see for a skip. ``detail`` and ``cause`` are those of an admission rule."""
    if reason == Reason.NOT_ADMITTED and _is_blocked(cause, detail):
        return State.BLOCKED
    # These reasons say more than their kind.
    if reason in (Reason.FATE_UNKNOWN, Reason.CLAIMED_NOT_STARTED):
        return State.MAY_HAVE_RUN
    if reason == Reason.CANCELLED:
        return State.CANCELLED
    if reason == STUCK:
        return State.STUCK
    match classify_row(Outcome.SKIPPED, fail_reason=None, skip_reason=reason):
        case RowKind.MISSED:
            return State.MISSED
        case RowKind.NOT_HERE:
            return State.MAY_HAVE_RUN  # on another node
        case RowKind.DISMISSAL:
            return State.DISMISSED
        case _:
            return State.SKIPPED


def _is_blocked(cause: str | None, detail: str | None) -> bool:
    if cause is None:
        return re.search(_BLOCKED_WORDS, detail or "") is not None
    return cause == PARENT_NOT_OK


def name_json_row(row: Mapping[str, object]) -> str:
    """Return the node's word for a row of the HTTP API. A row without a word shows its outcome."""
    if word := row.get("word"):
        return str(word)
    outcome = str(row.get("outcome"))
    return State.MISSED if row.get("missed") else _OUTCOME_STATES.get(outcome, outcome)
