"""Builds the audit, and connects it to the daemon."""

from functools import partial

from attrs import evolve

from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.features.audit.dismissing import Dismissing
from cronstable_daemon.features.audit.drop_reporter import DropReporter
from cronstable_daemon.features.audit.histories import ClusterHistories
from cronstable_daemon.features.audit.known_rows import KnownRows
from cronstable_daemon.features.audit.move_watch import MoveWatch
from cronstable_daemon.features.audit.open_alerts import AlertSharer
from cronstable_daemon.features.audit.own_history import LongRowReader, OwnHistory
from cronstable_daemon.features.audit.pause_watch import PauseWatch
from cronstable_daemon.features.audit.peer_repair_copier import PeerRepairCopier
from cronstable_daemon.features.audit.peer_versions import PeerVersions
from cronstable_daemon.features.audit.rollbacks import RollbackHandler
from cronstable_daemon.features.audit.roster_keeper import RosterKeeper
from cronstable_daemon.features.audit.rules.messages import AskHistory, AskVersions
from cronstable_daemon.features.audit.stored_order import StoredOrder
from cronstable_daemon.features.audit.undone import UndoneList
from cronstable_daemon.features.audit.undone_copier import UndoneCopier
from cronstable_daemon.features.audit.undone_watch import UndoneWatch
from cronstable_daemon.features.audit.unrecorded import UnrecordedWatch
from cronstable_daemon.features.cluster_view.feature import ClusterViewFeature
from cronstable_daemon.lifecycle.components.components import Components
from cronstable_daemon.lifecycle.features import Feature, SnapshotFields
from cronstable_daemon.lifecycle.phases import Phases


