"""Values that describe the runs and members of a whole cluster. They are for display only."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final, Literal

from cronstable.cron.lengths import DAY
from cronstable.model.admission import PoolUse, WaitingAttempt
from cronstable.model.decision import OVERLAP_SKIPS, STUCK
from cronstable.model.job import Job
from cronstable.model.job_state import JobState, judge_job
from cronstable.model.printable import format_span
from cronstable.model.results import LastRun
from cronstable.model.rows import make_skipped_row
from cronstable.model.runs import LiveRun, PendingRetry, RunRecord, Trigger, had_nothing_to_do, merge_rows

STUCK_OCCURRENCES: Final = 3
STUCK_OCCURRENCES_AT_FIRST: Final = 10
"""The occurrences that a run must outlast to be stuck, if its job has no success to compare it with."""
STUCK_FACTOR: Final = 3
STUCK_DAYS: Final = 35
"""For how long a success counts. That covers the last run of a monthly job."""
MIN_STUCK_SECONDS: Final = 30.0
SHORT_SUCCESS: Final = MIN_STUCK_SECONDS / STUCK_FACTOR
"""A shorter success counts as one of this length, so it need not be remembered."""
UNENDED: Final = "a timeout or a cancel could not end the run"


@dataclass(frozen=True, slots=True)
class JobRuns:
    """The runs of one job. Each record names its node and has no output.

    ``history``: the latest 20 runs and skips, oldest first. ``running``: (node, run) pairs, oldest first.
    ``streak``: the failures since the last success, up to 1,000. ``failing_since``: the end of the first of them.
    ``nodes``: the runs by node, for a job that runs on every node. A failing node supplies ``last`` and the streak.
    ``usual_duration``: the median seconds of the latest successful runs, or None if there are too few.
    ``missed``: the latest row of missed occurrences, unless a success or a dismissal has closed it.
    ``lost``: a (node, run) pair whose daemon was lost during the run, and which has no row yet.
    ``deciding``: the rows from which ``judge`` works out the state, oldest first. They may have left ``history``.
    ``last_failure``: the end of the latest failed run that this node knows, even if the job has recovered since.
    ``longest_success``: during a run, the seconds of the job's longest success of 35 days on any node, but at least 10.
    """

    history: tuple[RunRecord, ...] = ()
    last: LastRun | None = None
    running: tuple[tuple[str, LiveRun], ...] = ()
    streak: int = 0
    failing_since: float | None = None
    last_success: float | None = None
    nodes: Mapping[str, JobRuns] = field(default_factory=dict)
    usual_duration: float | None = None
    missed: RunRecord | None = field(default=None, repr=False)
    lost: tuple[str, LiveRun] | None = field(default=None, repr=False, compare=False)
    deciding: tuple[RunRecord, ...] = field(default=(), repr=False, compare=False)
    last_failure: float | None = field(default=None, repr=False, compare=False)
    longest_success: float | None = field(default=None, repr=False, compare=False)

    def judge(self, *, needs_time: bool = False, holds: bool = False) -> JobState:
        """Return the job's state. ``holds``: the job has ``onlyIfLastSucceeded``.

        With ``needs_time``, a manual run without a time does not make up for an occurrence.
        """
        rows = self.deciding
        if not rows:
            kept_apart = (self.last.judged, self.last.run) if self.last else ()
            older = [row for row in kept_apart if row is not None]
            rows = merge_rows(len(older) + len(self.history), older, self.history)
        return judge_job(rows, needs_time=needs_time, holds=holds)

    def find_stuck(self, job: Job, now: float, waits: Iterable[float] = ()) -> RunRecord | None:
        """Return a row that describes a stuck run, if there is one. All nodes get the same row.

        ``waits`` are the times at which attempts of the job began to wait for a pool.
        """
        for node, run in self.running:
            if run.stuck_since is not None:
                return make_unended_row(node, run)
        if not self.running:
            return None
        return _find_pile(job, self, waits) or _find_day_old(job, self, now)


def compute_stuck_age(job: Job, runs: JobRuns) -> float:
    """Return the seconds that a run must have lasted to be stuck, unless it cannot be ended."""
    if (limit := read_max_runtime(job)) is not None:
        return limit
    return STUCK_FACTOR * (runs.longest_success or SHORT_SUCCESS)


def read_max_runtime(job: Job) -> float | None:
    """Return the job's ``sla.maxRuntimeSeconds``, if it is written."""
    sla = job.options.raw.get("sla")
    limit = sla.get("maxRuntimeSeconds") if isinstance(sla, Mapping) else None
    return limit if isinstance(limit, int | float) else None


