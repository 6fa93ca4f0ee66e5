"""Builds the repairs, and connects them to the daemon."""

from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.features.audit.feature import AuditFeature
from cronstable_daemon.features.cluster_view.feature import ClusterViewFeature
from cronstable_daemon.features.repairs.confirmer import SuccessConfirmer
from cronstable_daemon.features.repairs.coordinator import RepairCoordinator
from cronstable_daemon.features.repairs.date_finder import DateFinder
from cronstable_daemon.features.repairs.dismiss_commands import DismissCommands
from cronstable_daemon.features.repairs.late_successes import LateSuccesses
from cronstable_daemon.features.repairs.occurrence_judge import OccurrenceJudge
from cronstable_daemon.features.repairs.outage_misses import OutageMisses
from cronstable_daemon.features.repairs.renamed_waits import RenamedWaits
from cronstable_daemon.features.repairs.rerun_commands import RerunCommands
from cronstable_daemon.features.repairs.rerun_planner import RerunPlanner
from cronstable_daemon.features.repairs.result_finder import ResultFinder
from cronstable_daemon.lifecycle.components.components import Components
from cronstable_daemon.lifecycle.features import Feature
from cronstable_daemon.lifecycle.phases import Phases


class RepairsFeature(Feature):
    """The components that check manual runs against retries, and repeat or confirm past occurrences."""

    def __init__(self, core: Components, view: ClusterViewFeature, audit: AuditFeature) -> None:
        self._build_lookups(core, view, audit)
        self._build_coordinator(core, view)
        self._build_reruns(core, view, audit)
        self._build_automatic_repeats(core)
        self._build_dismissals(core, view, audit)

    def _build_lookups(self, core: Components, view: ClusterViewFeature, audit: AuditFeature) -> None:
        self._judge = OccurrenceJudge(
            loaded=core.loaded_config, histories=audit.cluster_histories, undone=audit.undone_list, clock=core.clock
        )
        self.dates = DateFinder(
            loaded=core.loaded_config,
            scopes=core.job_scopes,
            recent=core.recent_runs,
            replica=view.replica,
            versions=core.job_versions,
            judge=self._judge,
            log=core.log,
        )
        self._result_finder = ResultFinder(
            loaded=core.loaded_config,
            admissions=core.admission_controller,
            lookups=core.status_lookups,
            claims=core.claim_log_client,
            active=core.active_runs,
            advisers=core.advisers,
            recorder=core.run_recorder,
            occurrences=core.occurrence_lookup,
            retries=core.retry_lookup,
        )

    def _build_coordinator(self, core: Components, view: ClusterViewFeature) -> None:
        self.repairs = RepairCoordinator(
            tasks=core.tasks,
            loaded=core.loaded_config,
            scopes=core.job_scopes,
            recent=core.recent_runs,
            admissions=core.admission_controller,
            retries=core.retry_manager,
            planned=core.retry_lookup,
            occurrences=core.occurrence_lookup,
            result_finder=self._result_finder,
            runs=view.shared_runs,
            host=core.daemon_host,
            judge=self._judge,
            dates=self.dates,
            status_exchange=view.status_exchange,
            calls=view.leader_calls,
            clock=core.clock,
        )

    def _build_reruns(self, core: Components, view: ClusterViewFeature, audit: AuditFeature) -> None:
        self.rerun_planner = RerunPlanner(
            loaded=core.loaded_config,
            gate=core.gate,
            claims=core.claim_log_client,
            admissions=core.admission_controller,
            result_finder=self._result_finder,
            retries=core.retry_manager,
            repairs=self.repairs,
            judge=self._judge,
            dates=self.dates,
            history=core.run_history,
            undone=audit.undone_list,
            rollbacks=audit.rollbacks,
            dispatcher=core.dispatcher,
            calls=view.leader_calls,
            clock=core.clock,
            log=core.log,
        )
        self.rerun_commands = RerunCommands(
            loaded=core.loaded_config,
            gate=core.gate,
            scopes=core.job_scopes,
            rerun_planner=self.rerun_planner,
            judge=self._judge,
            runs=view.shared_runs,
            messenger=view.messenger,
            handlers=view.request_handlers,
        )

    def _build_automatic_repeats(self, core: Components) -> None:
        self._late_successes = LateSuccesses(
            tasks=core.tasks,
            loaded=core.loaded_config,
            gate=core.gate,
            claims=core.claim_log_client,
            run_claims=core.run_claims,
            state=core.state_client,
            deduplicator=core.action_deduplicator,
            occurrences=core.occurrence_lookup,
            judge=self._judge,
            rerun_planner=self.rerun_planner,
            retries=core.retry_manager,
            recorder=core.run_recorder,
            ids=core.ids,
            clock=core.clock,
            log=core.log,
        )
        self._renamed_waits = RenamedWaits(
            tasks=core.tasks,
            gate=core.gate,
            scopes=core.job_scopes,
            versions=core.job_versions,
            admissions=core.admission_controller,
            result_finder=self._result_finder,
            rerun_planner=self.rerun_planner,
            dispatcher=core.dispatcher,
            recorder=core.run_recorder,
            clock=core.clock,
            log=core.log,
        )
        self._outage_misses = OutageMisses(
            tasks=core.tasks,
            gate=core.gate,
            state=core.state_client,
            history=core.run_history,
            catch_up=core.catch_up,
            result_finder=self._result_finder,
            rerun_planner=self.rerun_planner,
            clock=core.clock,
            log=core.log,
        )

    def _build_dismissals(self, core: Components, view: ClusterViewFeature, audit: AuditFeature) -> None:
        confirmer = SuccessConfirmer(
            loaded=core.loaded_config,
            dismissing=audit.dismissing,
            recorder=core.run_recorder,
            history=core.run_history,
            undone=audit.undone_list,
            repairs=self.repairs,
            rerun_planner=self.rerun_planner,
            alerts=core.alert_sender,
            ids=core.ids,
            clock=core.clock,
        )
        self.dismiss_commands = DismissCommands(
            loaded=core.loaded_config,
            dismissing=audit.dismissing,
            confirmer=confirmer,
            retries=core.retry_lookup,
            runs=view.shared_runs,
            messenger=view.messenger,
            handlers=view.request_handlers,
        )

    def list_observers(self) -> list[RunObserver]:
        return [self.repairs, self._late_successes, self._renamed_waits, self._outage_misses]

    def list_phases(self) -> Phases:
        return Phases(stop_steps=[self._renamed_waits.finish], flush_steps=[self.repairs.finish])
