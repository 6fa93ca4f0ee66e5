"""Executes operator commands, such as a start, a rerun or a pause, and records who gave each one."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Final

import anyio
from attrs import define
from msgspec.structs import replace as replace_fields

from cronstable.config.leader_jobs import follows_leader
from cronstable.config.loaded import LoadedConfig
from cronstable.config.validation.params import InvalidParams, accept_values
from cronstable.model.clock import Seconds
from cronstable.model.decision import Decision, DecisionRecord, Reason, Verdict, because
from cronstable.model.job import MASK, Job
from cronstable.model.runs import MAX_LABEL, Params
from cronstable.plugin.contract.commands import (
    Actor,
    CancelRun,
    Command,
    CommandOutcome,
    DismissOccurrences,
    Done,
    Drain,
    MuteJobs,
    NoSuchJob,
    Pause,
    PauseJobs,
    Refused,
    RerunJobs,
    RerunOccurrence,
    Resume,
    ResumeJobs,
    Shutdown,
    StartRun,
    Undrain,
    UnmuteJobs,
)
from cronstable.plugin.contract.system import Ids
from cronstable_daemon.engine.dispatcher import Dispatcher
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.features.control.actions.log import ActionLog
from cronstable_daemon.features.control.cancel_commands import CancelCommands
from cronstable_daemon.features.control.drain_commands import DrainCommands
from cronstable_daemon.features.control.idempotent_starts import IdempotentStarts
from cronstable_daemon.features.control.mute_commands import MuteCommands
from cronstable_daemon.features.control.pause_commands import PauseCommands
from cronstable_daemon.features.control.pool_permits import PoolPermits
from cronstable_daemon.features.monitors.pinned_jobs import PinnedJobs
from cronstable_daemon.features.repairs.coordinator import RepairCoordinator
from cronstable_daemon.features.repairs.dismiss_commands import DismissCommands
from cronstable_daemon.features.repairs.rerun_commands import RerunCommands
from cronstable_daemon.http_api.refusal_codes import Code
from cronstable_daemon.model.attempt import Attempt, Cause

SPAWN_WAIT: Seconds = 5.0
"""How long an idempotent start waits for a refusal, such as a slot that another node holds."""
READY_WAIT: Final[Seconds] = 3.0
"""How long a manual start waits for a starting daemon to find the runs that it could overlap."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class CommandExecutor(RunObserver):
    """Executes commands on the running daemon."""

    _loaded: LoadedConfig
    _gate: Gate
    _dispatcher: Dispatcher
    _permits: PoolPermits
    _repairs: RepairCoordinator
    _reruns: RerunCommands
    _dismissals: DismissCommands
    _pause_commands: PauseCommands
    _mute_commands: MuteCommands
    _drain_commands: DrainCommands
    _cancel_commands: CancelCommands
    _pinned: PinnedJobs
    _active: ActiveRuns
    _idempotent: IdempotentStarts
    _shutdown: Callable[[], None]
    _is_standing_by: Callable[[], bool]
    _ids: Ids
    _actions: ActionLog

    def __attrs_post_init__(self) -> None:
        self._awaited: dict[str, Callable[[Decision | None], None]] = {}  # by run id
        self._ready = anyio.Event()

    async def note_ready(self) -> None:
        """Call this once the daemon has restored its state."""
        self._ready.set()

    async def do(self, command: Command, by: Actor) -> CommandOutcome:
        if self._is_standing_by() and not isinstance(command, Shutdown):
            return Refused("the daemon stands by for another that runs the jobs", temporary=True, code=Code.WRONG_NODE)
        if (
            isinstance(command, RerunOccurrence | RerunJobs | DismissOccurrences | PauseJobs | ResumeJobs)
            and command.dry_run
        ):
            return await self._execute(command, by)
        return await self._actions.record(command, by, partial(self._execute, command, by))

    async def _execute(self, command: Command, by: Actor) -> CommandOutcome:
        outcome: CommandOutcome
        if why := self._explain_wrong_node(command):
            outcome = Refused(why, code=Code.WRONG_NODE)
        elif isinstance(command, StartRun):
            outcome = await self._start(command, by)
        elif isinstance(command, RerunOccurrence | RerunJobs):
            outcome = await self._reruns.do(command, by.label)
        elif isinstance(command, DismissOccurrences):
            outcome = await self._dismissals.do(command, by.label)
        elif isinstance(command, CancelRun):
            outcome = await self._cancel_commands.cancel(command, by.label)
        elif isinstance(command, MuteJobs) and command.protect:
            outcome = Refused("a mute cannot be protected", invalid=True)
        elif isinstance(command, MuteJobs | UnmuteJobs):  # They derive from the commands of the next case.
            outcome = await self._mute_commands.do(command, by)
        elif isinstance(command, Pause | Resume | PauseJobs | ResumeJobs):
            outcome = await self._pause_commands.do(command, by)
        elif isinstance(command, Drain | Undrain):
            outcome = await self._drain_commands.do(command)
        else:
            self._shutdown()
            outcome = Done()
        return outcome

    def _explain_wrong_node(self, command: Command) -> str | None:
        if isinstance(command, StartRun) and self._loaded.never_leads:
            job = self._gate.jobs.get(command.job)
            if job is not None and follows_leader(job.options):
                return "it follows the leader, and this node has `cluster.neverLead`; start it on another node"
        if isinstance(command, StartRun) or (isinstance(command, RerunOccurrence) and command.node is None):
            return self._pinned.explain_refusal(command.job)
        return None

    async def _start(self, command: StartRun, by: Actor) -> CommandOutcome:
        if not self._ready.is_set():
            with anyio.move_on_after(READY_WAIT):
                await self._ready.wait()
        if (job := self._gate.jobs.get(command.job)) is None:
            return NoSuchJob(command.job)
        params = _accept_params(job, command)
        if isinstance(params, Refused):
            return params
        options = job.options
        secrets = tuple((name, value) for name, value in params if name in options.secret_params)
        for name, value in params:
            if value == MASK:  # It comes from a stored row. The parameter may have ceased to be secret since.
                return Refused(f"parameter {name} was secret and was not kept; give its value again", invalid=True)
        given = []
        for name, value in command.params:
            if name not in options.secret_params or (name, value) in secrets:
                given.append((name, value))
        command = replace(command, params=options.mask_params(given))
        if command.idempotency_key is None and command.scheduled_at is None:
            return command.refusal or await self._dispatch(command, by, secrets, self._ids.token(8), None)
        start = partial(self._start_and_wait, command, by, secrets)
        return await self._idempotent.start(replace(command, params=options.mask_params(params)), start)

    async def _start_and_wait(self, command: StartRun, by: Actor, secrets: Params, run_id: str) -> CommandOutcome:
        """Start a run, and wait briefly until it is spawned or refused."""
        if command.refusal is not None:
            return command.refusal
        decided, refusals = anyio.Event(), list[Decision | None]()

        def note(refusal: Decision | None) -> None:
            refusals.append(refusal)
            decided.set()

        self._awaited[run_id] = note
        try:
            outcome = await self._dispatch(command, by, secrets, run_id, note)
            if isinstance(outcome, Done) and not self._active.is_waiting(command.job, run_id):
                with anyio.move_on_after(SPAWN_WAIT):
                    await decided.wait()
        finally:
            del self._awaited[run_id]
        return _describe_refusal(refusals[0]) if refusals and refusals[0] is not None else outcome

    def on_decided(self, record: DecisionRecord) -> None:
        if record.run_id in self._awaited and record.decision.verdict is Verdict.RUN:
            self._awaited[record.run_id](None)

    async def _dispatch(
        self,
        command: StartRun,
        by: Actor,
        secrets: Params,
        run_id: str,
        on_over: Callable[[Decision | None], None] | None,
    ) -> CommandOutcome:
        job = self._gate.jobs.get(command.job)
        if job is None:
            return NoSuchJob(command.job)
        params = _accept_params(job, command)
        if isinstance(params, Refused):
            return params
        if not job.options.enabled:
            return Refused("the job is disabled", code=Code.DISABLED)
        if self._loaded.stopping:
            return Refused("the daemon is stopping", code=Code.WRONG_NODE)

        def finish(refusal: Decision | None) -> None:
            self._permits.release(run_id)
            self._repairs.release(run_id)
            if on_over is not None:
                on_over(refusal)

        attempt = Attempt(
            job,
            Cause.MANUAL,
            requested_for=command.scheduled_at,
            run_id=run_id,
            on_over=finish,
            params=params,
            started_by=by.label[:MAX_LABEL],
            is_forced=command.force,
            secrets=secrets,
            outlasts_stop=command.outlasts_stop,
        )
        decision = None
        try:
            checked = await self._repairs.take(attempt, command)
            if isinstance(checked, Refused):
                return checked
            admitted = await self._permits.take(replace_fields(attempt, requested_for=checked.at), run_id)
            if isinstance(admitted, Refused):
                return admitted
            decision = self._dispatcher.start(admitted)
        finally:
            if decision is None:
                self._permits.release(run_id)
                self._repairs.release(run_id)
        return Done(run_id, message=checked.warning) if decision.verdict is Verdict.RUN else _describe_refusal(decision)


def _accept_params(job: Job, command: StartRun) -> Params | Refused:
    try:
        return accept_values(job.options, dict(command.params))
    except InvalidParams as error:
        return Refused(str(error), invalid=True)


def _describe_refusal(refusal: Decision) -> Refused:
    if refusal.reason is Reason.QUEUE_FULL:
        return Refused("the job is running, and another run is already queued", code=Code.QUEUE_FULL)
    if refusal.reason is Reason.CONCURRENCY_FORBID:
        return Refused("the job is already running and its concurrencyPolicy is Forbid", code=Code.ALREADY_RUNNING)
    if holder := refusal.evidence.get("holder"):
        text = f"{holder} runs the job, and its concurrencyScope is cluster"
        return Refused(text, code=Code.SLOT_HELD, values={"node": str(holder)})
    code = Code.WRONG_NODE if refusal.reason is Reason.STOPPING else Code.OTHER
    detail = refusal.evidence.get("detail") if refusal.reason is Reason.STORE_UNAVAILABLE else None
    return Refused(f"not started: {detail or because(refusal.reason.value)}", code=code)
