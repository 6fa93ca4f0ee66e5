"""The sweep: finds the undecided occurrences in the catch-up window and chooses a start or a skip for each.

Every sweep considers all of them, so a badly timed change of leader, late answer or restart cannot lose one.
"""

import heapq
from collections.abc import Callable, Iterable
from enum import StrEnum
from typing import Final

from msgspec import Struct

from cronstable.cron.expression import Schedule
from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.decision import Reason
from cronstable.model.job import Job, is_every_node
from cronstable.model.maintenance import NO_WINDOWS, WindowSet
from cronstable.model.policies import ConcurrencyPolicy, OnMissed
from cronstable_daemon.engine.claims.rules.metadata import list_backlog
from cronstable_daemon.engine.claims.rules.types import KnownSince, Ledger, Skip, Start, SweepResult
from cronstable_daemon.model.schedule_edits import has_new_rules

SHORTEST_WINDOW: Final = 60.0
HANDOVERS_PER_WINDOW: Final = 3
LATE_AFTER: Final = 10.0
"""Seconds after its scheduled time from which a start counts as a catch-up."""
CLOCK_STEP_TOLERANCE: Final = 1.0
"""Seconds that the wall clock must step back before the window is computed again."""


class CatchUpMode(StrEnum):
    """The policy for late occurrences (``cluster.catchUp.mode``)."""

    ALL = "all"
    LAST = "last"
    NONE = "none"


def compute_auto_window(worst_handover: Seconds) -> Seconds:
    """Return the length of ``window: auto``, given the longest time that a change of leader can take."""
    return max(SHORTEST_WINDOW, HANDOVERS_PER_WINDOW * worst_handover)


class ClaimableJob(Struct, frozen=True):
    """The settings of a job that the sweep needs."""

    name: str
    order: int  # position in the configuration
    schedule: Schedule
    coalesce: bool = False  # runs may not overlap, so only the newest due occurrence starts
    deadline: Seconds | None = None  # `startingDeadlineSeconds`
    takes_turns: bool = False  # under admission rules, its due occurrences start one after another
    on_missed: OnMissed = OnMissed.SKIP
    windows: WindowSet = NO_WINDOWS  # the maintenance windows that pause it


def is_claimable(job: Job) -> bool:
    """Return True if occurrences of ``job`` go through the claim log."""
    return job.options.enabled and job.schedule.timed and not is_every_node(job)


def is_exclusive(job: Job) -> bool:
    """Return True if runs of ``job`` may not overlap."""
    return job.options.concurrency_policy in (ConcurrencyPolicy.FORBID, ConcurrencyPolicy.REPLACE)


def make_claimable(job: Job, order: int) -> ClaimableJob:
    """Extract the settings that the sweep needs from ``job``."""
    options = job.options
    return ClaimableJob(
        job.name,
        order,
        job.schedule,
        coalesce=is_exclusive(job),
        deadline=options.starting_deadline,
        takes_turns=options.concurrency_policy is ConcurrencyPolicy.FORBID,
        on_missed=options.on_missed,
        windows=job.windows.pausing,
    )


