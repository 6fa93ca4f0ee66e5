"""Claims due occurrences in the claim log before they are launched.

``claims.rules`` makes the decisions. This module calls the store, waits, and records the results.
"""

from __future__ import annotations

import logging
import math
from collections import deque
from collections.abc import Callable, Iterable
from typing import Final, assert_never

import anyio
from msgspec import Struct

from cronstable.claims.abandoned import AbandonedClaims, Resolver
from cronstable.claims.handover import HandoverNotes
from cronstable.claims.launch import ClaimLauncher, Gate
from cronstable.claims.overdue import EndCallback, OverdueClaims
from cronstable.claims.rules import log as claim_log
from cronstable.claims.rules.handover import Handover
from cronstable.claims.rules.pending import LocalFacts, PendingClaims, should_start_unclaimed
from cronstable.claims.rules.run_tracker import RunTracker
from cronstable.claims.rules.session import STAND_DOWN_SECONDS, STORE_RETRY_DELAY, SWEEP_INTERVAL, Session
from cronstable.claims.rules.sweep import CatchUpMode, compute_auto_window, is_claimable
from cronstable.claims.rules.types import (
    Alarm,
    Append,
    AppendAnswered,
    Command,
    Logged,
    Read,
    ReadSpan,
    Ready,
    RecordReceived,
    Refused,
    Skip,
    SpanReceived,
    Spawn,
    Spawned,
    StandDown,
    Start,
)
from cronstable.claims.rules.unfinished_runs import RunResult
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, EpochSeconds, Seconds, time_until_next_tick
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.job import Job
from cronstable.model.lease import Full, Unknown
from cronstable.model.occurrence import format_scheduled_at
from cronstable.model.runs import LiveRun, RunKey, RunRecord
from cronstable.plugin.contract.lease_store import Claims
from cronstable.plugin.contract.system import Ids
from cronstable.runs.launcher import Launcher
from cronstable.runs.observer import RunObserver

IDLE_INTERVAL: Final[Seconds] = 30.0
"""How long the loop sleeps when there is no claim log. A change of leadership wakes it earlier."""
STOP_TIMEOUT: Final[Seconds] = 3.0
LOG_INTERVAL: Final[Seconds] = 60.0


class ActiveLog(Struct, frozen=True):
    """The claim log of the running election, with this node's session on it and its handover notes."""

    claims: Claims
    session: Session
    notes: HandoverNotes


