"""Takes a run from its admission to the record of how it ended."""

import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from types import MappingProxyType
from typing import Final, Protocol

import anyio
from anyio.abc import TaskGroup
from attrs import define
from msgspec import Struct

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.end_cause import REPLACED, EndCause, EndKind
from cronstable.model.job import Job, has_masked_param
from cronstable.model.rows import make_unknown_end_row, make_unstarted_row
from cronstable.model.runs import LAUNCH_FAILED, LiveRun, Outcome, Params, RowKind, RunKey, RunRecord, Trigger
from cronstable.plugin.contract.system import Ids
from cronstable_daemon.engine.advisers import Advisers
from cronstable_daemon.engine.gate.gate import Gate, has_conditions
from cronstable_daemon.engine.memory.active import ActiveRun, ActiveRuns
from cronstable_daemon.engine.memory.observer import Observers, RunObserver
from cronstable_daemon.engine.memory.recent_output import RecentOutput
from cronstable_daemon.engine.memory.request import RunRequest, build_variables
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.runs.executor import Execute, RunExecutor
from cronstable_daemon.engine.runs.rules.outcome import mark_interruption
from cronstable_daemon.engine.runs.rules.overlap import (
    REPLACE_GRACE,
    Enqueue,
    Overlap,
    QueueFull,
    Replace,
    SkipOverlap,
    decide_overlap,
)
from cronstable_daemon.engine.state.slots import SlotManager
from cronstable_daemon.model.attempt import Attempt
from cronstable_daemon.model.log_fields import about_result, about_run
from cronstable_daemon.system.bounded_dict import BoundedDict

SECRETS_KEPT: Final = 10_000


class OwnClaim(Protocol):
    """The claim under which an attempt starts."""

    @property
    def fence(self) -> int: ...

    def permit(self, decision: Decision) -> Decision:
        """Turn the gate's last decision into the final one. After RUN the claim counts as started."""

    def refuse(self, refusal: Decision) -> Decision:
        """Turn a refusal into a deferral if the claim has meanwhile gone to another leader, which may start it."""

    def release(self, refusal: Decision | None) -> bool:
        """Handle the end of the launch. Return False if the attempt was deferred and is launched again."""


class Ending(Protocol):
    """The part of ``RunEnding`` in ``engine/ending.py`` that the launcher calls."""

    def finish(self, job: Job, record: RunRecord) -> None: ...


class Adoption(Struct, frozen=True):
    """A run that another daemon started, or that was lost.

    ``follow`` waits for its end and returns its record, or None if the run already has a row. A run that
    ``is_watched`` stays with the daemon that has started it.
    """

    request: RunRequest
    run: LiveRun
    follow: Callable[[], Awaitable[RunRecord | None]]
    is_watched: bool = False


class _Plan(Struct, frozen=True):
    """A run that is prepared before it is due. ``active`` is not in the table of active runs yet."""

    attempt: Attempt
    active: ActiveRun
    execute: Execute


class _Launch(Struct):
    """An attempt that has become an active run. ``decision`` is recorded once the run may start."""

    active: ActiveRun
    attempt: Attempt
    decision: Decision
    claim: OwnClaim | None
    replaces: bool  # it ends the runs that are ahead of it
    planned: Execute | None


class Denied(Exception):
    """A run was refused after its admission."""

    def __init__(self, decision: Decision) -> None:
        super().__init__(decision.reason)
        self.decision = decision


