"""Builds what a run passes: the checks before it, its launch, and the reports after it."""

import anyio

from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.admission.context import DaemonAdmissionContext
from cronstable_daemon.engine.admission.controller import AdmissionController
from cronstable_daemon.engine.admission.stored import StoredWaits
from cronstable_daemon.engine.ending import RunEnding
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.memory.capture import LineBatch
from cronstable_daemon.engine.recovery.claimed_runs import ClaimedRuns
from cronstable_daemon.engine.recovery.durable_runs import DurableRuns
from cronstable_daemon.engine.recovery.interruptions import InterruptionResolver
from cronstable_daemon.engine.recovery.listed_runs import ListedRuns
from cronstable_daemon.engine.recovery.manual_runs import ManualRuns
from cronstable_daemon.engine.recovery.survivors import ProcessAdopter
from cronstable_daemon.engine.reporting.alerts import AlertSender
from cronstable_daemon.engine.reporting.cluster_events import ClusterEvents
from cronstable_daemon.engine.reporting.deferred_events import DeferredEvents
from cronstable_daemon.engine.reporting.excused_misses import ExcusedMissWatch
from cronstable_daemon.engine.reporting.groups import AlertGrouper
from cronstable_daemon.engine.reporting.incidents import IncidentStore
from cronstable_daemon.engine.reporting.lost_groups import LostGroupFinder
from cronstable_daemon.engine.reporting.reports import ReportSender
from cronstable_daemon.engine.reporting.result_reporter import ResultReporter
from cronstable_daemon.engine.reporting.suppressed_copier import SuppressedCopier
from cronstable_daemon.engine.reporting.unreported import UnreportedFinder
from cronstable_daemon.engine.runs.command import RunTools
from cronstable_daemon.engine.runs.executor import RunExecutor
from cronstable_daemon.engine.runs.launcher import Launcher
from cronstable_daemon.engine.runs.lease_guard import LeaseGuard
from cronstable_daemon.engine.runs.lost_runs import LostRuns
from cronstable_daemon.engine.runs.masking import SecretReader
from cronstable_daemon.engine.runs.output_sink import OutputSink
from cronstable_daemon.engine.runs.remote_run import RemoteRuns
from cronstable_daemon.engine.state.site import SiteName
from cronstable_daemon.lifecycle.components.components import Components
from cronstable_daemon.lifecycle.dependencies import Dependencies


def build_admission(parts: Components) -> None:
    """Build the gate and the admission rules, which decide whether an attempt may start."""
    parts.gate = Gate(
        loaded=parts.loaded_config,
        cluster=parts.cluster_manager,
        advisers=parts.advisers,
        pauses=parts.pause_tracker,
        history=parts.run_history,
        clock=parts.clock,
        log=parts.log,
    )
    daemon_admission_context = DaemonAdmissionContext(
        loaded=parts.loaded_config,
        scopes=parts.job_scopes,
        gate=parts.gate,
        pauses=parts.pause_tracker,
        active=parts.active_runs,
        recorder=parts.run_recorder,
    )
    parts.stored_waits = StoredWaits(state=parts.state_client, clock=parts.clock, ids=parts.ids)
    parts.admission_controller = AdmissionController(
        daemon=daemon_admission_context,
        claims=parts.claim_log_client,
        open_gaps=parts.open_gaps,
        stored=parts.stored_waits,
        woken=EventWakeup(),
        lookup_wakeup=EventWakeup(),
        log=parts.log,
    )


