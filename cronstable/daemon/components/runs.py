"""Builds what a run passes: the checks before it, its launch, and the reports after it."""

from __future__ import annotations

import anyio

from cronstable.daemon.components.components import Components
from cronstable.daemon.dependencies import Dependencies
from cronstable.daemon.json_log import format_json_lines
from cronstable.daemon.runners import Runners
from cronstable.engine.admission.admissions import Admissions
from cronstable.engine.admission.context import DaemonAdmissionContext
from cronstable.engine.admission.stored import StoredWaits
from cronstable.engine.ending import RunEnding
from cronstable.engine.gate.gate import Gate
from cronstable.engine.journal.capture import LineBatch
from cronstable.engine.recovery.claimed_runs import ClaimedRuns
from cronstable.engine.recovery.durable_runs import DurableRuns
from cronstable.engine.recovery.interruptions import Interruptions
from cronstable.engine.recovery.listed_runs import ListedRuns
from cronstable.engine.recovery.manual_runs import ManualRuns
from cronstable.engine.recovery.survivors import Survivors
from cronstable.engine.reporting.alerts import Alerts
from cronstable.engine.reporting.cluster_events import ClusterEvents
from cronstable.engine.reporting.groups import AlertGrouper
from cronstable.engine.reporting.incidents import Incidents
from cronstable.engine.reporting.lost_groups import LostGroupFinder
from cronstable.engine.reporting.outcomes import Outcomes
from cronstable.engine.reporting.reports import Reports
from cronstable.engine.runs.command import RunTools
from cronstable.engine.runs.launcher import Launcher
from cronstable.engine.runs.lease_guard import LeaseGuard
from cronstable.engine.runs.lost_runs import LostRuns
from cronstable.engine.runs.masking import Secrets
from cronstable.engine.runs.output_sink import OutputSink
from cronstable.engine.runs.remote_run import RemoteRuns
from cronstable.engine.state.site import SiteName
from cronstable.system.wakeup import EventWakeup


def build_admission(parts: Components) -> None:
    """Build the gate and the admission rules, which decide whether an attempt may start."""
    parts.gate = Gate(
        current=parts.current,
        cluster=parts.cluster_manager,
        advisers=parts.advisers,
        pauses=parts.pauses,
        history=parts.run_history,
        clock=parts.clock,
        log=parts.log,
    )
    daemon_admission_context = DaemonAdmissionContext(
        current=parts.current,
        scopes=parts.job_scopes,
        gate=parts.gate,
        pauses=parts.pauses,
        active=parts.active_runs,
        journal=parts.journal,
    )
    parts.stored_waits = StoredWaits(state=parts.state_client, clock=parts.clock, ids=parts.ids)
    parts.admissions = Admissions(
        daemon=daemon_admission_context,
        claims=parts.local_claims,
        open_gaps=parts.open_gaps,
        stored=parts.stored_waits,
        woken=EventWakeup(),
        lookup_wakeup=EventWakeup(),
        log=parts.log,
    )


def build_reporting(parts: Components, deps: Dependencies) -> None:
    """Build what turns the results of runs into reports and alerts."""
    parts.secrets = Secrets(
        list_sources=parts.current.list_secret_sources,
        environ=deps.environ,
        threads=deps.seams.threads,
        start=parts.tasks.start_soon,
        clock=parts.clock,
    )
    parts.reports = Reports(
        advisers=parts.advisers,
        tasks=parts.tasks,
        current=parts.current,
        notifiers=deps.plugins.notifiers,
        make=deps.make_notifier,
        mask=parts.secrets.mask_answer,
        host=parts.daemon_host,
        observers=parts.observers,
    )
    parts.cluster_events = ClusterEvents(
        current=parts.current,
        cluster=parts.cluster_manager,
        state=parts.state_client,
        reports=parts.reports,
        host=parts.daemon_host,
    )
    incidents = Incidents(state=parts.state_client, clock=parts.clock)
    parts.alert_grouper = AlertGrouper(
        current=parts.current, incidents=incidents, reports=parts.reports, clock=parts.clock
    )
    parts.alerts = Alerts(
        incidents=incidents,
        grouper=parts.alert_grouper,
        tasks=parts.tasks,
        current=parts.current,
        active=parts.active_runs,
        recent=parts.recent_runs,
        host=parts.daemon_host,
        state=parts.state_client,
        gate=parts.gate,
        scopes=parts.job_scopes,
        reports=parts.reports,
        advisers=parts.advisers,
    )
    parts.lost_group_finder = LostGroupFinder(
        alerts=parts.alerts,
        gate=parts.gate,
        state=parts.state_client,
        cluster=parts.cluster_manager,
        host=parts.daemon_host,
    )
    parts.outcomes = Outcomes(
        tasks=parts.tasks,
        current=parts.current,
        claims=parts.local_claims,
        run_claims=parts.run_claims,
        state=parts.state_client,
        history=parts.run_history,
        winners=parts.winners,
        outbox=parts.outbox,
        reports=parts.reports,
        alerts=parts.alerts,
        grouper=parts.alert_grouper,
        observers=parts.observers,
        clock=parts.clock,
        log=parts.log,
    )


