"""Builds what executes the commands of operators, and connects it to the daemon."""

from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.features.cluster_view.feature import ClusterViewFeature
from cronstable_daemon.features.control.actions.log import ActionLog
from cronstable_daemon.features.control.actions.reader import ActionReader, AskActions
from cronstable_daemon.features.control.cancel_commands import CancelCommands
from cronstable_daemon.features.control.cancellable_work import CancellableWork
from cronstable_daemon.features.control.commands import CommandExecutor
from cronstable_daemon.features.control.drain_commands import DrainCommands
from cronstable_daemon.features.control.giving_way import GivingWay
from cronstable_daemon.features.control.idempotency_stores import KeyStores
from cronstable_daemon.features.control.idempotent_starts import IdempotentStarts
from cronstable_daemon.features.control.mute_commands import MuteCommands
from cronstable_daemon.features.control.pause_commands import PauseCommands
from cronstable_daemon.features.control.pool_permits import PoolPermits
from cronstable_daemon.features.monitors.feature import MonitorsFeature
from cronstable_daemon.features.repairs.feature import RepairsFeature
from cronstable_daemon.lifecycle.components.components import Components
from cronstable_daemon.lifecycle.features import Feature, SnapshotFields
from cronstable_daemon.lifecycle.phases import Phases


class ControlFeature(Feature):
    """The components behind ``Host.do``. Reruns and dismissals go to the features that own them."""

    def __init__(
        self,
        core: Components,
        view: ClusterViewFeature,
        monitors: MonitorsFeature,
        repairs: RepairsFeature,
    ) -> None:
        keys = KeyStores(core.loaded_config, core.cluster_manager, core.state_client)
        idempotent = IdempotentStarts(
            choose_store=keys.choose, background=core.background_tasks, clock=core.clock, ids=core.ids, log=core.log
        )
        permits = PoolPermits(
            loaded=core.loaded_config,
            claims=core.claim_log_client,
            admissions=core.admission_controller,
            status_exchange=view.status_exchange,
            calls=view.leader_calls,
        )
        self._actions = ActionLog(
            loaded=core.loaded_config, state=core.state_client, clock=core.clock, ids=core.ids, log=core.log
        )
        self._reader = ActionReader(
            loaded=core.loaded_config,
            own=self._actions,
            runs=view.shared_runs,
            work=view.own_work,
            messenger=view.messenger,
        )
        view.request_handlers.serve(AskActions, self._reader.answer)
        drain_commands = _build_drain_commands(core, view)
        self._giving_way = GivingWay(
            loaded=core.loaded_config,
            cluster=core.cluster_manager,
            drains=drain_commands,
            statuses=view.status_exchange,
            clock=core.clock,
            log=core.log,
        )
        self.commands = CommandExecutor(
            loaded=core.loaded_config,
            gate=core.gate,
            dispatcher=core.dispatcher,
            permits=permits,
            repairs=repairs.repairs,
            reruns=repairs.rerun_commands,
            dismissals=repairs.dismiss_commands,
            pause_commands=_build_pause_commands(core, view),
            mute_commands=_build_mute_commands(core, view),
            drain_commands=drain_commands,
            cancel_commands=_build_cancel_commands(core, view),
            pinned=monitors.pinned_jobs,
            active=core.active_runs,
            idempotent=idempotent,
            is_standing_by=lambda: core.standby_wait.is_waiting,
            shutdown=core.daemon_host.request_stop,
            ids=core.ids,
            actions=self._actions,
        )

    def list_observers(self) -> list[RunObserver]:
        return [self.commands, self._actions]

    def list_phases(self) -> Phases:
        return Phases(
            on_load=[self._actions.record_reload, self._giving_way.load],
            scheduling_loops=[self.commands.note_ready, self._giving_way.run],
        )

    def fill_snapshot(self, fields: SnapshotFields) -> None:
        fields.actions = self._reader
        if warning := self._giving_way.describe():
            fields.warnings = {**fields.warnings, "lead-warning": warning}


def _build_pause_commands(core: Components, view: ClusterViewFeature) -> PauseCommands:
    return PauseCommands(
        loaded=core.loaded_config,
        cluster=core.cluster_manager,
        claims=core.claim_log_client,
        state=core.state_client,
        pauses=core.pause_tracker,
        status_exchange=view.status_exchange,
        runs=view.shared_runs,
        clock=core.clock,
        ids=core.ids,
    )


def _build_mute_commands(core: Components, view: ClusterViewFeature) -> MuteCommands:
    return MuteCommands(
        loaded=core.loaded_config,
        cluster=core.cluster_manager,
        claims=core.claim_log_client,
        state=core.state_client,
        pauses=core.mute_tracker,
        status_exchange=view.status_exchange,
        runs=view.shared_runs,
        clock=core.clock,
        ids=core.ids,
    )


def _build_drain_commands(core: Components, view: ClusterViewFeature) -> DrainCommands:
    return DrainCommands(
        loaded=core.loaded_config,
        cluster=core.cluster_manager,
        driver=core.claims_driver,
        guard=core.lease_guard,
        status_exchange=view.status_exchange,
        ids=core.ids,
    )


def _build_cancel_commands(core: Components, view: ClusterViewFeature) -> CancelCommands:
    work = CancellableWork(
        loaded=core.loaded_config,
        own=view.own_work,
        active=core.active_runs,
        retries=core.retry_manager,
        admissions=core.admission_controller,
        late_starts=core.late_start_queue,
        catch_up=core.catch_up,
        claims=core.claim_log_client,
    )
    return CancelCommands(
        own=view.own_work,
        work=work,
        stored_retries=core.stored_retry_canceller,
        cluster_runs=view.shared_runs,
        replica=view.replica,
        store=view.store_feed,
        messenger=view.messenger,
        requests=view.request_handlers,
        leader=view.leader_calls,
        clock=core.clock,
        log=core.log,
    )