def build_reporting(parts: Components, deps: Dependencies) -> None:
    """Build what turns the results of runs into reports and alerts."""
    parts.secret_reader = SecretReader(
        list_sources=parts.loaded_config.list_secret_sources,
        environ=deps.environ,
        threads=deps.seams.threads,
        start=parts.tasks.start_soon,
        clock=parts.clock,
    )
    parts.report_sender = ReportSender(
        advisers=parts.advisers,
        tasks=parts.tasks,
        loaded=parts.loaded_config,
        notifiers=deps.plugins.notifiers,
        make=deps.make_notifier,
        mask=parts.secret_reader.mask_answer,
        host=parts.daemon_host,
        observers=parts.observers,
        mutes=parts.mutes,
    )
    parts.cluster_events = ClusterEvents(
        loaded=parts.loaded_config,
        cluster=parts.cluster_manager,
        state=parts.state_client,
        mutes=parts.mutes,
        reports=parts.report_sender,
        host=parts.daemon_host,
    )
    parts.deferred_events = DeferredEvents(
        loaded=parts.loaded_config,
        state=parts.state_client,
        mutes=parts.mutes,
        reports=parts.report_sender,
        clock=parts.clock,
    )
    incidents = IncidentStore(state=parts.state_client, clock=parts.clock)
    parts.alert_grouper = AlertGrouper(
        loaded=parts.loaded_config, incidents=incidents, reports=parts.report_sender, clock=parts.clock
    )
    parts.alert_sender = AlertSender(
        versions=parts.job_versions,
        incidents=incidents,
        grouper=parts.alert_grouper,
        tasks=parts.tasks,
        loaded=parts.loaded_config,
        active=parts.active_runs,
        recent=parts.recent_runs,
        host=parts.daemon_host,
        state=parts.state_client,
        gate=parts.gate,
        scopes=parts.job_scopes,
        reports=parts.report_sender,
        advisers=parts.advisers,
    )
    parts.lost_group_finder = LostGroupFinder(
        alerts=parts.alert_sender,
        gate=parts.gate,
        state=parts.state_client,
        cluster=parts.cluster_manager,
        host=parts.daemon_host,
    )
    parts.result_reporter = ResultReporter(
        tasks=parts.tasks,
        loaded=parts.loaded_config,
        claims=parts.claim_log_client,
        run_claims=parts.run_claims,
        state=parts.state_client,
        history=parts.run_history,
        deduplicator=parts.action_deduplicator,
        outbox=parts.outbox,
        reports=parts.report_sender,
        alerts=parts.alert_sender,
        grouper=parts.alert_grouper,
        observers=parts.observers,
        host=parts.daemon_host,
    )
    parts.unreported_finder = UnreportedFinder(
        loaded=parts.loaded_config,
        gate=parts.gate,
        state=parts.state_client,
        versions=parts.job_versions,
        mutes=parts.mutes,
        incidents=incidents,
        alerts=parts.alert_sender,
        reporter=parts.result_reporter,
        advisers=parts.advisers,
        host=parts.daemon_host,
    )
    parts.excused_miss_watch = ExcusedMissWatch(
        gate=parts.gate, pauses=parts.pause_tracker, alerts=parts.alert_sender, clock=parts.clock
    )
    parts.suppressed_copier = SuppressedCopier(
        loaded=parts.loaded_config,
        state=parts.state_client,
        copy=parts.node_copy,
        incidents=incidents,
        hooks=parts.alert_sender.keeper.hooks,
    )


def build_ending(parts: Components) -> None:
    """Build the steps after a run."""
    parts.run_ending = RunEnding(
        recorder=parts.run_recorder,
        retries=parts.retry_manager,
        inherited_retries=parts.inherited_retries,
        reporter=parts.result_reporter,
        outbox=parts.outbox,
        log=parts.log,
    )


