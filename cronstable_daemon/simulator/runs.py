"""The simulated scheduler, launcher and retry driver, built on the daemon's own rules."""

import math
from collections.abc import Mapping
from functools import partial

from msgspec import Struct, field

from cronstable.model.clock import EpochSeconds, Instant, Seconds
from cronstable.model.decision import SILENT_SKIPS, Decision, DecisionRecord, DecisionRing, Reason, Verdict
from cronstable.model.end_cause import EndCause
from cronstable.model.job import Job
from cronstable.model.policies import read_retry_policy
from cronstable.model.rows import make_skipped_row
from cronstable.model.runs import LiveRun, Outcome, RunKey, RunRecord, Trigger
from cronstable_daemon.engine.admission.controller import AdmittingLauncher
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.run_claims import RunClaims
from cronstable_daemon.engine.gate.gate import CHECKS, make_final
from cronstable_daemon.engine.gate.rules import cluster as gate
from cronstable_daemon.engine.memory.deferred_ends import DeferredEnds
from cronstable_daemon.engine.occurrences.due import BACKWARD_LIMIT, DueOccurrence, DueQueue, Missed
from cronstable_daemon.engine.retry.reservations import Reservations
from cronstable_daemon.engine.retry.rules import sequence as retry
from cronstable_daemon.engine.retry.rules.sequence import GateAnswer, Relaunch, RetryEvent, RetrySequence
from cronstable_daemon.engine.runs.launcher import OwnClaim
from cronstable_daemon.engine.runs.rules.overlap import (
    REPLACE_GRACE,
    Enqueue,
    QueueFull,
    Replace,
    SkipOverlap,
    decide_overlap,
)
from cronstable_daemon.model.attempt import Attempt, Cause
from cronstable_daemon.simulator.admission import SimAdmissionContext, SimAdmissions
from cronstable_daemon.simulator.checker import Checker
from cronstable_daemon.simulator.engine import FiberClock, Signal, Sleep, Steps, pause
from cronstable_daemon.simulator.faults import Moment
from cronstable_daemon.simulator.lease import SimLease
from cronstable_daemon.simulator.node import DaemonProcess
from cronstable_daemon.simulator.world import World

MAX_SLEEP: Seconds = 60.0
"""The daemon looks for a step of the clock more often. That is slow to simulate, so here the step ends the sleep."""
SMALLEST_STEP = 0.01
"""A smaller difference between the two clocks comes from rounding."""
RETRY_IDLE_SLEEP = 3600.0
"""Seconds that the retry loop sleeps while no retry is pending."""


class _ActiveRun(Struct, eq=False):
    """A run, from the decision to start it until it ends. ``ahead`` holds the runs that must end first."""

    job: Job
    key: RunKey
    at: float
    ahead: tuple[_ActiveRun, ...] = ()
    queued: bool = False
    cancelled: bool = False
    over: bool = False
    changed: Signal = field(default_factory=Signal)

    def as_live(self) -> LiveRun:
        return LiveRun(self.key, 0, self.at)


