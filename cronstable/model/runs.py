"""Values that describe a run: its identity, resource usage, output and result."""

import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field, replace
from enum import StrEnum

from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.decision import OVERLAP_SKIPS, REASON_KINDS, Reason, ReasonKind
from cronstable.model.end_cause import EndCause, EndKind

LAUNCH_FAILED = 127
"""The exit code recorded for a command that could not be started."""
EXECUTION_TIMEOUT = -100
"""The exit code recorded for a run ended by ``executionTimeout``."""
INTERRUPTED = "interrupted"
"""The ``Series.cause`` of an occurrence whose run has no known result."""
LATE_SUCCESS = "late-success"
"""The ``started_by`` of a child that was skipped, and runs because its parent has succeeded after all."""
MISSING_OUTPUT = "[... output may be missing: "
"""Begins the line that stands for the output which a runner could not read."""
MAX_LABEL = 100
"""The most characters of a caller's label that a run keeps."""
_CUT_REASONS = (
    (r"^\[\.{4} \d+ bytes cut by maxLineLength \.{3}\]", "only its end is kept, because of `maxLineLength`"),
    (r"^\[\.{4} a line longer than maxLineLength was", "it was discarded, because of `maxLineLength`"),
    (r"^\[\.{4} the start of a long line is left out", "the runner has kept only its end"),
    (r" \[\.{4} \d+ characters more\] ", "it is too long for a node's memory, or for a message between nodes"),
    (r" \[\.{4} left out \.{3}\] ", "the runner has left out its middle"),
)
"""The markers in shortened lines. The second one is in the logs of 2.4."""

type Params = tuple[tuple[str, str], ...]
"""The names and values of parameters, sorted by name. A ``RunKey`` has those that differ from the job's defaults."""


class Outcome(StrEnum):
    """How a run ended, as shown in its history."""

    SUCCESS = "success"
    FAILURE = "failure"
    CANCELLED = "cancelled"
    UNKNOWN = "unknown"
    SKIPPED = "skipped"


class RowKind(StrEnum):
    """What a history row is. It divides the outcomes further, and later releases may add members."""

    SUCCESS = "success"
    CONFIRMATION = "confirmation"
    """An operator says that the work of an occurrence is done. Nothing ran for the row."""
    FAILURE = "failure"
    LOST = "lost"
    """The runner presumes a failure, because its engine has no result."""
    INTERRUPTED = "interrupted"
    """The run's node was lost, or has ended it unasked."""
    UNKNOWN = "unknown"
    """The run has ended by itself, and its result could not be read."""
    CANCELLED = "cancelled"
    REPLACED = "replaced"
    """The run was ended for another run of its job."""
    DROPPED = "dropped"
    """Another run of the job, or an edit, has caused the skip."""
    MISSED = "missed"
    """The skip was not asked for."""
    LEFT_OUT = "left_out"
    """The configuration or an operator has asked for the skip."""
    NOT_HERE = "not_here"
    """The skip leaves the occurrence to another node, and says nothing about its result."""
    DISMISSAL = "dismissal"
    """An operator has given work up."""
    NOTHING_TO_DO = "nothing_to_do"
    """A run has ended with one of its job's ``skipExitCodes``. Unlike any other skip, it has started."""
    OTHER_SKIP = "other_skip"
    """Any other skip, such as one with an unknown reason."""


_DROPS = OVERLAP_SKIPS | {Reason.LAST_NOT_SUCCEEDED, Reason.DISABLED}
_BY_REASON_KIND = {
    ReasonKind.MISSED: RowKind.MISSED,
    ReasonKind.ASKED_FOR: RowKind.LEFT_OUT,
    ReasonKind.NOT_HERE: RowKind.NOT_HERE,
}
_SKIP_KINDS: dict[str, RowKind] = {
    **{reason: _BY_REASON_KIND.get(kind, RowKind.OTHER_SKIP) for reason, kind in REASON_KINDS.items()},
    **{reason.value: RowKind.DROPPED for reason in _DROPS},
    Reason.DISMISSED.value: RowKind.DISMISSAL,
    Reason.NOTHING_TO_DO.value: RowKind.NOTHING_TO_DO,
}