class RunLeft(Exception):
    """This daemon has stopped following a run that goes on without it, and records nothing about it."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class Launcher:
    """Starts and adopts runs, and notifies the observers of each step."""

    _tasks: TaskGroup
    _loaded: LoadedConfig
    _gate: Gate
    _advisers: Advisers
    _active: ActiveRuns
    _slots: SlotManager
    _executor: RunExecutor
    _recorder: RunRecorder
    _ending: Ending
    _observers: Observers
    _output: RecentOutput
    _clock: Clock
    _ids: Ids
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._notify = self._observers.notify
        self._secrets: dict[str, Params] = BoundedDict(SECRETS_KEPT)  # by the id of the manual run, for its retries
        self._plans: dict[str, _Plan] = {}  # by job

    async def plan_ahead(self, attempt: Attempt) -> None:
        """Prepare the key, the date and the command of an attempt that is about to be launched without a claim.

        This decides nothing, and no observer hears of it. Every check is left to ``launch`` and to the spawn.
        """
        active = self._make_active(attempt)
        await self._add_date(active)
        execute = await self._executor.plan_ahead(self._make_request(active, claim=None, added={}))
        self._plans[attempt.job.name] = _Plan(attempt, active, execute)

    def drop_plans(self) -> None:
        """Forget the plans that no launch has taken."""
        self._plans = {}

    def _take_plan(self, attempt: Attempt) -> _Plan | None:
        """Return the plan for this very attempt. A manual start or an edited job has none."""
        plan = self._plans.get(attempt.job.name)
        if plan is None or plan.attempt.job is not attempt.job:
            return None
        if (plan.attempt.cause, plan.attempt.scheduled_at) != (attempt.cause, attempt.scheduled_at):
            return None
        return self._plans.pop(attempt.job.name)

    def _make_active(self, attempt: Attempt) -> ActiveRun:
        key = attempt.make_key(attempt.run_id or self._ids.token(8))
        return ActiveRun(attempt.job, key, self._clock.now().wall, attempt.first_run_id)

    def launch(self, attempt: Attempt, decision: Decision, claim: OwnClaim | None) -> Decision:
        """Make an active run of an attempt that ``decision`` allows. Return that decision, or the recorded refusal.

        Nothing is awaited between the overlap check and the registration of the run. A scheduled start and a
        simultaneous manual start therefore cannot both pass the check. After a returned refusal, ``claim`` is still
        open, and the caller releases it or keeps it for a retry.
        """
        job = attempt.job
        self._active.ends.flush(job.name)
        runs = self._active.list_runs(job.name)
        overlap = _check_overlap(attempt, runs)
        refusal = self._gate.check_conditions(attempt) or _refuse_overlap(overlap)
        if refusal:
            self._recorder.record(job, attempt.scheduled_at, refusal, rerun=attempt.rerun)
            attempt.finish(refusal)
            return refusal
        if (plan := self._take_plan(attempt)) is None:
            active, planned = self._make_active(attempt), None
        else:
            active, planned = plan.active, plan.execute
            active.at = self._clock.now().wall
        key = active.key
        if attempt.secrets:
            self._secrets[key.run_id] = attempt.secrets
        if isinstance(overlap, Replace | Enqueue):
            active.ahead = tuple(runs)
            active.queued = isinstance(overlap, Enqueue)
        self._active.add(active)
        self._notify(RunObserver.on_admitted, job, key)
        if isinstance(overlap, Enqueue):
            queued = Decision(Verdict.DEFER, Reason.QUEUED, MappingProxyType({"behind": overlap.behind.key.run_id}))
            self._recorder.record(job, key.scheduled_at, queued, run_id=key.run_id, rerun=attempt.rerun)
        launch = _Launch(active, attempt, decision, claim, replaces=isinstance(overlap, Replace), planned=planned)
        self._tasks.start_soon(self._run, launch)
        return decision

    async def _run(self, launch: _Launch) -> None:
        """Execute the run, and end its launch whatever happens."""
        active = launch.active
        key = active.key  # `_add_date` replaces the active run's key.
        record: RunRecord | None = None
        refusal: Decision | None = None
        self._output.open(key.run_id)
        try:
            record = await self._execute(launch)
        except Denied as denied:
            refusal = denied.decision if launch.claim is None else launch.claim.refuse(denied.decision)
            explained = _name_dropped_start(refusal, key)
            self._recorder.record(active.job, key.scheduled_at, explained, rerun=launch.attempt.rerun)
        except RunLeft:
            active.is_left = True
        except Exception as error:  # noqa: BLE001 - an escaping error would cancel every other run
            record = self._make_error_record(active, error)
        finally:
            # This calls `_end_launch` at once, or after a burst of starts.
            end = partial(self._end_launch, launch, key, record, refusal)
            self._active.ends.submit(active.job.name, end, may_wait_long=self._may_wait_long(active.job, record))

    def _may_wait_long(self, job: Job, record: RunRecord | None) -> bool:
        """Return True for a success that no other job waits for, and that a kill would not make run again."""
        if record is None or record.outcome is not Outcome.SUCCESS:
            return False
        rules = self._loaded.config.rules
        is_awaited = job.name in rules.parents or job.name in rules.by_job
        return not (is_awaited or job.options.rerun_unfinished)

    async def _execute(self, launch: _Launch) -> RunRecord:
        """Wait for the run's turn, execute the run, and return its record. Raise ``Denied`` if it may not start."""
        active = launch.active
        if active.queued:
            await self._wait_in_queue(active)
        await self._check_store(launch)
        if launch.replaces:
            await self._replace(active)
        if launch.planned is None:
            await self._add_date(active)
        if self._slots.is_needed(active.job):
            await self._enter_slot(active)
        added: dict[str, str] = {}
        self._notify(RunObserver.on_starting, active.job, active.key, added)
        execute = launch.planned
        if execute is None or added:
            execute = self._executor.plan(self._make_request(active, launch.claim, added))
        record = await execute(partial(self._active.set_started, active), partial(self._permit, launch))
        if active.run is None and record.kind is RowKind.INTERRUPTED:
            # The stop has ended the run before it had a process, so no work was interrupted.
            raise Denied(Decision(Verdict.SKIP, Reason.STOPPING))
        return record

    def _permit(self, launch: _Launch) -> None:
        """Check the gate and the claim right before the spawn. Record the decision to run, or raise ``Denied``."""
        attempt = launch.attempt
        ignores_stop = _outlasts_stop(attempt, launch.active)
        final = self._gate.check_again(attempt, has_replaced=launch.replaces, ignores_stop=ignores_stop)
        if launch.claim is not None:
            final = launch.claim.permit(final)
        if final.verdict is not Verdict.RUN:
            raise Denied(final)
        key = launch.active.key
        self._recorder.record(
            launch.active.job, key.scheduled_at, launch.decision, run_id=key.run_id, rerun=attempt.rerun
        )

    def _end_launch(self, launch: _Launch, key: RunKey, record: RunRecord | None, refusal: Decision | None) -> None:
        """Remove the active run, and finish it. The attempt ends too, unless its claim is launched again."""
        self._remove(launch.active)
        is_over = launch.claim is None or launch.claim.release(refusal)
        if refusal is not None:
            self._notify(RunObserver.on_denied, launch.active.job, key, refusal)
        self._finish(launch.active, record)
        if is_over:
            launch.attempt.finish(refusal)

    def _finish(self, active: ActiveRun, record: RunRecord | None) -> None:
        """Complete the record, pass it to ``RunEnding``, and then notify the observers."""
        job, key = active.job, active.key
        if record is not None:
            record = self._complete_record(active, record)
            self._log_result(record)
            self._ending.finish(job, record)
            self._notify(RunObserver.on_finished, job, record)
        elif active.is_watched:
            self._notify(RunObserver.on_watch_ended, job)
        elif active.is_left:
            self._notify(RunObserver.on_left, job, key)
        self._notify(RunObserver.on_ended, job, key, record)

    def _complete_record(self, active: ActiveRun, record: RunRecord) -> RunRecord:
        """Add what only the daemon knows: the handle, the resources, the parameters, and who has ended the run."""
        options = active.job.options
        handle = None if active.run is None else active.run.handle
        if handle is not None or active.usage is not None:
            record = replace(record, handle=handle, resources=active.usage)
        if options.params and not active.is_adopted:
            values = sorted(options.fill_params(active.key.params).items())
            record = replace(record, param_values=options.mask_params(values))
        record = mark_interruption(active.job, record, stopping=self._loaded.stopping)
        return judge_cancellation(active, record)

    # -- adopted runs -------------------------------------------------------------------------------------------------

    def adopt(self, adoption: Adoption) -> None:
        """Follow a run that has already started. It counts as active on this node at once."""
        request, run = adoption.request, adoption.run
        active = ActiveRun(
            request.job, run.key, run.started_at, request.first_run_id, request.cancellation, run, is_adopted=True
        )
        active.is_watched = adoption.is_watched
        self._output.open(run.key.run_id)
        if not active.is_watched:
            self._slots.adopt(active.job, run.key.run_id)
        self._active.add(active)
        self._notify(RunObserver.on_adopted, active.job, run)
        self._tasks.start_soon(self._follow, active, adoption)

    async def _follow(self, active: ActiveRun, adoption: Adoption) -> None:
        record: RunRecord | None = None

        def finish() -> None:
            self._remove(active)
            self._finish(active, record)

        try:
            record = await adoption.follow()
        except RunLeft:
            active.is_left = True
        except Exception as error:  # noqa: BLE001 - an escaping error would cancel every other run
            record = self._make_error_record(active, error)
        finally:
            self._active.ends.submit(active.job.name, finish)

    # -- the steps ----------------------------------------------------------------------------------------------------

    async def _wait_in_queue(self, active: ActiveRun) -> None:
        """Wait until the runs ahead have ended or this run is cancelled."""
        with active.cancellation.scope():
            for other in active.ahead:
                await other.wait_finished()
        active.queued = False

    async def _check_store(self, launch: _Launch) -> None:
        """Raise ``Denied`` if the run needs the state store for its hold or its slot, and gets no answer."""
        active = launch.active
        # These two cannot wait until `_enter_slot` finds that out. One would end a run in vain, and one has a caller.
        is_urgent = launch.replaces or active.key.trigger is Trigger.MANUAL
        if not (is_urgent or has_conditions(launch.attempt)):
            return
        refusal: Decision | None = None
        with active.cancellation.scope():
            refusal = await self._gate.confirm_conditions(launch.attempt, active.key)
            if refusal is None and is_urgent:
                refusal = await self._slots.probe(active.job, active.key)
        if refusal is not None:
            raise Denied(refusal)

    async def _replace(self, active: ActiveRun) -> None:
        for other in active.ahead:
            other.cancellation.request(REPLACED)
        with anyio.move_on_after(active.job.options.kill_timeout + REPLACE_GRACE):
            for other in active.ahead:
                await other.wait_finished()
            return
        raise Denied(_skip_as_forbidden("the run to be replaced did not end in time"))

    async def _add_date(self, active: ActiveRun) -> None:
        """Put the run's date into its key, so that its variables, its run list and its row all have it."""
        if (at := active.key.nominal_time) is None:
            return
        date = await self._advisers.dates.choose(active.job, active.key, at)
        active.key = replace(active.key, scheduled_date=date.day, timezone=date.zone)

    async def _enter_slot(self, active: ActiveRun) -> None:
        refusal: Decision | None = None
        with active.cancellation.scope():
            refusal = await self._slots.enter(active.job, active.key)
        if refusal is not None:
            raise Denied(refusal)

    def _make_request(self, active: ActiveRun, claim: OwnClaim | None, added: Mapping[str, str]) -> RunRequest:
        """Build the request of a run. ``added`` has the variables of the observers."""
        variables = dict(added)
        fence = None if claim is None else claim.fence
        variables |= build_variables(active.job, active.key, self._loaded.node, active.first_run_id, fence)
        if has_masked_param(active.job.options, active.key.params):
            variables |= self._secrets[active.first_run_id or active.key.run_id]
        return RunRequest(active.key, active.job, active.cancellation, variables, active.first_run_id)

    def _remove(self, active: ActiveRun) -> None:
        self._output.close(active.key.run_id)
        self._slots.leave(active.key.run_id, has_run=active.run is not None)
        self._active.remove(active)

    def _make_error_record(self, active: ActiveRun, error: Exception) -> RunRecord:
        """Log an internal error, and build the run's record: a failure before the start, and ``unknown`` after it."""
        key = active.key
        self._log.error(
            "job %s: the run failed with an internal error (run %s)",
            key.job,
            key.run_id,
            exc_info=error,
            extra=about_run(key),
        )
        # The error's text is left out, because it may hold a secret.
        reason = f"internal error in cronstable: {type(error).__name__}"
        now = self._clock.now().wall
        if active.run is None:
            reason = EndCause(EndKind.LAUNCH_FAILED, reason).format()
            return make_unstarted_row(key, Outcome.FAILURE, at=now, reason=reason, exit_code=LAUNCH_FAILED)
        return make_unknown_end_row(key, started_at=active.run.started_at, at=now, reason=reason)

    def _log_result(self, record: RunRecord) -> None:
        name, run = record.key.job, record.key.run_id
        if record.outcome is Outcome.FAILURE:
            self._log.warning("job %s: failed: %s (run %s)", name, record.fail_text, run, extra=about_result(record))
        elif record.outcome is Outcome.UNKNOWN:
            self._log.warning("job %s: %s (run %s)", name, record.fail_text, run, extra=about_result(record))
        elif record.kind is RowKind.NOTHING_TO_DO:
            text = f"skipped ({record.skip_reason}): exit {record.exit_code}"
            self._log.info("job %s: %s (run %s)", name, text, run, extra=about_result(record))
        else:
            self._log.info(
                "job %s: %s in %.3f s (run %s)",
                name,
                record.outcome,
                record.duration or 0.0,
                run,
                extra=about_result(record),
            )


