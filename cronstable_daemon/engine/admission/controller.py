"""Passes attempts through the admission rules, and keeps the admission queue in step with runs and the claim log."""

import logging
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from types import MappingProxyType
from typing import Final

from attrs import define
from msgspec.structs import replace

from cronstable.model.admission import ActiveAttempt, Admission, AdmissionRequest, PoolUse, WaitingAttempt
from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import REASON_KINDS, SILENT_SKIPS, Decision, Reason, ReasonKind, Verdict
from cronstable.model.job import Job, is_every_node
from cronstable.model.policies import ConcurrencyPolicy
from cronstable.model.runs import MAX_LABEL, LiveRun, RunKey, RunRecord, Trigger, is_skipped_start
from cronstable.system.wakeup import Wakeup
from cronstable_daemon.engine.admission.context import AdmissionContext, WaitStore, get_cause, get_detail
from cronstable_daemon.engine.admission.logged import LoggedWaits
from cronstable_daemon.engine.admission.rules.elsewhere import Sighting
from cronstable_daemon.engine.admission.rules.occupancy import describe_run
from cronstable_daemon.engine.admission.rules.queue import QUEUE_FULL, REVIEW_INTERVAL, STORE_WAIT, TURN, AdmissionQueue
from cronstable_daemon.engine.admission.rules.statuses import ParentStatusTracker, read_result
from cronstable_daemon.engine.admission.rules.waiter import Waiter
from cronstable_daemon.engine.admission.stored import StoredWait
from cronstable_daemon.engine.claims.client import NOT_NOW, ClaimLogClient
from cronstable_daemon.engine.claims.launch import RunStarter
from cronstable_daemon.engine.claims.open_gaps import OpenGaps
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.runs.launcher import OwnClaim
from cronstable_daemon.model.attempt import Attempt, Cause

STORE_CHECK_INTERVAL: Final = 2
"""Every so many seconds, an attempt whose wait is stored looks whether the state store is back."""
_DELAYS: Final = (Reason.PAUSED, Reason.MAINTENANCE, Reason.STOPPING)