def _find_pile(job: Job, runs: JobRuns, waits: Iterable[float]) -> RunRecord | None:
    """Describe the oldest run, if several later ones were delayed, are active beside it, or had nothing to do."""
    node, run = runs.running[0]
    has_success = runs.longest_success is not None
    skips = [row.finished_at for row in runs.history if row.skip_reason in OVERLAP_SKIPS]
    beside = [each for _, each in runs.running[1:]]
    if not has_success or run.key.params:
        # Nothing says how long this run may take. Only the schedule measures it then, and a backfill does not.
        beside = [each for each in beside if each.key.trigger is Trigger.SCHEDULE]
    signs = {
        "later occurrences cannot start": [*skips, *waits],
        "later runs pile up beside it": [each.started_at for each in beside],
        # A command under `flock -n` ends so while the first run has the lock.
        "later runs have nothing to do": [row.finished_at for row in runs.history if had_nothing_to_do(row)],
    }
    enough = STUCK_OCCURRENCES if has_success else STUCK_OCCURRENCES_AT_FIRST
    for sign, times in signs.items():
        later = [at for at in times if at > run.started_at]
        lasts = max(later, default=0.0) - run.started_at
        if len(later) >= enough and lasts >= compute_stuck_age(job, runs):
            detail = f"a run has lasted over {format_span(lasts)}, and {sign}; {_explain_age(job, runs)}"
            return _make_stuck_row(node, run, max(later), detail)
    return None


def _find_day_old(job: Job, runs: JobRuns, now: float) -> RunRecord | None:
    """Describe the oldest run without parameters, if it has lasted a day. A rare job has no later runs for weeks."""
    # A timeout will end the run, and the run of an @reboot job may be a service.
    if runs.longest_success is None or job.options.execution_timeout is not None or job.schedule.reboot:
        return None
    age = max(DAY, compute_stuck_age(job, runs))
    for node, run in runs.running:
        if not run.key.params and now >= run.started_at + age:
            detail = f"a run has lasted over {format_span(age)}; {_explain_age(job, runs)}"
            return _make_stuck_row(node, run, run.started_at + age, detail)
    return None


def _explain_age(job: Job, runs: JobRuns) -> str:
    if (limit := read_max_runtime(job)) is not None:
        return f"the limit is {format_span(max(1, limit))} (sla.maxRuntimeSeconds)"
    record = "the job has not succeeded yet"
    if runs.longest_success is not None:
        record = f"no recent success took more than {format_span(runs.longest_success)}"
    return f"{record} (to allow more, set sla.maxRuntimeSeconds)"


def is_still_stuck(runs: JobRuns, row: RunRecord) -> bool:
    """Return True for the row of a stuck run that is still active. No success of another run ends its alert."""
    return row.skip_reason == STUCK and any(run.key.run_id == row.key.run_id for _, run in runs.running)


def describe_unended(run: LiveRun) -> str:
    """Say that a run cannot be ended, and where to look for it."""
    place = run.handle or "the log of its node lists the processes"
    return f"{UNENDED}, so it stays active; end it by hand ({place})"


def make_unended_row(node: str, run: LiveRun) -> RunRecord:
    """Return the row that describes a run with ``stuck_since``."""
    return _make_stuck_row(node, run, run.stuck_since or run.started_at, describe_unended(run))


def _make_stuck_row(node: str, run: LiveRun, at: float, detail: str) -> RunRecord:
    return make_skipped_row(run.key, at=at, reason=STUCK, detail=detail, node=node, started_at=run.started_at)


@dataclass(frozen=True, slots=True)
class Member:
    """A node of the cluster. ``address`` is the URL of its web API, and ``last_contact`` is a Unix time.

    ``waiting``: the attempts that admission rules delay there, by job, oldest first. ``pools``: the pools that it
    sees in use, without their counters. ``retries``: its pending retries, by job. All three are empty for this node,
    and for a node that is not up.
    ``gives_way``: it cannot run a job, and leads only if no other node can. ``never_leads``: it has ``neverLead``.
    ``is_unheard``: it is silent, but this node could not read the store during a part of that silence.
    """

    name: str
    status: Literal["up", "silent", "stopped", "unknown"]
    address: str | None = None
    version: str | None = None
    last_contact: float | None = None
    waiting: Mapping[str, tuple[WaitingAttempt, ...]] = field(default_factory=dict, hash=False)
    pools: Mapping[str, PoolUse] = field(default_factory=dict, hash=False)
    retries: Mapping[str, PendingRetry] = field(default_factory=dict, hash=False, repr=False)
    drained: bool = field(default=False, repr=False)
    gives_way: bool = field(default=False, repr=False)
    never_leads: bool = field(default=False, repr=False)
    is_unheard: bool = field(default=False, repr=False)


@dataclass(frozen=True, slots=True)
class Cancelled:
    """A node's confirmation that it has signalled ``runs`` runs. ``retry``: it has dropped a waiting retry.

    ``waiting`` counts the dropped attempts that admission rules delayed.
    """

    node: str
    runs: int
    retry: bool
    waiting: int = field(default=0, repr=False)


@dataclass(frozen=True, slots=True)
class CancelReport:
    """The ``nodes`` that have confirmed a cancellation.

    ``unconfirmed``: the nodes whose run or retry of the job may go on. ``note``: what is known of those and of
    other nodes that were not reached, or None.
    """

    nodes: tuple[Cancelled, ...]
    unconfirmed: tuple[str, ...] = ()
    note: str | None = None


@dataclass(frozen=True, slots=True)
class Coverage:
    """How a node learns of other nodes' runs. ``note`` explains why some may be missing, or is None.

    ``source`` is ``local`` for a single daemon, and ``none`` if nothing connects the nodes of a cluster.
    """

    source: Literal["local", "store", "peers", "none"]
    note: str | None = None