class DueOccurrences:
    """The due occurrences of all jobs that are still undecided, as far as this process knows.

    An occurrence expires after ``window`` seconds, unless a sweep has picked it up by choosing its start or skip.
    Then it stays until that is logged.
    """

    def __init__(self, window: Seconds) -> None:
        self.window = window
        self._jobs: dict[str, ClaimableJob] = {}
        self._due: dict[str, list[EpochSeconds]] = {}
        self._heap: list[tuple[EpochSeconds, int, str]] = []
        self._kept: set[tuple[str, EpochSeconds]] = set()
        self._excluded: set[tuple[str, EpochSeconds]] = set()  # by the calendars or zone rules of their time
        self._wall: float | None = None

    @property
    def next_at(self) -> EpochSeconds | None:
        """The scheduled time of the next occurrence that was not due at the last sweep."""
        return self._heap[0][0] if self._heap else None

    @property
    def oldest_kept(self) -> EpochSeconds | None:
        """The oldest scheduled time for which the last sweep chose a start or a skip."""
        return min((at for _, at in self._kept), default=None)

    def list_soonest(self, count: int) -> tuple[str, ...]:
        """Return the names of the ``count`` jobs that are due next."""
        return tuple(name for _, _, name in heapq.nsmallest(count, self._heap))

    def load(self, jobs: Iterable[ClaimableJob], wall: float) -> bool:
        """Replace the job set. Occurrences of removed jobs are forgotten. Return True if dates or zones changed."""
        old = self._jobs
        self._jobs = {job.name: job for job in jobs}
        since = int(wall - self.window)
        has_new_dates = False
        self._excluded = {(name, at) for name, at in self._excluded if at > since}
        for name, job in self._jobs.items():
            before = old.get(name, job).schedule
            if before.calendars not in ((), job.schedule.calendars) or has_new_rules(before, job.schedule):
                times = job.schedule.fires(since, int(wall), int(wall) - since)
                has_new_dates = True
                self._excluded.update((name, at) for at in times if before.next_after(at - 1) != at)
        self._kept = {(job, at) for job, at in self._kept if job in self._jobs}
        self._seed(wall)
        return has_new_dates

    def forget_waiting(self) -> None:
        """Let occurrences picked up by a sweep expire again, because this node cannot claim them."""
        self._kept.clear()

    def look_again(self) -> None:
        """Have the next sweep find the occurrences of the window anew, including those that seemed decided."""
        self._wall = None

    def _seed(self, wall: float) -> None:
        """Find all occurrences in the window anew. Older ones stay only if a sweep has picked them up."""
        since = int(wall - self.window)
        until = int(wall)
        self._wall = wall
        self._due = {}
        self._heap = []
        for name, at in sorted(self._kept):
            if at <= since:
                self._due.setdefault(name, []).append(at)
        for job in self._jobs.values():
            self._add(job, since, until)

    def _add(self, job: ClaimableJob, after: EpochSeconds, until: EpochSeconds) -> None:
        """Add the job's occurrences in (after, until], and schedule its next one."""
        at = job.schedule.next_after(after)
        while at is not None and at <= until:
            if (job.name, at) not in self._excluded:
                self._due.setdefault(job.name, []).append(at)
            at = job.schedule.next_after(at)
        if at is not None:
            heapq.heappush(self._heap, (at, job.order, job.name))

    def advance(self, wall: float) -> None:
        """Add the occurrences that are due by ``wall`` and expire those that have left the window."""
        if self._wall is None or wall < self._wall - CLOCK_STEP_TOLERANCE:
            self._seed(wall)
        self._wall = wall
        since = int(wall - self.window)
        while self._heap and self._heap[0][0] <= wall:
            at, _, name = heapq.heappop(self._heap)
            if at > since:
                self._due.setdefault(name, []).append(at)
            self._add(self._jobs[name], max(at, since), int(wall))
        for name, due in self._due.items():
            if due and due[0] <= since:
                self._due[name] = [at for at in due if at > since or (name, at) in self._kept]

    def find_undecided(
        self, ledger: Ledger, known: KnownSince, wall: float
    ) -> Iterable[tuple[ClaimableJob, list[EpochSeconds]]]:
        """Yield each job with its unclaimed due times, leaving out those from before the job was known."""
        still_due = {}
        for name, due in self._due.items():
            unclaimed = [at for at in due if not ledger.is_claimed(name, at)]
            if unclaimed:
                still_due[name] = unclaimed
        self._due = still_due
        for name, due in self._due.items():
            since = known.get_since(name)
            ready = [at for at in due if since < at <= wall]
            if ready:
                yield self._jobs[name], ready

    def is_kept(self, job: str, at: EpochSeconds) -> bool:
        """Return True if the last sweep has picked up the occurrence."""
        return (job, at) in self._kept

    def has_newer(self, job: str, at: EpochSeconds) -> bool:
        """Return True if a later occurrence of the job is due and undecided too."""
        return self._due.get(job, (at,))[-1] > at

    def keep(self, occurrences: Iterable[tuple[str, EpochSeconds]]) -> None:
        """Protect exactly these occurrences from expiring while they wait for an append."""
        self._kept = set(occurrences)


class LocalChecks(Struct, frozen=True):
    """What this process knows beyond the log. The callbacks take a job's name, and some a scheduled time."""

    paused: Callable[[str, EpochSeconds], bool] = lambda job, at: False  # the scheduled time is in a pause
    blocked: Callable[[str], bool] = lambda job: False  # an active run forbids another
    waits: Callable[[str], bool] = lambda job: False  # another node is ending the run to be replaced
    started: Callable[[str, EpochSeconds], bool] = lambda job, at: False  # already started here without a claim
    has_rules: Callable[[str], bool] = lambda job: False  # admission rules decide when its occurrences start
    is_waiting: Callable[[str, EpochSeconds], bool] = lambda job, at: False  # already left to those rules
    is_behind: Callable[[str, EpochSeconds], bool] = lambda job, at: False  # it belongs behind a catch-up
    has_gap: Callable[[str], bool] = lambda job: False  # older occurrences are on their way to the backlog
    has_starts_left: bool = False  # the last sweep's on-time starts are not all claimed yet


class CatchUpRules(Struct, frozen=True):
    """The ``cluster.catchUp`` settings. ``limit`` is the number of late starts at a time, over all jobs."""

    mode: CatchUpMode = CatchUpMode.ALL
    limit: int = 100
    repeat: frozenset[str] = frozenset()