def build_launcher(parts: Components, deps: Dependencies) -> None:
    """Build the launcher, and what executes and guards its runs."""
    parts.run_tasks = anyio.create_task_group()
    parts.lease_guard = LeaseGuard(
        gate=parts.gate, cluster=parts.cluster_manager, active=parts.active_runs, clock=parts.clock, log=parts.log
    )
    render = LineBatch.format_text if deps.json_log is None else deps.json_log.format_lines
    parts.output_sink = OutputSink(deps.stdout, parts.recent_output, parts.log_stores, parts.clock, render)
    remote_runs = RemoteRuns(
        factories=parts.runner_factories,
        active=parts.active_runs,
        host=parts.daemon_host,
        sink=parts.output_sink,
        secrets=parts.secret_reader,
        read_site=SiteName(parts.state_client, parts.cluster_manager, parts.daemon_id.token).read,
    )
    parts.durable_runs = DurableRuns(
        loaded=parts.loaded_config,
        cluster=parts.cluster_manager,
        runners=parts.runner_factories,
        remote=remote_runs,
        lists=parts.run_lists,
        history=parts.run_history,
        guard=parts.lease_guard,
        recorder=parts.run_recorder,
        clock=parts.clock,
        log=parts.log,
    )
    tools = _make_run_tools(parts, deps)
    executor = RunExecutor(
        tools=tools, factories=parts.runner_factories, remote=remote_runs, durable=parts.durable_runs
    )
    parts.launcher = Launcher(
        tasks=parts.run_tasks,
        loaded=parts.loaded_config,
        gate=parts.gate,
        advisers=parts.advisers,
        active=parts.active_runs,
        slots=parts.slot_manager,
        executor=executor,
        ending=parts.run_ending,
        recorder=parts.run_recorder,
        observers=parts.observers,
        output=parts.recent_output,
        clock=parts.clock,
        ids=parts.ids,
        log=parts.log,
    )
    parts.lost_runs = LostRuns(
        tasks=parts.tasks,
        loaded=parts.loaded_config,
        remote=remote_runs,
        launcher=parts.launcher,
        recorder=parts.run_recorder,
        is_stored=parts.outbox.is_stored,
        clock=parts.clock,
    )


def _make_run_tools(parts: Components, deps: Dependencies) -> RunTools:
    return RunTools(
        spawner=deps.spawner,
        clock=parts.clock,
        threads=deps.seams.threads,
        sink=parts.output_sink,
        secrets=parts.secret_reader,
        log=parts.log,
        environ=deps.environ,
        streams=deps.streams,
        on_stuck=parts.active_runs.set_stuck,
        render_uncaptured=None if deps.json_log is None else deps.json_log.format_lines,
        relay_tasks=parts.tasks,
    )


def build_recovery(parts: Components, deps: Dependencies) -> None:
    """Build what adopts the runs of other daemons, or records them as interrupted."""
    parts.process_adopter = ProcessAdopter(
        loaded=parts.loaded_config,
        launcher=parts.launcher,
        on_stuck=parts.active_runs.set_stuck,
        guard=parts.lease_guard,
        lists=parts.run_lists,
        table=deps.table,
        sink=parts.output_sink,
        secrets=parts.secret_reader,
        threads=deps.seams.threads,
        clock=parts.clock,
        log=parts.log,
    )
    parts.interruption_resolver = InterruptionResolver(
        loaded=parts.loaded_config,
        state=parts.state_client,
        lists=parts.run_lists,
        history=parts.run_history,
        survivors=parts.process_adopter,
        outbox_store=parts.outbox_store,
        ending=parts.run_ending,
        deduplicator=parts.action_deduplicator,
        claims=parts.claim_log_client,
        run_claims=parts.run_claims,
        recorder=parts.run_recorder,
        observers=parts.observers,
        clock=parts.clock,
        log=parts.log,
    )
    parts.claimed_runs = ClaimedRuns(
        loaded=parts.loaded_config,
        durable_runs=parts.durable_runs,
        launcher=parts.launcher,
        claims=parts.claim_log_client,
        run_claims=parts.run_claims,
        cluster=parts.cluster_manager,
        state=parts.state_client,
        gate=parts.gate,
        runners=parts.runner_factories,
        clock=parts.clock,
    )
    parts.manual_runs = ManualRuns(
        loaded=parts.loaded_config,
        durable_runs=parts.durable_runs,
        launcher=parts.launcher,
        interruptions=parts.interruption_resolver,
        claims=parts.claim_log_client,
        outbox_store=parts.outbox_store,
        state=parts.state_client,
        lists=parts.run_lists,
        runners=parts.runner_factories,
        clock=parts.clock,
        log=parts.log,
    )
    parts.listed_runs = ListedRuns(
        manual_runs=parts.manual_runs,
        durable_runs=parts.durable_runs,
        launcher=parts.launcher,
        state=parts.state_client,
        lists=parts.run_lists,
        deduplicator=parts.action_deduplicator,
        claims=parts.claim_log_client,
        run_claims=parts.run_claims,
        cluster=parts.cluster_manager,
        gate=parts.gate,
        runners=parts.runner_factories,
        clock=parts.clock,
    )
