"""Records an operator's word that the work of an occurrence is done, and starts its children."""

import anyio
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.account import Standing
from cronstable.model.clock import Clock
from cronstable.model.runs import MAX_LABEL, RunRecord
from cronstable.plugin.contract.commands import CommandOutcome, DismissOccurrences, Done, Refused, Rerun
from cronstable.plugin.contract.system import Ids
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.reporting.alerts import AlertSender
from cronstable_daemon.engine.state.history import RunHistory
from cronstable_daemon.features.audit.dismissing import NAMED_JOBS, STORE_TIMEOUT, Dismissing, UndoneWork
from cronstable_daemon.features.audit.rules.dismissals import explain_unconfirmable, make_confirmation
from cronstable_daemon.features.audit.undone import UndoneList
from cronstable_daemon.features.repairs.coordinator import RepairCoordinator
from cronstable_daemon.features.repairs.rerun_planner import RerunPlanner


@define(kw_only=True, eq=False, repr=False, slots=False)
class SuccessConfirmer:
    """Executes ``DismissOccurrences`` with ``succeeded``, on the node that receives it."""

    _loaded: LoadedConfig
    _dismissing: Dismissing
    _recorder: RunRecorder
    _history: RunHistory
    _undone: UndoneList
    _repairs: RepairCoordinator
    _rerun_planner: RerunPlanner
    _alerts: AlertSender
    _ids: Ids
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._lock = anyio.Lock()

    async def do(self, command: DismissOccurrences, by: str) -> CommandOutcome:
        """Record the occurrence as a success. Return once that row is stored, and the children wait or run."""
        async with self._lock:
            found = await self._dismissing.find_undone(command)
            if not isinstance(found, UndoneWork):
                return found
            series = found.series[0]
            warnings = [*found.warnings]
            if refusal := explain_unconfirmable(series, only_unknown=command.only_unknown):
                return Refused(f"nothing is confirmed, because {refusal}")
            children = self._loaded.config.rules.list_blocked(command.job)
            if command.dry_run:
                return Done(dismissed=(series,), blocked=children, message="; ".join(warnings) or None)
            row = make_confirmation(series, found.node, by, command.reason, self._clock.now().wall, self._ids.token(8))
            self._recorder.add_row(row)
        if not await self._history.wait_stored(STORE_TIMEOUT):
            warnings.append("the state store has not taken the confirmation yet, so a restart may lose it")
        reruns: tuple[Rerun, ...] = ()
        if (job := self._loaded.jobs.get(command.job)) is not None:
            started = await self._start_children(command, row, by, has_children=bool(children))
            reruns = started or ()
            started_jobs = {each.job for each in reruns}
            left = [name for name in children if name not in started_jobs]
            is_expected = command.only_unknown and started is not None  # The children are usually confirmed next.
            if left and not is_expected:
                cause = "the leader has not answered" if started is None else "they may have run or were left out"
                names = ", ".join(left[:NAMED_JOBS])
                warnings.append(f"not started, because {cause}: {names}; see `cronstable audit --to-repair`")
            self._undone.note_accepted(reruns)
            await self._undone.read([job.name], series.first)
            self._alerts.end_incident(job, row)
        return Done(dismissed=(series,), blocked=children, reruns=reruns, message="; ".join(warnings) or None)

    async def _start_children(
        self, command: DismissOccurrences, row: RunRecord, by: str, *, has_children: bool
    ) -> tuple[Rerun, ...] | None:
        """Return the descendants that start, or None if the leader has not answered."""
        if not has_children:
            return ()
        if not await self._repairs.tell_leader(row):
            return None
        is_wanted = self._is_surely_owed if command.only_unknown else _is_owed
        return await self._rerun_planner.repeat_skipped(row.key.job, command.first, by[:MAX_LABEL], is_wanted)

    def _is_surely_owed(self, rerun: Rerun) -> bool:
        """A restore marks all old skips as "may have run" only for counted jobs. Others can hide a forgotten rerun."""
        return _is_owed(rerun) and self._undone.is_counted(rerun.job)


def _is_owed(rerun: Rerun) -> bool:
    return rerun.standing is not Standing.LEFT_OUT
