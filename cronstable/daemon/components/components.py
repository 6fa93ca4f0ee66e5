"""Lists the components of the core."""

import logging

from anyio.abc import TaskGroup

from cronstable.config.loaded import LoadedConfig
from cronstable.daemon.host import DaemonHost
from cronstable.daemon.plugin_observers import PluginObservers
from cronstable.daemon.reload import Reloader
from cronstable.daemon.services import ServiceSupervisor
from cronstable.election.manager import ClusterManager
from cronstable.engine.admission.controller import AdmissionController
from cronstable.engine.admission.lookups import StatusLookups
from cronstable.engine.admission.stored import StoredWaits
from cronstable.engine.advisers import Advisers
from cronstable.engine.claims.client import ClaimLogClient
from cronstable.engine.claims.driver import ClaimsDriver
from cronstable.engine.claims.open_gaps import OpenGaps
from cronstable.engine.claims.outbox_store import OutboxStore
from cronstable.engine.claims.run_claims import RunClaims
from cronstable.engine.dispatcher import Dispatcher
from cronstable.engine.ending import RunEnding
from cronstable.engine.gate.gate import Gate
from cronstable.engine.gate.pause_copier import PauseCopier
from cronstable.engine.gate.pauses import PauseTracker
from cronstable.engine.journal.active import ActiveRuns
from cronstable.engine.journal.deferred_ends import DeferredEnds
from cronstable.engine.journal.events import RunEvents
from cronstable.engine.journal.log_stores import LogStores
from cronstable.engine.journal.observer import Observers
from cronstable.engine.journal.recent_output import RecentOutput
from cronstable.engine.journal.recent_runs import RecentRuns
from cronstable.engine.missed.beginning import HistoryBeginning
from cronstable.engine.missed.catch_up import CatchUp
from cronstable.engine.missed.checkpoints import CheckpointStore
from cronstable.engine.missed.downtime.detector import DowntimeDetector
from cronstable.engine.missed.downtime.late import LateGapCollector
from cronstable.engine.missed.downtime.lost import LostTimesDecider
from cronstable.engine.missed.downtime.stop import StopRecorder
from cronstable.engine.missed.downtime.undecided import UndecidedGaps
from cronstable.engine.missed.downtime.visitor import JobVisitor
from cronstable.engine.missed.history_reader import HistoryReader
from cronstable.engine.missed.job_snapshots import JobSetSnapshots
from cronstable.engine.missed.last_leader import LastLeader
from cronstable.engine.missed.log_gaps.detector import LogGapDetector
from cronstable.engine.missed.lookup import OccurrenceLookup
from cronstable.engine.missed.missed import MissedRuns
from cronstable.engine.missed.restart_window import RestartWindow
from cronstable.engine.missed.saved_waits import SavedWaits
from cronstable.engine.missed.unstored_runs import UnstoredRuns
from cronstable.engine.occurrences.due import DueQueue
from cronstable.engine.recorder import RunRecorder
from cronstable.engine.recovery.claimed_runs import ClaimedRuns
from cronstable.engine.recovery.durable_runs import DurableRuns
from cronstable.engine.recovery.interruptions import InterruptionResolver
from cronstable.engine.recovery.listed_runs import ListedRuns
from cronstable.engine.recovery.manual_runs import ManualRuns
from cronstable.engine.recovery.old_streams import OldStreams
from cronstable.engine.recovery.repeats import RepeatStarter
from cronstable.engine.recovery.run_list_watch import RunListWatch
from cronstable.engine.recovery.survivors import ProcessAdopter
from cronstable.engine.reporting.alerts import AlertSender
from cronstable.engine.reporting.cluster_events import ClusterEvents
from cronstable.engine.reporting.groups import AlertGrouper
from cronstable.engine.reporting.held_copier import HeldCopier
from cronstable.engine.reporting.lost_groups import LostGroupFinder
from cronstable.engine.reporting.metrics import MetricsCollector
from cronstable.engine.reporting.outbox import Outbox
from cronstable.engine.reporting.reports import ReportSender
from cronstable.engine.reporting.result_reporter import ResultReporter
from cronstable.engine.reporting.untold import UntoldFinder
from cronstable.engine.retry.ends import RetryEnds
from cronstable.engine.retry.lookup import RetryLookup
from cronstable.engine.retry.manager import RetryManager
from cronstable.engine.retry.saved.leaving import RetryLeaving
from cronstable.engine.retry.scan.agenda import ScanAgenda
from cronstable.engine.retry.scan.inherited import InheritedRetries
from cronstable.engine.retry.scan.loop import RetryScan
from cronstable.engine.retry.stored_cancel import StoredRetryCanceller
from cronstable.engine.retry.timer import RetryTimer
from cronstable.engine.runs.launcher import Launcher
from cronstable.engine.runs.lease_guard import LeaseGuard
from cronstable.engine.runs.lost_runs import LostRuns
from cronstable.engine.runs.masking import SecretReader
from cronstable.engine.runs.output_sink import OutputSink
from cronstable.engine.runs.runner_factories import RunnerFactories
from cronstable.engine.schedule.boot_markers import BootMarkers
from cronstable.engine.schedule.early import EarlyStarts
from cronstable.engine.schedule.reboot import RebootJobs
from cronstable.engine.schedule.scheduler import Scheduler
from cronstable.engine.schedule.warm_up import WarmUp
from cronstable.engine.scope import JobScopes
from cronstable.engine.state.client import StateClient
from cronstable.engine.state.deduplicator import ActionDeduplicator
from cronstable.engine.state.forgotten import ForgottenPeriod
from cronstable.engine.state.garbage_collection import GarbageCollector
from cronstable.engine.state.history import RunHistory
from cronstable.engine.state.job_versions import JobVersions
from cronstable.engine.state.line_records import LineRecords
from cronstable.engine.state.node_copy import NodeCopy
from cronstable.engine.state.node_records import CounterStore, ManifestWriter
from cronstable.engine.state.output_archive import Archive
from cronstable.engine.state.row_reader import RowReader
from cronstable.engine.state.run_lists import RunLists
from cronstable.engine.state.slots import SlotManager
from cronstable.model.clock import Clock
from cronstable.model.open_run import DaemonId
from cronstable.plugin.contract.system import Ids
from cronstable.system.background_tasks import BackgroundTasks
from cronstable.system.event_bus import EventBus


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
    alert_grouper: AlertGrouper
    alert_sender: AlertSender
    lost_group_finder: LostGroupFinder
    result_reporter: ResultReporter
    untold_finder: UntoldFinder
    held_copier: HeldCopier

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
    run_list_watch: RunListWatch
    old_streams: OldStreams

    # missed.build_catch_up
    due_queue: DueQueue
    job_set_snapshots: JobSetSnapshots
    checkpoint_store: CheckpointStore
    last_leader: LastLeader
    history_reader: HistoryReader
    early_starts: EarlyStarts
    restart_window: RestartWindow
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
