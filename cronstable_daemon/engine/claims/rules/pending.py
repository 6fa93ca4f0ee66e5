"""Connects the scheduler to the claim log, and the claim log to the launcher.

This module decides whether a claim may be launched and what is logged if it is not. ``ClaimLauncher`` and
``ClaimWriter`` do the launching, waiting and writing.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from types import MappingProxyType
from typing import Final, Protocol

from msgspec import Struct, structs

from cronstable.model.clock import EpochSeconds, Instant, Seconds
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.job import Job
from cronstable.model.policies import ClusterPolicy, ConcurrencyPolicy
from cronstable_daemon.engine.claims.rules import log as claim_log
from cronstable_daemon.engine.claims.rules import sweep
from cronstable_daemon.engine.claims.rules.metadata import read_unknown
from cronstable_daemon.engine.claims.rules.session import Session
from cronstable_daemon.engine.claims.rules.sweep import CatchUpRules, LocalChecks, is_claimable, is_exclusive
from cronstable_daemon.engine.claims.rules.types import (
    CLAIMS_PER_APPEND,
    IDS_PER_APPEND,
    Claim,
    Dropped,
    KnownSince,
    Ledger,
    Skip,
    Spawned,
    Start,
    SweepResult,
    TermPhase,
    WaitingInLauncher,
)
from cronstable_daemon.engine.occurrences.ranges import TimeRange
from cronstable_daemon.model.attempt import Attempt, Cause

LAUNCH_BATCH_SIZE: Final = 16
"""Maximum number of claims that are launched at the same time."""
LAUNCH_TIMEOUT: Final[Seconds] = 1.0
"""Seconds that a slow launch may delay the next batch of claims."""

UNCLAIMED_RANGES_KEPT: Final = 32
FORGET_INTERVAL: Final[Seconds] = 10.0

PERMANENT_REFUSALS: Final = frozenset(
    {Reason.DISABLED, Reason.PAUSED, Reason.LAST_NOT_SUCCEEDED, Reason.STORE_UNAVAILABLE}
)
"""Reasons for refusing a spawn that skip the claim. Any other reason only defers it."""

type ClaimKey = tuple[str, EpochSeconds, int]
"""Job name, scheduled time and attempt number."""


class Admitter(Protocol):
    """The part of ``AdmissionController`` that the sweep needs."""

    def may_delay(self, job: Job) -> bool: ...
    def is_paused(self, job: Job) -> bool: ...
    def update(self) -> None: ...
    def has_capacity(self, job: str, planned: Sequence[str]) -> bool: ...


class LocalFacts(Struct, frozen=True):
    """What the sweep needs to know about this daemon."""

    occupied: Callable[[str], bool]  # whether a run of the job is active or queued here
    paused: Callable[[Job, EpochSeconds], bool]  # whether the scheduled time is in a pause
    awaiting_takeover: frozenset[str]  # the jobs that wait for the takeover of their last run
    admissions: Admitter


class PendingClaims:
    """Tracks the due occurrences, requested attempts and launches of this process, across restarts of the election.

    The sweep finds due occurrences by itself. A retry or a missed occurrence is claimed only on request.
    """

    def __init__(self) -> None:
        # Dicts serve as ordered sets, so that results do not depend on string hashing.
        self._due: dict[tuple[str, EpochSeconds], None] = {}
        self._unclaimed: dict[str, list[TimeRange]] = {}
        self._requested: dict[ClaimKey, Attempt] = {}
        self._launching: dict[str, None] = {}
        self._unpaused: set[tuple[ClaimKey, int]] = set()  # the last plan's starts from a sweep, with their fence
        self._forgotten_in = 0
        self.callers: dict[ClaimKey, str] = {}
        self.backlog_checks: list[Callable[[Job, EpochSeconds], bool]] = []
        """The functions that say whether a due occurrence belongs in its job's backlog."""

    @property
    def is_idle(self) -> bool:
        """Whether no occurrence, request or launch is outstanding."""
        return not (self._due or self._requested or self._launching)

    # -- attempts -----------------------------------------------------------------------------------------------------

    def register_due(self, job: Job, at: EpochSeconds, *, quorate: bool) -> bool:
        """Register an occurrence that the gate allows. Return True if it must be claimed before it starts."""
        if should_start_unclaimed(job, quorate=quorate):
            self._remember_unclaimed(job, at)
            return False
        self._due[(job.name, at)] = None
        return True

    def request(self, session: Session, attempt: Attempt, at: EpochSeconds, now: Instant) -> None:
        """Queue a retry or a missed occurrence for the next append, or for launch if it is already claimed."""
        key = (attempt.job.name, at, attempt.number)
        self._requested[key] = attempt
        session.swept_at = float("-inf")
        for claim in session.state.pending:
            if make_claim_key(claim.start) == key and claim.run_id not in self._launching:
                session.feed(WaitingInLauncher(claim.run_id, waits=False), now)

    def withdraw_retries(self, job: str) -> None:
        """Remove the requested retries of ``job``."""
        for key in self._list_requested(Cause.RETRY):
            if key[0] == job:
                del self._requested[key]

    def drop_retry_claims(self, session: Session, job: str, now: Instant) -> None:
        """Have the claimed retries of ``job`` logged as skipped."""
        for claim in self._list_unlaunched(session):
            if claim.start.job == job and is_retry(claim.start):
                session.feed(Dropped(claim.run_id, Reason.RETRY_SETTLED), now)

    def _list_unlaunched(self, session: Session) -> list[Claim]:
        """Return the claims that are not launching, including those whose append has no answer yet."""
        claims = (*session.state.pending, *claim_log.list_unanswered(session.state))
        return [claim for claim in claims if claim.run_id not in self._launching]

    def withdraw_all(self, session: Session | None) -> list[Attempt]:
        """Remove and return the requested attempts that are not launching, when a term ends."""
        claims = session.state.pending if session is not None else ()
        launching = {make_claim_key(claim.start) for claim in claims if claim.run_id in self._launching}
        return [self._requested.pop(key) for key in tuple(self._requested) if key not in launching]

    def withdraw_unsent(self, session: Session, is_wanted: Callable[[str], object]) -> list[Attempt]:
        """Remove and return the requested attempts of some jobs, unless their claims are logged or on their way."""
        if session.state.pending_append is not None:
            return []
        claimed = {make_claim_key(claim.start) for claim in session.state.pending}
        unsent = [key for key in self._requested if key not in claimed]
        return [self._requested.pop((job, at, attempt)) for job, at, attempt in unsent if is_wanted(job)]

    def withdraw(self, start: Start) -> Attempt | None:
        """Remove and return the attempt that requested ``start``, if there is one."""
        return self._requested.pop(make_claim_key(start), None)

    def is_requested(self, start: Start) -> bool:
        """Return True if an attempt waits for ``start``."""
        return make_claim_key(start) in self._requested

    def _list_requested(self, cause: Cause) -> list[ClaimKey]:
        return [key for key, attempt in self._requested.items() if attempt.cause is cause]

    def record_skips(self, skips: Sequence[Skip]) -> list[Skip]:
        """Stop tracking occurrences that were logged as skipped. Return the skips to show in the decision history."""
        for skip in skips:
            self._due.pop((skip.job, skip.at), None)
            self.callers.pop((skip.job, skip.at, skip.attempt), None)
        return [skip for skip in skips if skip.reason != Reason.STARTED_UNCLAIMED]

    def forget_old(self, since: float) -> None:
        """Stop tracking occurrences scheduled at or before ``since``, at most once per ``FORGET_INTERVAL``."""
        if (period := int(since // FORGET_INTERVAL)) != self._forgotten_in:
            self._forgotten_in = period
            self._due = {(job, at): None for job, at in self._due if at > since}

    # -- claiming -----------------------------------------------------------------------------------------------------

    def plan_append(self, session: Session, facts: LocalFacts, now: Instant) -> SweepResult:
        """Return the starts and skips for the next append, sweeping again if the last result is stale or used up."""
        term = session.state.term
        now = session.correct(now)
        if term is None or term.phase is not TermPhase.OPEN or session.state.pending_append is not None:
            return SweepResult()
        if claim_log.list_unspawned(session.state):
            return SweepResult()
        left = self._continue_sweep(session, facts, now, term.opened_at)
        left = structs.replace(left, spawned=session.handover.started_runs, settled=session.handover.is_settled)
        rest = session.left = SweepResult(
            left.starts[CLAIMS_PER_APPEND:], left.skips[IDS_PER_APPEND:], left.waiting, left.repeat, later=left.later
        )
        wants = structs.replace(
            left,
            starts=left.starts[:CLAIMS_PER_APPEND],
            skips=left.skips[:IDS_PER_APPEND],
            waiting=_find_oldest(rest, session.state.ledger),
            durable=session.durable,
            expired=session.find_expired(now.wall),
            unresolved=_find_waiting_returns(session, now),
        )

        if wants.starts:
            self._unpaused = {(make_claim_key(start), term.fence) for start in wants.starts}

        def is_busy(name: str) -> bool:
            """Return True if the repeat of an interrupted run must wait for a pause or for another run of its job."""
            if facts.admissions.is_paused(session.jobs[name]):
                return True
            if session.jobs[name].options.concurrency_policy is ConcurrencyPolicy.ALLOW:
                return False
            is_waiting = name in facts.awaiting_takeover or any(start.job == name for start in left.starts)
            return is_waiting or facts.occupied(name) or session.handover.runs_elsewhere(name, now.boot)

        repeats: list[str] = []

        def take_permit(name: str) -> bool:
            if fits := facts.admissions.has_capacity(name, repeats):
                repeats.append(name)
            return fits

        return session.runs.extend_plan(
            session.add_progress(wants, now), session.state, session.handover, is_busy, take_permit, now.boot
        )

    def _continue_sweep(self, session: Session, facts: LocalFacts, now: Instant, opened_at: float) -> SweepResult:
        """Return what is left of the last sweep, or the result of a new sweep if that rest is stale or empty."""
        left = session.left
        next_at = session.due.next_at
        # A newly due occurrence overtakes late starts at once. Behind on-time starts, it waits for the next sweep.
        is_due = next_at is not None and next_at <= now.wall and all(start.late for start in left.starts)
        stale = is_due or now.boot >= session.swept_at + session.sweep_interval
        if not (left.starts or left.skips):
            # A sweep reads all due jobs. Sweeping again after every `limit` late starts would take quadratic time.
            limit = session.late_starts_at_once
            left = structs.replace(left, starts=left.later[:limit], later=left.later[limit:])
        if stale or not (left.starts or left.skips):
            left = self._sweep(session, facts, now, opened_at)
            session.swept_at = now.boot
        return left

    def _sweep(self, session: Session, facts: LocalFacts, now: Instant, opened_at: float) -> SweepResult:
        """Sweep the due occurrences, and add the attempts that were admitted or requested."""
        local = self._make_checks(session, facts, now)
        rules = CatchUpRules(session.mode, session.late_starts_at_once, session.repeat)
        state = session.state
        known = KnownSince() if state.known is None else state.known.since
        session.begin_sweep(now)
        wants = sweep.sweep(session.due, state.ledger, known, rules, local, now.wall, opened_at)
        session.gaps.end_sweep(now.wall, session.due.oldest_kept, session.due.next_at)
        session.gaps.mark_postponed(wants.held_until, state.ledger)
        for start in wants.behind:
            session.gaps.add_to_backlog(start.job, [start.at], state.ledger)
        for start in wants.ruled:
            session.waits.add(start)
        facts.admissions.update()
        if admitted := _list_admitted(session, local):
            ahead = session.late_starts_at_once if local.has_starts_left else 0
            wants = structs.replace(wants, starts=(*admitted[:ahead], *wants.starts, *admitted[ahead:]))
        if not self._requested:
            return wants
        # A retry waits until the failed attempt's claim is resolved. Its own claim would close that one, and the
        # failure might never be reported.
        unresolved = session.runs.list_unresolved(state)
        retries = []
        for name, at, attempt in self._list_open_requests(session, Cause.RETRY):
            if (name, at) not in unresolved and not _follows_former_leader(session, name, now):
                retries.append(Start(name, at, attempt))
        missed = self._list_missed_starts(session, facts, now)
        return structs.replace(wants, starts=(*retries, *missed, *wants.starts))

    def _make_checks(self, session: Session, facts: LocalFacts, now: Instant) -> LocalChecks:
        """Return the answers to the sweep's questions about this process and the handover notes."""
        jobs = session.jobs

        def is_uncertain(name: str) -> bool:
            """Return True if it is not known yet whether the job's last run is still going."""
            return name in facts.awaiting_takeover or session.handover.is_awaiting_refresh(jobs[name], now.boot)

        return LocalChecks(
            paused=lambda name, at: facts.paused(jobs[name], at),
            blocked=lambda name: not is_uncertain(name) and _is_blocked(jobs[name], session, facts, now),
            waits=lambda name: is_uncertain(name) or session.handover.is_awaiting_cancel(jobs[name], now.boot),
            started=self._has_run_unclaimed,
            has_rules=lambda name: facts.admissions.may_delay(jobs[name]),
            is_waiting=session.waits.has,
            is_behind=lambda name, at: any(check(jobs[name], at) for check in self.backlog_checks),
            has_gap=lambda name: session.gaps.holds(jobs[name], session.state),
            has_starts_left=not all(start.late for start in session.left.starts),
        )

    def _list_open_requests(self, session: Session, cause: Cause) -> list[ClaimKey]:
        """Return the requested attempts with this cause that have no claim yet."""
        claimed = {make_claim_key(claim.start) for claim in session.state.pending}
        return [key for key in self._list_requested(cause) if key not in claimed]

    def _list_missed_starts(self, session: Session, facts: LocalFacts, now: Instant) -> list[Start]:
        """Return the requested catch-ups that can be claimed now. The others wait for a run or a pause to end."""
        starts = []
        for name, at, attempt in self._list_open_requests(session, Cause.MISSED):
            job = session.jobs.get(name)
            if job is None or name in facts.awaiting_takeover or session.gaps.is_skipping(name, at):
                continue
            # A catch-up replaces no run.
            is_behind = is_exclusive(job) and session.handover.runs_elsewhere(name, now.boot)
            if not (is_behind or _is_blocked(job, session, facts, now) or facts.admissions.is_paused(job)):
                starts.append(Start(name, at, attempt, late=True))
        return starts

    # -- launching ----------------------------------------------------------------------------------------------------

    def split_into_batches(self, claims: tuple[Claim, ...]) -> Iterable[list[Claim]]:
        """Yield the claims in order and in batches, leaving out those that are already launching."""
        for first in range(0, len(claims), LAUNCH_BATCH_SIZE):
            yield [claim for claim in claims[first : first + LAUNCH_BATCH_SIZE] if claim.run_id not in self._launching]

    def prepare_launch(self, session: Session, claim: Claim, job: Job | None, now: Instant) -> Attempt | None:
        """Return the attempt for a won claim, or drop or postpone the claim and return None.

        ``job`` is None if the job was removed from the configuration.
        """
        start, run_id = claim.start, claim.run_id
        if job is None or not is_claimable(job):
            session.feed(Dropped(run_id, Reason.DISABLED), now)
            return None
        self._due.pop((start.job, start.at), None)
        if start.attempt == 0 and self._has_run_unclaimed(start.job, start.at):
            session.feed(Dropped(run_id, Reason.STARTED_UNCLAIMED), now)
            return None
        requested = self._requested.get(make_claim_key(start))
        if requested is None and is_retry(start):
            # The retry sequence was deferred and will request this attempt again. Other claims need not wait for it.
            session.feed(WaitingInLauncher(run_id), now)
            return None
        self._launching[run_id] = None
        if requested is not None:
            return structs.replace(requested, job=job, run_id=run_id, late=start.late)
        cause = Cause.RERUN if start.attempt else Cause.DUE
        by = self.callers.pop(make_claim_key(start), None)
        return Attempt(job, cause, start.at, start.attempt, run_id=run_id, late=start.late, started_by=by)

    def record_launch(
        self, session: Session, claim: Claim, refusal: Decision | None, waits: bool, now: Instant
    ) -> None:
        """Record the launcher's answer. ``waits`` means that it queued the run behind an earlier one."""
        if refusal is not None:
            self._launching.pop(claim.run_id, None)
            # A refused retry keeps its claim, because its retry sequence asks again.
            waits = self.withdraw(claim.start) is not None and is_retry(claim.start)
        if waits:
            session.feed(WaitingInLauncher(claim.run_id), now)
        elif refusal is not None:
            session.feed(Dropped(claim.run_id, refusal.reason), now)

    def list_launching(self, session: Session, batch: Iterable[Claim]) -> list[Claim]:
        """Return the claims of ``batch`` that are still launching and delay the next batch."""
        queued = {claim.run_id for claim in session.state.pending if claim.queued}
        return [claim for claim in batch if claim.run_id in self._launching and claim.run_id not in queued]

    def stop_waiting(self, session: Session, batch: Iterable[Claim], now: Instant) -> None:
        """Let the next batch start after ``LAUNCH_TIMEOUT``. Unfinished launches continue."""
        for claim in self.list_launching(session, batch):
            session.feed(WaitingInLauncher(claim.run_id), now)

    def has_unlaunched(self, session: Session) -> bool:
        """Return True if a won claim still has to be passed to the launcher."""
        return any(claim.run_id not in self._launching for claim in claim_log.list_unspawned(session.state))

    def permit(self, session: Session, claim: Claim, gate: Decision, may_work: bool, now: Instant) -> Decision:
        """Make the final check before a spawn. After RUN the claim counts as started, even if the spawn fails.

        ``gate`` is the gate's current decision. ``may_work`` is whether this session may still claim and start runs.
        """
        if gate.reason is Reason.PAUSED and gate.verdict is Verdict.DEFER and self._precedes_pause(session, claim):
            gate = explain_launch(claim)
        if gate.reason is Reason.MAINTENANCE and not is_retry(claim.start):
            # A claim cannot wait, because it holds up all later ones. It was on its way when the window began.
            if now.wall - float(gate.evidence["since"] or 0) > sweep.LATE_AFTER:
                return Decision(Verdict.SKIP, Reason.OUTSIDE_WINDOW)
            gate = explain_launch(claim)
        if gate.verdict is Verdict.RUN:
            if not may_work or not claim_log.may_spawn(session.state, claim):
                return Decision(Verdict.DEFER, Reason.FENCED)
            session.feed(Spawned(claim.run_id, created=False), now)
            session.runs.begin(claim.run_id)
            self.withdraw(claim.start)
            self._launching.pop(claim.run_id, None)
            return gate
        return replace(gate, verdict=Verdict.SKIP if gate.reason in PERMANENT_REFUSALS else Verdict.DEFER)

    def _precedes_pause(self, session: Session, claim: Claim) -> bool:
        """Return True if the claim was on its way when its job was paused. The pause is confirmed after its start.

        That holds only within one term, because another leader may have confirmed the pause.
        """
        is_planned = (make_claim_key(claim.start), claim.fence) in self._unpaused
        return is_planned and claim in claim_log.list_unspawned(session.state)

    def record_spawn(self, session: Session, run_id: str, now: Instant) -> bool:
        """Record that a run's process exists. Return True if the driver must plan an append for it."""
        if run_id not in session.state.spawning:
            return False
        session.feed(Spawned(run_id), now)
        return len(session.state.spawned) == 1

    def finish_launch(self, session: Session, claim: Claim, refusal: Decision | None, now: Instant) -> bool:
        """Record that the launcher has finished with a claim. Return True if the driver now has work to do.

        A deferred claim stays pending and is launched again.
        """
        self._launching.pop(claim.run_id, None)
        is_deferred = refusal is not None and refusal.verdict is Verdict.DEFER
        if is_retry(claim.start) or not is_deferred:
            self.withdraw(claim.start)
        # A failed spawn counts as a start, so that it is not repeated.
        must_log = self.record_spawn(session, claim.run_id, now)
        if all(pending.run_id != claim.run_id for pending in session.state.pending):
            return must_log
        if is_deferred:
            # A deferred retry waits until its retry sequence asks again. Other claims are launched again at once.
            session.feed(WaitingInLauncher(claim.run_id, waits=is_retry(claim.start)), now)
        else:
            reason = Reason.START_FAILED if refusal is None else refusal.reason
            session.feed(Dropped(claim.run_id, reason), now)
        return True

    # -- without the store --------------------------------------------------------------------------------------------

    def take_unclaimed(self, session: Session, jobs: Mapping[str, Job], now: Instant) -> list[tuple[Job, EpochSeconds]]:
        """Take the PreferLeader occurrences to start unclaimed because the store stopped answering, oldest first.

        Occurrences that have left the window are left to ``onMissed``, unless it took that long to notice the outage.
        """
        ledger = session.state.ledger
        since = session.correct(now).wall - max(session.due.window, 2 * session.handover.ttl)
        # An occurrence that is in the log has already been claimed or skipped.
        recent = ((name, at) for name, at in self._due if at > since)
        due = {(name, at): None for name, at in recent if ledger.get_decision(name, at) is None}
        for claim in session.state.pending:
            if claim.start.attempt == 0 and claim.start.at > since and claim.run_id not in self._launching:
                due[(claim.start.job, claim.start.at)] = None
        occurrences = []
        for name, at in sorted(due, key=lambda occurrence: occurrence[1]):
            job = jobs.get(name)
            if job is not None and job.options.cluster_policy is ClusterPolicy.PREFER_LEADER:
                self._due.pop((name, at), None)
                occurrences.append((job, at))
        return occurrences

    def record_unclaimed_start(self, session: Session, job: Job, at: EpochSeconds, now: Instant) -> None:
        """Record that an occurrence starts without a claim, and drop any claim that was sent for it."""
        for claim in self._list_unlaunched(session):
            if (claim.start.job, claim.start.at) == (job.name, at):
                session.feed(Dropped(claim.run_id, Reason.STARTED_UNCLAIMED), now)
        self._remember_unclaimed(job, at)

    def _remember_unclaimed(self, job: Job, at: EpochSeconds) -> None:
        ranges = self._unclaimed.setdefault(job.name, [])
        if ranges and job.schedule.next_after(ranges[-1].until) == at:
            ranges[-1] = TimeRange(ranges[-1].after, at)
        else:
            ranges.append(TimeRange.of(at))
        del ranges[:-UNCLAIMED_RANGES_KEPT]

    def _has_run_unclaimed(self, job: str, at: EpochSeconds) -> bool:
        return any(each.after < at <= each.until for each in self._unclaimed.get(job, ()))

    def list_unclaimed(self, job: str) -> Sequence[TimeRange]:
        """Return the last ranges of times for which this process has started ``job`` without a claim."""
        return self._unclaimed.get(job, ())

    def take_covered(self, session: Session) -> list[tuple[Job, EpochSeconds]]:
        """Take the due PreferLeader occurrences that cannot be claimed, because a new log's floor covers them."""
        ledger = session.state.ledger
        unknown = read_unknown(ledger) if self._due else None
        if unknown is None:
            return []
        after, until = unknown
        covered = []
        for name, at in self._due:
            job = session.jobs.get(name)
            if job is None or job.options.cluster_policy is not ClusterPolicy.PREFER_LEADER:
                continue
            if after < at <= until and ledger.get_decision(name, at) is None:
                covered.append((job, at))
        for job, at in covered:
            del self._due[job.name, at]
        return covered


def _is_blocked(job: Job, session: Session, facts: LocalFacts, now: Instant) -> bool:
    """Return True if a run of the job, here or on a former leader, forbids another."""
    forbids = job.options.concurrency_policy is ConcurrencyPolicy.FORBID
    return (forbids and facts.occupied(job.name)) or session.handover.is_blocked(job, now.boot)


def _follows_former_leader(session: Session, name: str, now: Instant) -> bool:
    """Return True if a start has to wait for a run on a former leader. For ``Replace``, that run is asked to end."""
    job = session.jobs.get(name)
    handover = session.handover
    return job is not None and (handover.is_awaiting_cancel(job, now.boot) or handover.is_blocked(job, now.boot))


def _find_waiting_returns(session: Session, now: Instant) -> frozenset[str]:
    """Return the run ids of the returned claims that wait for a run on a former leader, or for a window's end."""

    def must_wait(name: str) -> bool:
        is_in_window = name in session.jobs and session.jobs[name].windows.pausing.find_span(now.wall) is not None
        return is_in_window or _follows_former_leader(session, name, now)

    return frozenset(run for run, (name, _) in session.find_returned().items() if must_wait(name))


def _list_admitted(session: Session, local: LocalChecks) -> list[Start]:
    """Return the admitted occurrences that can be claimed now, and skip those that would overlap a run."""
    starts = []
    for start in [start for start in session.waits.released if start.job in session.jobs]:
        if local.blocked(start.job):
            session.waits.skip(Skip(start.job, start.at, Reason.CONCURRENCY_FORBID))
        elif not local.waits(start.job):
            starts.append(start)
    return starts


def _find_oldest(rest: SweepResult, ledger: Ledger) -> EpochSeconds | None:
    """Return the oldest scheduled time that the floor must not pass, among those that wait for a later append."""
    times = [skip.at for skip in rest.skips]
    if rest.waiting is not None:
        times.append(rest.waiting)
    oldest = min(times, default=None)
    for start in rest.starts:
        if (oldest is None or start.at < oldest) and claim_log.holds_floor(ledger, start):
            oldest = start.at
    return oldest


def should_start_unclaimed(job: Job, *, quorate: bool) -> bool:
    """Return True if ``job`` starts without a claim, as a PreferLeader job does while the store is unreachable."""
    return not quorate and job.options.cluster_policy is ClusterPolicy.PREFER_LEADER


def make_claim_key(start: Start) -> ClaimKey:
    """Return the job name, scheduled time and attempt number of ``start``."""
    return start.job, start.at, start.attempt


def is_retry(start: Start) -> bool:
    """Return True if ``start`` is a retry requested by this node.

    The repeat of an abandoned claim has ``late`` set instead.
    """
    return start.attempt > 0 and not start.late


def explain_launch(claim: Claim) -> Decision:
    """Return the decision that ``cronstable why`` shows for the run of a claim."""
    evidence = MappingProxyType({"fence": claim.fence, "attempt": claim.start.attempt})
    return Decision(Verdict.RUN, Reason.CATCH_UP if claim.start.late else Reason.LEADER, evidence)