class ClaimsDriver(RunObserver):
    """Claims and launches this node's occurrences. It stays idle on a backend without a claim log.

    ``on_append`` receives the duration and result of each append. ``on_retry_refused`` receives the name of a job whose
    retry cannot be claimed now, and ``on_retry_spent`` that of a job whose attempt is already in the log.
    ``take_over`` is called before each round. It adopts or leaves durable runs, and returns the jobs that must wait.
    """

    def __init__(
        self,
        *,
        clock: Clock,
        ids: Ids,
        gate: Gate,
        cluster: ClusterManager,
        launcher: Launcher,
        log: logging.Logger,
        on_append: Callable[[Seconds, str], None] = lambda duration, result: None,
        on_retry_refused: Callable[[str], None],
        on_retry_spent: Callable[[str], None],
        resolver: Callable[[], Resolver],
        is_durable: Callable[[Job], bool] = lambda job: False,
        take_over: Callable[[Session], frozenset[str]] = lambda session: frozenset(),
    ) -> None:
        self._clock = clock
        self._ids = ids
        self._gate = gate
        self._cluster = cluster
        self._launcher = launcher
        self._log = log
        self._active: ActiveLog | None = None
        self._started_unlogged: tuple[str, ...] = ()
        """Runs that an earlier session started but did not log. The next session must not treat them as lost."""
        self._tokens: deque[str] = deque(maxlen=100)
        self._wake = anyio.Event()
        self._overdue = OverdueClaims()
        self._pending = PendingClaims(self._overdue)
        self._is_durable = is_durable
        self._take_over = take_over
        self._held: frozenset[str] = frozenset()
        self._local_facts = LocalFacts(launcher.is_active, gate.is_paused_at, lambda job: job in self._held)
        self._launch = ClaimLauncher(
            clock=clock,
            gate=gate,
            launcher=launcher,
            pending=self._pending,
            overdue=self._overdue,
            may_work=self._may_work,
            refused=on_retry_refused,
            wake=self.wake,
        )
        self._runs = RunTracker()
        self._abandoned = AbandonedClaims(
            resolver=resolver,
            get_session=lambda: self._session if self._session and self._may_work(self._session) else None,
            on_resolved=self.wake,
            launcher=launcher,
            clock=clock,
            log=log,
        )
        self._warned_at: dict[str, float] = {}
        self._on_append = on_append
        self._on_retry_refused = on_retry_refused
        self._on_retry_spent = on_retry_spent

    # -- requests from other components -------------------------------------------------------------------------------

    def needs_claim(self, job: Job) -> bool:
        """Return True if occurrences of ``job`` must be claimed before they start."""
        return self._cluster.claims is not None and is_claimable(job)

    def submit(self, job: Job, scheduled_at: EpochSeconds) -> bool:
        """Queue a due occurrence to be claimed and launched. Return False if the caller must launch it instead.

        A PreferLeader job starts without a claim while the store is unreachable.
        """
        if not self.needs_claim(job) or not self._pending.register_due(job, scheduled_at, quorate=self._is_quorate()):
            return False
        self.wake()
        return True

    def retry(self, job: Job, scheduled_at: EpochSeconds, attempt: int, first_run_id: str) -> bool:
        """Queue a due retry to be claimed and launched. Return False if the caller must launch it instead."""
        if not self.needs_claim(job) or should_start_unclaimed(job, quorate=self._is_quorate()):
            return False
        session = self._session
        if session is None or session.closing:
            self._on_retry_refused(job.name)
            return True
        # The retry waits until a new term has read the log, which may already contain this attempt.
        self._pending.queue_retry(session, (job.name, scheduled_at, attempt), first_run_id, self._clock.now())
        self.wake()
        return True

    def forget_retries(self, job: str) -> None:
        """Withdraw the retries of ``job``. Attempts that are already claimed are logged as skipped."""
        self._pending.forget_retries(self._session, job, self._clock.now())

    @property
    def window(self) -> Seconds:
        """How far back the sweep catches up, or 0 without a claim log."""
        return self._session.horizon.window if self._session is not None else 0.0

    def get_window(self, name: str) -> Seconds:
        """Return how long an occurrence of the job can be caught up. There is no limit until the log is open."""
        job = self._gate.jobs.get(name)
        return (self.window or math.inf) if job is not None and self.needs_claim(job) else 0.0

    @property
    def has_swept(self) -> bool:
        """True once the sweep has checked the current job set and given up the occurrences outside its window."""
        return self._session is not None and self._session.swept_at > float("-inf")

    def catch_up(self, job: Job, at: EpochSeconds, on_over: EndCallback) -> bool:
        """Claim and launch an occurrence that is older than the window. Return False if that is not possible now."""
        session = self._session
        if session is None or not self.needs_claim(job) or not self._may_work(session):
            return False
        if session.state.ledger.get_mark(job.name, at) is not None:
            on_over(Decision(Verdict.SKIP, Reason.CLAIM_TAKEN))
            return True
        self._overdue.add((job.name, at, 1), on_over)
        session.swept_at = float("-inf")
        self.wake()
        return True

    def on_started(self, job: Job, run: LiveRun) -> None:
        session = self._session
        if session is not None and self._pending.record_spawn(session, run.key.run_id, self._clock.now()):
            self.wake()

    def on_recorded(self, record: RunRecord) -> None:
        run_id, session = record.key.run_id, self._session
        if not self.is_claimed(run_id):
            return
        if session is None:
            self._runs.end(run_id, RunResult.from_record(record))
        elif self._pending.record_end(session, run_id, RunResult.from_record(record)):
            self.wake()

    def on_left(self, job: Job, key: RunKey) -> None:
        self._runs.running.pop(key.run_id, None)
        self.wake()

    def confirm(self, run_id: str) -> None:
        """Log that an engine has confirmed the start of a claimed run."""
        self._runs.confirmed[run_id] = self._boot()
        if len(self._runs.confirmed) == 1:
            self.wake()

    @property
    def open_session(self) -> Session | None:
        """The session, while this node leads and has read the log and the handover notes of its current term."""
        if self._active is None:
            return None
        session, term = self._active.session, self._active.claims.term
        is_current = term is not None and session.term is not None and term.fence == session.term.fence
        is_ready = is_current and session.is_open and session.handover.has_read_notes
        return session if is_ready and self._may_work(session) else None

    def is_claimed(self, run_id: str) -> bool:
        """Return True if this active run has a claim in the log."""
        return run_id in self._runs.running

    def adopt(self, run_id: str) -> None:
        """Answer for a run that another process claimed, until it has a history row."""
        self._runs.begin(run_id)

    def load(self) -> None:
        """Load the scheduler's current job set."""
        if self._session is not None:
            self._load_jobs(self._session)
        self.wake()

    def _load_jobs(self, session: Session) -> None:
        jobs = self._gate.jobs.values()
        session.load(jobs, self._clock.now(), (job.name for job in jobs if self._is_durable(job)))

    def wake(self) -> None:
        """Run the claim loop now."""
        self._wake.set()

    @property
    def _session(self) -> Session | None:
        return self._active.session if self._active is not None else None

    def _is_quorate(self) -> bool:
        view = self._cluster.view()
        return view is not None and view.quorate

    # -- the loop -----------------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Claim and launch until cancelled."""
        if (claims := self._cluster.claims) is not None:
            await self._abandoned.adopt_survivors(claims)
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._abandoned.run)
            await self._claim_forever()

    async def _claim_forever(self) -> None:
        while True:
            self._wake = anyio.Event()
            try:
                active = self._sync_log()
                again = active is not None and await self._step(active)
            except Exception:  # noqa: BLE001 - a bug may lose claimed runs, but must not stop the daemon
                self._log.exception("cluster: internal error in the claims driver; the log is read again")
                self._end_session()
                active, again = None, False
                self._defer_overdue()
                await self._clock.sleep(SWEEP_INTERVAL)
                self.wake()
            if not again:
                with anyio.move_on_after(self._compute_delay(active)):
                    await self._wake.wait()

    def _compute_delay(self, active: ActiveLog | None) -> Seconds:
        if active is None:
            return time_until_next_tick(IDLE_INTERVAL, self._clock.now())
        return active.session.compute_sleep(self._clock.now(), may_work=self._may_work(active.session))

    async def _step(self, active: ActiveLog) -> bool:
        session = active.session
        if self._may_work(session):
            return await self._lead(active)
        view = self._cluster.view()
        if view is not None and not view.quorate and not self._launcher.stopping:
            self._launch.start_alone(session)
        if session.term is None:
            self._take_over(session)
            # The new leader must learn of runs that outlived this node's term.
            await active.notes.refresh_if_due()
        return False

    def _sync_log(self) -> ActiveLog | None:
        """Return the log of the running election, updated to the current term. Open it if the election is new."""
        claims, now = self._cluster.claims, self._clock.now()
        if claims is None:
            self._refuse_retries()
            self._end_session()
            self._defer_overdue()
            return None
        active = self._active
        if active is None or active.claims is not claims:
            self._end_session()
            active = self._active = self._open_log(claims)
            for run_id in self._started_unlogged:
                active.session.feed(Spawned(run_id), now)
            self._load_jobs(active.session)
        self._follow_term(active)
        self._pending.forget_old(now.wall - 2 * active.session.horizon.window)
        return active

    def _open_log(self, claims: Claims) -> ActiveLog:
        settings, token = self._cluster.catch_up, self._ids.token(6)
        window, limit = settings.get("window", "auto"), settings.get("limit", 100)
        session = Session(
            self._launcher.node,
            token,
            Handover(token, claims.ttl, self._tokens),
            window=float(window) if isinstance(window, int | float) else compute_auto_window(claims.worst_handover),
            mode=CatchUpMode(str(settings.get("mode", "all"))),
            limit=limit if isinstance(limit, int) else 100,
            runs=self._runs,
        )
        self._tokens.append(token)
        return ActiveLog(claims, session, HandoverNotes(claims, session, self._launcher, self._clock, self._ids))

    def _end_session(self) -> None:
        if self._active is not None:
            state = self._active.session.state
            self._started_unlogged, self._active = (*state.spawned, *state.spawning), None

    def _follow_term(self, active: ActiveLog) -> None:
        if active.session.follow_term(active.claims.term, self._clock.now()):
            self._refuse_retries()
            self._defer_overdue()

    def _refuse_retries(self) -> None:
        for job in self._pending.withdraw_retries(self._session):
            self._on_retry_refused(job)

    def _defer_overdue(self) -> None:
        """Defer the overdue occurrences that are not being launched, so that the next leader requests them again."""
        for key in [key for key in self._overdue if not self._pending.is_launching(self._session, key)]:
            self._overdue.end(key, Decision(Verdict.DEFER, Reason.FENCED))

    def _may_work(self, session: Session) -> bool:
        view = self._cluster.view()
        leads = view is not None and view.is_leader and (view.deadline is None or self._boot() < view.deadline)
        return session is self._session and session.may_work(leads) and not self._launcher.stopping

    async def _lead(self, active: ActiveLog) -> bool:
        """Do one round of work as leader. Return True if more work may be ready at once."""
        session = active.session
        session.reopen_if_due(self._clock.now())
        if session.is_open:
            known = await active.notes.read_if_due()
            # The lease may have been lost and won again during the read.
            self._follow_term(active)
            if not known:
                # The previous leader's runs may block some jobs, and its notes have not been read yet.
                await self._back_off(session, answered=False)
                return True
            if session.durable and self.open_session is None:
                return False
            self._held = self._take_over(session)
            self._abandoned.check(session)
        now = self._clock.now()
        wants = self._pending.plan_append(session, self._local_facts, now)
        self._record_lost(wants.lost)
        commands = session.feed(Ready(self._ids.token(8), wants), now)
        await self._execute_all(active, commands)
        return bool(commands)

    def _record_lost(self, lost: Iterable[tuple[str, EpochSeconds]]) -> None:
        for name, at in lost:
            self._warn("lost", f"no node led within the catch-up window: the occurrence of {name} at {at} is lost")
            self._record(name, at, Decision(Verdict.SKIP, Reason.OUTSIDE_WINDOW))

    # -- commands -----------------------------------------------------------------------------------------------------

    async def _execute_all(self, active: ActiveLog, commands: Iterable[Command]) -> None:
        for command in commands:
            await self._execute(active, command)

    async def _execute(self, active: ActiveLog, command: Command) -> None:
        session, claims = active.session, active.claims
        match command:
            case ReadSpan():
                span = await claims.span()
                if span is not None:
                    session.feed(SpanReceived(span), self._clock.now())
                term = session.state.term
                if span is None or (term is not None and term.first_miss is not None):
                    await self._back_off(session, answered=span is not None)
            case Read(number):
                answer = await claims.read(number)
                if answer is None:
                    await self._back_off(session, answered=False)
                else:
                    session.reset_retry_delay()
                    await self._execute_all(active, session.feed(RecordReceived(number, answer[0]), self._clock.now()))
            case Append(number, data):
                await self._append(active, number, data)
            case Spawn(won):
                # Claims from an earlier term wait for the next round, which first adopts the runs ahead of them.
                if session.handover.has_read_notes or not session.durable:
                    await self._launch.spawn(session, won)
            case Refused(starts, reason):
                for start in starts:
                    self._handle_refusal(start, Reason(reason))
            case Logged(skips):
                self._record_skips(skips)
            case Alarm(kind, text):
                self._warn(kind, text)
            case StandDown():
                await claims.stand_down(STAND_DOWN_SECONDS)
            case _:
                assert_never(command)

    def _handle_refusal(self, start: Start, reason: Reason) -> None:
        key = (start.job, start.at, start.attempt)
        is_taken = reason is Reason.CLAIM_TAKEN
        if self._pending.withdraw_retry(start):
            (self._on_retry_spent if is_taken else self._on_retry_refused)(start.job)
        elif self._overdue.end(key, Decision(Verdict.SKIP if is_taken else Verdict.DEFER, reason)):
            return
        elif start.attempt == 0:
            before = self._launcher.decisions.get(start.job, start.at)
            if before is None or before.decision.reason is not reason:
                # The claim is retried while the log is full. Record the deferral only once.
                self._record(start.job, start.at, Decision(Verdict.DEFER, reason))

    async def _append(self, active: ActiveLog, number: int, data: bytes) -> None:
        session, sent_at = active.session, self._boot()
        appended = await active.claims.append(number, data)
        self._on_append(self._boot() - sent_at, type(appended).__name__.lower())
        # The term may have changed during the append. An answer for the old term does not count for the new one.
        self._follow_term(active)
        await self._execute_all(active, session.feed(AppendAnswered(appended), self._clock.now()))
        if isinstance(appended, Unknown):
            self._warn("unknown", "the claim log did not answer; the same claim is sent again until it does")
            await self._back_off(session, answered=False)
            return
        low = session.plan_trim(appended)
        if low is not None:
            await active.claims.trim(low)
            session.record_trim(low)
        if isinstance(appended, Full):
            await self._back_off(session, answered=False)

    async def _back_off(self, session: Session, *, answered: bool) -> None:
        await self._clock.sleep(session.compute_retry_delay(int(self._ids.token(1), 16) / 255, answered=answered))

    # -- recording ----------------------------------------------------------------------------------------------------

    def _record_skips(self, skips: Iterable[Skip]) -> None:
        for skip in self._pending.record_skips(skips):
            if skip.reason == Reason.CLAIMED_NOT_STARTED:
                due = format_scheduled_at(skip.at)
                self._log.warning("job %s: %s was claimed and is not known to have started", skip.job, due)
            # A provisional decision adds no second history row.
            has_row = self._abandoned.take_recorded(skip)
            self._record(skip.job, skip.at, Decision(Verdict.SKIP, Reason(skip.reason)), provisional=has_row)

    def _record(self, name: str, at: EpochSeconds, decision: Decision, *, provisional: bool = False) -> None:
        job = self._gate.jobs.get(name)
        if job is not None:
            self._launcher.record(job, at, decision, provisional=provisional)

    def _warn(self, kind: str, text: str) -> None:
        boot = self._boot()
        if boot - self._warned_at.get(kind, -LOG_INTERVAL) >= LOG_INTERVAL:
            self._warned_at[kind] = boot
            self._log.warning("cluster: %s", text)

    def _boot(self) -> float:
        return self._clock.now().boot

    # -- stopping -----------------------------------------------------------------------------------------------------

    async def stop(self) -> None:
        """Resolve the pending append, log the started runs, and return unstarted claims to the next leader."""
        active = self._active
        if active is None:
            return
        session = active.session
        session.closing = True
        with anyio.move_on_after(STOP_TIMEOUT, shield=True):
            while session.term is not None and session.is_open:
                commands = session.feed(
                    Ready(self._ids.token(8), session.runs.plan_stop(), flush=True), self._clock.now()
                )
                appends = [command for command in commands if isinstance(command, Append)]
                if not appends:
                    break
                appended = await active.claims.append(appends[0].number, appends[0].data)
                for command in session.feed(AppendAnswered(appended), self._clock.now()):
                    if isinstance(command, Logged):
                        self._record_skips(command.skips)
                if isinstance(appended, Unknown | Full):
                    await self._clock.sleep(STORE_RETRY_DELAY)
            if session.must_hand_over:
                await active.notes.publish()
        session.state, ids = claim_log.give_back(session.state)
        active.claims.give_back(ids)
        if ids:
            self._log.info("cluster: %d claimed runs are returned for the next leader", len(ids))

    async def drain(self) -> None:
        """Keep the handover note up to date while the last runs finish, until cancelled."""
        if self._active is not None and self._active.session.must_hand_over:
            await self._active.notes.drain()

    async def leave(self) -> None:
        """Write the final handover note after the last run."""
        if self._active is not None and self._active.session.must_hand_over:
            with anyio.move_on_after(STOP_TIMEOUT, shield=True):
                await self._active.notes.publish()