type Proceed = Callable[[Attempt, Decision], Decision]
"""Claims or launches an admitted attempt. It returns the given decision, or a recorded refusal."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class AdmissionController(RunObserver):
    """Queues each attempt that has to wait: for an admission rule, for its job's run on any node, or for a pause.

    ``woken`` is set when the queue has work, and ``lookup_wakeup`` when a status has to be looked up.
    """

    _daemon: AdmissionContext
    _claims: ClaimLogClient
    _open_gaps: OpenGaps
    _stored: WaitStore
    _woken: Wakeup
    lookup_wakeup: Wakeup
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self.statuses = ParentStatusTracker(self._claims.results)
        self.queue = AdmissionQueue(self.statuses, self._find_host_wait, self._report_error, self._daemon.names)
        self.logged = LoggedWaits(queue=self.queue, statuses=self.statuses, claims=self._claims, daemon=self._daemon)
        self.left_waiting: dict[ActiveAttempt, str] = {}
        """Why each attempt waited that the stop has taken out of the queue."""
        self._unlogged: dict[Waiter, Attempt] = {}  # the waiting attempts that no claim log holds
        self._is_stopped = False
        self._shown: tuple[int, Mapping[str, tuple[WaitingAttempt, ...]], Mapping[str, PoolUse]] = (-1, {}, {})
        self._daemon.watch_pauses(self._follow_pauses)

    def load(self) -> None:
        """Follow the rules of the current configuration."""
        rules, jobs = self._daemon.rules, self._daemon.jobs
        self._claims.set_admission_rules(rules.by_job)
        runs = list(self._daemon.list_runs())
        self.queue.load(rules, jobs, {key.run_id: describe_run(key) for key in runs})
        for key in (key for key in runs if key.job in jobs):
            self._name_pools(jobs[key.job], key)
        self.logged.load()
        self._woken.set()

    def covers(self, job: str) -> bool:
        """Return True if a rule applies to the job."""
        return job in self.queue.rules.by_job

    def may_delay(self, job: Job) -> bool:
        """Return True if an occurrence of the job may have to wait: for a rule, its active run or a pause."""
        is_queued = job.options.concurrency_policy is ConcurrencyPolicy.QUEUE
        return is_queued or self.covers(job.name) or self.is_paused(job)

    def _must_enter(self, attempt: Attempt) -> bool:
        """Return True if an attempt, other than a manual one, has to pass the queue."""
        job = attempt.job
        if self.covers(job.name):
            return True
        if attempt.cause is Cause.RETRY:
            may_wait = bool(self.queue.list_ahead(_describe_request(attempt), is_local=self._is_local(attempt)))
        elif attempt.can_wait:
            takes_turn = attempt.cause is Cause.RERUN and job.options.concurrency_policy is not ConcurrencyPolicy.ALLOW
            may_wait = takes_turn or self.may_delay(job) or self._stored.get(_identify(attempt)) is not None
        else:
            return False
        return may_wait or (self.queue.elsewhere.may_run(job) and not self.logged.needs_log(attempt))

    def is_paused(self, job: Job) -> bool:
        """Return True if a pause or a maintenance window holds the job now."""
        return self._daemon.find_pause_end(job) is not None

    def _find_host_wait(self, waiter: Waiter) -> Admission | None:
        """Return a wait if the job is paused, or if the attempt's stored wait cannot be deleted now."""
        job = waiter.request.job
        if (until := self._daemon.find_pause_end(job)) is not None:
            span = job.windows.pausing.find_span(self._claims.wall)
            reason = Reason.MAINTENANCE if span is not None and span.end == until else Reason.PAUSED
            return Admission.wait(reason.clause, ask_at=until)
        if self._stored.is_stuck(waiter.key):
            now = self._claims.wall
            left = None if waiter.deadline is None else max(0.0, waiter.deadline - now)
            return Admission.wait(STORE_WAIT.reason, timeout=left, ask_at=int(now) + STORE_CHECK_INTERVAL)
        return None

    def _follow_pauses(self) -> None:
        self.queue.touch_all()
        self._woken.set()
        self._claims.sweep_again()

    def has_capacity(self, job: str, planned: Sequence[str]) -> bool:
        """Return True if the job's pools have a permit for a repeat. Local attempts do not count the old claim."""
        return self.queue.has_capacity_here(job, planned)

    def _report_error(self, rule: str, job: Job, error: BaseException) -> None:
        self._log.error(
            "job %s: the admission rule %s failed, so the job does not start", job.name, rule, exc_info=error
        )

    # -- the loop -----------------------------------------------------------------------------------------------------

    def update(self) -> None:
        """Catch up with the claim log, and decide on the attempts for which something has changed."""
        wanted = len(self.statuses.wanted)
        self.logged.follow()
        self.queue.decide(self._claims.wall)
        if len(self.statuses.wanted) > wanted:
            self.lookup_wakeup.set()

    async def run(self) -> None:
        """Decide until cancelled."""
        while True:
            try:
                self.update()
                delay = self.queue.compute_delay(self._claims.wall)
            except Exception:  # noqa: BLE001 - a bug may delay waiting attempts, but must not stop the daemon
                self._log.exception("internal error in the admission queue")
                delay = REVIEW_INTERVAL
            self._woken.clear()
            await self._woken.wait(delay)

    def touch(self, job: str, at: EpochSeconds | None) -> None:
        """Ask the rules again that have read the job's runs or the status of this occurrence."""
        self.queue.touch(job, at)
        self._woken.set()

    def show(self, job: str, sighting: Sighting) -> None:
        """Decide on the job's attempts with the result of a look at the other nodes."""
        self.queue.show(job, sighting)
        self._woken.set()

    # -- attempts -----------------------------------------------------------------------------------------------------

    def admit(self, attempt: Attempt, decision: Decision, proceed: Proceed) -> Decision:
        """Call ``proceed`` once the attempt need not wait. Return ``decision``, or the refusal of a manual start."""
        key = _identify(attempt)
        if attempt.cause is Cause.MANUAL:
            refusal = self._check_manual(attempt)
            return proceed(attempt, decision) if refusal is None else self._refuse(attempt, refusal)
        if attempt.cause is Cause.RETRY and self.queue.occupancy.is_admitted(key):
            return proceed(attempt, decision)
        if not self._must_enter(attempt):
            return self._proceed(attempt, decision, proceed, has_waited=False)
        if attempt.cause is Cause.DUE:
            self.logged.follow()
            self.logged.give_up(key)
        if self.queue.has(key):
            attempt.finish(Decision(Verdict.SKIP, Reason.CLAIM_TAKEN))
        elif attempt.cause is Cause.RETRY:
            attempt.finish(NOT_NOW)
        else:
            self._wait(attempt, decision, proceed)
        return decision

    def _check_manual(self, attempt: Attempt) -> Decision | None:
        """Return the refusal of a manual start on this node, or None. Forcing it bypasses only the rules."""
        job = attempt.job
        if job.options.concurrency_policy is ConcurrencyPolicy.QUEUE and self.queue.has_queued(job.name):
            return QUEUE_FULL
        if attempt.is_forced:
            return None
        return self.ask(attempt, is_elsewhere=False)

    def _wait(self, attempt: Attempt, decision: Decision, proceed: Proceed) -> None:
        if self._is_stopped:
            self._leave(attempt, None)
            return
        waiter = self._enter(attempt, partial(self._answer, attempt, decision, proceed))
        if waiter is None:
            attempt.finish(NOT_NOW)
        elif not self.logged.needs_log(attempt):
            self._unlogged[waiter] = attempt

    def ask(self, attempt: Attempt, *, is_elsewhere: bool) -> Decision | None:
        """Return the refusal of a manual start on this node or another, or None. Nothing is recorded."""
        if not self.covers(attempt.job.name):
            return None
        self.update()
        permitted = self.logged.permitted
        request = _describe_request(attempt)
        now = self._claims.wall
        # The permit that this very run already holds must not count against it.
        self.set_permitted({run: each for run, each in permitted.items() if run != attempt.run_id})
        is_local = self._is_local(attempt) and not is_elsewhere
        refusal = self.queue.ask_now(request, is_local=is_local, is_elsewhere=is_elsewhere, now=now)
        self.set_permitted(permitted)
        return refusal

    def set_permitted(self, runs: Mapping[str, ActiveAttempt]) -> None:
        """Replace the manual runs for which other nodes hold a permit, by run id."""
        if runs != self.logged.permitted:
            self.logged.permitted = runs
            self.logged.follow()
            self._woken.set()

    def list_waiting(self, job: str) -> list[Waiter]:
        """Return the job's attempts in the queue. A retry is left out, because it belongs to its sequence."""
        return [each for each in self.queue.list_waiters(job) if each.request.trigger is not Trigger.RETRY]

    def list_starting(self, job: str) -> list[EpochSeconds]:
        """Return the job's scheduled times that are admitted or claimed, but have not started yet."""
        admitted = (each.scheduled_at for each in self.queue.occupancy.list_admitted(job))
        log = self._claims.open_log
        claimed = () if log is None else log.list_unspawned(job)
        return [*(at for at in admitted if at is not None), *claimed]

    def list_times(self, job: str) -> list[EpochSeconds]:
        """Return the scheduled times of the attempts that ``cancel`` would skip."""
        waiting = (each.key.scheduled_at or 0 for each in self.list_waiting(job))
        return [*waiting, *(each.at for each in self.logged.list_repeats().values() if each.job == job)]

    def cancel(self, job: str, until: float, by: str) -> int:
        """Skip the job's waiting attempts and repeats up to a scheduled time. Return their number."""
        self.logged.follow()
        skip = explain_cancellation(by)
        dropped = [each for each in self.list_waiting(job) if (each.key.scheduled_at or 0) <= until]
        for waiter in dropped:
            self.queue.dismiss(waiter, skip)
        self._woken.set()
        return len(dropped) + self.logged.cancel_repeats(job, until, skip)

    def reserve(self, attempt: Attempt, on_answer: Callable[[Decision], None]) -> bool:
        """Return True if a retry may go to the dispatcher now. Otherwise ``on_answer`` is called once, maybe at once.

        It gets a RUN when the rules have admitted the retry, a SKIP if they never will, or a DEFER to ask again later.
        The caller frees the permit with ``withdraw`` if the retry does not start.
        """
        key = _identify(attempt)
        if self.queue.occupancy.is_admitted(key) or not (self.queue.has(key) or self._must_enter(attempt)):
            return True

        def answer(_: Waiter, decision: Decision) -> None:
            if not _is_waiting(decision):
                on_answer(decision)

        if not self.queue.has(key) and self._enter(attempt, answer) is None:
            on_answer(NOT_NOW)
        return False

    def withdraw(self, attempt: Attempt) -> None:
        """Take an attempt out of the queue, or free the permit that it was given."""
        key = _identify(attempt)
        if self.queue.has(key):
            self.queue.withdraw(key)
            self._woken.set()

    def _enter(self, attempt: Attempt, on_answer: Callable[[Waiter, Decision], None]) -> Waiter | None:
        """Put an attempt into the queue. Return None if it needs a claim, and this node cannot see the log now."""
        self.logged.follow()
        needs_log = self.logged.needs_log(attempt)
        key = _identify(attempt)
        if needs_log and not self.logged.is_open:
            return None
        waiter = Waiter(key, _describe_request(attempt), on_answer, self._is_local(attempt), self._claims.wall)
        if (stored := self._stored.get(key)) is not None:
            waiter.deadline, waiter.awaited = stored.deadline, stored.awaited
        waiter.is_new = attempt.cause is Cause.DUE and not stored
        waiter.is_backlog = attempt.cause is Cause.MISSED
        waiter.is_unclaimed = not needs_log
        waiter.is_repeat = attempt.cause is Cause.RERUN and not attempt.started_by
        if key.scheduled_at is not None:
            self.statuses.reopen(key.job, key.scheduled_at)
        self.queue.occupancy.track(key.job, self._daemon.list_job_runs(key.job))
        self.queue.enter(waiter)
        if needs_log:
            self.logged.bind(waiter)
        self._woken.set()
        return waiter

    def _is_local(self, attempt: Attempt) -> bool:
        is_unclaimed = self._claims.starts_unclaimed(attempt.job)
        return is_unclaimed or is_every_node(attempt.job)

    def _answer(self, attempt: Attempt, decision: Decision, proceed: Proceed, waiter: Waiter, answer: Decision) -> None:
        """Act on the queue's ``answer`` about an attempt. ``decision`` is the gate's earlier one, for ``proceed``."""
        attempt = replace(attempt, job=waiter.request.job)
        if _is_waiting(answer):
            self._daemon.record(attempt.job, attempt.scheduled_at, answer, attempt.rerun)
            if waiter in self._unlogged and self._daemon.is_own(attempt.job):
                self._store(attempt, waiter)
            return
        is_logged = self._unlogged.pop(waiter, None) is None
        if answer.verdict is Verdict.RUN:
            self._stored.take(waiter.key, partial(self._start, attempt, decision, proceed, waiter.has_waited))
        elif answer.verdict is Verdict.DEFER:
            attempt.finish(answer)
        elif is_logged and attempt.scheduled_at is not None:
            detail, cause = get_detail(answer), get_cause(answer)
            self._open_gaps.skip_in_backlog(attempt.job.name, attempt.scheduled_at, answer.reason, detail, cause)
            attempt.finish(answer)
        else:
            self._stored.drop(waiter.key)
            self._refuse(attempt, answer)

    def _start(
        self, attempt: Attempt, decision: Decision, proceed: Proceed, has_waited: bool, refusal: Decision | None
    ) -> None:
        """Go on with an admitted attempt, once the state store has answered about its wait."""
        if refusal is None:
            self._proceed(attempt, decision, proceed, has_waited=has_waited)
            return
        self.withdraw(attempt)
        if refusal.verdict is Verdict.DEFER:
            self._stored.keep(self._stored.get(_identify(attempt)) or _describe_wait(self._daemon.node, attempt, None))
            self._wait(attempt, decision, proceed)
        elif REASON_KINDS[refusal.reason] is ReasonKind.NOT_HERE:
            attempt.finish(refusal)
        else:
            self._refuse(attempt, refusal)

    def _proceed(self, attempt: Attempt, decision: Decision, proceed: Proceed, *, has_waited: bool) -> Decision:
        on_over = partial(self._finish, attempt, decision, proceed, has_waited)
        return proceed(replace(attempt, on_over=on_over), decision)

    def _finish(
        self, attempt: Attempt, decision: Decision, proceed: Proceed, has_waited: bool, refusal: Decision | None
    ) -> None:
        """Free the permit of an admitted attempt that is over. After a ``refusal``, the attempt may wait again."""
        self.withdraw(attempt)
        if refusal is None or not attempt.can_wait or self._claims.uses_log_for(attempt.job):
            attempt.finish(refusal)
        elif refusal.verdict is Verdict.DEFER and refusal.reason in _DELAYS:
            # The pause, the window or the stop came between its admission and its spawn.
            self._wait(attempt, decision, proceed)
        elif _is_lost(attempt, refusal, has_waited=has_waited):
            self._refuse(attempt, Decision(Verdict.SKIP, Reason.WAIT_ABANDONED))
        else:
            attempt.finish(refusal)

    def _refuse(self, attempt: Attempt, refusal: Decision) -> Decision:
        self._daemon.record(attempt.job, attempt.scheduled_at, refusal, attempt.rerun)
        attempt.finish(refusal)
        return refusal

    def stop(self) -> None:
        """Take the attempts that no claim log holds out of the queue, and leave them to the next daemon."""
        self._is_stopped = True
        for waiter, attempt in self._unlogged.items():
            self.left_waiting[waiter.key] = "" if waiter.wait is None else waiter.wait.reason
            self._leave(attempt, waiter)
        while self._unlogged:
            waiter, _ = self._unlogged.popitem()
            self.queue.withdraw(waiter.key)

    def _leave(self, attempt: Attempt, waiter: Waiter | None) -> None:
        """At the stop, store a waiting attempt for the next daemon, leave it to other nodes, or skip it."""
        if attempt.can_wait and self._daemon.is_own(attempt.job):
            self._store(attempt, waiter)
        elif attempt.can_wait and self._claims.needs_claim(attempt.job):
            # It was to start without a claim. The other nodes have tried the same, or the next leader will.
            attempt.finish(NOT_NOW)
        elif attempt.cause is Cause.DUE and waiter is not None and not waiter.has_waited:
            # It has only just fallen due, so a successor may still start it.
            self._refuse(attempt, Decision(Verdict.SKIP, Reason.STOPPING))
        else:
            evidence = MappingProxyType({"detail": self.left_waiting.get(_identify(attempt), "")})
            self._refuse(attempt, Decision(Verdict.SKIP, Reason.WAIT_ABANDONED, evidence))

    def _store(self, attempt: Attempt, waiter: Waiter | None) -> None:
        if attempt.can_wait:
            self._stored.keep(_describe_wait(self._daemon.node, attempt, waiter))

    # -- runs ---------------------------------------------------------------------------------------------------------

    def on_admitted(self, job: Job, key: RunKey) -> None:
        if self.queue.occupancy.counts(key.job):
            self.queue.occupancy.add_run(key.run_id, describe_run(key))
            self._name_pools(job, key)
            own = ActiveAttempt(key.job, key.scheduled_at, key.attempt)
            if self.queue.occupancy.is_admitted(own):
                self.queue.withdraw(own)
            if not self.queue.occupancy.counts_admitted:
                self.logged.recall(self.queue.rules.list_pools(key.job))
            if key.nominal_time is not None:
                self.statuses.reopen(key.job, key.nominal_time)
            self.touch(key.job, key.nominal_time)

    def _name_pools(self, job: Job, key: RunKey) -> None:
        """Have a run in the handover note if the next leader must count it."""
        pools = self.queue.occupancy.list_pools(key.job, key.run_id)
        if (pools or job.options.concurrency_policy is ConcurrencyPolicy.QUEUE) and not is_every_node(job):
            self._claims.run_pools[key.run_id] = pools

    def on_adopted(self, job: Job, run: LiveRun) -> None:
        self.on_admitted(job, run.key)

    def on_ended(self, job: Job, key: RunKey, record: RunRecord | None) -> None:
        self._claims.run_pools.pop(key.run_id, None)
        if self.queue.occupancy.counts(key.job):
            self.queue.occupancy.remove_run(key.job, key.run_id)
            self.touch(key.job, key.nominal_time)

    def on_recorded(self, record: RunRecord) -> None:
        job, at = record.key.job, record.key.nominal_time
        if is_skipped_start(record):
            self.logged.send_back(ActiveAttempt(job, at, record.key.attempt))
        if at is None or not self.statuses.results.tracks(job):
            return
        statuses = self.statuses
        result = read_result([record], at)
        if result is not None and record.key.scheduled_at is None and (known := statuses.results.get(job, at)):
            # A manual run's success counts for the last attempt.
            result = replace(result, attempt=known.attempt)
        if result is not None and statuses.results.add(job, at, result):
            statuses.reopen(job, at)
            if record.node is None and self.queue.is_read(job, at):
                statuses.recorded_here.add((job, at))
            statuses.results.prune(job, self.logged.find_horizon(job), self.queue.is_read)
        self.touch(job, at)
        self.lookup_wakeup.set()

    # -- for display --------------------------------------------------------------------------------------------------

    @property
    def queued(self) -> frozenset[str]:
        """The names of the jobs that have an attempt queued behind their active run."""
        waiting, _ = self.describe()
        return frozenset(job for job, waits in waiting.items() if waits[0].reason == TURN.reason)

    def describe(self) -> tuple[Mapping[str, tuple[WaitingAttempt, ...]], Mapping[str, PoolUse]]:
        """Return the waiting attempts by job, and the use of each pool. Both stay the same objects until a change."""
        if self._shown[0] != self.queue.version:
            by_job: dict[str, list[WaitingAttempt]] = {}
            for waiting in self.queue.list_waiting():
                by_job.setdefault(waiting.job, []).append(waiting)
            shown = MappingProxyType({job: tuple(attempts) for job, attempts in by_job.items()})
            self._shown = (self.queue.version, shown, MappingProxyType(self.queue.describe_pools()))
        return self._shown[1:]


