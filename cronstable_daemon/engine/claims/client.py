"""This process's part in the claim log: its session, and the attempts that wait for a claim."""

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from enum import Enum, auto
from typing import Final, Protocol

from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.cluster_view import Blocked, ClusterView
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.job import Job, Json
from cronstable.plugin.contract.lease_store import Claims
from cronstable.system.wakeup import Wakeup
from cronstable_daemon.engine.claims.entry import SharedEntry
from cronstable_daemon.engine.claims.open_log import AdmissionLog, LoggedAttempt, OpenLog, TermView
from cronstable_daemon.engine.claims.rules import clocks
from cronstable_daemon.engine.claims.rules.log import collect_returned
from cronstable_daemon.engine.claims.rules.pending import PendingClaims, should_start_unclaimed
from cronstable_daemon.engine.claims.rules.run_tracker import RunTracker
from cronstable_daemon.engine.claims.rules.session import Session
from cronstable_daemon.engine.claims.rules.sweep import is_claimable
from cronstable_daemon.engine.claims.rules.types import OccurrenceState
from cronstable_daemon.model.attempt import Attempt, Cause

NOT_NOW: Final = Decision(Verdict.DEFER, Reason.FENCED)
"""The answer to an attempt that this node cannot claim in its current term. The attempt may be made again."""


class DaemonState(Protocol):
    """The part of ``LoadedConfig`` that claims depend on."""

    @property
    def jobs(self) -> Mapping[str, Job]: ...
    @property
    def stopping(self) -> bool: ...


class Cluster(Protocol):
    """The part of ``ClusterManager`` that claims depend on."""

    @property
    def claims(self) -> Claims | None: ...
    def view(self) -> ClusterView | None: ...


class Phase(Enum):
    """Where this node stands in the claim log.

    The election wins and loses the lease at any time, and the driver notices that only in its next round.
    The store can stop answering in any phase, so that is a separate question: ``ClaimLogClient.has_lost_store``.
    """

    NO_LOG = auto()
    """No election with a claim log is running."""
    STARTING = auto()
    """The election runs, and the driver has not had its first round."""
    FOLLOWER = auto()
    """This node does not have the lease."""
    WON = auto()
    """This node has won the lease since the driver's last round."""
    OPENING = auto()
    """The new leader reads the log and the handover notes."""
    LEADING = auto()
    """The leader has read the log and the handover notes."""
    STOPPING = auto()
    """The leader was asked to stop or to hand over, and still has the lease."""
    LEFT = auto()
    """This node has released or lost the lease since the driver's last round. A stopping leader ends in this phase."""
    WON_AGAIN = auto()
    """This node has lost the lease and won it again since the driver's last round, for example around a freeze."""


_WORKING: Final = (Phase.LEADING, Phase.OPENING)
_WITH_LEASE: Final = (*_WORKING, Phase.STOPPING, Phase.WON_AGAIN, Phase.WON)
_WITH_LEASE_LAST_ROUND: Final = (*_WORKING, Phase.STOPPING, Phase.WON_AGAIN, Phase.LEFT)


