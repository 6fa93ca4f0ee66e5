"""Builds what all stages use: the configuration, the two stores, and the records of runs."""

import anyio

from cronstable.config import Config
from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.system.event_bus import EventBus
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.advisers import Advisers
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.logged_stamp import find_logged_stamp
from cronstable_daemon.engine.claims.open_gaps import OpenGaps
from cronstable_daemon.engine.claims.outbox_store import OutboxStore
from cronstable_daemon.engine.claims.run_claims import RunClaims
from cronstable_daemon.engine.gate.pause_copier import PauseCopier
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.engine.gate.rules.pause_streams import MUTES, PAUSES, PauseStreams
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.memory.deferred_ends import DeferredEnds
from cronstable_daemon.engine.memory.log_stores import LogStores
from cronstable_daemon.engine.memory.observer import Observers
from cronstable_daemon.engine.memory.recent_output import RecentOutput
from cronstable_daemon.engine.memory.recent_runs import RecentRuns
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.reporting.metrics import MetricsCollector
from cronstable_daemon.engine.reporting.mutes import Mutes
from cronstable_daemon.engine.reporting.outbox import Outbox
from cronstable_daemon.engine.runs.runner_factories import RunnerFactories
from cronstable_daemon.engine.schedule.boot_markers import BootMarkers
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.deduplicator import ActionDeduplicator
from cronstable_daemon.engine.state.forgotten import ForgottenPeriod
from cronstable_daemon.engine.state.garbage_collection import GarbageCollector
from cronstable_daemon.engine.state.history import RunHistory
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.engine.state.last_failures import LastFailureStore
from cronstable_daemon.engine.state.line_records import LineRecords
from cronstable_daemon.engine.state.locks import StoreLeases
from cronstable_daemon.engine.state.longest_successes import LongestSuccesses
from cronstable_daemon.engine.state.node_copy import NodeCopy
from cronstable_daemon.engine.state.node_records import CounterStore, ManifestWriter
from cronstable_daemon.engine.state.node_reserve import NodeReserve
from cronstable_daemon.engine.state.output_archive import Archive
from cronstable_daemon.engine.state.row_reader import RowReader
from cronstable_daemon.engine.state.run_lists import RunLists
from cronstable_daemon.engine.state.slots import SlotManager
from cronstable_daemon.lifecycle.components.components import Components
from cronstable_daemon.lifecycle.dependencies import Dependencies
from cronstable_daemon.lifecycle.host import DaemonHost
from cronstable_daemon.lifecycle.identity import name_copy_owner
from cronstable_daemon.model.open_run import DaemonId
from cronstable_daemon.system.background_tasks import BackgroundTasks


def build_base(parts: Components, config: Config, deps: Dependencies) -> None:
    """Build the configuration, the clients of the two stores, and what this node knows of its runs."""
    parts.clock = deps.seams.clock
    parts.log = deps.log
    parts.ids = deps.seams.ids
    parts.tasks = anyio.create_task_group()
    parts.background_tasks = BackgroundTasks(parts.tasks)
    parts.loaded_config = LoadedConfig(config, deps.hostname)
    if deps.json_log is not None:
        deps.json_log.loaded = parts.loaded_config
    parts.event_bus = EventBus(parts.log)
    parts.recent_output = RecentOutput()
    parts.daemon_host = DaemonHost(seams=deps.seams, log=parts.log, bus=parts.event_bus, hub=parts.recent_output)
    parts.node_copy = NodeCopy(
        loaded=parts.loaded_config,
        name_owner=lambda: name_copy_owner(parts.loaded_config.config, deps.hostname),
        files=deps.seams.node_files,
        threads=deps.seams.threads,
        log=parts.log,
    )
    parts.state_client = StateClient(
        make=deps.make_store,
        node_reserve=NodeReserve(parts.node_copy),
        host=parts.daemon_host,
        clock=parts.clock,
        rng=deps.seams.rng,
        log=parts.log,
    )
    parts.cluster_manager = ClusterManager(
        current=parts.loaded_config,
        make=deps.make_election,
        host=parts.daemon_host,
        bus=parts.event_bus,
        clock=parts.clock,
        log=parts.log,
    )
    parts.job_scopes = JobScopes(parts.cluster_manager, parts.state_client)
    parts.advisers = Advisers()
    parts.observers = Observers(parts.log)
    parts.deferred_ends = DeferredEnds(parts.clock)
    parts.active_runs = ActiveRuns(parts.observers, parts.deferred_ends, parts.loaded_config.names)
    parts.log_stores = LogStores(
        tasks=parts.tasks,
        plugins=deps.plugins,
        loaded=parts.loaded_config,
        active=parts.active_runs,
        output=parts.recent_output,
        host=parts.daemon_host,
    )
    parts.recent_runs = RecentRuns(parts.clock, parts.loaded_config)
    parts.metrics_collector = MetricsCollector(loaded=parts.loaded_config, recent=parts.recent_runs, clock=parts.clock)
    parts.claim_log_client = ClaimLogClient(
        loaded=parts.loaded_config, cluster=parts.cluster_manager, woken=EventWakeup(), clock=parts.clock
    )
    parts.open_gaps = OpenGaps(parts.claim_log_client)
    parts.run_claims = RunClaims(parts.claim_log_client, parts.clock)


