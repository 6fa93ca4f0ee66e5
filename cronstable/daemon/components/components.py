"""Lists the components of the core."""

from __future__ import annotations

import logging

from anyio.abc import TaskGroup

from cronstable.config.current import Current
from cronstable.daemon.host import DaemonHost
from cronstable.daemon.plugin_observers import PluginObservers
from cronstable.daemon.reload import Reloader
from cronstable.daemon.services import Services
from cronstable.election.manager import ClusterManager
from cronstable.engine.admission.admissions import Admissions
from cronstable.engine.admission.lookups import StatusLookups
from cronstable.engine.admission.stored import StoredWaits
from cronstable.engine.advisers import Advisers
from cronstable.engine.claims.driver import ClaimsDriver
from cronstable.engine.claims.local import LocalClaims
from cronstable.engine.claims.open_gaps import OpenGaps
from cronstable.engine.claims.outbox_store import OutboxStore
from cronstable.engine.claims.run_claims import RunClaims
from cronstable.engine.dispatcher import Dispatcher
from cronstable.engine.ending import RunEnding
from cronstable.engine.gate.gate import Gate
from cronstable.engine.gate.pauses import Pauses
from cronstable.engine.journal.active import ActiveRuns
from cronstable.engine.journal.deferred_ends import DeferredEnds
from cronstable.engine.journal.events import RunEvents
from cronstable.engine.journal.journal import Journal
from cronstable.engine.journal.log_stores import LogStores
from cronstable.engine.journal.observer import Observers
from cronstable.engine.journal.recent_output import RecentOutput
from cronstable.engine.journal.recent_runs import RecentRuns
from cronstable.engine.missed.beginning import HistoryBeginning
from cronstable.engine.missed.catch_up import CatchUp
from cronstable.engine.missed.checkpoints import Checkpoints
from cronstable.engine.missed.downtime import Downtime
from cronstable.engine.missed.history_reader import HistoryReader
from cronstable.engine.missed.job_snapshots import JobSetSnapshots
from cronstable.engine.missed.last_leader import LastLeader
from cronstable.engine.missed.log_gaps import LogGaps
from cronstable.engine.missed.lookup import OccurrenceLookup
from cronstable.engine.missed.missed import MissedRuns
from cronstable.engine.missed.saved_waits import SavedWaits
from cronstable.engine.missed.unstored_runs import UnstoredRuns
from cronstable.engine.occurrences.due import DueQueue
from cronstable.engine.recovery.claimed_runs import ClaimedRuns
from cronstable.engine.recovery.durable_runs import DurableRuns
from cronstable.engine.recovery.interruptions import Interruptions
from cronstable.engine.recovery.listed_runs import ListedRuns
from cronstable.engine.recovery.manual_runs import ManualRuns
from cronstable.engine.recovery.old_streams import OldStreams
from cronstable.engine.recovery.repeats import Repeats
from cronstable.engine.recovery.run_list_watch import RunListWatch
from cronstable.engine.recovery.survivors import Survivors
from cronstable.engine.reporting.alerts import Alerts
from cronstable.engine.reporting.cluster_events import ClusterEvents
from cronstable.engine.reporting.groups import AlertGrouper
from cronstable.engine.reporting.lost_groups import LostGroupFinder
from cronstable.engine.reporting.metrics import MetricsCollector
from cronstable.engine.reporting.outbox import Outbox
from cronstable.engine.reporting.outcomes import Outcomes
from cronstable.engine.reporting.reports import Reports
from cronstable.engine.retry.ends import RetryEnds
from cronstable.engine.retry.lookup import RetryLookup
from cronstable.engine.retry.retries import Retries
from cronstable.engine.retry.saved.leaving import RetryLeaving
from cronstable.engine.retry.scan.agenda import ScanAgenda
from cronstable.engine.retry.scan.inherited import InheritedRetries
from cronstable.engine.retry.scan.loop import RetryScan
from cronstable.engine.retry.timer import RetryTimer
from cronstable.engine.runs.launcher import Launcher
from cronstable.engine.runs.lease_guard import LeaseGuard
from cronstable.engine.runs.lost_runs import LostRuns
from cronstable.engine.runs.masking import Secrets
from cronstable.engine.runs.output_sink import OutputSink
from cronstable.engine.runs.runner_factories import RunnerFactories
from cronstable.engine.schedule.boot_markers import BootMarkers
from cronstable.engine.schedule.early import EarlyStarts
from cronstable.engine.schedule.reboot import RebootJobs
from cronstable.engine.schedule.scheduler import Scheduler
from cronstable.engine.schedule.warm_up import WarmUp
from cronstable.engine.scope import JobScopes
from cronstable.engine.state.client import StateClient
from cronstable.engine.state.forgotten import ForgottenPeriod
from cronstable.engine.state.garbage_collection import GarbageCollector
from cronstable.engine.state.history import RunHistory
from cronstable.engine.state.job_versions import JobVersions
from cronstable.engine.state.line_records import LineRecords
from cronstable.engine.state.node_records import Counters, Manifests
from cronstable.engine.state.output_archive import Archive
from cronstable.engine.state.row_reader import RowReader
from cronstable.engine.state.run_lists import RunLists
from cronstable.engine.state.slots import Slots
from cronstable.engine.state.winners import Winners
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
    current: Current
    event_bus: EventBus
    recent_output: RecentOutput
    daemon_host: DaemonHost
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
    local_claims: LocalClaims
    open_gaps: OpenGaps
    run_claims: RunClaims

    # base.build_history
    line_records: LineRecords
    job_versions: JobVersions
    row_reader: RowReader
    run_history: RunHistory
    pauses: Pauses
    archive: Archive
    daemon_id: DaemonId
    run_lists: RunLists
    outbox_store: OutboxStore
    outbox: Outbox
    journal: Journal

    # base.build_storage
    boot_markers: BootMarkers
    winners: Winners
    forgotten_period: ForgottenPeriod
    runner_factories: RunnerFactories
    slots: Slots
    counters: Counters
    manifests: Manifests
    garbage_collector: GarbageCollector

    # runs.build_admission
    gate: Gate
    stored_waits: StoredWaits
    admissions: Admissions

    # runs.build_reporting
    secrets: Secrets
    reports: Reports
    cluster_events: ClusterEvents
    alert_grouper: AlertGrouper
    alerts: Alerts
    lost_group_finder: LostGroupFinder
    outcomes: Outcomes

    # retries.build_saved
    retry_leaving: RetryLeaving

    # retries.build_sequences
    retry_ends: RetryEnds
    retries: Retries
    retry_lookup: RetryLookup

    # retries.build_scan
    scan_agenda: ScanAgenda
    inherited_retries: InheritedRetries
    retry_scan: RetryScan

    # runs.build_launcher
    run_ending: RunEnding
    run_tasks: TaskGroup
    """The task group of the runs. The daemon enters it."""
    lease_guard: LeaseGuard
    output_sink: OutputSink
    lost_runs: LostRuns
    durable_runs: DurableRuns
    launcher: Launcher

    # runs.build_recovery
    survivors: Survivors
    interruptions: Interruptions
    claimed_runs: ClaimedRuns
    manual_runs: ManualRuns
    listed_runs: ListedRuns

    # attempts.build_claims_driver
    claims_driver: ClaimsDriver

    # attempts.build_dispatcher
    dispatcher: Dispatcher
    repeats: Repeats
    run_list_watch: RunListWatch
    old_streams: OldStreams

    # missed.build_catch_up
    due_queue: DueQueue
    job_set_snapshots: JobSetSnapshots
    checkpoints: Checkpoints
    last_leader: LastLeader
    history_reader: HistoryReader
    early_starts: EarlyStarts
    catch_up: CatchUp
    missed_runs: MissedRuns

    # missed.build_downtime
    saved_waits: SavedWaits
    downtime: Downtime

    # missed.build_log_gaps
    history_beginning: HistoryBeginning
    log_gaps: LogGaps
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
    services: Services
    reloader: Reloader
