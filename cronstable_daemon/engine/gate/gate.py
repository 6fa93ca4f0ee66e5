"""Decides whether an attempt may start on this node. ``CHECKS`` says which checks apply to which cause."""

import logging
from collections.abc import Mapping, Sequence
from dataclasses import replace
from types import MappingProxyType
from typing import Final

import anyio
from attrs import define
from msgspec import Struct

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, EpochSeconds
from cronstable.model.decision import ELECTION_SKIPS, Decision, Reason, Verdict
from cronstable.model.job import Job, is_every_node
from cronstable.model.job_state import judge_job
from cronstable.model.maintenance import Span
from cronstable.model.policies import ClusterPolicy
from cronstable.model.runs import RunKey, RunRecord, merge_rows
from cronstable_daemon.engine.advisers import Advisers
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.engine.gate.rules.cluster import NO_ELECTION, decide, has_job_moved
from cronstable_daemon.engine.state.history import RunHistory
from cronstable_daemon.model.attempt import Attempt, Cause


class Checks(Struct, frozen=True):
    """The checks for one cause. In addition, a daemon that is stopping admits nothing.

    ``ownership``: the job is enabled, no pause or maintenance window holds it, and the election lets this node run it.
    ``conditions``: the job's own conditions hold. See ``Gate.check_conditions``.
    ``can_defer``: an attempt that is deferred right before its spawn is made again. Otherwise it is skipped,
    unless it can wait for the end of a pause or a window, or for the next daemon.
    """

    ownership: bool
    conditions: bool
    can_defer: bool


CHECKS: Final[Mapping[Cause, Checks]] = {
    Cause.DUE: Checks(ownership=True, conditions=True, can_defer=False),
    Cause.REBOOT: Checks(ownership=True, conditions=True, can_defer=False),
    Cause.RETRY: Checks(ownership=True, conditions=False, can_defer=True),
    Cause.MISSED: Checks(ownership=True, conditions=True, can_defer=True),
    Cause.RERUN: Checks(ownership=True, conditions=False, can_defer=True),
    Cause.MANUAL: Checks(ownership=False, conditions=False, can_defer=False),
}

_STOPPING: Final = Decision(Verdict.SKIP, Reason.STOPPING)
_MANUAL: Final = Decision(Verdict.RUN, Reason.MANUAL)
_UNCHECKED: Final = "the state store did not answer, so `onlyIfLastSucceeded` could not be checked"
_HOLD_UNKNOWN: Final = Decision(
    Verdict.SKIP, Reason.STORE_UNAVAILABLE, MappingProxyType({"key": "onlyIfLastSucceeded", "detail": _UNCHECKED})
)