class SimScheduler:
    """The counterpart of the daemon's scheduler, gate, launcher, active runs and retry driver."""

    def __init__(
        self, process: DaemonProcess, world: World, checker: Checker, lease: SimLease, claims: ClaimLogClient
    ) -> None:
        self._process = process
        self._world = world
        self._checker = checker
        self._lease = lease
        self._claims = claims
        self._run_claims = RunClaims(claims, FiberClock(process.node))
        self._node = process.node
        self._rng = process.rng.fork("runs")
        self._runs: dict[str, list[_ActiveRun]] = {}
        self._sequences: dict[str, RetrySequence] = {}
        self._retry_wake = Signal()
        self._due_queue = DueQueue()
        self._due_queue.load(self._world.jobs.values(), process.now().wall)
        self._last_reading: Instant | None = None
        self.jobs = world.jobs
        self.ends = DeferredEnds(FiberClock(process.node))  # nothing is submitted
        self.decisions = DecisionRing()
        self.admissions = SimAdmissions(
            process, claims, SimAdmissionContext(world, self.decisions, self._runs, self.record)
        )
        self._admissions = self.admissions.component
        self.launcher = AdmittingLauncher(self._admissions, self)
        self._reservations = Reservations(self._admissions, FiberClock(process.node))
        self._passed_until = process.now().wall

    @property
    def is_idle(self) -> bool:
        return not (self._runs or self._sequences or self._admissions.queue.waiters)

    def is_open(self, job: str, at: EpochSeconds) -> bool:
        """Return True if the scheduler has not passed an occurrence yet, or it has a retry here."""
        sequence = self._sequences.get(job)
        return at > self._passed_until or (sequence is not None and sequence.first.scheduled_at == at)

    @property
    def next_due(self) -> EpochSeconds | None:
        return self._due_queue.next_at

    @property
    def has_missed_step(self) -> bool:
        """True if the wall clock was stepped after the scheduler last read it. Its sleep is then out of date."""
        return abs(self._measure_step(self._process.now())) > SMALLEST_STEP

    def _measure_step(self, now: Instant) -> Seconds:
        before = self._last_reading
        return 0.0 if before is None else (now.wall - before.wall) - (now.boot - before.boot)

    def predict_wakeup(self, at: float, until: float) -> float:
        """Return the first wake-up at or after ``until`` of an idle scheduler whose current sleep ends at ``at``."""
        sleeps = math.ceil((until - at) / MAX_SLEEP) if at < until else 0
        due = self._due_queue.next_at
        now = self._process.now().wall
        wakeup = at + sleeps * MAX_SLEEP
        return wakeup if due is None else min(wakeup, self._world.engine.at + due - now)

    @property
    def has_runs(self) -> bool:
        return bool(self._runs)

    def get_jobs(self) -> Mapping[str, Job]:
        """Return the job of each active run, by run id."""
        return {run.key.run_id: run.job for runs in self._runs.values() for run in runs}

    def is_active(self, job: str) -> bool:
        return job in self._runs

    def is_waiting(self, job: str, run_id: str) -> bool:
        return any(run.key.run_id == run_id and bool(run.ahead) for run in self._runs.get(job, ()))

    def record(self, job: Job, at: EpochSeconds | None, decision: Decision, *, provisional: bool = False) -> None:
        provisional = provisional or decision.verdict is Verdict.DEFER or decision.reason in SILENT_SKIPS
        now = self._process.now().wall
        record = DecisionRecord(self._node.name, job.name, at, now, decision, None, provisional)
        if decision.reason is Reason.WAITING and at is not None:
            self._checker.record_wait(job.name, at)
        if self.decisions.add(record) and not provisional and at is not None:
            self._checker.check_decision(self._node, job, at, decision)
            if decision.verdict is Verdict.SKIP and decision.reason is not Reason.CLAIMED_NOT_STARTED:
                self._admissions.on_recorded(make_skipped_row(RunKey("", job.name, at), at=now, reason=None))

    # -- the scheduler ------------------------------------------------------------------------------------------------

    def run_schedule(self) -> Steps[None]:
        while not self._process.stopping:
            now = self._process.now()
            self._handle_clock_step(now)
            batch = self._due_queue.take(now.wall)
            for missed in batch.missed:
                self._skip_missed(missed, now)
            for due in batch.rounds:
                for occurrence in due:
                    self._launch_due(occurrence)
            ahead = self._due_queue.next_at
            self._passed_until = now.wall
            wall = self._process.now().wall
            delay = MAX_SLEEP if ahead is None else min(ahead - wall, MAX_SLEEP)
            yield from pause(self._node, max(0.001, delay), self._node.clock_stepped)

    def _launch_due(self, due: DueOccurrence) -> None:
        job, at = due.job, due.scheduled_at
        decision = self._decide(job, at)
        if decision.verdict is not Verdict.RUN:
            self.record(job, at, decision, provisional=self._claims.needs_claim(job))
            return
        self._dispatch(Attempt(job, Cause.DUE, at), decision)

    def _dispatch(self, attempt: Attempt, decision: Decision) -> None:
        if not (attempt.cause is Cause.DUE and self._claims.offer(attempt)):
            self._admissions.admit(attempt, decision, self._claim_or_launch)

    def _claim_or_launch(self, attempt: Attempt, decision: Decision) -> Decision:
        is_offered = attempt.cause is not Cause.DUE and self._claims.offer(attempt)
        return decision if is_offered else self.launch(attempt, decision, None)

    def _decide(self, job: Job, at: EpochSeconds | None) -> Decision:
        if self._process.stopping:
            return Decision(Verdict.SKIP, Reason.STOPPING)
        now = self._process.now()
        due = None if at is None else now.boot - (now.wall - at)
        elects = self._world.elects
        view = self._lease.view() if elects else None
        return gate.decide(
            job.options.cluster_policy, job.name, election_configured=elects, view=view, boot=now.boot, due=due
        )

    def check_ownership(self, job: Job) -> Decision:
        return self._decide(job, None)

    def _skip_missed(self, missed: Missed, now: Instant) -> None:
        decision = Decision(Verdict.SKIP, Reason.LATE_RESYNC)
        self.record(missed.job, missed.last, decision, provisional=self._claims.needs_claim(missed.job))

    def _handle_clock_step(self, now: Instant) -> None:
        if self._measure_step(now) < -BACKWARD_LIMIT:
            self._due_queue.reseed(now.wall)
        self._last_reading = now

    # -- the launcher -------------------------------------------------------------------------------------------------

    def launch(self, attempt: Attempt, decision: Decision, claim: OwnClaim | None) -> Decision:
        """Start a run and return ``decision``, or return a skip if the concurrency policy forbids the run."""
        job = attempt.job
        runs = self._runs.get(job.name, [])
        waiting = next((run.as_live() for run in runs if run.queued), None)
        verdict = decide_overlap(job.options.concurrency_policy, [run.as_live() for run in runs], waiting=waiting)
        if isinstance(verdict, SkipOverlap | QueueFull):
            reason = Reason.CONCURRENCY_FORBID if isinstance(verdict, SkipOverlap) else Reason.QUEUE_FULL
            refused = Decision(Verdict.SKIP, reason)
            self.record(job, attempt.scheduled_at, refused)
            attempt.finish(refused)
            return refused
        queued = isinstance(verdict, Enqueue)
        ahead = tuple(runs) if isinstance(verdict, Replace) or queued else ()
        key = attempt.make_key(attempt.run_id or self._rng.token(8))
        run = _ActiveRun(job, key, self._process.now().wall, ahead, queued)
        self._runs.setdefault(job.name, []).append(run)
        self._step_retries(job.name, retry.Admitted(key, read_retry_policy(job.options.raw)))
        self._admissions.on_admitted(job, key)
        self._process.start(self._run(run, attempt, decision, claim))
        return decision

    def end(self, job: str, run_id: str, cause: EndCause) -> None:
        for run in self._runs.get(job, []):
            if run.key.run_id == run_id:
                run.cancelled = True
                run.changed.set()

    def _run(self, run: _ActiveRun, attempt: Attempt, decision: Decision, claim: OwnClaim | None) -> Steps[None]:
        refusal = yield from self._wait_for_others(run)
        if refusal is None:
            yield from pause(self._node, self._draw_spawn_time())
            self._world.on_moment(self._node, Moment.SPAWNING)
            # Yield, so that a fault at this moment takes effect before the final check.
            yield from pause(self._node, 0.0)
            final = self.check_ownership(run.job)
            final = final if CHECKS[attempt.cause].can_defer else make_final(final)
            final = final if claim is None else claim.permit(final)
            refusal = final if final.verdict is not Verdict.RUN else None
        if refusal is None:
            self.record(run.job, run.key.scheduled_at, decision)
            self._checker.check_start(self._process, run.job, run.key, None if claim is None else claim.fence)
            self._run_claims.on_started(run.job, run.as_live())
            self._world.on_moment(self._node, Moment.STARTED)
            yield from self._wait_for_exit(run)
        else:
            self.record(run.job, run.key.scheduled_at, refusal)
        self._remove(run)
        is_over = claim is None or claim.release(refusal)
        if refusal is None:
            self._checker.record_result(run.key)
            row = RunRecord(
                run.key,
                self._draw_outcome(run),
                exit_code=None,
                started_at=None,
                finished_at=self._process.now().wall,
                duration=None,
            )
            self._run_claims.end_run(row)
            self._admissions.on_recorded(row)
            self._on_run_ended(row)
        else:
            self._on_run_refused(run, refusal)
        self._admissions.on_ended(run.job, run.key, None)
        if is_over:
            attempt.finish(refusal)

    def _wait_for_others(self, run: _ActiveRun) -> Steps[Decision | None]:
        if not run.queued:
            for other in run.ahead:
                other.cancelled = True
                other.changed.set()
        end = self._process.now().boot + run.job.options.kill_timeout + REPLACE_GRACE
        for other in run.ahead:
            while not other.over:
                if not run.queued and self._process.now().boot >= end:
                    return Decision(Verdict.SKIP, Reason.CONCURRENCY_FORBID)
                yield from pause(self._node, 0.05 if not run.queued else 1.0, other.changed)
        run.ahead = ()
        run.queued = False
        return None

    def _draw_spawn_time(self) -> float:
        seconds = self._rng.uniform(0.001, 0.02)
        return seconds + self._rng.uniform(0.0, 2.0) if self._rng.chance(0.01) else seconds

    def _wait_for_exit(self, run: _ActiveRun) -> Steps[None]:
        until = self._process.now().boot + self._rng.uniform(0.0, 2 * self._world.setup.run_seconds)
        while not run.cancelled and self._process.now().boot < until:
            yield Sleep(until, run.changed)

    def _draw_outcome(self, run: _ActiveRun) -> Outcome:
        if run.cancelled:
            return Outcome.CANCELLED
        return Outcome.FAILURE if self._rng.chance(self._world.setup.failing) else Outcome.SUCCESS

    def _remove(self, run: _ActiveRun) -> None:
        runs = self._runs[run.job.name]
        runs.remove(run)
        if not runs:
            del self._runs[run.job.name]
        run.over = True
        run.changed.set()

    # -- retries ------------------------------------------------------------------------------------------------------

    def stop_retries(self) -> None:
        for name in tuple(self._sequences):
            self._step_retries(name, retry.SequenceEnded())

    def _on_run_ended(self, row: RunRecord) -> None:
        name, key = row.key.job, row.key
        if self._process.stopping and name in self._sequences:
            self._step_retries(name, retry.SequenceEnded())
        if row.outcome is Outcome.CANCELLED:
            self._step_retries(name, retry.RunDropped(key))
        elif row.outcome is Outcome.FAILURE:
            self._step_retries(name, retry.Failed(key))
        else:
            self._step_retries(name, retry.Succeeded(key))

    def _on_run_refused(self, run: _ActiveRun, decision: Decision) -> None:
        name, key = run.job.name, run.key
        if decision.reason in (Reason.STOPPING, Reason.DISABLED):
            self._step_retries(name, retry.SequenceEnded())
        elif key.trigger is Trigger.RETRY:
            answer = self._decide_retry(run.job)[0]
            self._step_retries(
                name, retry.RetryRefused(key, GateAnswer.MOVED if answer is GateAnswer.MOVED else GateAnswer.NOT_NOW)
            )
        else:
            self._step_retries(name, retry.RunDropped(key))

    def run_retries(self) -> Steps[None]:
        while True:
            now = self._process.now().boot
            for name, sequence in tuple(self._sequences.items()):
                if sequence.waiting is not None and self._find_due(name) <= now:
                    self._start_retry(name, sequence.first, sequence.waiting.attempt)
            dues = [due for due in map(self._find_due, self._sequences) if due < math.inf]
            yield Sleep(max(now + 0.001, min(dues, default=now + RETRY_IDLE_SLEEP)), self._retry_wake)

    def _find_due(self, name: str) -> float:
        waiting = self._sequences[name].waiting
        return math.inf if waiting is None else max(waiting.due, self._reservations.get_earliest_start(name))

    def _start_retry(self, name: str, first: RunKey, number: int) -> None:
        job = self._world.jobs[name]
        on_over = partial(self._on_retry_over, first)
        answer, decision = self._decide_retry(job)
        attempt = Attempt(job, Cause.RETRY, first.scheduled_at, number, first.run_id, on_over=on_over)
        if answer is GateAnswer.GO and not self._reservations.reserve(attempt, partial(self._on_admission, name)):
            return
        if isinstance(self._step_retries(name, retry.RetryDue(answer)), Relaunch):
            self._dispatch(attempt, decision)

    def _on_admission(self, name: str, answer: Decision) -> None:
        if answer.verdict is Verdict.SKIP:
            self._step_retries(name, retry.SequenceEnded())
        self._retry_wake.set()

    def _on_retry_over(self, first: RunKey, refusal: Decision | None) -> None:
        sequence = self._sequences.get(first.job)
        if refusal is not None and sequence is not None and sequence.first == first:
            is_taken = refusal.reason is Reason.CLAIM_TAKEN
            self._step_retries(
                first.job, retry.AlreadyClaimed() if is_taken else retry.RetryRefused(None, GateAnswer.NOT_NOW)
            )

    def _decide_retry(self, job: Job) -> tuple[GateAnswer, Decision]:
        decision = self.check_ownership(job)
        if decision.verdict is Verdict.RUN:
            return GateAnswer.GO, decision
        gone = self._world.elects and gate.has_job_moved(job.name, self._lease.view())
        return (GateAnswer.MOVED if gone else GateAnswer.NOT_NOW), decision

    def _step_retries(self, name: str, event: RetryEvent) -> retry.Action:
        before = self._sequences.get(name)
        sequence, action = retry.step(before, event, self._process.now().boot)
        if not isinstance(action, Relaunch):
            self._reservations.cancel(name)
        if sequence is None:
            self._sequences.pop(name, None)
        else:
            self._sequences[name] = sequence
        if before is not None and (sequence is None or sequence.first != before.first):
            self._claims.forget_retries(name, is_passed_on=False)
        if sequence is not None and sequence.waiting is not None:
            self._retry_wake.set()
        return action
