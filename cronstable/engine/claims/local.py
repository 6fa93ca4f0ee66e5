"""This process's part in the claim log: its session, the attempts that wait for a claim, and its claimed runs."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final, Protocol

from msgspec.structs import replace

from cronstable.engine.claims.entry import SharedEntry
from cronstable.engine.claims.open_log import AdmissionLog, LoggedAttempt, OpenLog, TermView
from cronstable.engine.claims.rules import clocks
from cronstable.engine.claims.rules.gaps import Gap, read_backlog
from cronstable.engine.claims.rules.handover_notes import RunResult
from cronstable.engine.claims.rules.log import collect_returned
from cronstable.engine.claims.rules.pending import PendingClaims, should_start_unclaimed
from cronstable.engine.claims.rules.run_tracker import RunTracker
from cronstable.engine.claims.rules.session import Session
from cronstable.engine.claims.rules.sweep import is_claimable
from cronstable.engine.claims.rules.types import OccurrenceState
from cronstable.engine.claims.rules.withdrawn import Leftover
from cronstable.engine.journal.observer import RunObserver
from cronstable.engine.occurrences.ranges import TimeRange, subtract
from cronstable.model.attempt import Attempt, Cause
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.cluster_view import Blocked, ClusterView
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.job import Job, Json
from cronstable.model.runs import LiveRun, RunKey, RunRecord
from cronstable.plugin.contract.lease_store import Claims
from cronstable.system.wakeup import Wakeup

NOT_NOW: Final = Decision(Verdict.DEFER, Reason.FENCED)
"""The answer to an attempt that this node cannot claim in its current term. The attempt may be made again."""


class DaemonState(Protocol):
    """The part of ``Current`` that claims depend on."""

    @property
    def jobs(self) -> Mapping[str, Job]: ...
    @property
    def stopping(self) -> bool: ...


class Cluster(Protocol):
    """The part of ``ClusterManager`` that claims depend on."""

    @property
    def claims(self) -> Claims | None: ...
    def view(self) -> ClusterView | None: ...


class LocalClaims(RunObserver):
    """Collects what has to go into the claim log. ``LogWriter`` writes it, and launches the claims that it wins.

    Without a claim log, no attempt needs a claim. ``session``, ``open_session``, ``log``, ``pending`` and ``runs`` are
    for this package only.
    """

    def __init__(self, *, current: DaemonState, cluster: Cluster, woken: Wakeup, clock: Clock) -> None:
        self._current = current
        self._cluster = cluster
        self._clock = clock
        self.pending = PendingClaims()
        self.runs = RunTracker()
        self.results = self.runs.outcomes
        """The results of the jobs that other jobs wait for."""
        self.run_pools = self.runs.pools
        """The local runs that the next leader must count, with their pools, by run id."""
        self.callers = self.pending.callers
        """Who asked for each waiting rerun, by job, time and attempt."""
        self.log: Claims | None = None
        self.session: Session | None = None
        """The session on ``log``. The driver replaces both when a reload restarts the election."""
        self.entry: SharedEntry | None = None
        """This process's entry in the lease store, with its handover note and its node status."""
        self.status_readers: list[Callable[[Sequence[Json]], None]] = []
        """The functions that receive the node statuses after each read of the entries."""
        self.woken = woken
        """Set when the driver has work. The driver clears it before each round."""

    def wake(self) -> None:
        """Have the driver do a round now."""
        self.woken.set()

    # -- attempts -----------------------------------------------------------------------------------------------------

    def needs_claim(self, job: Job) -> bool:
        """Return True if occurrences of ``job`` must be claimed before they start."""
        return self._cluster.claims is not None and is_claimable(job)

    def covers(self, job: Job) -> bool:
        """Like ``needs_claim``, but also true after a stopping daemon has left the election."""
        return self.is_enabled and is_claimable(job)

    def offer(self, attempt: Attempt) -> bool:
        """Queue an admitted attempt to be claimed and launched. Return False if it starts without a claim.

        A PreferLeader job starts without a claim while the store is unreachable. So does the rerun of such a run.
        """
        job, at, session = attempt.job, attempt.scheduled_at, self.session
        if at is None or attempt.cause is Cause.RERUN or not self.needs_claim(job):
            return False
        view = self._cluster.view()
        quorate = view is not None and view.quorate
        if attempt.cause is Cause.DUE:
            if not self.pending.register_due(job, at, quorate=quorate):
                return False
        elif attempt.cause is Cause.RETRY and should_start_unclaimed(job, quorate=quorate):
            return False
        elif session is None or session.closing or (attempt.cause is Cause.MISSED and not self.may_work(session)):
            attempt.finish(NOT_NOW)
        elif attempt.cause is Cause.MISSED and session.state.ledger.get_decision(job.name, at) is not None:
            attempt.finish(Decision(Verdict.SKIP, Reason.CLAIM_TAKEN))
        else:
            # The attempt waits until a new term has read the log, which may already contain it.
            self.pending.request(session, attempt, at, self._clock.now())
        self.wake()
        return True

    def find_attempt(self, job: str, at: EpochSeconds | None, attempt: int) -> LoggedAttempt:
        """Return what the log showed of an attempt, or of a later one, when this node last read it."""
        if self.session is None or at is None:
            return LoggedAttempt()
        state = self.session.state
        decision, claims = state.ledger.get_decision(job, at), state.ledger.open.items()
        runs = {run for run, each in claims if (each.job, each.at) == (job, at) and each.attempt >= attempt}
        unused = {claim.run_id for claim in state.pending} | state.dropped.keys() | collect_returned(state)
        has_started = decision is not None and decision.state is OccurrenceState.STARTED and decision.attempt >= attempt
        return LoggedAttempt(has_started, has_open_claim=bool(runs), may_be_running=bool(runs - unused))

    def set_admission_rules(self, jobs: Iterable[str]) -> None:
        """Name the jobs that have an admission rule."""
        self.runs.ruled = frozenset(jobs)

    def sweep_again(self) -> None:
        """Have the next append planned anew, because a job may have been paused since the last sweep."""
        if self.session is not None:
            self.session.swept_at = -math.inf
            self.wake()

    def forget_retries(self, job: str) -> None:
        """Withdraw the retries of ``job``. Attempts that are already claimed are logged as skipped."""
        self.pending.forget_retries(self.session, job, self._clock.now())

    def defer_requested(self) -> None:
        """Give back the requested attempts that are not being launched, so that they pass the gate again."""
        for attempt in self.pending.withdraw_all(self.session):
            attempt.finish(NOT_NOW)

    # -- the session --------------------------------------------------------------------------------------------------

    @property
    def has_log(self) -> bool:
        """True once the driver follows a claim log, whether or not this node leads."""
        return self.session is not None

    @property
    def is_enabled(self) -> bool:
        """True if the election has a claim log, or had one until this daemon began to stop."""
        return self._cluster.claims is not None or self.has_log

    @property
    def has_lease(self) -> bool:
        """True from the moment this node wins the lease until the store shows that it has lost it."""
        return self.log is not None and self.log.term is not None

    @property
    def has_term(self) -> bool:
        """Like ``has_lease``, as of the driver's last round."""
        return self.session is not None and self.session.term is not None

    @property
    def expects_open_log(self) -> bool:
        """True if this node has the lease, reaches the store and is not handing over."""
        return self.has_lease and not self.has_lost_store and self.session is not None and not self.session.closing

    @property
    def open_log(self) -> OpenLog | None:
        """The log, while this node leads and has read the log and the handover notes of its current term."""
        return None if (session := self.open_session) is None else OpenLog(session)

    @property
    def admission_log(self) -> AdmissionLog | None:
        """The waiting attempts in the log. Unlike ``open_log``, they stay until the driver sees the term end."""
        session = self.session
        return AdmissionLog(session) if session and session.is_open and session.handover.has_read_notes else None

    def follows(self, view: TermView) -> bool:
        """Return False once a reload has moved this node away from the log of ``view``."""
        return view.session is self.session

    def may_work(self, session: Session) -> bool:
        """Return True if ``session`` may claim and start runs now."""
        view = self._cluster.view()
        leads = view is not None and view.is_leader and (view.deadline is None or self.boot < view.deadline)
        # A node that was frozen can win the lease again before the driver has seen the old term end.
        term = None if self.log is None else self.log.term
        is_current = term is not None and session.term is not None and term.fence == session.term.fence
        return session is self.session and is_current and leads and not (session.closing or self._current.stopping)

    @property
    def has_lost_store(self) -> bool:
        """True if the store has stopped answering, unless the daemon is stopping."""
        view = self._cluster.view()
        return view is not None and not view.quorate and not self._current.stopping

    @property
    def other_leader(self) -> tuple[str, int | None] | None:
        """The leader's name and fence, if the store answers and names another node."""
        view = self._cluster.view()
        if view is None or not view.quorate or view.leader is None or view.is_leader:
            return None
        return view.leader, None if view.lease is None else view.lease.fence

    def is_lease_lapsed(self) -> bool:
        """Return True if the store answers, and shows a lease that is vacant or has expired."""
        view = self._cluster.view()
        if view is None or view.lease is None or not view.quorate:
            return False
        return view.leader is None or (view.lease.expiry or math.inf) < self._clock.now().wall

    @property
    def blocked(self) -> Blocked | None:
        """Why this node cannot start jobs, while it leads or has just resigned for that reason."""
        return None if self.session is None else self.session.health.get_problem(self.boot)

    @property
    def clock_ahead(self) -> Seconds | None:
        """The seconds by which this leader's clock is ahead of the store's, if jobs therefore follow the store's."""
        session = self.session
        return clocks.measure_lead(session.state, self._clock.now()) if session and session.is_open else None

    @property
    def open_session(self) -> Session | None:
        """The session behind ``open_log``."""
        session = self.session
        if session is None or not (session.is_open and session.handover.has_read_notes):
            return None
        return session if self.may_work(session) else None

    @property
    def window(self) -> Seconds:
        """How far back the sweep catches up, or 0 without a claim log."""
        return self.session.horizon.window if self.session is not None else 0.0

    def get_window(self, name: str) -> Seconds:
        """Return how long an occurrence of the job can be caught up. There is no limit until the log is open."""
        job = self._current.jobs.get(name)
        return (self.window or math.inf) if job is not None and self.needs_claim(job) else 0.0

    def is_settled(self, job: str, at: EpochSeconds) -> bool:
        """Return True if this node leads, and knows that the first attempt of an occurrence needs no more decision."""
        return (session := self.open_session) is not None and session.is_settled(job, at)

    # -- gaps ---------------------------------------------------------------------------------------------------------

    @property
    def wall(self) -> float:
        """The wall time by which claimed jobs are decided. It differs from this node's if ``clock_ahead`` is set."""
        now = self._clock.now()
        return (now if self.session is None else self.session.correct(now)).wall

    @property
    def gaps(self) -> tuple[Gap, ...]:
        """The gaps that this leader has to settle now. The log is not trimmed while a gap is open.

        A gap disappears when it is closed or the term ends. A longer or shorter one may also replace it.
        """
        session = self.open_session
        if session is None or not session.gaps.open:
            return ()
        growing = session.gaps.growing if session.state.full else None
        return tuple(gap for gap in session.gaps.open if gap != growing and gap.until + 1 <= self.wall)

    def list_ranges(self, gap: Gap, job: str) -> list[TimeRange]:
        """Return the parts of an open gap in which ``job`` was in force, and has no decision and no backlog.

        For a new log, the parts also reach back to before the job existed.
        """
        session = self.session
        if session is None or job not in session.jobs or gap not in session.gaps.open:
            return []
        waiting = map(TimeRange.of, session.waits.list_times(job))
        return session.gaps.list_ranges(gap, job, session.state, (*self.pending.list_unclaimed(job), *waiting))

    def take_leftovers(self) -> list[Leftover]:
        """Return, once, the undecided times of the jobs that a reload has removed, disabled or rescheduled."""
        if self.session is None:
            return []
        found, self.session.withdrawn.leftovers = self.session.withdrawn.leftovers, []
        unclaimed = self.pending.list_unclaimed
        return [replace(each, ranges=subtract(each.ranges, unclaimed(each.job.name))) for each in found]

    def close_gap(self, gap: Gap) -> None:
        """Log that each occurrence in ``gap`` has a row or is in the backlog. Call it only if it was open all along."""
        if self.session is not None:
            self.session.gaps.close(gap, self.session.state.ledger)
            self.wake()

    @property
    def backlog(self) -> Mapping[str, tuple[EpochSeconds, ...]]:
        """The logged occurrences that this leader has to catch up with ``Cause.MISSED``, by job, oldest first."""
        if (session := self.open_session) is None:
            return {}
        wall, logged = self.wall, read_backlog(session.state.ledger)
        due = ((job, tuple(at for at in times if at <= wall)) for job, times in logged.items())
        return {job: times for job, times in due if times}

    def add_to_backlog(self, job: str, times: Iterable[EpochSeconds]) -> bool:
        """Add occurrences of an open gap to the backlog. Return False if it is full, or the term has ended.

        The caller must know that they have never started.
        """
        if (session := self.open_session) is None:
            return False
        self.wake()
        return session.gaps.add_to_backlog(job, times, session.state.ledger)

    def follow_catch_up(self, is_behind: Callable[[Job, EpochSeconds], bool]) -> None:
        """Have the sweep ask ``is_behind`` whether a due occurrence belongs in the backlog."""
        self.pending.backlog_checks.append(is_behind)

    def skip_in_backlog(self, job: str, at: EpochSeconds, reason: Reason, detail: str = "") -> None:
        """Take an occurrence out of the backlog by logging a skip. It stays in ``backlog`` until that is written."""
        if (session := self.open_session) is not None:
            session.gaps.skip(job, at, reason, detail)
            self.wake()

    # -- claimed runs -------------------------------------------------------------------------------------------------

    def is_claimed(self, run_id: str) -> bool:
        """Return True if this active run has a claim in the log."""
        return run_id in self.runs.running

    def owns_claim(self, run_id: str) -> bool:
        """Return True if this daemon has started or adopted a claimed run, and has not logged its end."""
        return self.runs.knows(run_id)

    def is_open(self, run_id: str) -> bool:
        """Return True if the run's claim was open when this node last read the log."""
        return self.session is not None and run_id in self.session.state.ledger.open

    def adopt(self, run_id: str) -> None:
        """Take responsibility for a run that another process claimed, until it has a history row."""
        self.runs.begin(run_id)

    def confirm(self, run_id: str) -> None:
        """Log that an engine has confirmed the start of a claimed run."""
        self.runs.confirmed[run_id] = self.boot
        if len(self.runs.confirmed) == 1:
            self.wake()

    def on_started(self, job: Job, run: LiveRun) -> None:
        if self.session is not None and self.pending.record_spawn(self.session, run.key.run_id, self._clock.now()):
            self.wake()

    def end_run(self, record: RunRecord) -> None:
        """Have the end of a claimed run logged, which closes its claim. Other runs are ignored."""
        run_id, session = record.key.run_id, self.session
        if not self.is_claimed(run_id):
            return
        due = math.inf if session is None else self.runs.compute_flush_time(session.state)
        self.runs.end(run_id, RunResult.from_record(record))
        if session is not None and self.runs.compute_flush_time(session.state) < due:
            self.wake()

    def hold_end(self, run_id: str) -> bool:
        """Keep an end that is not logged yet out of the log, until ``release_end``. Return True if it is held."""
        is_held = self.runs.hold(run_id)
        if self.runs.holds_all:
            # The driver may be about to log the last starts on their own.
            self.wake()
        return is_held

    def release_end(self, run_id: str, *, is_urgent: bool) -> None:
        """Let a held end be logged. An urgent one does not wait for others."""
        self.runs.release(run_id, is_urgent=is_urgent)
        self.wake()

    def on_left(self, job: Job, key: RunKey) -> None:
        self.runs.running.pop(key.run_id, None)
        self.wake()

    @property
    def boot(self) -> float:
        """The time on the boot clock."""
        return self._clock.now().boot
