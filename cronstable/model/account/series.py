"""The result of an account: consecutive occurrences with one standing and cause."""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Final

from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import NEW_CLUSTER, Reason, because
from cronstable.model.end_cause import OUTPUT_KEYS, EndKind
from cronstable.model.runs import INTERRUPTED, Outcome, RowKind, RunRecord
from cronstable.model.state_words import State, name_record

MAY_BE_DONE: Final = "the work may be done, so check that before a rerun"
STDERR_ADVICE: Final = f"{MAY_BE_DONE}; `failsWhen: {{producesStderr: false}}` allows such output"
"""For a run that has failed only because it wrote to stderr."""
DISMISSED: Final = Reason.DISMISSED.value
"""The reason in the row with which an operator gives occurrences up."""
NO_RECORD: Final = "no-record"
NO_HISTORY: Final = "no-history"
MEMBER_LEFT: Final = "member-left"
UNKNOWN_DATES: Final = "unknown-dates"
DUE: Final = "due"
TOO_OLD: Final = "too old to check"
"""The words for the occurrences whose rows were trimmed. Unlike "may have run", they ask nobody to check the work."""
_TEXTS: Final = {
    NO_RECORD: "it was due, and no run or skip is recorded",
    NO_HISTORY: "the history does not cover it",
    MEMBER_LEFT: "its result has left the cluster with a removed or reinstalled node",
    UNKNOWN_DATES: "no run is recorded, and it is not known whether a calendar excluded it",
    DUE: "it may still start",
    Outcome.SUCCESS: "succeeded",
}
_DOUBTFUL: Final = frozenset(
    {INTERRUPTED, NO_RECORD, NO_HISTORY, MEMBER_LEFT, UNKNOWN_DATES, Reason.FATE_UNKNOWN, Reason.CLAIMED_NOT_STARTED}
)
RULED_OUT: Final = (Reason.NOT_ADMITTED, Reason.MISSED_BY_RULE)
"""The skips that a parent may have caused."""


class Standing(StrEnum):
    """What has become of an occurrence. The members are in order, from the best to the worst."""

    DONE = "done"
    LEFT_OUT = "left_out"
    """The configuration or an operator has left it out."""
    OPEN = "open"
    """It runs, waits or will be retried."""
    UNKNOWN = "unknown"
    """Its rows may have been trimmed, or cannot be read. Or it was skipped as ``fate-unknown`` in a new cluster."""
    NOT_DONE = "not_done"


@dataclass(frozen=True, slots=True)
class Series:
    """``count`` consecutive occurrences of ``job``, from ``first`` to ``last``, with one standing and cause.

    ``cause``: an outcome, ``interrupted``, a skip's reason, a value of ``JobHistory.active``, or one of ``due``,
    ``no-record``, ``no-history``, ``member-left`` and ``unknown-dates``.
    ``row``: the row that decides the last of them, if any.
    ``blocked_by``: the occurrences of an ancestor for which they were skipped, if those need a repair first.
    ``left_out_with``: the same, if those were left out.
    """

    job: str
    standing: Standing
    cause: str
    first: EpochSeconds
    last: EpochSeconds
    count: int = 1
    row: RunRecord | None = None
    blocked_by: Series | None = None
    left_out_with: Series | None = field(default=None, compare=False, repr=False)

    @property
    def may_have_run(self) -> bool:
        """True if the work may have been done although no row says so. A rerun then needs ``--force``."""
        return self.cause in _DOUBTFUL

    @property
    def is_dismissed(self) -> bool:
        """True if an operator has given them up, or the ancestor for which they were skipped."""
        return (self.left_out_with or self).cause == DISMISSED

    @property
    def is_repaired(self) -> bool:
        """True if they are done by an operator's command."""
        if self.row is None or self.standing is not Standing.DONE:
            return False
        return self.row.key.scheduled_at is None or self.row.key.started_by is not None

    @property
    def text(self) -> str:
        """The cause in plain words. It is meant for people, and its wording may change."""
        if (row := self.row) is None:
            text = _TEXTS.get(self.cause, self.cause)
            if self.cause == NO_HISTORY:
                return f"{TOO_OLD}: {text}"
            return f"{State.MAY_HAVE_RUN}: {text}" if self.may_have_run else text
        name = row.former_name or row.key.job
        is_renamed = name != self.job
        if row.outcome is Outcome.SKIPPED:  # The text of a skip may name a parent.
            return _explain_skip(row, self) + (f" ({self.job} was called {name})" if is_renamed else "")
        return _explain_run(row) + (f" (under its former name {name})" if is_renamed else "")


def _explain_skip(row: RunRecord, series: Series) -> str:
    if row.kind is RowKind.DISMISSAL:
        return f"dismissed by {row.key.started_by}: {row.skip_detail}"
    if row.skip_reason == Reason.FATE_UNKNOWN:
        if series.standing is Standing.UNKNOWN or row.skip_detail == NEW_CLUSTER:
            return f"{State.MAY_HAVE_RUN}: {NEW_CLUSTER}"
        if is_forgotten(row):
            return f"{State.MAY_HAVE_RUN}: {row.skip_detail}"
        return f"{State.MAY_HAVE_RUN}: a node was lost"
    if row.kind is RowKind.NOTHING_TO_DO:
        return f"skipped: {Reason.NOTHING_TO_DO.clause} (exit {row.exit_code})"
    if inherited := _explain_inherited(series.left_out_with):
        return f"skipped: {inherited}"
    if row.skip_reason == Reason.PAUSED and row.skip_detail:
        return row.skip_detail
    why = because(row.skip_reason or "", row.skip_detail)
    if series.blocked_by is not None and series.cause in RULED_OUT:
        why = _name_blocker(why, series.blocked_by)
    if name_record(row) == State.MAY_HAVE_RUN:
        return f"{State.MAY_HAVE_RUN}: {why}"
    is_owed_drop = series.standing is Standing.NOT_DONE and is_dropped(row)
    if row.missed or is_owed_drop:
        return f"missed: {why}"
    return f"skipped: {why}" if series.blocked_by is None else f"blocked: {why}"


