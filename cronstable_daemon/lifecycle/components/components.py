"""Lists the components of the engine."""

import logging

from anyio.abc import TaskGroup

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock
from cronstable.plugin.contract.system import Ids
from cronstable.system.event_bus import EventBus
from cronstable_daemon.engine.admission.controller import AdmissionController
from cronstable_daemon.engine.admission.lookups import StatusLookups
from cronstable_daemon.engine.admission.stored import StoredWaits
from cronstable_daemon.engine.advisers import Advisers
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.driver import ClaimsDriver
from cronstable_daemon.engine.claims.open_gaps import OpenGaps
from cronstable_daemon.engine.claims.outbox_store import OutboxStore
from cronstable_daemon.engine.claims.run_claims import RunClaims
from cronstable_daemon.engine.dispatcher import Dispatcher
from cronstable_daemon.engine.ending import RunEnding
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.gate.pause_copier import PauseCopier
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.memory.deferred_ends import DeferredEnds
from cronstable_daemon.engine.memory.events import RunEvents
from cronstable_daemon.engine.memory.log_stores import LogStores
from cronstable_daemon.engine.memory.observer import Observers
from cronstable_daemon.engine.memory.recent_output import RecentOutput
from cronstable_daemon.engine.memory.recent_runs import RecentRuns
from cronstable_daemon.engine.missed.beginning import HistoryBeginning
from cronstable_daemon.engine.missed.catch_up import CatchUp
from cronstable_daemon.engine.missed.checkpoints import CheckpointStore
from cronstable_daemon.engine.missed.downtime.detector import DowntimeDetector
from cronstable_daemon.engine.missed.downtime.late import LateGapCollector
from cronstable_daemon.engine.missed.downtime.lost import LostTimesDecider
from cronstable_daemon.engine.missed.downtime.stop import StopRecorder
from cronstable_daemon.engine.missed.downtime.undecided import UndecidedGaps
from cronstable_daemon.engine.missed.downtime.visitor import JobVisitor
from cronstable_daemon.engine.missed.history_reader import HistoryReader
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.missed.last_leader import LastLeader
from cronstable_daemon.engine.missed.late_starts import LateStartQueue
from cronstable_daemon.engine.missed.log_gaps.detector import LogGapDetector
from cronstable_daemon.engine.missed.lookup import OccurrenceLookup
from cronstable_daemon.engine.missed.missed import MissedRuns
from cronstable_daemon.engine.missed.postponed import PostponedTimes
from cronstable_daemon.engine.missed.restart_window import RestartWindow
from cronstable_daemon.engine.missed.saved_waits import SavedWaits
from cronstable_daemon.engine.missed.start_saver import StartSaver
from cronstable_daemon.engine.missed.unstored_runs import UnstoredRuns
from cronstable_daemon.engine.occurrences.due import DueQueue
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.recovery.claimed_runs import ClaimedRuns
from cronstable_daemon.engine.recovery.durable_runs import DurableRuns
from cronstable_daemon.engine.recovery.interruptions import InterruptionResolver
from cronstable_daemon.engine.recovery.listed_runs import ListedRuns
from cronstable_daemon.engine.recovery.manual_runs import ManualRuns
from cronstable_daemon.engine.recovery.old_streams import OldStreams
from cronstable_daemon.engine.recovery.predecessors import PredecessorRuns
from cronstable_daemon.engine.recovery.repeats import RepeatStarter
from cronstable_daemon.engine.recovery.run_list_watch import RunListWatch
from cronstable_daemon.engine.recovery.survivors import ProcessAdopter
from cronstable_daemon.engine.reporting.alerts import AlertSender
from cronstable_daemon.engine.reporting.cluster_events import ClusterEvents
from cronstable_daemon.engine.reporting.deferred_events import DeferredEvents
from cronstable_daemon.engine.reporting.excused_misses import ExcusedMissWatch
from cronstable_daemon.engine.reporting.groups import AlertGrouper
from cronstable_daemon.engine.reporting.lost_groups import LostGroupFinder
from cronstable_daemon.engine.reporting.metrics import MetricsCollector
from cronstable_daemon.engine.reporting.mutes import Mutes
from cronstable_daemon.engine.reporting.outbox import Outbox
from cronstable_daemon.engine.reporting.reports import ReportSender
from cronstable_daemon.engine.reporting.result_reporter import ResultReporter
from cronstable_daemon.engine.reporting.suppressed_copier import SuppressedCopier
from cronstable_daemon.engine.reporting.unreported import UnreportedFinder
from cronstable_daemon.engine.retry.ends import RetryEnds
from cronstable_daemon.engine.retry.lookup import RetryLookup
from cronstable_daemon.engine.retry.manager import RetryManager
from cronstable_daemon.engine.retry.saved.leaving import RetryLeaving
from cronstable_daemon.engine.retry.scan.agenda import ScanAgenda
from cronstable_daemon.engine.retry.scan.inherited import InheritedRetries
from cronstable_daemon.engine.retry.scan.loop import RetryScan
from cronstable_daemon.engine.retry.stored_cancel import StoredRetryCanceller
from cronstable_daemon.engine.retry.timer import RetryTimer
from cronstable_daemon.engine.runs.launcher import Launcher
from cronstable_daemon.engine.runs.lease_guard import LeaseGuard
from cronstable_daemon.engine.runs.lost_runs import LostRuns
from cronstable_daemon.engine.runs.masking import SecretReader
from cronstable_daemon.engine.runs.output_sink import OutputSink
from cronstable_daemon.engine.runs.runner_factories import RunnerFactories
from cronstable_daemon.engine.schedule.boot_markers import BootMarkers
from cronstable_daemon.engine.schedule.early import EarlyStarts
from cronstable_daemon.engine.schedule.reboot import RebootJobs
from cronstable_daemon.engine.schedule.scheduler import Scheduler
from cronstable_daemon.engine.schedule.warm_up import WarmUp
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.deduplicator import ActionDeduplicator
from cronstable_daemon.engine.state.forgotten import ForgottenPeriod
from cronstable_daemon.engine.state.garbage_collection import GarbageCollector
from cronstable_daemon.engine.state.history import RunHistory
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.engine.state.last_failures import LastFailureStore
from cronstable_daemon.engine.state.line_records import LineRecords
from cronstable_daemon.engine.state.longest_successes import LongestSuccesses
from cronstable_daemon.engine.state.node_copy import NodeCopy
from cronstable_daemon.engine.state.node_records import CounterStore, ManifestWriter
from cronstable_daemon.engine.state.output_archive import Archive
from cronstable_daemon.engine.state.row_reader import RowReader
from cronstable_daemon.engine.state.run_lists import RunLists
from cronstable_daemon.engine.state.slots import SlotManager
from cronstable_daemon.lifecycle.handover import Handover
from cronstable_daemon.lifecycle.host import DaemonHost
from cronstable_daemon.lifecycle.plugin_observers import PluginObservers
from cronstable_daemon.lifecycle.reload import Reloader
from cronstable_daemon.lifecycle.services import ServiceSupervisor
from cronstable_daemon.lifecycle.standby import StandbyWait
from cronstable_daemon.model.open_run import DaemonId
from cronstable_daemon.system.background_tasks import BackgroundTasks


