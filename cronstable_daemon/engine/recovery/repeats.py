"""Starts the repeats of interrupted runs that have no claim. The claim log decides on those of the others."""

from enum import Enum, auto
from functools import partial
from typing import Final

from anyio.abc import TaskGroup
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds
from cronstable.model.decision import SILENT_SKIPS, Decision, Reason, Verdict
from cronstable.model.job import Job
from cronstable.model.runs import RunRecord
from cronstable_daemon.engine.claims.run_claims import RunClaims
from cronstable_daemon.engine.dispatcher import Dispatcher
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.retry.ends import RetryEnds
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.deduplicator import ActionDeduplicator, make_repeat_key
from cronstable_daemon.engine.state.forgotten import ForgottenPeriod
from cronstable_daemon.model.attempt import Attempt, Cause
from cronstable_daemon.model.open_run import OpenRun, is_repeated_from_memory, needs_repeat

DELAY: Final[Seconds] = 1.0
"""The wait before a repeat from memory. An engine may interrupt every attempt at once."""


class RepeatState(Enum):
    """What has become of the repeat of an interrupted run."""

    SETTLED = auto()
    """It waits or runs, here or elsewhere, or there is to be none."""
    ELSEWHERE = auto()
    """Another node has to start it."""
    WAITING = auto()
    """This node may still start it, and has to try again."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class RepeatStarter(RunObserver):
    """The repeats that ``onUnfinishedClaim: rerun`` asks for, of runs without a claim.

    A repeat waits in the admission queue while its job runs or is paused.
    """

    _tasks: TaskGroup
    _loaded: LoadedConfig
    _state: StateClient
    _run_claims: RunClaims
    _scopes: JobScopes
    _deduplicator: ActionDeduplicator
    _forgotten: ForgottenPeriod
    _gate: Gate
    _dispatcher: Dispatcher
    _retry_ends: RetryEnds
    _clock: Clock

    def on_finished(self, job: Job, record: RunRecord) -> None:
        key = record.key
        if not (record.interrupted and needs_repeat(job, key)) or self._run_claims.owns_claim(key.run_id):
            return
        if is_repeated_from_memory(job, has_state=self._state.configured, stopping=self._loaded.stopping):
            self._tasks.start_soon(self._start_later, OpenRun(key, self._loaded.node, record.started_at))

    async def _start_later(self, run: OpenRun) -> None:
        await self._clock.sleep(DELAY)
        # The admission queue keeps a repeat through a maintenance window only if it has a scheduled time.
        while run.key.scheduled_at is None and self._is_in_window(run.key.job):
            await self._clock.sleep(DELAY)
        if (job := self._loaded.jobs.get(run.key.job)) is not None:
            self.start(job, run)

    def _is_in_window(self, name: str) -> bool:
        job = self._gate.jobs.get(name)
        return job is not None and self._gate.check_ownership(job).reason is Reason.MAINTENANCE

    async def settle(self, run: OpenRun) -> RepeatState:
        """Start the repeat of a listed run, if ``ActionDeduplicator`` picks this daemon. Calls may be repeated."""
        job = self._loaded.jobs.get(run.key.job)
        if job is None or run.claimed or not needs_repeat(job, run.key):
            return RepeatState.SETTLED
        is_foreign = not self._scopes.get(job).all_runs and run.node != self._loaded.node
        if (decision := self._gate.check_ownership(job)).reason is Reason.PAUSED:
            decision = self._gate.check_leadership(job)
        if is_foreign or decision.reason in SILENT_SKIPS:
            return RepeatState.ELSEWHERE
        if decision.verdict is not Verdict.RUN:
            return RepeatState.WAITING
        # The store may have lost the end of the run, or its repeat.
        is_doubtful = run.started_at is not None and int(run.started_at) <= await self._forgotten.read_end()
        if (is_first := await self._deduplicator.win(make_repeat_key(run.key.run_id))) is None:
            return RepeatState.WAITING
        if is_first and is_doubtful:
            self._give_up(job, run, Decision(Verdict.SKIP, Reason.FATE_UNKNOWN))
        elif is_first:
            self.start(job, run)
        return RepeatState.SETTLED

    def start(self, job: Job, run: OpenRun) -> None:
        """Pass the next attempt of an interrupted run to the dispatcher. No other daemon may do the same."""
        key = run.key
        attempt = Attempt(
            job,
            Cause.RERUN,
            key.scheduled_at,
            number=key.attempt + 1,
            requested_for=key.requested_for,
            on_over=partial(self._give_up, job, run),
        )
        self._dispatcher.start(attempt)

    def _give_up(self, job: Job, run: OpenRun, refusal: Decision | None) -> None:
        """Report the interruption as a permanent failure if its repeat is refused, unless an operator wanted that."""
        if refusal is not None and refusal.reason not in (Reason.CANCELLED, Reason.CLAIM_TAKEN):
            self._retry_ends.give_up(job, run.make_interrupted_record(self._clock.now().wall))