class _SweepChoices:
    """The starts and skips that one sweep has chosen so far."""

    def __init__(self, occurrences: DueOccurrences, local: LocalChecks) -> None:
        self._occurrences = occurrences
        self._local = local
        self._starts: list[Start] = []
        self._skips: list[Skip] = []
        self._ruled: list[Start] = []  # left to admission rules
        self._behind: list[Start] = []  # for the backlog
        self._held: list[Start] = []  # for the backlog, because they are in a maintenance window
        self._postponed: list[Start] = []  # left to a later sweep
        self._order: dict[str, int] = {}  # the position of each job in the configuration
        self._several: set[str] = set()  # the jobs with more than one start

    def add(self, job: ClaimableJob, starts: list[Start], skips: list[Skip], *, has_backlog: bool) -> None:
        """Add one job's skips, and choose the way that each of its starts takes."""
        self._skips += skips
        self._order[job.name] = job.order
        if not starts:
            return
        if len(starts) > 1:
            self._several.add(job.name)
        if job.on_missed is OnMissed.RUN_ALL and self._local.has_gap(job.name):
            # The older times of the gap reach the backlog first.
            self._postponed += starts
            return
        count = _count_direct(job, starts, self._local, self._occurrences, has_backlog=has_backlog)
        self._behind += starts[count:]
        if self._local.has_rules(job.name):
            # The overlap is checked when the occurrence is admitted.
            self._ruled += starts[:count]
        elif self._local.blocked(job.name):
            self._skips += [Skip(job.name, start.at, Reason.CONCURRENCY_FORBID) for start in starts[:count]]
        else:
            self._starts += starts[:count]

    def take_held(self, job: ClaimableJob, due: list[EpochSeconds]) -> list[EpochSeconds]:
        """Take the times in the job's maintenance windows, unless they are skipped anyway. Return the others."""
        others = []
        for at in due:
            if job.windows.find_span(at) and not (
                self._local.started(job.name, at) or self._local.paused(job.name, at)
            ):
                self._held.append(Start(job.name, at, late=True))
            else:
                others.append(at)
        return others

    def list_kept(self) -> list[tuple[str, EpochSeconds]]:
        """Return the occurrences that must not expire before they are logged."""
        starts = (*self._postponed, *self._starts, *self._behind, *self._held)
        return [(start.job, start.at) for start in starts] + [(skip.job, skip.at) for skip in self._skips]

    def make_result(self, rules: CatchUpRules) -> SweepResult:
        """Put the starts in the order that ``sweep`` describes, and apply the limit on late ones."""
        several, order = self._several, self._order
        waiting_jobs = set(filter(self._local.waits, order))
        waiting = [start for start in self._starts if start.job in waiting_jobs]
        starts = [start for start in self._starts if start.job not in waiting_jobs]
        starts.sort(key=lambda start: (start.late, start.job in several, start.at, order[start.job]))
        on_time = [start for start in starts if not start.late]
        count = len(on_time) + rules.limit
        first = starts[:count]
        later = tuple(starts[count:])
        if self._local.has_starts_left:
            # The late starts of jobs with one due occurrence move to the front.
            first.sort(key=lambda start: not start.late or start.job in several)
        left = [start.at for start in (*later, *waiting)] + [skip.at for skip in self._skips]
        return SweepResult(
            tuple(first),
            tuple(self._skips),
            waiting=min(left, default=None),
            repeat=rules.repeat,
            later=later,
            ruled=tuple(self._ruled),
            behind=(*self._behind, *self._held),
            held_until=max((start.at for start in self._held), default=0),
        )


def sweep(
    occurrences: DueOccurrences,
    ledger: Ledger,
    known: KnownSince,
    rules: CatchUpRules,
    local: LocalChecks,
    wall: float,
    opened_at: float,
) -> SweepResult:
    """Return the starts and skips to append. On-time starts come first, then late ones, oldest first.

    In both groups, jobs with one due occurrence come before jobs with several, so frequent jobs cannot crowd them out.
    With ``local.has_starts_left``, up to ``rules.limit`` late starts of jobs with one due occurrence move to the front.
    An overloaded leader would otherwise never reach them.
    ``opened_at`` is the wall time at which this term opened. Occurrences scheduled before it are late.
    """
    occurrences.advance(wall)
    choices = _SweepChoices(occurrences, local)
    for job, due in occurrences.find_undecided(ledger, known, wall):
        backlog = list_backlog(ledger, job.name)
        undecided = [at for at in due if not (at in backlog or local.is_waiting(job.name, at))]
        if job.windows:
            undecided = choices.take_held(job, undecided)
        starts, skips = _decide_job(job, undecided, rules, local, wall, opened_at)
        choices.add(job, starts, skips, has_backlog=bool(backlog))
    occurrences.keep(choices.list_kept())
    return choices.make_result(rules)