def _build_run_history(parts: Components) -> None:
    """Build the stored history, and what makes it follow a rename."""
    names = parts.loaded_config.names
    parts.line_records = LineRecords(loaded=parts.loaded_config, state=parts.state_client, clock=parts.clock)
    parts.job_versions = JobVersions(
        loaded=parts.loaded_config,
        cluster=parts.cluster_manager,
        state=parts.state_client,
        line_records=parts.line_records,
        clock=parts.clock,
    )
    parts.row_reader = RowReader(names=names, state=parts.state_client, clock=parts.clock)
    parts.run_history = RunHistory(
        loaded=parts.loaded_config,
        state=parts.state_client,
        line_records=parts.line_records,
        versions=parts.job_versions,
        rows=parts.row_reader,
        recent=parts.recent_runs,
        advisers=parts.advisers,
        observers=parts.observers,
        clock=parts.clock,
        log=parts.log,
    )
    names.watch(parts.recent_runs.move, parts.run_history.read_again, lambda _: parts.active_runs.regroup())


def _make_tracker(parts: Components, streams: PauseStreams) -> PauseTracker:
    return PauseTracker(
        streams=streams,
        versions=parts.job_versions,
        loaded=parts.loaded_config,
        state=parts.state_client,
        line_records=parts.line_records,
        clock=parts.clock,
        log=parts.log,
    )


def _build_pauses(parts: Components) -> None:
    """Build the pauses, the mutes, and what keeps them in the node's copy."""
    parts.pause_tracker = _make_tracker(parts, PAUSES)
    parts.mute_tracker = _make_tracker(parts, MUTES)
    parts.mutes = Mutes(given=parts.mute_tracker, loaded=parts.loaded_config, clock=parts.clock)
    parts.pause_copier = PauseCopier(
        copy=parts.node_copy,
        pauses=parts.pause_tracker,
        mutes=parts.mute_tracker,
        cluster=parts.cluster_manager,
        clock=parts.clock,
        log=parts.log,
    )


def build_history(parts: Components, deps: Dependencies) -> None:
    """Build what keeps the records of jobs and runs in the state store."""
    _build_run_history(parts)
    _build_pauses(parts)
    parts.archive = Archive(state=parts.state_client, output=parts.recent_output)
    parts.daemon_id = DaemonId(parts.ids.token(6), deps.hostname, (deps.pid, deps.table.identify(deps.pid) or ""))
    parts.run_lists = RunLists(
        loaded=parts.loaded_config,
        state=parts.state_client,
        me=parts.daemon_id,
        table=deps.table,
        archive=parts.archive,
        is_claimed=parts.run_claims.is_claimed,
        is_finishing=deps.instance_lock.is_finishing,
        deferred_ends=parts.deferred_ends,
        clock=parts.clock,
    )
    parts.outbox_store = OutboxStore(parts.claim_log_client, parts.run_lists)
    parts.outbox = Outbox(
        loaded=parts.loaded_config,
        claims=parts.claim_log_client,
        run_claims=parts.run_claims,
        state=parts.state_client,
        history=parts.run_history,
        store=parts.outbox_store,
        clock=parts.clock,
        log=parts.log,
    )
    parts.run_recorder = RunRecorder(
        loaded=parts.loaded_config,
        recent=parts.recent_runs,
        outbox=parts.outbox,
        pauses=parts.pause_tracker,
        observers=parts.observers,
        clock=parts.clock,
        log=parts.log,
    )


def build_storage(parts: Components, deps: Dependencies) -> None:
    """Build what keeps markers, slots and counters in the state store, and removes old records."""
    parts.boot_markers = BootMarkers(
        loaded=parts.loaded_config,
        state=parts.state_client,
        versions=parts.job_versions,
        active=parts.active_runs,
        copy=parts.node_copy,
        fs=deps.seams.fs,
        threads=deps.seams.threads,
        clock=parts.clock,
    )
    parts.action_deduplicator = ActionDeduplicator(parts.state_client, parts.daemon_id.token)
    parts.forgotten_period = ForgottenPeriod(
        state=parts.state_client,
        cluster=parts.cluster_manager,
        seen_writes=parts.daemon_host.seen_writes,
        find_logged_stamp=find_logged_stamp,
        clock=parts.clock,
    )
    parts.runner_factories = RunnerFactories(tasks=parts.tasks, backends=deps.plugins.runners, host=parts.daemon_host)
    parts.slot_manager = SlotManager(
        tasks=parts.tasks,
        loaded=parts.loaded_config,
        state=parts.state_client,
        leases=StoreLeases(
            find=parts.state_client.lease, loaded=parts.loaded_config, clock=parts.clock, ids=parts.ids, log=parts.log
        ),
        lists=parts.run_lists,
        is_durable=parts.runner_factories.is_durable,
        active=parts.active_runs,
        observers=parts.observers,
        background=parts.background_tasks,
        clock=parts.clock,
        log=parts.log,
    )
    parts.counter_store = CounterStore(
        loaded=parts.loaded_config, state=parts.state_client, counts=parts.metrics_collector, clock=parts.clock
    )
    parts.last_failure_store = LastFailureStore(
        state=parts.state_client,
        counts=parts.metrics_collector,
        versions=parts.job_versions,
        loaded=parts.loaded_config,
        clock=parts.clock,
    )
    parts.longest_successes = LongestSuccesses(
        state=parts.state_client,
        rows=parts.row_reader,
        versions=parts.job_versions,
        loaded=parts.loaded_config,
        clock=parts.clock,
    )
    parts.manifest_writer = ManifestWriter(
        loaded=parts.loaded_config,
        state=parts.state_client,
        versions=parts.job_versions,
        history=parts.run_history,
        advisers=parts.advisers,
        clock=parts.clock,
    )
    parts.garbage_collector = GarbageCollector(
        state=parts.state_client, clock=parts.clock, rng=deps.seams.rng, log=parts.log
    )