def judge_cancellation(active: ActiveRun, record: RunRecord) -> RunRecord:
    """Return a cancelled run as a failure if an observer has ended it, and otherwise with the caller's label."""
    if record.outcome is not Outcome.CANCELLED:
        return record
    if active.is_failed:
        return replace(record, outcome=Outcome.FAILURE)
    return replace(record, cancelled_by=active.cancellation.by)


def _outlasts_stop(attempt: Attempt, active: ActiveRun) -> bool:
    """Return True if a run that has waited for others may be spawned although the daemon is stopping."""
    if not (attempt.outlasts_stop and active.ahead):
        return False
    if attempt.job.options.cluster_scoped:
        return False  # A stopping daemon takes no slot.
    would_overlap = any(other.is_left for other in active.ahead)
    return not (would_overlap or active.cancellation.requested)


def _name_dropped_start(refusal: Decision, key: RunKey) -> Decision:
    """Add the id and the caller of a manual start that a stop has dropped. The row of a skip has neither."""
    if refusal.reason is not Reason.STOPPING or key.trigger is not Trigger.MANUAL:
        return refusal
    detail = f"run {key.run_id} by {key.started_by} did not start"
    return Decision(refusal.verdict, refusal.reason, MappingProxyType({"detail": detail}))


def _check_overlap(attempt: Attempt, runs: Sequence[ActiveRun]) -> Overlap:
    live = [active.as_live() for active in runs]
    queued = [active.as_live() for active in runs if active.queued]
    waiting = queued[0] if queued else None
    return decide_overlap(attempt.job.options.concurrency_policy, live, waiting=waiting)


def _refuse_overlap(overlap: Overlap) -> Decision | None:
    if isinstance(overlap, QueueFull):
        return Decision(Verdict.SKIP, Reason.QUEUE_FULL, MappingProxyType({"waiting": overlap.waiting.key.run_id}))
    return _skip_as_forbidden(overlap.reason) if isinstance(overlap, SkipOverlap) else None


def _skip_as_forbidden(detail: str) -> Decision:
    return Decision(Verdict.SKIP, Reason.CONCURRENCY_FORBID, MappingProxyType({"detail": detail}))
