"""Knows which times a maintenance window has postponed. They are caught up whatever ``onMissed`` says."""

from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import Final

from attrs import define

from cronstable.cron.lengths import DAY
from cronstable.model.admission import WaitingAttempt
from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Job
from cronstable.model.maintenance import WindowSet
from cronstable.model.policies import OnMissed
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.open_gaps import OpenGaps
from cronstable_daemon.engine.missed.checkpoints import CheckpointStore
from cronstable_daemon.engine.missed.restart_window import RestartWindow
from cronstable_daemon.engine.occurrences.ranges import TimeRange, has_occurrence, intersect, span

LOOKBACK: Final = 92 * DAY
"""How far a gap is searched for windows, from its end. Earlier times count as ordinary downtime."""
POSTPONED: Final = "postponed by a maintenance window"

type _Waits = Mapping[str, tuple[WaitingAttempt, ...]]


def list_window_times(windows: WindowSet, gaps: Sequence[TimeRange]) -> list[TimeRange]:
    """Return the whole spans of ``windows`` that reach into ``gaps``."""
    if not (windows and gaps):
        return []
    whole = span(gaps)
    spans = windows.list_spans(max(whole.after + 1, whole.until - LOOKBACK), whole.until)
    return [TimeRange(each.start - 1, each.end - 1) for each in spans]


@define(kw_only=True, eq=False, repr=False, slots=False)
class PostponedTimes:
    """Tells the postponed times from the missed ones, also after their window was edited or removed.

    Beside each backlog, the claim log or the checkpoint stores a *mark*. The times up to it count as postponed.
    The log has one mark for all jobs, so it also covers an older catch-up that is still going on.
    A time that has not reached the backlog is known only by its window, whose past a reload keeps in memory. So it
    counts as missed if the store is away, its window is removed, and then the daemon restarts.
    """

    _claims: ClaimLogClient
    _open_gaps: OpenGaps
    _checkpoints: CheckpointStore
    _restart_window: RestartWindow

    def __attrs_post_init__(self) -> None:
        self._shown_for: tuple[object, object, int] = (None, None, 0)  # what `_shown` was made from
        self._shown: _Waits = {}

    def select(self, job: Job, gaps: Sequence[TimeRange]) -> list[TimeRange]:
        """Return the parts of ``gaps`` that hold a postponed occurrence."""
        times = list_window_times(job.windows.pausing, gaps)
        return [each for each in intersect(gaps, times) if has_occurrence(job.schedule, each)] if times else []

    def mark(self, job: Job, at: EpochSeconds) -> None:
        """Store that the job's backlog up to ``at`` is postponed."""
        if self._claims.needs_claim(job):
            self._open_gaps.mark_postponed(at)
        else:
            self._checkpoints.mark_postponed(job, at)

    def has(self, job: Job, at: EpochSeconds) -> bool:
        """Return True if a time of the job's backlog is postponed."""
        is_claimed = self._claims.needs_claim(job)
        mark = self._open_gaps.postponed_until if is_claimed else self._checkpoints.get_postponed_until(job.name)
        return at <= mark

    def list_oldest(self) -> dict[str, EpochSeconds]:
        """Return the oldest time of each backlog that is postponed."""
        mark = self._open_gaps.postponed_until
        logged = {name: times[0] for name, times in self._open_gaps.backlog.items() if times[0] <= mark}
        stored = ((name, times[0]) for name, times in self._checkpoints.backlog.items())
        return logged | {name: at for name, at in stored if at <= self._checkpoints.get_postponed_until(name)}

    def add_waits(self, others: _Waits) -> _Waits:
        """Return the waiting attempts by job, with each job's oldest postponed time, so that all nodes see it.

        The result stays the same object until a change.
        """
        logged = self._open_gaps.backlog or None
        if logged is None and not self._checkpoints.backlog:
            return others
        last_others, last_logged, last_version = self._shown_for
        if last_others is others and last_logged is logged and last_version == self._checkpoints.version:
            return self._shown
        self._shown_for = (others, logged, self._checkpoints.version)
        waits = dict(others)
        for name, at in self.list_oldest().items():
            queued = others.get(name, ())
            if all(each.scheduled_at != at for each in queued):
                waits[name] = (*queued, WaitingAttempt(name, at, 0, at, POSTPONED))
        if waits != self._shown:
            self._shown = MappingProxyType(waits)
        return self._shown

    def list_needed(self, job: Job, times: TimeRange) -> list[EpochSeconds]:
        """Return the job's occurrences in ``times`` that its chain needs, so that no newer one stands in for them."""
        return self._restart_window.list_needed(job, times)

    def is_replaceable(self, job: Job, at: EpochSeconds) -> bool:
        """Return True if a newer time can stand in for this postponed one."""
        return job.options.on_missed is not OnMissed.RUN_ALL and not self.list_needed(job, TimeRange.of(at))