def build_launcher(parts: Components, deps: Dependencies) -> None:
    """Build the runners, the launcher, and the steps after a run."""
    parts.run_ending = RunEnding(
        journal=parts.journal,
        retries=parts.retries,
        inherited_retries=parts.inherited_retries,
        outcomes=parts.outcomes,
        outbox=parts.outbox,
        log=parts.log,
    )
    parts.run_tasks = anyio.create_task_group()
    parts.lease_guard = LeaseGuard(
        gate=parts.gate, cluster=parts.cluster_manager, active=parts.active_runs, clock=parts.clock, log=parts.log
    )
    render = format_json_lines if deps.is_log_json else LineBatch.format_text
    parts.output_sink = OutputSink(deps.stdout, parts.recent_output, parts.log_stores, parts.clock, render)
    remote_runs = RemoteRuns(
        factories=parts.runner_factories,
        active=parts.active_runs,
        host=parts.daemon_host,
        sink=parts.output_sink,
        secrets=parts.secrets,
        read_site=SiteName(parts.state_client, parts.cluster_manager, parts.daemon_id.token).read,
    )
    parts.durable_runs = DurableRuns(
        current=parts.current,
        cluster=parts.cluster_manager,
        runners=parts.runner_factories,
        remote=remote_runs,
        lists=parts.run_lists,
        history=parts.run_history,
        guard=parts.lease_guard,
        journal=parts.journal,
        clock=parts.clock,
        log=parts.log,
    )
    run_tools = RunTools(
        deps.spawner,
        parts.clock,
        deps.seams.threads,
        parts.output_sink,
        parts.secrets,
        parts.log,
        deps.environ,
        deps.streams,
        on_stuck=parts.active_runs.set_stuck,
        render_uncaptured=render if deps.is_log_json else None,
    )
    runners = Runners(tools=run_tools, factories=parts.runner_factories, remote=remote_runs, durable=parts.durable_runs)
    parts.launcher = Launcher(
        tasks=parts.run_tasks,
        current=parts.current,
        gate=parts.gate,
        advisers=parts.advisers,
        active=parts.active_runs,
        slots=parts.slots,
        execute=runners.execute,
        ending=parts.run_ending,
        journal=parts.journal,
        observers=parts.observers,
        output=parts.recent_output,
        clock=parts.clock,
        ids=parts.ids,
        log=parts.log,
    )
    parts.lost_runs = LostRuns(
        tasks=parts.tasks,
        current=parts.current,
        remote=remote_runs,
        launcher=parts.launcher,
        journal=parts.journal,
        is_stored=parts.outbox.is_stored,
        clock=parts.clock,
    )


def build_recovery(parts: Components, deps: Dependencies) -> None:
    """Build what adopts the runs of other daemons, or records them as interrupted."""
    parts.survivors = Survivors(
        current=parts.current,
        launcher=parts.launcher,
        on_stuck=parts.active_runs.set_stuck,
        guard=parts.lease_guard,
        lists=parts.run_lists,
        table=deps.table,
        sink=parts.output_sink,
        secrets=parts.secrets,
        threads=deps.seams.threads,
        clock=parts.clock,
        log=parts.log,
    )
    parts.interruptions = Interruptions(
        current=parts.current,
        state=parts.state_client,
        lists=parts.run_lists,
        history=parts.run_history,
        survivors=parts.survivors,
        outbox_store=parts.outbox_store,
        ending=parts.run_ending,
        winners=parts.winners,
        claims=parts.local_claims,
        run_claims=parts.run_claims,
        journal=parts.journal,
        observers=parts.observers,
        clock=parts.clock,
        log=parts.log,
    )
    parts.claimed_runs = ClaimedRuns(
        current=parts.current,
        durable_runs=parts.durable_runs,
        launcher=parts.launcher,
        claims=parts.local_claims,
        run_claims=parts.run_claims,
        cluster=parts.cluster_manager,
        state=parts.state_client,
        gate=parts.gate,
        runners=parts.runner_factories,
        clock=parts.clock,
    )
    parts.manual_runs = ManualRuns(
        current=parts.current,
        durable_runs=parts.durable_runs,
        launcher=parts.launcher,
        interruptions=parts.interruptions,
        claims=parts.local_claims,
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
        winners=parts.winners,
        claims=parts.local_claims,
        run_claims=parts.run_claims,
        cluster=parts.cluster_manager,
        gate=parts.gate,
        runners=parts.runner_factories,
        clock=parts.clock,
    )