def classify_row(
    outcome: Outcome, fail_reason: str | None, skip_reason: str | None = None, skip_detail: str | None = None
) -> RowKind:
    """Return the kind of a row. The stored format has no field for it."""
    if outcome is Outcome.SUCCESS:
        return RowKind.SUCCESS if skip_detail is None else RowKind.CONFIRMATION
    if outcome is Outcome.SKIPPED:
        return _SKIP_KINDS.get(skip_reason or "", RowKind.OTHER_SKIP)
    cause = EndCause.parse(fail_reason)
    if outcome is Outcome.FAILURE:
        return RowKind.LOST if cause.kind is EndKind.LOST else RowKind.FAILURE
    if cause.is_interruption:
        return RowKind.INTERRUPTED
    if outcome is Outcome.UNKNOWN:
        return RowKind.UNKNOWN
    return RowKind.REPLACED if cause.kind is EndKind.REPLACED else RowKind.CANCELLED


class Trigger(StrEnum):
    """The cause of a run."""

    SCHEDULE = "schedule"
    REBOOT = "reboot"
    MANUAL = "manual"
    RETRY = "retry"
    CATCHUP = "catchup"


@dataclass(frozen=True, slots=True)
class RunKey:
    """The identity of a run, which is one attempt at one occurrence of a job.

    ``run_id`` is unique. ``scheduled_at`` is None for manual and @reboot runs. ``attempt`` counts from 0.
    ``requested_for`` is the scheduled time that the caller of a manual start gave. It never affects the job's schedule.
    ``params`` and ``started_by`` are that caller's parameters and label. Retries keep all three.
    ``scheduled_date`` and ``timezone`` are the date and the zone that the run has got for its time. They are None
    before its start, without a time, and in a row that lacks them, such as a skip.
    """

    run_id: str
    job: str
    scheduled_at: EpochSeconds | None
    attempt: int = 0
    trigger: Trigger = Trigger.SCHEDULE
    requested_for: EpochSeconds | None = None
    params: Params = ()
    started_by: str | None = field(default=None, compare=False)
    scheduled_date: str | None = field(default=None, compare=False, repr=False)
    timezone: str | None = field(default=None, compare=False, repr=False)

    @property
    def nominal_time(self) -> EpochSeconds | None:
        """The scheduled time that the job and its users see."""
        return self.requested_for if self.scheduled_at is None else self.scheduled_at


@dataclass(frozen=True, slots=True)
class LiveRun:
    """A run that is still going. ``started_at`` is in wall seconds. ``pid`` is 0 if it has no local process.

    ``handle`` is a runner's name for the run, once the runner has confirmed the start. It is None for a command.
    ``stuck_since`` is when the run was found to have outlived the SIGKILL of a timeout or a cancel.
    ``was_lost`` is True if the run was given up and has a row, but its engine has answered since.
    ``cancelled_by`` is the label of a caller who has cancelled the run.
    """

    key: RunKey
    pid: int
    started_at: float
    handle: str | None = None
    stuck_since: float | None = field(default=None, repr=False)
    was_lost: bool = field(default=False, repr=False)
    cancelled_by: str | None = field(default=None, repr=False)


@dataclass(frozen=True, slots=True)
class ResourceSample:
    """A run's resource usage at wall time ``at``: ``cpu`` seconds so far, and ``rss`` bytes of memory."""

    at: float
    cpu: Seconds
    rss: int


@dataclass(frozen=True, slots=True)
class Resources:
    """A run's sampled resource usage: CPU seconds, and peak and latest memory in bytes.

    ``cpu_percent``: use of one core between the last two samples. ``taken`` counts all samples; ``samples`` holds only
    the latest ones.
    """

    cpu_user: Seconds = 0.0
    cpu_system: Seconds = 0.0
    max_rss: int = 0
    rss: int = 0
    cpu_percent: float = 0.0
    taken: int = 0
    samples: tuple[ResourceSample, ...] = ()

    @property
    def cpu(self) -> Seconds:
        """The sum of user and system CPU seconds."""
        return self.cpu_user + self.cpu_system