class Components:
    """The core's components in one daemon, in the order in which they are built. Each has the name of its class.

    A stage lists only those that another stage, the daemon or a feature uses. The others are local to its builder.
    No attribute has a default, so a builder that reads one too early fails at every start.
    """

    # base.build_base
    clock: Clock
    log: logging.Logger
    ids: Ids
    tasks: TaskGroup
    """The task group for work that outlasts the last run. The daemon enters it."""
    background_tasks: BackgroundTasks
    loaded_config: LoadedConfig
    event_bus: EventBus
    recent_output: RecentOutput
    daemon_host: DaemonHost
    node_copy: NodeCopy
    state_client: StateClient
    cluster_manager: ClusterManager
    job_scopes: JobScopes
    advisers: Advisers
    observers: Observers
    deferred_ends: DeferredEnds
    active_runs: ActiveRuns
    log_stores: LogStores
    recent_runs: RecentRuns
    metrics_collector: MetricsCollector
    claim_log_client: ClaimLogClient
    open_gaps: OpenGaps
    run_claims: RunClaims

    # base.build_history
    line_records: LineRecords
    job_versions: JobVersions
    row_reader: RowReader
    run_history: RunHistory
    pause_tracker: PauseTracker
    mute_tracker: PauseTracker
    mutes: Mutes
    pause_copier: PauseCopier
    archive: Archive
    daemon_id: DaemonId
    run_lists: RunLists
    outbox_store: OutboxStore
    outbox: Outbox
    run_recorder: RunRecorder

    # base.build_storage
    boot_markers: BootMarkers
    action_deduplicator: ActionDeduplicator
    forgotten_period: ForgottenPeriod
    runner_factories: RunnerFactories
    slot_manager: SlotManager
    counter_store: CounterStore
    last_failure_store: LastFailureStore
    longest_successes: LongestSuccesses
    manifest_writer: ManifestWriter
    garbage_collector: GarbageCollector

    # runs.build_admission
    gate: Gate
    stored_waits: StoredWaits
    admission_controller: AdmissionController

    # runs.build_reporting
    secret_reader: SecretReader
    report_sender: ReportSender
    cluster_events: ClusterEvents
    deferred_events: DeferredEvents
    alert_grouper: AlertGrouper
    alert_sender: AlertSender
    lost_group_finder: LostGroupFinder
    result_reporter: ResultReporter
    unreported_finder: UnreportedFinder
    excused_miss_watch: ExcusedMissWatch
    suppressed_copier: SuppressedCopier

    # retries.build_saved
    retry_leaving: RetryLeaving

    # retries.build_sequences
    retry_ends: RetryEnds
    retry_manager: RetryManager
    stored_retry_canceller: StoredRetryCanceller
    retry_lookup: RetryLookup

    # retries.build_scan
    scan_agenda: ScanAgenda
    inherited_retries: InheritedRetries
    retry_scan: RetryScan

    # runs.build_ending
    run_ending: RunEnding

    # runs.build_launcher
    run_tasks: TaskGroup
    """The task group of the runs. The daemon enters it."""
    lease_guard: LeaseGuard
    output_sink: OutputSink
    lost_runs: LostRuns
    durable_runs: DurableRuns
    launcher: Launcher

    # runs.build_recovery
    process_adopter: ProcessAdopter
    interruption_resolver: InterruptionResolver
    claimed_runs: ClaimedRuns
    manual_runs: ManualRuns
    listed_runs: ListedRuns

    # attempts.build_claims_driver
    claims_driver: ClaimsDriver

    # attempts.build_dispatcher
    dispatcher: Dispatcher
    repeat_starter: RepeatStarter
    predecessor_runs: PredecessorRuns
    run_list_watch: RunListWatch
    old_streams: OldStreams

    # missed.build_catch_up
    due_queue: DueQueue
    job_set_snapshots: JobSetSnapshots
    checkpoint_store: CheckpointStore
    start_saver: StartSaver
    last_leader: LastLeader
    history_reader: HistoryReader
    early_starts: EarlyStarts
    restart_window: RestartWindow
    late_start_queue: LateStartQueue
    postponed_times: PostponedTimes
    catch_up: CatchUp
    missed_runs: MissedRuns

    # missed.build_downtime
    saved_waits: SavedWaits
    undecided_gaps: UndecidedGaps
    job_visitor: JobVisitor
    downtime_detector: DowntimeDetector
    late_gap_collector: LateGapCollector
    lost_times_decider: LostTimesDecider
    stop_recorder: StopRecorder

    # missed.build_log_gaps
    history_beginning: HistoryBeginning
    log_gap_detector: LogGapDetector
    unstored_runs: UnstoredRuns

    # attempts.build_schedule
    scheduler: Scheduler
    reboot_jobs: RebootJobs
    warm_up: WarmUp

    # attempts.build_lookups
    occurrence_lookup: OccurrenceLookup
    status_lookups: StatusLookups

    # retries.build_timer
    retry_timer: RetryTimer

    # services.build_services
    run_events: RunEvents
    plugin_observers: PluginObservers
    service_supervisor: ServiceSupervisor
    reloader: Reloader
    standby_wait: StandbyWait
    handover: Handover
