"""Ends runs that must not outlive the lease under which they were started (``onLeaseLost``)."""

import logging

import anyio
from attrs import define
from msgspec import Struct

from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, Seconds, time_until_next_tick
from cronstable.model.decision import Reason, Verdict
from cronstable.model.end_cause import EndCause, EndKind
from cronstable.model.job import Job
from cronstable.model.policies import ClusterPolicy, OnLeaseLost
from cronstable.model.runs import LiveRun, RunKey, RunRecord, Trigger
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.runs.rules.lease_loss import TerminationTimes, plan_termination, read_on_lease_lost
from cronstable_daemon.model.log_fields import about_run

CHECK_INTERVAL: Seconds = 1.0
"""How often the lease deadline is checked while a guarded run is active."""
IDLE_INTERVAL: Seconds = 60.0
ADOPTED_RUN_TIMEOUT: Seconds = 5.0
"""How soon an adopted run is ended unless this node becomes leader."""
KILL_WAIT_TIMEOUT: Seconds = 2.0
"""How long a graceful shutdown keeps the lease while killed runs exit."""

LOST = "the lease under which it was started is lost"
RELEASED = "its node gave up the lease, and onLeaseLost is set"
_NOT_LOST = frozenset({Reason.GATE_ERROR, Reason.STOPPING, Reason.MANAGER_ABSENT})
"""Skip reasons that do not show that another node leads. The lease deadline still applies."""


class _GuardedRun(Struct):
    key: RunKey
    job: Job
    mode: OnLeaseLost
    deadline: float | None
    ending: bool = False


@define(kw_only=True, eq=False, repr=False, slots=False)
class LeaseGuard(RunObserver):
    """Watches the lease deadline and ends guarded runs before it passes. They count as interrupted."""

    _gate: Gate
    _cluster: ClusterManager
    _active: ActiveRuns
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._runs: dict[str, _GuardedRun] = {}
        self._term: Seconds = 0.0
        self._deadline: float | None = None
        self._sleep = anyio.CancelScope()
        self._run_ended = EventWakeup()

    def on_started(self, job: Job, run: LiveRun) -> None:
        if self._cluster.elects:
            self._guard(job, run.key, None)

    def on_adopted(self, job: Job, run: LiveRun) -> None:
        """Guard a run that outlived an earlier daemon.

        The remaining time of that daemon's lease is unknown. The run is therefore ended soon unless this node leads.
        """
        self._guard(job, run.key, self._clock.now().boot + ADOPTED_RUN_TIMEOUT)

    def _guard(self, job: Job, key: RunKey, default_deadline: float | None) -> None:
        """Guard the run if its job sets ``onLeaseLost``. Manual runs do not depend on the lease."""
        mode = read_on_lease_lost(job)
        if mode is OnLeaseLost.CONTINUE or key.trigger is Trigger.MANUAL:
            return
        self._refresh_deadline()
        self._runs[key.run_id] = _GuardedRun(
            key, job, mode, default_deadline if self._deadline is None else self._deadline
        )
        self.wake()

    @property
    def has_runs(self) -> bool:
        """True if a release of the lease would end a run."""
        return bool(self._runs)

    def must_end_before_release(self, run_id: str) -> bool:
        """Return True if the run must end before this daemon releases its lease."""
        return self._cluster.elects and run_id in self._runs

    def on_ended(self, job: Job, key: RunKey, record: RunRecord | None) -> None:
        if self._runs.pop(key.run_id, None) is not None:
            self._run_ended.set()

    def wake(self) -> None:
        """Check the guarded runs now, after a change of leadership."""
        self._sleep.cancel()

    async def run(self) -> None:
        """Check the guarded runs regularly until cancelled."""
        while True:
            self._sleep = anyio.CancelScope()
            pause = self._check_runs()
            with self._sleep:
                await self._clock.sleep(pause)

    async def end_runs_before_release(self) -> None:
        """End all guarded runs, and wait briefly for the killed ones to exit."""
        for run_id, guarded in self._runs.items():
            self._end(run_id, guarded, RELEASED, 0.0 if guarded.mode is OnLeaseLost.KILL else None)
        with anyio.move_on_after(KILL_WAIT_TIMEOUT, shield=True):
            while any(guarded.mode is OnLeaseLost.KILL for guarded in self._runs.values()):
                self._run_ended.clear()
                await self._run_ended.wait()

    def _check_runs(self) -> Seconds:
        """End the runs whose time is up, and return the delay until the next check."""
        if not self._runs or not self._cluster.elects:
            return time_until_next_tick(IDLE_INTERVAL, self._clock.now())
        self._refresh_deadline()
        boot = self._clock.now().boot
        pause = CHECK_INTERVAL
        for run_id, guarded in self._runs.items():
            if guarded.ending:
                continue
            left = self._compute_time_left(guarded, boot)
            if left > 0:
                pause = min(pause, left)
                continue
            self._end(run_id, guarded, LOST, self._choose_grace(guarded, boot))
        return pause

    def _choose_grace(self, guarded: _GuardedRun, boot: float) -> Seconds | None:
        """Return the seconds until SIGKILL for a run that must end now. None allows the full ``killTimeout``."""
        if guarded.mode is OnLeaseLost.KILL:
            return 0.0
        if guarded.deadline is None:
            return None  # Without a lease there is no deadline.
        return max(0.0, self._plan_termination(guarded, guarded.deadline).kill_at - boot)

    def _compute_time_left(self, guarded: _GuardedRun, boot: float) -> Seconds:
        """Return the seconds that remain until the run must be signalled."""
        decision = self._gate.check_leadership(guarded.job)
        if decision.verdict is Verdict.SKIP and decision.reason not in _NOT_LOST:
            return 0.0
        if guarded.job.options.cluster_policy is not ClusterPolicy.LEADER:
            # PreferLeader may run without a lease, and then has none to lose.
            return CHECK_INTERVAL
        if decision.verdict is Verdict.RUN:
            guarded.deadline = self._deadline
        if guarded.deadline is None:
            return CHECK_INTERVAL
        return self._plan_termination(guarded, guarded.deadline).signal_at - boot

    def _plan_termination(self, guarded: _GuardedRun, deadline: float) -> TerminationTimes:
        return plan_termination(
            guarded.mode, deadline=deadline, term=self._term, kill_timeout=guarded.job.options.kill_timeout
        )

    def _refresh_deadline(self) -> None:
        """Read the current lease deadline, which each renewal extends."""
        try:
            view = self._cluster.view()
        except Exception:  # noqa: BLE001 - the view comes from a plugin; the gate logs its failure
            return
        deadline = view.deadline if view is not None else None
        if deadline is not None and deadline != self._deadline:
            self._term = max(self._term, deadline - self._clock.now().boot)
        self._deadline = deadline

    def _end(self, run_id: str, guarded: _GuardedRun, why: str, grace: Seconds | None) -> None:
        if guarded.ending:
            return
        guarded.ending = True
        self._log.warning(
            "job %s: ended, because %s (run %s)", guarded.job.name, why, run_id, extra=about_run(guarded.key)
        )
        self._active.end(guarded.job.name, run_id, EndCause(EndKind.INTERRUPTED, why), grace=grace)