@dataclass(frozen=True, slots=True)
class RunRecord:
    """A finished run or a skipped occurrence. A skip has a ``skip_reason``.

    Of the skips, only a run that had nothing to do has an exit code.
    ``retry_after``, ``sorts_at`` and ``raw_output`` are not stored. A stored row may also lack ``param_values`` and
    ``is_silent``.
    ``stdout``, ``stderr``: the saved output (``saveLimit``) with secrets masked, None if not captured.
    ``resources``: None without ``monitorResources``. ``node``: the node that ran or skipped it, if recorded.
    ``handle``, ``cancelled_by``: as in ``LiveRun``.
    ``retry_after``: the least delay before a retry, if the runner asked for one.
    ``skipped_until``, ``skipped_count``: the last time and the number of the occurrences that a gap row stands for.
    ``sorts_at``: replaces ``finished_at`` in the order of rows, if a wrong clock dated the row.
    ``skip_detail``: the reason of an admission rule or of an operator for the skip or the confirmation, in words.
    ``param_values``: all parameters as the run had them, including the defaults.
    ``raw_output``: (stream, text) pairs with secrets, only if the job asks for unmasked output.
    ``line_key``: an opaque text that identifies the command of a crontab job, whose name may pass to another line.
    ``is_silent``: the run wrote to no captured stream, so it has no log.
    ``former_name``: the name under which the row was recorded, if its job has been renamed since.
    ``error_line``: a failed run's first line with a text of ``failsWhen.outputContains``, with secrets masked.
    Without such a line, it is the error line if that is in ``shown_stdout``.
    ``skip_cause``: the code for ``skip_detail``, such as one that an admission rule has given to ``Admission.skip``.
    ``shown_stdout``: the saved stdout of a job that does not capture it. It is only for ``logs``, so do not send it.
    """

    key: RunKey
    outcome: Outcome
    exit_code: int | None
    started_at: float | None
    finished_at: float
    duration: Seconds | None
    fail_reason: str | None = None
    skip_reason: str | None = None
    stdout: str | None = None
    stderr: str | None = None
    resources: Resources | None = None
    node: str | None = None
    handle: str | None = None
    retry_after: Seconds | None = None
    skipped_until: EpochSeconds | None = None
    skipped_count: int | None = None
    sorts_at: float | None = field(default=None, compare=False, repr=False)
    cancelled_by: str | None = None
    skip_detail: str | None = None
    param_values: Params = field(default=(), repr=False)
    raw_output: tuple[tuple[str, str], ...] = field(default=(), compare=False, repr=False)
    line_key: str | None = field(default=None, compare=False, repr=False)
    is_silent: bool = field(default=False, compare=False, repr=False)
    former_name: str | None = field(default=None, compare=False, repr=False)
    error_line: str | None = field(default=None, compare=False, repr=False)
    skip_cause: str | None = field(default=None, compare=False, repr=False)
    shown_stdout: str | None = field(default=None, compare=False, repr=False)

    @property
    def kind(self) -> RowKind:
        """What the row is. Decide by this, and not by the texts of the reasons."""
        return classify_row(self.outcome, self.fail_reason, self.skip_reason, self.skip_detail)

    @property
    def end_cause(self) -> EndCause:
        """``fail_reason`` as a value. Decide by this, and not by the text."""
        return EndCause.parse(self.fail_reason)

    @property
    def order(self) -> float:
        """The wall time by which rows are sorted."""
        return self.finished_at if self.sorts_at is None else self.sorts_at

    @property
    def occurrences(self) -> int:
        """The number of occurrences that the row stands for."""
        return max(1, self.skipped_count or 1)

    @property
    def fail_text(self) -> str | None:
        """``fail_reason`` in plain words, such as ``exit 1``. It is meant for people, and its wording may change."""
        return self.fail_reason and self.end_cause.explain()

    @property
    def missed(self) -> bool:
        """True for a skip that was not asked for."""
        return self.kind is RowKind.MISSED

    @property
    def confirmed(self) -> bool:
        """True for the row in which an operator says that the work of an occurrence is done."""
        return self.kind is RowKind.CONFIRMATION

    @property
    def interrupted(self) -> bool:
        """True if the run was lost or ended unasked, and has no result. ``started_at`` is None if no start is known."""
        return self.outcome is Outcome.UNKNOWN and self.kind is RowKind.INTERRUPTED


@dataclass(frozen=True, slots=True)
class PendingRetry:
    """A retry planned for wall time ``at``. ``maximum`` is the number of retries allowed, None if unlimited.

    ``scheduled_at`` is the time of the occurrence, if the failed run had one.
    """

    attempt: int
    maximum: int | None
    at: float
    delay: Seconds
    scheduled_at: EpochSeconds | None = field(default=None, repr=False, compare=False)