def _count_direct(
    job: ClaimableJob, found: list[Start], local: LocalChecks, occurrences: DueOccurrences, *, has_backlog: bool
) -> int:
    """Return how many of a job's starts the sweep makes itself. The others join the backlog."""
    if job.on_missed is OnMissed.SKIP:
        return len(found)
    if local.is_behind(job.name, found[-1].at):
        return 0
    follows_backlog = has_backlog and job.on_missed is OnMissed.RUN_ALL
    if found[0].late and (follows_backlog or local.blocked(job.name)):
        return 0
    if len(found) > 1 and (found[0].late or job.coalesce):
        # If the backlog had no room at the last sweep, the oldest does not wait for it.
        was_refused = occurrences.is_kept(job.name, found[0].at) and not has_backlog
        return 1 if was_refused else 0
    return len(found)


def is_late(at: EpochSeconds, wall: float, opened_at: float) -> bool:
    """Return True if the occurrence was due before this term opened or more than ``LATE_AFTER`` seconds ago."""
    return at < int(opened_at) or wall - at > LATE_AFTER


def find_expiry(job: Job, at: EpochSeconds, ledger: Ledger, wall: float, window: Seconds) -> Reason | None:
    """Return why an occurrence whose claim was returned is too late to start, or None. ``onMissed`` applies."""
    deadline = job.options.starting_deadline
    on_missed = job.options.on_missed
    boundary = int(wall - window)
    if deadline is not None and wall - at > deadline:
        return Reason.STARTING_DEADLINE
    if job.options.concurrency_policy is ConcurrencyPolicy.REPLACE and _has_newer_claim(ledger, job.name, at):
        return Reason.COALESCED  # Its start would replace the newer run.
    if at > boundary or on_missed is OnMissed.RUN_ALL:
        return None
    newest = job.schedule.prev_before(int(wall) + 1) or at
    is_picked = on_missed is OnMissed.RUN_ONCE and (newest <= at or _is_paused(ledger, job.name, newest))
    return None if is_picked else Reason.OUTSIDE_WINDOW


def _has_newer_claim(ledger: Ledger, job: str, at: EpochSeconds) -> bool:
    return any(claim.job == job and claim.at > at for claim in ledger.open.values())


def _is_paused(ledger: Ledger, job: str, at: EpochSeconds) -> bool:
    decision = ledger.get_decision(job, at)
    return decision is not None and decision.reason == Reason.PAUSED


def _decide_job(
    job: ClaimableJob, due: list[EpochSeconds], rules: CatchUpRules, local: LocalChecks, wall: float, opened_at: float
) -> tuple[list[Start], list[Skip]]:
    skips: list[Skip] = []
    candidates: list[EpochSeconds] = []
    for at in due:
        reason = _find_skip_reason(job, at, rules, local, wall, opened_at)
        if reason is None:
            candidates.append(at)
        else:
            skips.append(Skip(job.name, at, reason))
    has_late = bool(candidates) and is_late(candidates[0], wall, opened_at)
    if _keeps_newest(job, rules, local, has_late=has_late):
        skips += [Skip(job.name, at, Reason.COALESCED) for at in candidates[:-1]]
        candidates = candidates[-1:]
    return [Start(job.name, at, late=is_late(at, wall, opened_at)) for at in candidates], skips


def _keeps_newest(job: ClaimableJob, rules: CatchUpRules, local: LocalChecks, *, has_late: bool) -> bool:
    """Return True if only the newest due occurrence starts. ``onMissed`` takes the place of ``catchUp.mode``."""
    if job.on_missed is OnMissed.RUN_ALL:
        return False
    wants_only_newest = has_late if job.on_missed is OnMissed.RUN_ONCE else rules.mode is CatchUpMode.LAST
    if wants_only_newest:
        return True
    if not job.coalesce:
        return False
    starts_in_turn = job.takes_turns and local.has_rules(job.name)
    return not starts_in_turn


def _find_skip_reason(
    job: ClaimableJob, at: EpochSeconds, rules: CatchUpRules, local: LocalChecks, wall: float, opened_at: float
) -> Reason | None:
    if local.started(job.name, at):
        return Reason.STARTED_UNCLAIMED
    if local.paused(job.name, at):
        return Reason.PAUSED
    if job.deadline is not None and wall - at > job.deadline:
        return Reason.STARTING_DEADLINE
    if rules.mode is CatchUpMode.NONE and job.on_missed is OnMissed.SKIP and is_late(at, wall, opened_at):
        return Reason.CATCH_UP_OFF
    return None
