"""Builds the monitors, and connects them to the daemon."""

from collections.abc import Callable

from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.features.cluster_view.feature import ClusterViewFeature
from cronstable_daemon.features.monitors.announcer import ProblemAnnouncer, Sender, Watch
from cronstable_daemon.features.monitors.different_jobs import DifferentJobs
from cronstable_daemon.features.monitors.failing_reloads import FailingReloads
from cronstable_daemon.features.monitors.lateness import LatenessWatch
from cronstable_daemon.features.monitors.node_count import NodeCount
from cronstable_daemon.features.monitors.peer_breaches import PeerBreaches
from cronstable_daemon.features.monitors.peer_faults import PeerFaults
from cronstable_daemon.features.monitors.pinned_jobs import PinnedJobs
from cronstable_daemon.features.monitors.silent_nodes import SilentNodes
from cronstable_daemon.features.monitors.sla_facts import SlaFactReader
from cronstable_daemon.features.monitors.start_errors import StartErrorSender
from cronstable_daemon.features.monitors.stopped_jobs import StoppedJobFinder, StoppedJobs
from cronstable_daemon.features.monitors.store_events import StoreEvents
from cronstable_daemon.features.monitors.stream_watch import StreamWatch
from cronstable_daemon.features.monitors.stuck_runs import StuckRuns
from cronstable_daemon.lifecycle.components.components import Components
from cronstable_daemon.lifecycle.dependencies import Dependencies
from cronstable_daemon.lifecycle.features import Feature, SnapshotFields
from cronstable_daemon.lifecycle.phases import Phases


class MonitorsFeature(Feature):
    """The components that watch jobs, nodes, the state store and the daemon's streams."""

    def __init__(self, core: Components, deps: Dependencies, view: ClusterViewFeature) -> None:
        self._build_job_monitors(core, view)
        self._build_node_monitors(core, deps, view)
        self._build_io_monitors(core, deps, view)

    def _build_job_monitors(self, core: Components, view: ClusterViewFeature) -> None:
        hooks = core.alert_sender.keeper.hooks
        facts = SlaFactReader(
            loaded=core.loaded_config,
            state=core.state_client,
            versions=core.job_versions,
            pauses=core.pause_tracker,
            history=core.run_history,
        )
        self._lateness_watch = LatenessWatch(
            tasks=core.tasks,
            loaded=core.loaded_config,
            state=core.state_client,
            gate=core.gate,
            pauses=core.pause_tracker,
            active=core.active_runs,
            cluster_runs=view.shared_runs,
            facts=facts,
            hooks=hooks,
            peers=PeerBreaches(state=core.state_client, hooks=hooks, statuses=view.status_exchange),
            observers=core.observers,
            clock=core.clock,
            log=core.log,
        )
        self._stuck_runs = StuckRuns(
            loaded=core.loaded_config,
            cluster_runs=view.shared_runs,
            replica=view.replica,
            longest=core.longest_successes,
            gate=core.gate,
            admissions=core.admission_controller,
            lateness=self._lateness_watch,
            alerts=core.alert_sender,
            clock=core.clock,
            log=core.log,
        )
        view.replica.observers.append(self._stuck_runs)
        self.pinned_jobs = PinnedJobs(
            loaded=core.loaded_config,
            gate=core.gate,
            pauses=core.pause_tracker,
            mutes=core.mutes,
            cluster=core.cluster_manager,
            state=core.state_client,
            cluster_runs=view.shared_runs,
            alerts=core.alert_sender,
            clock=core.clock,
        )

    def _build_node_monitors(self, core: Components, deps: Dependencies, view: ClusterViewFeature) -> None:
        self._silent_nodes = SilentNodes(
            loaded=core.loaded_config,
            cluster=core.cluster_manager,
            state=core.state_client,
            cluster_runs=view.shared_runs,
            has_left=view.replica.has_left,
            statuses=view.status_exchange,
            mutes=core.mutes,
            reports=core.report_sender,
            clock=core.clock,
        )
        loaded = core.loaded_config
        finder = StoppedJobFinder(loaded, core.cluster_manager, view.differences, view.status_exchange)
        self._stopped_job_finder = finder
        self._start_errors = StartErrorSender(
            tasks=core.tasks,
            loaded=loaded,
            reloader=core.reloader,
            reports=core.report_sender,
            record=deps.refusal_record,
            threads=deps.seams.threads,
            clock=core.clock,
        )

        def make_announcer(
            make_watch: Callable[[], Watch], sender: Sender = core.report_sender, *, stops_jobs: bool = False
        ) -> ProblemAnnouncer:
            return ProblemAnnouncer(
                make_watch=make_watch,
                stops_jobs=stops_jobs,
                loaded=loaded,
                cluster=core.cluster_manager,
                state=core.state_client,
                statuses=view.status_exchange,
                mutes=core.mutes,
                reports=core.report_sender,
                sender=sender,
                clock=core.clock,
            )

        differences = make_announcer(lambda: DifferentJobs(loaded, view.differences, finder))
        self._announcers = [
            differences,
            make_announcer(lambda: StoppedJobs(loaded, finder, differences.get_notice, core.clock), stops_jobs=True),
            make_announcer(lambda: FailingReloads(loaded, core.reloader), self._start_errors),
            make_announcer(lambda: NodeCount(loaded, core.state_client, view.shared_runs)),
        ]
        self._peer_faults = PeerFaults(deps.plugin_importer, core.report_sender, view.status_exchange)

    def _build_io_monitors(self, core: Components, deps: Dependencies, view: ClusterViewFeature) -> None:
        self._store_events = StoreEvents(
            loaded=core.loaded_config,
            state=core.state_client,
            manifests=core.manifest_writer,
            cluster_events=core.cluster_events,
            mutes=core.mutes,
            reports=core.report_sender,
            clock=core.clock,
        )
        self.stream_watch = StreamWatch(
            streams=deps.streams,
            stdout=deps.stdout,
            are_inherited=deps.json_log is None,
            loaded=core.loaded_config,
            active=core.active_runs,
            cluster_runs=view.shared_runs,
            alerts=core.alert_sender,
            clock=core.clock,
            log=core.log,
        )

    def list_observers(self) -> list[RunObserver]:
        return [self._lateness_watch, self._stuck_runs]

    def list_phases(self) -> Phases:
        return Phases(
            service_loops=[self.stream_watch.run, self._lateness_watch.run, self._stuck_runs.run],
            on_stop=[self._lateness_watch.check],
            on_load=[
                self._store_events.load,
                self._silent_nodes.load,
                self._start_errors.load,
                *(each.load for each in self._announcers),
            ],
            scheduling_loops=[
                self.pinned_jobs.run,
                self._store_events.run,
                self._silent_nodes.run,
                *(each.run for each in self._announcers),
            ],
        )

    def fill_snapshot(self, fields: SnapshotFields) -> None:
        fields.late = self._lateness_watch.late
        fields.predict_breach = self._lateness_watch.predict
        fields.stopped_jobs = self._stopped_job_finder.get_lasting()
        fields.peer_faults = self._peer_faults.describe()
        fields.next_fires = self.pinned_jobs.add_next_times(fields.next_fires)
        fields.output_faults = {**fields.output_faults, **self.stream_watch.describe()}
        if losses := self.stream_watch.describe_losses():
            fields.warnings = {**fields.warnings, "output-warning": losses}