@dataclass(frozen=True, slots=True)
class Line:
    """One line of a run's output. ``number`` counts from 1 over both streams; ``at`` is wall seconds."""

    number: int
    stream: str
    text: str
    at: float

    @property
    def cut_reason(self) -> str | None:
        """Why ``text`` is only a part of the printed line, or None if it is whole."""
        if self.text.startswith(MISSING_OUTPUT):
            return self.text.removeprefix("[... ").removesuffix(" ...]")
        if "[.... " not in self.text:
            return None
        return next((reason for marker, reason in _CUT_REASONS if re.search(marker, self.text)), None)


type RowId = tuple[str, float | None, str | None, str | None]
"""(run id, time, skip reason, node). A run needs only its id."""


def identify_row(record: RunRecord, own_node: str | None = None) -> RowId:
    """Return a key that is equal for two records of the same run or skip of a job.

    Pass ``own_node`` for a job that runs on every node, where each node has its own skips. It is the node of the
    records that name none.
    """
    key = record.key
    if key.run_id:
        return key.run_id, None, None, None
    if key.scheduled_at is None or record.outcome is not Outcome.SKIPPED:
        return "", record.finished_at, None, None
    # An occurrence can be dismissed again after a rerun has failed.
    repeat = record.finished_at if record.kind is RowKind.DISMISSAL else key.attempt
    reason = f"{record.skip_reason}/{repeat}" if repeat else (record.skip_reason or "")
    node = None if own_node is None else (record.node or own_node)
    return "", key.scheduled_at, reason, node


def had_nothing_to_do(row: RunRecord) -> bool:
    """Return True for a run that has ended with one of its job's ``skipExitCodes``."""
    return row.skip_reason == Reason.NOTHING_TO_DO


def is_skipped_start(row: RunRecord) -> bool:
    """Return True for a skip for which nothing has run."""
    return row.outcome is Outcome.SKIPPED and not had_nothing_to_do(row)


def name_skip_reason(outcome: Outcome) -> str | None:
    """Return the ``skip_reason`` of a run that has started, and has ended with this outcome."""
    return Reason.NOTHING_TO_DO.value if outcome is Outcome.SKIPPED else None


def rank_certainty(record: RunRecord) -> int:
    """Rank the records of one run: a real outcome is above a presumed failure, which is above "unknown"."""
    if record.outcome is Outcome.UNKNOWN:
        return 0
    return 1 if record.kind is RowKind.LOST else 2


def merge_rows(limit: int, *sources: Iterable[RunRecord], own_node: str | None = None) -> tuple[RunRecord, ...]:
    """Merge run records without duplicates and return the newest ``limit`` by their ``order``, oldest first.

    Stored order alone is unreliable: several nodes write records, and a write may be late or repeated. If a run has two
    records, the more certain one wins. If a gap has two, the longer one wins. A run that a parent's late success
    has started replaces the skip before it. See ``identify_row`` for ``own_node``.
    """
    merged: dict[RowId, RunRecord] = {}
    for source in sources:
        for record in source:
            key = identify_row(record, own_node)
            before = merged.get(key)
            merged[key] = record if before is None else _pick_row(before, record)
    rows = _drop_revoked_skips(merged.values())
    surplus = max(0, len(rows) - limit)
    return tuple(sorted(rows, key=lambda record: record.order))[surplus:]


def _drop_revoked_skips(rows: Collection[RunRecord]) -> Collection[RunRecord]:
    """Drop the skips of a child that a parent's late success has started after all."""
    late = {row.key.scheduled_at: row.key.attempt for row in rows if row.key.started_by == LATE_SUCCESS}
    if not late:
        return rows

    def is_revoked(row: RunRecord) -> bool:
        return row.skip_reason == Reason.NOT_ADMITTED and row.key.attempt < late.get(row.key.scheduled_at, 0)

    return [row for row in rows if not is_revoked(row)]


def _pick_row(old: RunRecord, new: RunRecord) -> RunRecord:
    """Choose between two records of one row: the longer or else the earlier skip, or the more certain result."""
    if not old.key.run_id and old.outcome is new.outcome is Outcome.SKIPPED:
        wins = (new.occurrences, -new.finished_at) > (old.occurrences, -old.finished_at)
    else:
        wins = rank_certainty(new) > rank_certainty(old)
    kept, other = (new, old) if wins else (old, new)
    # A row with a future timestamp sorts at the time it was read. Keep the earliest read, which is the most accurate.
    is_dated_better = other.sorts_at is not None and (kept.sorts_at is None or other.sorts_at < kept.sorts_at)
    if is_dated_better and other.finished_at == kept.finished_at:
        return replace(kept, sorts_at=other.sorts_at)
    return kept