def _explain_inherited(root: Series | None) -> str | None:
    """Say why an ancestor was left out, if the child's own row cannot know that."""
    if root is None:
        return None
    if root.cause == Reason.NOTHING_TO_DO:
        return explain_needless_child(root.job)
    return f"{root.job} was {root.text}" if root.cause == DISMISSED else None


def explain_needless_child(ancestor: str) -> str:
    """Say why a child is skipped after a run of ``ancestor`` with one of its ``skipExitCodes``."""
    return f"{ancestor} had nothing to do"


def _name_blocker(why: str, root: Series) -> str:
    """Return a rule's explanation, or else the ancestor that needs the repair. A rule sees only the direct parents."""
    state = State.MAY_HAVE_RUN if root.row is None else name_record(root.row)
    if root.standing is not Standing.OPEN and state == State.MAY_HAVE_RUN:
        return f"{root.job} {state}"  # The rule has taken that for a miss.
    if f" {root.job} " in f" {why} ":
        return why
    if root.standing is Standing.OPEN:
        return f"{root.job} has not succeeded yet"
    return f"{root.job} {state}" if state == State.FAILED else f"{root.job} was {state}"


def _explain_run(row: RunRecord) -> str:
    if row.outcome is Outcome.SUCCESS:
        return f"confirmed by {row.key.started_by}: {row.skip_detail}" if row.confirmed else _TEXTS[Outcome.SUCCESS]
    if row.end_cause.kind is EndKind.WROTE_TO_STDERR:
        return f"failed: {row.fail_text}; {STDERR_ADVICE}"
    if row.outcome is Outcome.FAILURE:
        hint = ", which `failsWhen` counts as a failure" if row.end_cause.kind in OUTPUT_KEYS else ""
        return f"failed: {row.fail_text}{hint}" if row.fail_text else "failed"
    if row.outcome is Outcome.CANCELLED:
        if row.cancelled_by:
            return f"cancelled by {row.cancelled_by}"
        return row.fail_text or "cancelled"
    return State.INTERRUPTED.value


def is_dropped(row: RunRecord) -> bool:
    """Return True if another run of the job or an edit has ended an occurrence, as under ``Forbid`` or ``Replace``."""
    return row.kind in (RowKind.DROPPED, RowKind.REPLACED)


def is_forgotten(row: RunRecord) -> bool:
    """Return True if a row says that the record of its times was lost, as after a restore of the store."""
    return row.skip_reason == Reason.FATE_UNKNOWN and row.skip_detail not in (None, NEW_CLUSTER)


def is_repairable(series: Series) -> bool:
    """Return True if a series is not done, or was due before a new cluster could start it."""
    return series.standing is Standing.NOT_DONE or series.cause == Reason.FATE_UNKNOWN


def judge_row(row: RunRecord) -> Series:
    """Return the occurrences of a row that has not succeeded, as if it were the only one."""
    first = row.key.nominal_time or 0
    return Series(
        row.key.job, Standing.NOT_DONE, name_cause(row), first, row.skipped_until or first, row.occurrences, row
    )


def name_cause(row: RunRecord) -> str:
    """Return the ``Series.cause`` for a row."""
    if row.outcome is Outcome.UNKNOWN:
        return INTERRUPTED
    return row.skip_reason or row.outcome.value


def join_alike(pieces: Iterable[Series], cuts: Sequence[EpochSeconds]) -> list[Series]:
    """Join consecutive pieces with one standing and cause. Each of the sorted ``cuts`` begins a new series."""
    found: list[Series] = []
    for piece in pieces:
        is_uncut = found and bisect_right(cuts, found[-1].last) == bisect_right(cuts, piece.first)
        if is_uncut and _is_alike(found[-1], piece):
            found[-1] = _join(found[-1], piece)
        else:
            found.append(piece)
    return found


def _is_alike(one: Series, other: Series) -> bool:
    if _name_kind(one) != _name_kind(other):
        return False
    if one.blocked_by is None or other.blocked_by is None:
        return one.blocked_by is other.blocked_by
    return _is_alike(one.blocked_by, other.blocked_by)


def _name_kind(series: Series) -> object:
    """Return what two series must have in common to be joined, apart from their blockers."""
    root = series.left_out_with
    return series.job, series.standing, series.cause, series.is_repaired, root and (root.job, root.cause)


def _join(earlier: Series, later: Series) -> Series:
    root, next_root = earlier.blocked_by, later.blocked_by
    if root is not None and next_root is not None and next_root.first > root.last:
        root = _join(root, next_root)
    return replace(later, first=earlier.first, count=earlier.count + later.count, blocked_by=root)
