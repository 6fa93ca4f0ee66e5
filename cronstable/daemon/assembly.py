"""Creates the components of a daemon and connects them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import anyio

from cronstable.claims.driver import ClaimsDriver
from cronstable.config import Config, LoadResult
from cronstable.daemon.commands import Commands
from cronstable.daemon.components import Components, Dependencies
from cronstable.daemon.daemon import Daemon
from cronstable.daemon.host import DaemonAccess, DaemonHost
from cronstable.daemon.reload import Reloader
from cronstable.daemon.runner_factories import RunnerFactories
from cronstable.daemon.runners import Runners
from cronstable.daemon.services import Services
from cronstable.daemon.warm_up import WarmUp
from cronstable.election.manager import ClusterManager
from cronstable.fleet.sharing import RunSharing
from cronstable.idempotency.starts import IdempotentStarts
from cronstable.idempotency.stores import KeyStores
from cronstable.model.decision import DecisionRing
from cronstable.model.job import Job
from cronstable.model.open_run import DaemonId
from cronstable.model.runs import RunRecord
from cronstable.monitoring.alerts import Alerts
from cronstable.monitoring.check_ins import CheckIns
from cronstable.monitoring.lateness import LatenessWatch
from cronstable.monitoring.metrics import MetricsCollector
from cronstable.monitoring.reports import Reports
from cronstable.monitoring.resources import ResourceMonitor
from cronstable.monitoring.statsd import Statsd
from cronstable.plugin.contract.notifier import Report
from cronstable.retry.persistence import SavedRetries
from cronstable.retry.record_log import RetryLog
from cronstable.retry.retries import Retries
from cronstable.retry.scan import RetryScan, ScanContext
from cronstable.runs.launcher import Launcher
from cronstable.runs.lease_guard import LeaseGuard
from cronstable.runs.observer import RunObserver
from cronstable.runs.recent_output import RecentOutput
from cronstable.scheduler.boot_markers import BootMarkers
from cronstable.scheduler.missed import MissedRuns
from cronstable.scheduler.pauses import Pauses
from cronstable.scheduler.reboot import RebootJobs
from cronstable.scheduler.scheduler import Scheduler
from cronstable.state.client import StateClient
from cronstable.state.garbage_collection import GarbageCollector
from cronstable.state.history import RunHistory
from cronstable.state.in_flight import InFlight
from cronstable.state.interruptions import Interruptions
from cronstable.state.locks import StoreLeases
from cronstable.state.node_records import Counters, Manifests
from cronstable.state.output_archive import Archive
from cronstable.state.run_list_watch import RunListWatch
from cronstable.state.run_lists import RunLists
from cronstable.state.slots import Slots
from cronstable.system.background_tasks import BackgroundTasks
from cronstable.system.event_bus import EventBus
from cronstable.takeover.claimed import ClaimedRuns
from cronstable.takeover.durable_runs import DurableRuns
from cronstable.takeover.listed import ListedRuns
from cronstable.takeover.overlap import ListedOverlap


def assemble(first: LoadResult, config: Config, deps: Dependencies) -> Daemon:
    """Build a daemon for ``config``. Call this on the event loop that will run the daemon.

    Components get their collaborators as constructor arguments. Where two need each other, the earlier one gets a
    lambda that refers to the later one, so a constructor must not call the functions that it is given.
    Every component exists in every daemon. It stays idle while the configuration lacks its section.
    """
    seams, log, hostname = deps.seams, deps.log, deps.hostname
    clock, ids, rng, threads = seams.clock, seams.ids, seams.rng, seams.threads
    tasks, run_tasks = anyio.create_task_group(), anyio.create_task_group()

    def node() -> str:
        return daemon.node

    def jobs() -> Mapping[str, Job]:
        return daemon.jobs

    # The host, and the backends that plugins provide.
    metrics: MetricsCollector = MetricsCollector(
        clock=clock,
        transitions=lambda: (cluster.leader_transitions, cluster.quorum_transitions),
        delivered=lambda: reports.counts,
    )
    bus, output = EventBus(log, on_emit=metrics.record_event), RecentOutput()
    host = DaemonHost(seams=seams, log=log, bus=bus, hub=output, daemon=lambda: access)
    state = StateClient(make=deps.make_store, host=host, clock=clock, rng=rng, log=log)
    cluster: ClusterManager = ClusterManager(
        make=deps.make_election, host=host, bus=bus, clock=clock, log=log, job_set_id=lambda: daemon.config.job_set_id
    )

    # Starting runs.
    resources = ResourceMonitor(tasks=tasks, clock=clock, threads=threads, log=log)
    launcher = Launcher(
        tasks=run_tasks,
        execute=lambda request, on_started, permit: runners.execute(request, on_started, permit),
        clock=clock,
        ids=ids,
        bus=bus,
        hub=output,
        log=log,
        node=node,
        decisions=DecisionRing(),
        observers=lambda: observers,
        slots=lambda: slots,
        tracer=deps.tracer,
        add_usage=resources.complete,
    )
    scheduler = Scheduler(
        clock=clock,
        cluster=cluster,
        launcher=launcher,
        log=log,
        claimer=lambda: claims,
        paused_since=lambda job, at: pauses.paused_since(job, at),
        after_success=lambda job: history.check_last_succeeded(job),
        postpone=lambda job, at, start: overlap.postpone(job, at, start),
    )
    claims: ClaimsDriver = ClaimsDriver(
        clock=clock,
        ids=ids,
        gate=scheduler,
        cluster=cluster,
        launcher=launcher,
        log=log,
        on_append=metrics.record_append,
        on_retry_refused=lambda job: retries.on_claim_refused(job),
        on_retry_spent=lambda job: retries.on_already_claimed(job),
        resolver=lambda: interruptions,
        is_durable=lambda job: runners.is_durable(job),
        take_over=lambda session: claimed.sync(session),
    )
    guard = LeaseGuard(clock=clock, gate=scheduler, cluster=cluster, launcher=launcher, log=log)

    # Monitoring.
    def on_report(report: Report) -> None:
        metrics.record_report(report)
        alerts.record_report(report)

    reports: Reports = Reports(
        tasks=tasks,
        notifiers=deps.plugins.notifiers,
        make=deps.make_notifier,
        host=host,
        bus=bus,
        log=log,
        hostname=hostname,
        stopping=lambda: launcher.stopping,
        on_report=on_report,
    )
    alerts: Alerts = Alerts(tasks=tasks, host=host, state=state, scheduler=scheduler, reports=reports, node=node)
    lateness = LatenessWatch(
        clock=clock, scheduler=scheduler, cluster=cluster, launcher=launcher, log=log, reports=reports
    )
    statsd, check_ins = Statsd(tasks=tasks, host=host), CheckIns(tasks=tasks, host=host)

    sharing = RunSharing(
        tasks=tasks,
        host=host,
        state=state,
        launcher=launcher,
        config=lambda: daemon.config,
        jobs=jobs,
        exchange=lambda: next((report.exchange for report in host.fleet.values()), None),
        hostname=hostname,
    )

    def on_restored(job: str, rows: Sequence[RunRecord]) -> None:
        lateness.restore(job, rows)
        sharing.restore(job, rows)

    # Durable state.
    history: RunHistory = RunHistory(
        state=state, launcher=launcher, clock=clock, jobs=jobs, log=log, on_restored=on_restored
    )
    run_lists = RunLists(
        state=state,
        table=deps.table,
        clock=clock,
        me=DaemonId(ids.token(6), hostname, (deps.pid, deps.table.identify(deps.pid) or "")),
        node=node,
        is_claimed=claims.is_claimed,
        read_output=lambda run_id: archive.prepare_partial(run_id, output.get_live_lines(run_id)),
    )
    in_flight = InFlight(
        tasks=tasks,
        state=state,
        launcher=launcher,
        lists=run_lists,
        resolve=lambda run: interruptions.resolve(run),
        table=deps.table,
        threads=threads,
        clock=clock,
        jobs=jobs,
        log=log,
    )
    durable: DurableRuns = DurableRuns(
        launcher=launcher,
        lists=run_lists,
        jobs=jobs,
        resume=lambda request, handle, started_at: runners.resume(request, handle, started_at),
        has_row=lambda run: interruptions.has_row(run),
        choose_registry=lambda run_id: claimed if claims.is_claimed(run_id) else listed,
        is_guarded=guard.must_end_before_release,
        clock=clock,
        log=log,
    )
    factories = RunnerFactories(tasks=tasks, backends=deps.plugins.runners, host=host)
    runners: Runners = Runners(
        factories=factories,
        run_command=deps.make_execute(host, output, node),
        durable=durable,
        launcher=launcher,
        lists=run_lists,
        host=host,
        sink=deps.make_sink(output),
    )

    def report_interruption(job: Job, record: RunRecord, will_rerun: bool) -> None:
        reports.report_result(job, record, will_retry=will_rerun)
        check_ins.on_finished(job, record)

    interruptions: Interruptions = Interruptions(
        state=state,
        lists=run_lists,
        launcher=launcher,
        clock=clock,
        jobs=jobs,
        follower=in_flight,
        on_claim_adopted=claims.adopt,
        report=report_interruption,
        log=log,
    )
    claimed: ClaimedRuns = ClaimedRuns(
        runs=durable, claims=claims, cluster=cluster, jobs=jobs, is_idempotent=runners.is_idempotent, clock=clock
    )
    listed: ListedRuns = ListedRuns(
        runs=durable,
        state=state,
        lists=run_lists,
        interruptions=interruptions,
        claims=claims,
        scheduler=scheduler,
        elects=lambda: cluster.elects,
        is_durable=runners.is_durable,
        settle=lambda run: list_watch.settle_soon(run),
        clock=clock,
    )
    list_watch: RunListWatch = RunListWatch(
        state=state,
        lists=run_lists,
        interruptions=interruptions,
        launcher=launcher,
        clock=clock,
        jobs=jobs,
        view=cluster.view,
        gate=scheduler.recheck,
        take_over=listed.take_over,
        log=log,
    )
    overlap: ListedOverlap = ListedOverlap(
        tasks=tasks,
        state=state,
        lists=run_lists,
        launcher=launcher,
        applies=lambda job: runners.is_durable(job) and state.shared and cluster.elects,
        has_moved=listed.has_moved,
        rescan=list_watch.rescan,
        clock=clock,
    )
    pauses: Pauses = Pauses(state=state, scheduler=scheduler, clock=clock)
    missed = MissedRuns(
        state=state,
        scheduler=scheduler,
        cluster=cluster,
        launcher=launcher,
        history=history,
        claimer=claims,
        clock=clock,
        log=log,
    )
    counters = Counters(state=state, counts=metrics, clock=clock, node=node)
    manifests = Manifests(state=state, config=lambda: daemon.config, clock=clock, node=node)
    collector = GarbageCollector(state=state, clock=clock, rng=rng, log=log)
    archive: Archive = Archive(tasks=tasks, state=state, host=host, config=lambda: daemon.config, environ=deps.environ)
    markers = BootMarkers(
        state=state,
        clock=clock,
        fs=seams.fs,
        threads=threads,
        node=node,
        survives=lambda job: in_flight.survives(job) or durable.has_run(job),
    )
    reboot = RebootJobs(clock=clock, scheduler=scheduler, cluster=cluster, launcher=launcher, log=log, markers=markers)
    background = BackgroundTasks(tasks)
    leases = StoreLeases(find=state.lease, clock=clock, ids=ids, log=log, node=node)
    slots: Slots = Slots(
        tasks=tasks,
        state=state,
        leases=leases,
        runs=launcher,
        background=background,
        clock=clock,
        log=log,
        node=node,
        on_takeover=in_flight.on_slot_takeover,
    )

    # Retries.
    retry_log = RetryLog(
        state=state, cluster=cluster, jobs=lambda: scheduler.jobs, clock=clock, ids=ids, log=log, node=node
    )
    saved = SavedRetries(retry_log=retry_log, retries=lambda: retries, background=background, clock=clock)
    retries: Retries = Retries(
        clock=clock,
        scheduler=scheduler,
        cluster=cluster,
        launcher=launcher,
        log=log,
        reports=reports,
        claimer=claims,
        saved=saved,
    )
    context = ScanContext(scheduler, cluster, retries, history.read_latest, markers.boot_id)
    scan = RetryScan(retry_log=retry_log, saved=saved, context=context, rng=rng, log=log)

    # The launcher notifies these in order: first those that decide what runs, then those that report and store.
    observers: Sequence[RunObserver] = [
        *(claims, guard, retries, missed),
        *(lateness, statsd, check_ins, resources, history, archive, run_lists, in_flight, list_watch, sharing),
    ]
    components = Components(
        bus=bus,
        host=host,
        state=state,
        cluster=cluster,
        launcher=launcher,
        scheduler=scheduler,
        claims=claims,
        guard=guard,
        reboot=reboot,
        retries=retries,
        in_flight=in_flight,
        durable=durable,
        slots=slots,
        sharing=sharing,
        reports=reports,
        lateness=lateness,
        metrics=metrics,
        resources=resources,
        services=Services(tasks=tasks, providers=deps.plugins.services, make=deps.make_service, host=host, log=log),
        reloader=Reloader(first=first, load=deps.load, clock=clock, threads=threads, log=log),
        service_tasks=tasks,
        run_tasks=run_tasks,
        service_loops=[
            part.run
            for part in (
                run_lists,
                in_flight,
                history,
                pauses,
                counters,
                manifests,
                collector,
                reports,
                state,
                metrics,
                sharing,
            )
        ],
        scheduling_loops=[
            claims.run,
            reboot.run,
            retries.run,
            scan.run,
            lateness.run,
            alerts.run,
            missed.run,
            list_watch.run,
            WarmUp(factories=factories, scheduler=scheduler, clock=clock).run,
        ],
        restore_steps=[pauses.wait_restored, history.wait_restored, list_watch.restore, in_flight.wait_restored],
        # Alerts are flushed twice: to queue their messages, and to store that these were delivered.
        flush_steps=[
            part.finish
            for part in (
                statsd,
                check_ins,
                alerts,
                reports,
                alerts,
                background,
                archive,
                run_lists,
                counters,
                sharing,
                state,
            )
        ],
        on_leadership_change=[claims.wake, guard.wake, reboot.wake, scan.wake, list_watch.wake],
    )
    daemon: Daemon = Daemon(config, deps, components)
    commands = Commands(
        scheduler=scheduler,
        launcher=launcher,
        log=log,
        shutdown=daemon.request_stop,
        set_pause=pauses.set,
        cancel_retry=retries.cancel,
        idempotent=IdempotentStarts(
            choose_store=KeyStores(cluster, state).choose, background=background, clock=clock, ids=ids, log=log
        ),
    )
    access: DaemonAccess = DaemonAccess(
        daemon.snapshot, commands.do, launcher.decisions, history.runs, state.names, claims.get_window
    )
    return daemon
