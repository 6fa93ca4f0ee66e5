"""Starts the repeats of interrupted runs that have no claim. The claim log decides on those of the others."""

from __future__ import annotations

from enum import Enum, auto

from attrs import define

from cronstable.config.current import Current
from cronstable.engine.dispatcher import Dispatcher
from cronstable.engine.gate.gate import Gate
from cronstable.engine.journal.active import ActiveRuns
from cronstable.engine.scope import JobScopes
from cronstable.engine.state.winners import Winners, make_repeat_key
from cronstable.model.attempt import Attempt, Cause
from cronstable.model.decision import SILENT_SKIPS, Reason, Verdict
from cronstable.model.job import ConcurrencyPolicy, Job
from cronstable.model.open_run import OpenRun, needs_repeat
from cronstable.model.runs import RunKey


class RepeatState(Enum):
    """What has become of the repeat of an interrupted run."""

    SETTLED = auto()
    """It has been started here or elsewhere, or there is to be none."""
    ELSEWHERE = auto()
    """Another node has to start it."""
    WAITING = auto()
    """This node may still start it, and has to try again."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class ListedRepeats:
    """The repeats that ``onUnfinishedClaim: rerun`` asks for, of runs that are known only from a run list.

    ``Winners`` picks the one daemon that starts a repeat.
    """

    _current: Current
    _scopes: JobScopes
    _winners: Winners
    _gate: Gate
    _dispatcher: Dispatcher
    _active: ActiveRuns

    async def settle(self, run: OpenRun) -> RepeatState:
        """Start the next attempt of an interrupted run, if one is due on this node. Calls may be repeated."""
        job = self._current.jobs.get(run.key.job)
        if job is None or run.claimed or not needs_repeat(job, run.key):
            return RepeatState.SETTLED
        is_foreign = not self._scopes.get(job).all_runs and run.node != self._current.node
        decision = self._gate.check_ownership(job)
        if is_foreign or decision.reason in SILENT_SKIPS:
            return RepeatState.ELSEWHERE
        if decision.reason is Reason.PAUSED:
            return RepeatState.SETTLED
        return await self._start(job, run.key) if decision.verdict is Verdict.RUN else RepeatState.WAITING

    async def _start(self, job: Job, key: RunKey) -> RepeatState:
        """Start the next attempt unless another node has. It waits for the store, and for an overlapping run."""
        if job.options.concurrency_policy is not ConcurrencyPolicy.ALLOW and self._active.is_active(job.name):
            return RepeatState.WAITING
        if (is_first := await self._winners.win(make_repeat_key(key.run_id))) is None:
            return RepeatState.WAITING
        if is_first:
            self._dispatcher.start(
                Attempt(job, Cause.RERUN, key.scheduled_at, key.attempt + 1, requested_for=key.requested_for)
            )
        return RepeatState.SETTLED