class ClaimLogClient:
    """This node's access to the claim log. It queues attempts, which ``ClaimWriter`` claims and launches.

    ``session``, ``log``, ``pending`` and ``runs`` are for this package only.
    """

    def __init__(self, *, loaded: DaemonState, cluster: Cluster, woken: Wakeup, clock: Clock) -> None:
        self._loaded = loaded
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
        self._status_readers: list[Callable[[Sequence[Json]], None]] = []
        self.woken = woken
        """Set when the driver has work. The driver clears it before each round."""

    def wake(self) -> None:
        """Have the driver do a round now."""
        self.woken.set()

    def add_status_reader(self, read: Callable[[Sequence[Json]], None]) -> None:
        """Have ``read`` receive the node statuses after each read of the entries."""
        self._status_readers.append(read)

    def open_entry(self, log: Claims) -> SharedEntry:
        """Replace ``entry`` with a new one in ``log``, and return it."""
        self.entry = SharedEntry(log, self._status_readers)
        return self.entry

    # -- attempts -----------------------------------------------------------------------------------------------------

    def needs_claim(self, job: Job) -> bool:
        """Return True if occurrences of ``job`` must be claimed before they start."""
        return self._cluster.claims is not None and is_claimable(job)

    def uses_log_for(self, job: Job) -> bool:
        """Return True if the claim log records the occurrences of ``job``, even after this daemon has left it."""
        return self.uses_log and is_claimable(job)

    def starts_unclaimed(self, job: Job) -> bool:
        """Return True for a PreferLeader job while the store does not answer."""
        return should_start_unclaimed(job, quorate=not self.has_lost_store)

    def offer(self, attempt: Attempt) -> bool:
        """Wake the writer to claim and launch an attempt that the gate allows. Return False if it needs no claim.

        Only a retry or a missed occurrence is queued. The attempt of a due occurrence is dropped: the sweep finds that
        occurrence in the schedule, and ``PendingClaims.prepare_launch`` builds a new attempt from its claim.

        A PreferLeader job starts without a claim while the store is unreachable. So does the repeat of such a run.
        """
        job = attempt.job
        at = attempt.scheduled_at
        session = self.session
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
        decision = state.ledger.get_decision(job, at)
        claims = {run: claim for run, claim in state.ledger.open.items() if (claim.job, claim.at) == (job, at)}
        runs = {run for run, claim in claims.items() if claim.attempt >= attempt}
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

    def forget_retries(self, job: str, *, is_passed_on: bool) -> None:
        """Withdraw the retries of ``job``. Attempts that are already claimed are logged as skipped.

        ``is_passed_on`` says that another node continues the retries. Their claims are then returned instead.
        """
        self.pending.withdraw_retries(job)
        if self.session is None:
            return
        if is_passed_on and self._loaded.stopping:
            return  # The stop returns all claims that are left.
        if is_passed_on and self.other_leader is not None:
            self.session.follow_other_leader(self._clock.now())
        else:
            self.pending.drop_retry_claims(self.session, job, self._clock.now())

    def defer_requested(self) -> None:
        """Give back the requested attempts that are not being launched, so that they pass the gate again."""
        for attempt in self.pending.withdraw_all(self.session):
            attempt.finish(NOT_NOW)

    def defer_unsent(self, is_wanted: Callable[[str], object]) -> None:
        """Give back the requested attempts of some jobs that have no claim yet, so that they are admitted again."""
        if self.session is None:
            return
        for attempt in self.pending.withdraw_unsent(self.session, is_wanted):
            attempt.finish(NOT_NOW)

    # -- the session --------------------------------------------------------------------------------------------------

    @property
    def phase(self) -> Phase:
        """The present phase. Each start asks for it, so it reads neither the clock nor the cluster's view."""
        session = self.session
        if session is None:
            return Phase.NO_LOG if self._cluster.claims is None else Phase.STARTING
        term_now = None if self.log is None else self.log.term
        term_last_round = session.term
        if term_now is None:
            return Phase.FOLLOWER if term_last_round is None else Phase.LEFT
        if term_last_round is None:
            return Phase.WON
        if term_now.fence != term_last_round.fence:
            return Phase.WON_AGAIN
        if session.closing or self._loaded.stopping:
            return Phase.STOPPING
        return Phase.LEADING if session.has_read_log_and_notes else Phase.OPENING

    @property
    def follows_log(self) -> bool:
        """True once the driver follows a claim log, which is in every phase after ``STARTING``."""
        return self.session is not None

    @property
    def uses_log(self) -> bool:
        """True if the election has a claim log, or had one until this daemon began to stop."""
        return self._cluster.claims is not None or self.follows_log

    @property
    def has_lease(self) -> bool:
        """True from the moment this node wins the lease until the store shows that it has lost it."""
        return self.phase in _WITH_LEASE

    @property
    def had_lease_last_round(self) -> bool:
        """True if this node had the lease in the driver's last round."""
        return self.phase in _WITH_LEASE_LAST_ROUND

    @property
    def expects_open_log(self) -> bool:
        """True if this node has the lease, reaches the store and is not handing over."""
        is_handing_over = self.session is not None and self.session.closing
        return self.has_lease and not self.has_lost_store and not is_handing_over

    @property
    def open_log(self) -> OpenLog | None:
        """The log, while this node leads and has read the log and the handover notes of its current term."""
        if self.session is None or self.phase is not Phase.LEADING:
            return None
        return OpenLog(self.session) if self._is_lease_valid() else None

    @property
    def admission_log(self) -> AdmissionLog | None:
        """The waiting attempts in the log. Unlike ``open_log``, they stay until the driver sees the term end."""
        session = self.session
        if session is None or not session.has_read_log_and_notes:
            return None
        return AdmissionLog(session)

    def follows_log_of(self, view: TermView) -> bool:
        """Return True if this node still follows the log of ``view``. A reload can move it to another."""
        return view.session is self.session

    def may_work(self, session: Session) -> bool:
        """Return True if ``session`` may claim and start runs now."""
        return self._is_lease_valid() and session is self.session and self.phase in _WORKING

    def _is_lease_valid(self) -> bool:
        """Return True if the election lets this node lead, and the lease's deadline has not passed."""
        view = self._cluster.view()
        if view is None or not view.is_leader:
            return False
        return view.deadline is None or self.boot < view.deadline

    @property
    def has_lost_store(self) -> bool:
        """True if the store has stopped answering, unless the daemon is stopping."""
        view = self._cluster.view()
        return view is not None and not view.quorate and not self._loaded.stopping

    @property
    def other_leader(self) -> tuple[str, int | None] | None:
        """The leader's name and fence, if the store answers and names another node."""
        view = self._cluster.view()
        if view is None or not view.quorate or view.leader is None or view.is_leader:
            return None
        fence = None if view.lease is None else view.lease.fence
        return view.leader, fence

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
        if session is None or not session.is_open:
            return None
        return clocks.measure_lead(session.state, self._clock.now())

    @property
    def window(self) -> Seconds:
        """How far back the sweep catches up, or 0 without a claim log."""
        return self.session.due.window if self.session is not None else 0.0

    def get_window(self, name: str) -> Seconds:
        """Return how long an occurrence of the job can be caught up. There is no limit until the log is open."""
        job = self._loaded.jobs.get(name)
        if job is None or not self.needs_claim(job):
            return 0.0
        return self.window or math.inf

    def is_in_open_gap(self, job: str, at: EpochSeconds) -> bool:
        """Return True if this node leads, and has yet to decide whether an occurrence was missed."""
        log = self.open_log
        return log is not None and log.session.gaps.is_undecided(job, at, log.session.state.ledger)

    def is_settled(self, job: str, at: EpochSeconds) -> bool:
        """Return True if this node leads, and knows that the first attempt of an occurrence needs no more decision."""
        log = self.open_log
        return log is not None and log.session.is_settled(job, at)

    # -- time ----------------------------------------------------------------------------------------------------------

    @property
    def wall(self) -> float:
        """The wall time by which claimed jobs are decided. It differs from this node's if ``clock_ahead`` is set."""
        now = self._clock.now()
        return now.wall if self.session is None else self.session.correct(now).wall

    @property
    def boot(self) -> float:
        """The time on the boot clock."""
        return self._clock.now().boot