class AuditFeature(Feature):
    """The components that read the past of jobs, and keep the list of undone occurrences."""

    def __init__(self, core: Components, view: ClusterViewFeature) -> None:
        self._versions = core.job_versions
        self.undone_list = UndoneList(loaded=core.loaded_config, versions=self._versions, clock=core.clock)
        self._alert_sharer = AlertSharer(alerts=core.alert_sender, statuses=view.status_exchange, host=core.daemon_host)
        self._build_roster(core, view)
        self._build_histories(core, view)
        self._build_unrecorded_watch(core, view)
        self._build_rollbacks(core, view)
        self._undone_watch = UndoneWatch(
            loaded=core.loaded_config,
            versions=self._versions,
            undone=self.undone_list,
            histories=self.cluster_histories,
            peer_repair_copier=PeerRepairCopier(
                loaded=core.loaded_config, state=core.state_client, history=core.run_history
            ),
            copier=self._copier,
            alerts=core.alert_sender,
            threads=core.daemon_host.threads,
            clock=core.clock,
            log=core.log,
        )
        self._pause_watch = PauseWatch(
            pauses=core.pause_tracker, statuses=view.status_exchange, undone=self.undone_list, clock=core.clock
        )
        view.replica.observers += [self._pause_watch, self.undone_list, self._stored_order, self.rollbacks]
        self._versions.watch(self.undone_list.load, self._undone_watch.load)
        self._move_watch = MoveWatch(
            loaded=core.loaded_config,
            versions=self._versions,
            histories=self.cluster_histories,
            pauses=core.pause_tracker,
            clock=core.clock,
            log=core.log,
        )
        self._drop_reporter = DropReporter(
            gate=core.gate, scopes=core.job_scopes, versions=self._versions, observers=core.observers, log=core.log
        )
        self.dismissing = Dismissing(
            loaded=core.loaded_config,
            versions=self._versions,
            state=core.state_client,
            history=core.run_history,
            recorder=core.run_recorder,
            undone=self.undone_list,
            runs=view.shared_runs,
            histories=self.cluster_histories,
            calls=view.leader_calls,
            clock=core.clock,
        )

    def _build_rollbacks(self, core: Components, view: ClusterViewFeature) -> None:
        self.rollbacks = RollbackHandler(
            loaded=core.loaded_config,
            state=core.state_client,
            history=core.run_history,
            # The store may have forgotten the end of a pause, and the repairs after it.
            histories=evolve(self.cluster_histories, pauses=None),
            versions=self._versions,
            recorder=core.run_recorder,
            replica=view.replica,
            missed=core.missed_runs,
            log_gap_detector=core.log_gap_detector,
            events=core.deferred_events,
            background=core.background_tasks,
            clock=core.clock,
            log=core.log,
        )

    def _build_unrecorded_watch(self, core: Components, view: ClusterViewFeature) -> None:
        self._unrecorded_watch = UnrecordedWatch(
            cluster=core.cluster_manager,
            state=core.state_client,
            scopes=core.job_scopes,
            gate=core.gate,
            due=core.due_queue,
            snapshots=core.job_set_snapshots,
            missed=core.missed_runs,
            own=view.own_work,
            description=view.self_description,
            feed=view.peer_feed,
            histories=self.cluster_histories,
            clock=core.clock,
            log=core.log,
        )

    def _build_roster(self, core: Components, view: ClusterViewFeature) -> None:
        peer_versions = PeerVersions(loaded=core.loaded_config, versions=self._versions, undone=self.undone_list)
        view.request_handlers.serve(AskVersions, peer_versions.answer)
        self._roster = RosterKeeper(
            state=core.state_client,
            snapshots=core.job_set_snapshots,
            replica=view.replica,
            undone=self.undone_list,
            peer_versions=peer_versions,
            exchange=core.daemon_host.find_exchange,
            clock=core.clock,
            log=core.log,
        )
        view.replica.observers.append(self._roster)
        self._copier = UndoneCopier(
            loaded=core.loaded_config, state=core.state_client, roster=self._roster, clock=core.clock
        )

    def _build_histories(self, core: Components, view: ClusterViewFeature) -> None:
        self._stored_order = StoredOrder(state=core.state_client, clock=core.clock)
        rows = LongRowReader(
            names=core.loaded_config.names, state=core.state_client, clock=core.clock, threads=core.daemon_host.threads
        )
        self._known_rows = KnownRows(
            loaded=core.loaded_config,
            state=core.state_client,
            history=core.run_history,
            rows=rows,
            order=self._stored_order,
            active=core.active_runs,
            replica=view.replica,
            feed=view.store_feed,
        )
        view.replica.observers.append(self._known_rows)
        own_history = OwnHistory(
            loaded=core.loaded_config,
            state=core.state_client,
            rows=rows,
            order=self._stored_order,
            copier=self._copier,
            versions=self._versions,
            due=core.due_queue,
            snapshots=core.job_set_snapshots,
            scopes=core.job_scopes,
            beginning=core.history_beginning,
            active=core.active_runs,
            replica=view.replica,
            clock=core.clock,
        )
        view.request_handlers.serve(AskHistory, partial(self._roster.answer, own_history.answer))
        self.cluster_histories = ClusterHistories(
            loaded=core.loaded_config,
            state=core.state_client,
            scopes=core.job_scopes,
            pauses=core.pause_tracker,
            versions=self._versions,
            snapshots=core.job_set_snapshots,
            catch_up=core.catch_up,
            own=view.own_work,
            own_history=own_history,
            known=self._known_rows,
            roster=self._roster,
            undone=self.undone_list,
            replica=view.replica,
            runs=view.shared_runs,
            exchange=core.daemon_host.find_exchange,
            clock=core.clock,
        )

    def list_observers(self) -> list[RunObserver]:
        return [self.undone_list, self._drop_reporter, self.rollbacks, self._stored_order, self._known_rows]

    def list_phases(self) -> Phases:
        return Phases(
            service_loops=[self._undone_watch.run],
            on_load=[self.undone_list.load, self._undone_watch.load, self._move_watch.load],
            scheduling_loops=[
                self._undone_watch.plan,
                self._pause_watch.run,
                self._roster.run,
                self._unrecorded_watch.run,
                self._move_watch.run,
            ],
        )

    def fill_snapshot(self, fields: SnapshotFields) -> None:
        fields.histories = self.cluster_histories
        fields.undone, fields.blocked_jobs = self.undone_list.views
        fields.unread_jobs = self.undone_list.list_uncertain()
        fields.alerts = self._alert_sharer.collect()