class AdmittingLauncher:
    """Launches claims at once, because they were admitted before they were claimed. Other attempts pass the rules."""

    def __init__(self, admissions: AdmissionController, launcher: RunStarter) -> None:
        self._admissions = admissions
        self._launcher = launcher

    def launch(self, attempt: Attempt, decision: Decision, claim: OwnClaim | None) -> Decision:
        if claim is not None:
            return self._launcher.launch(attempt, decision, claim)
        return self._admissions.admit(attempt, decision, partial(self._launcher.launch, claim=None))


def explain_cancellation(by: str) -> Decision:
    """Return the skip of a waiting attempt that somebody has cancelled."""
    return Decision(Verdict.SKIP, Reason.CANCELLED, MappingProxyType({"detail": f"cancelled by {by[:MAX_LABEL]}"}))


def _is_waiting(answer: Decision) -> bool:
    return answer.verdict is Verdict.DEFER and REASON_KINDS[answer.reason] is ReasonKind.WAITS


def _is_lost(attempt: Attempt, refusal: Decision, *, has_waited: bool) -> bool:
    """Return True if the election has refused an attempt without a row, and no other node knows of it."""
    if refusal.reason in SILENT_SKIPS:
        return has_waited or attempt.cause is not Cause.DUE
    return attempt.cause is Cause.RERUN and refusal.verdict is Verdict.DEFER


def _describe_wait(node: str, attempt: Attempt, waiter: Waiter | None) -> StoredWait:
    is_late = attempt.cause is not Cause.DUE
    wait = StoredWait(node, attempt.job.name, attempt.scheduled_at or 0, attempt.number, is_late, by=attempt.started_by)
    return wait if waiter is None else replace(wait, deadline=waiter.deadline, awaited=waiter.awaited)


def _identify(attempt: Attempt) -> ActiveAttempt:
    return ActiveAttempt(attempt.job.name, attempt.scheduled_at, attempt.number)


def _describe_request(attempt: Attempt) -> AdmissionRequest:
    key = attempt.make_key("")
    return AdmissionRequest(attempt.job, key.nominal_time, key.attempt, key.trigger)