@define(kw_only=True, eq=False, repr=False, slots=False)
class Gate:
    """Holds the jobs that may start, and checks each attempt."""

    _loaded: LoadedConfig
    _cluster: ClusterManager
    _pauses: PauseTracker
    _advisers: Advisers
    _history: RunHistory
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._jobs_loaded = anyio.Event()
        self._lacks_jobs = False
        self.jobs: Mapping[str, Job] = MappingProxyType({})
        """The jobs that may start. In a reload they lag behind ``LoadedConfig.jobs`` until the election has changed."""
        self.elsewhere: Mapping[str, Job] = {}
        """The enabled jobs that ``onNodes`` keeps off this node. In ``jobs`` they are disabled."""
        self.configured: Mapping[str, Job] = self.jobs
        """The same jobs as ``jobs``, but as the configuration has them."""

    def load(self) -> None:
        """Let the jobs of the current configuration start. Active runs are not affected."""
        jobs, node = self._loaded.jobs, self._loaded.node
        self.configured = jobs
        self._lacks_jobs = self._loaded.config.lacks_jobs
        excluded = {name: job for name, job in jobs.items() if not job.options.runs_on(node)}
        self.elsewhere = {name: job for name, job in excluded.items() if job.options.enabled}
        off = {name: replace(job, options=replace(job.options, enabled=False)) for name, job in self.elsewhere.items()}
        self.jobs = MappingProxyType({**jobs, **off}) if off else jobs
        loaded = self._jobs_loaded
        self._jobs_loaded = anyio.Event()
        loaded.set()

    def may_be_left_out(self, name: str) -> bool:
        """Return True if a missing job may be in a file with errors. Its stored work then waits for the repair."""
        return self._lacks_jobs and self.find_job(name) is None

    async def wait_for_load(self) -> None:
        """Wait until another job set is loaded."""
        await self._jobs_loaded.wait()

    # -- attempts -----------------------------------------------------------------------------------------------------

    def admit(self, attempt: Attempt, *, is_last_try: bool = False) -> Decision:
        """Decide whether the attempt belongs on this node. After a stale view, refresh the election and ask again."""
        if not CHECKS[attempt.cause].ownership:
            return _STOPPING if self._loaded.stopping else _MANUAL
        at = attempt.scheduled_at
        due_at = at if attempt.cause is Cause.DUE else None
        decision = self.check_ownership(attempt.job, due_at)
        if self._is_delayed_by_pause(attempt, decision):
            # The admission queue keeps it until the pause or the window ends.
            decision = self.check_leadership(attempt.job, due_at)
        if decision.verdict is Verdict.RUN and attempt.cause is Cause.MISSED and at is not None:
            return Decision(Verdict.RUN, Reason.CATCH_UP, MappingProxyType({"late_by": self._clock.now().wall - at}))
        if decision.verdict is Verdict.RUN and attempt.cause is Cause.RERUN:
            return Decision(Verdict.RUN, Reason.CATCH_UP)
        return self._review(attempt, make_final(decision) if is_last_try else decision)

    def _review(self, attempt: Attempt, decision: Decision) -> Decision:
        """Let a rollout defer a due occurrence, or leave it to a peer.

        An @reboot job starts although the election has changed or a window has just begun. It is marked as run, so no
        other node would start it.
        """
        if attempt.cause is Cause.REBOOT and decision.reason in (*ELECTION_SKIPS, Reason.MAINTENANCE):
            return Decision(Verdict.RUN, Reason.OWNER)
        if attempt.cause is not Cause.DUE or attempt.scheduled_at is None:
            return decision
        return self._advisers.occurrences.review(attempt.job, attempt.scheduled_at, decision)

    def check_conditions(self, attempt: Attempt) -> Decision | None:
        """Return a skip decision if a key of the job prevents this attempt, or else None.

        A new job key that can prevent a start gets its check here. Every path to a start calls this method.
        """
        job = attempt.job
        if not has_conditions(attempt):
            return None
        if self._history.is_in_doubt(job.name):
            return _HOLD_UNKNOWN
        if (run := self.find_hold(job)) is None:
            return None
        evidence = MappingProxyType({"run": run.key.run_id, "outcome": run.outcome.value})
        return Decision(Verdict.SKIP, Reason.LAST_NOT_SUCCEEDED, evidence)

    async def confirm_conditions(self, attempt: Attempt, key: RunKey) -> Decision | None:
        """Act like ``check_conditions``, after a short wait for the rows that other nodes may have stored."""
        if not has_conditions(attempt):
            return None
        is_current = await self._history.wait_current(attempt.job, key)
        return self.check_conditions(attempt) if is_current else _HOLD_UNKNOWN

    def check_again(self, attempt: Attempt, *, has_replaced: bool, ignores_stop: bool = False) -> Decision:
        """Repeat the checks right before the spawn, because much may have changed while the attempt waited.

        The conditions are not repeated if the attempt ``has_replaced`` a run. It would be refused for ending that run.
        ``ignores_stop`` is only for a manual start.
        """
        checks = CHECKS[attempt.cause]
        decision = self.check_ownership(attempt.job) if checks.ownership else self.admit(attempt)
        if ignores_stop and decision is _STOPPING:
            decision = _MANUAL
        if not checks.can_defer:
            decision = make_final(decision)
        decision = self._review(attempt, decision)
        waits_for_next_daemon = decision is _STOPPING and attempt.can_wait
        if waits_for_next_daemon or self._is_delayed_by_pause(attempt, decision):
            return replace(decision, verdict=Verdict.DEFER)
        if decision.verdict is not Verdict.RUN or has_replaced:
            return decision
        return self.check_conditions(attempt) or decision

    def _is_delayed_by_pause(self, attempt: Attempt, decision: Decision) -> bool:
        """Return True if ``decision`` is a window, or a pause that began after the attempt was due."""
        if decision.reason is Reason.MAINTENANCE:
            return attempt.can_wait
        if decision.reason is not Reason.PAUSED or not attempt.can_wait:
            return False
        return attempt.cause is not Cause.DUE or not self._pauses.covers(attempt.job, attempt.scheduled_at or 0)

    # -- jobs ---------------------------------------------------------------------------------------------------------

    def find_job(self, name: str) -> Job | None:
        """Act like ``LoadedConfig.find_job``, for the jobs that may start."""
        return self.jobs.get(self._loaded.names.get_present(name))

    def find_hold(self, job: Job) -> RunRecord | None:
        """Return the run because of which ``onlyIfLastSucceeded`` skips the job."""
        return judge_job(self.list_rows(job), holds=True).held if job.options.only_if_last_succeeded else None

    def list_rows(self, job: Job) -> Sequence[RunRecord]:
        """Return the rows that decide the job's state on this node, oldest first."""
        own = self._history.list_for_state(job.name)
        if not self._cluster.elects or is_every_node(job):
            return own
        others = self._advisers.results.list_rows(job)
        return merge_rows(len(own) + len(others), own, others) if others else own

    def check_ownership(self, job: Job, due_at: EpochSeconds | None = None) -> Decision:
        """Decide whether the job is enabled, not paused, this node's to run now, and outside its windows."""
        loaded = self.jobs.get(job.name)
        if loaded is None or not loaded.options.enabled:
            return Decision(Verdict.SKIP, Reason.DISABLED)
        decision = self._pauses.check(job) or self.check_leadership(job, due_at)
        if decision.verdict is Verdict.RUN and (span := self.find_window(loaded)) is not None:
            return explain_window(span)
        return decision

    def find_window(self, job: Job) -> Span | None:
        """Return the maintenance windows in which the job cannot start now."""
        windows = self.jobs.get(job.name, job).windows
        return windows.pausing.find_span(self._clock.now().wall) if windows else None

    def may_start(self, job: Job) -> bool:
        """Return True if ``check_ownership`` lets the job run."""
        return self.check_ownership(job).verdict is Verdict.RUN

    def check_leadership(self, job: Job, due_at: EpochSeconds | None = None) -> Decision:
        """Decide whether the election lets this node start ``job`` now. An error counts as no."""
        if self._loaded.stopping:
            return _STOPPING
        try:
            if not self._cluster.elects:
                return NO_ELECTION
            view = self._cluster.view()
            now = self._clock.now()
            due = None if due_at is None else now.boot - (now.wall - due_at)
            policy = job.options.cluster_policy
            if policy is ClusterPolicy.PREFER_LEADER and self._loaded.never_leads:
                policy = ClusterPolicy.LEADER  # Otherwise the job would run here while the election is not running.
            return decide(policy, job.name, election_configured=True, view=view, boot=now.boot, due=due)
        except Exception as error:  # noqa: BLE001 - a view comes from a plugin; no answer means no
            self._log.exception("job %s: the leadership check failed, so it does not run", job.name)
            return Decision(Verdict.SKIP, Reason.GATE_ERROR, MappingProxyType({"error": type(error).__name__}))

    def has_moved(self, job: Job) -> bool:
        """Return True only if it is certain that another node owns ``job``."""
        try:
            return self._cluster.elects and has_job_moved(job.name, self._cluster.view())
        except Exception:  # noqa: BLE001 - the view comes from a plugin; check_leadership logs its failure
            return False


def has_conditions(attempt: Attempt) -> bool:
    """Return True if a key of the job can prevent the attempt."""
    return CHECKS[attempt.cause].conditions and attempt.job.options.only_if_last_succeeded


def explain_window(span: Span) -> Decision:
    """Return the decision about a start that maintenance windows hold back."""
    evidence = dict[str, str | int](window=span.name, since=span.start, until=span.end)
    return Decision(Verdict.DEFER, Reason.MAINTENANCE, MappingProxyType(evidence))


def make_final(decision: Decision) -> Decision:
    """Turn a DEFER into a SKIP, for an attempt that will not be made again."""
    return replace(decision, verdict=Verdict.SKIP) if decision.verdict is Verdict.DEFER else decision
