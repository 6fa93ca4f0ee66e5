"""Builds what makes attempts, and passes them to the launcher."""

from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.admission.controller import AdmittingLauncher
from cronstable_daemon.engine.admission.lookups import StatusLookups
from cronstable_daemon.engine.claims.abandoned import AbandonedClaims
from cronstable_daemon.engine.claims.driver import ClaimsDriver
from cronstable_daemon.engine.claims.launch import ClaimLauncher
from cronstable_daemon.engine.claims.skips import LoggedSkips
from cronstable_daemon.engine.dispatcher import Dispatcher
from cronstable_daemon.engine.missed.lookup import OccurrenceLookup
from cronstable_daemon.engine.recovery.elsewhere import UnclaimedRuns
from cronstable_daemon.engine.recovery.old_streams import OldStreams
from cronstable_daemon.engine.recovery.predecessors import PredecessorRuns
from cronstable_daemon.engine.recovery.repeats import RepeatStarter
from cronstable_daemon.engine.recovery.run_list_watch import RunListWatch
from cronstable_daemon.engine.schedule.burst_planner import BurstPlanner
from cronstable_daemon.engine.schedule.reboot import RebootJobs
from cronstable_daemon.engine.schedule.scheduler import Scheduler
from cronstable_daemon.engine.schedule.warm_up import WarmUp
from cronstable_daemon.lifecycle.components.components import Components


def build_claims_driver(parts: Components) -> None:
    """Build the writer of the claim log. Its sweep makes the attempts for due occurrences, without the dispatcher."""
    logged_skips = LoggedSkips(
        tasks=parts.tasks,
        loaded=parts.loaded_config,
        state=parts.state_client,
        history=parts.run_history,
        recorder=parts.run_recorder,
        clock=parts.clock,
        log=parts.log,
    )
    abandoned_claims = AbandonedClaims(
        resolver=parts.interruption_resolver,
        skips=logged_skips,
        claims=parts.claim_log_client,
        recorder=parts.run_recorder,
        clock=parts.clock,
        log=parts.log,
    )
    parts.claims_driver = ClaimsDriver(
        loaded=parts.loaded_config,
        cluster=parts.cluster_manager,
        claims=parts.claim_log_client,
        open_gaps=parts.open_gaps,
        launch=ClaimLauncher(
            claims=parts.claim_log_client,
            gate=parts.gate,
            launcher=AdmittingLauncher(parts.admission_controller, parts.launcher),
            active=parts.active_runs,
            progress=EventWakeup(),
            clock=parts.clock,
        ),
        abandoned=abandoned_claims,
        admissions=parts.admission_controller,
        take_over=lambda: parts.claimed_runs.sync() | parts.manual_runs.list_awaiting_takeover(),
        gate=parts.gate,
        pauses=parts.pause_tracker,
        runners=parts.runner_factories,
        active=parts.active_runs,
        recorder=parts.run_recorder,
        observers=parts.observers,
        on_append=parts.metrics_collector.record_append,
        clock=parts.clock,
        ids=parts.ids,
        log=parts.log,
    )


def build_dispatcher(parts: Components) -> None:
    """Build the dispatcher, and the watches on the run lists, which repeat interrupted runs through it."""
    parts.admission_controller.queue.elsewhere = UnclaimedRuns(
        loaded=parts.loaded_config,
        tasks=parts.tasks,
        state=parts.state_client,
        scopes=parts.job_scopes,
        lists=parts.run_lists,
        listed=parts.listed_runs,
        advisers=parts.advisers,
        runners=parts.runner_factories,
        admissions=parts.admission_controller,
        active=parts.active_runs,
        clock=parts.clock,
    )
    parts.dispatcher = Dispatcher(
        gate=parts.gate,
        admissions=parts.admission_controller,
        claims=parts.claim_log_client,
        launcher=parts.launcher,
        active=parts.active_runs,
        recorder=parts.run_recorder,
    )
    parts.repeat_starter = RepeatStarter(
        tasks=parts.tasks,
        loaded=parts.loaded_config,
        state=parts.state_client,
        run_claims=parts.run_claims,
        scopes=parts.job_scopes,
        deduplicator=parts.action_deduplicator,
        forgotten=parts.forgotten_period,
        gate=parts.gate,
        dispatcher=parts.dispatcher,
        retry_ends=parts.retry_ends,
        clock=parts.clock,
    )
    parts.predecessor_runs = PredecessorRuns(
        loaded=parts.loaded_config,
        launcher=parts.launcher,
        active=parts.active_runs,
        lists=parts.run_lists,
        history=parts.run_history,
        runners=parts.runner_factories,
        pause_trackers=(parts.pause_tracker, parts.mute_tracker),
        clock=parts.clock,
        log=parts.log,
    )
    parts.run_list_watch = RunListWatch(
        predecessors=parts.predecessor_runs,
        tasks=parts.tasks,
        state=parts.state_client,
        cluster=parts.cluster_manager,
        lists=parts.run_lists,
        listed=parts.listed_runs,
        interruptions=parts.interruption_resolver,
        repeats=parts.repeat_starter,
        clock=parts.clock,
        log=parts.log,
    )
    parts.old_streams = OldStreams(
        loaded=parts.loaded_config,
        state=parts.state_client,
        lists=parts.run_lists,
        watch=parts.run_list_watch,
        deduplicator=parts.action_deduplicator,
        clock=parts.clock,
    )


def build_schedule(parts: Components) -> None:
    """Build what makes the attempts for due occurrences and for @reboot."""
    planner = BurstPlanner(
        loaded=parts.loaded_config,
        gate=parts.gate,
        claims=parts.claim_log_client,
        due=parts.due_queue,
        launcher=parts.launcher,
        clock=parts.clock,
        log=parts.log,
    )
    parts.scheduler = Scheduler(
        loaded=parts.loaded_config,
        gate=parts.gate,
        scopes=parts.job_scopes,
        dispatcher=parts.dispatcher,
        claims=parts.claim_log_client,
        cluster=parts.cluster_manager,
        due=parts.due_queue,
        advisers=parts.advisers,
        late_gaps=parts.late_gap_collector,
        stop_recorder=parts.stop_recorder,
        early=parts.early_starts,
        planner=planner,
        saver=parts.start_saver,
        snapshots=parts.job_set_snapshots,
        recorder=parts.run_recorder,
        deferred_ends=parts.deferred_ends,
        clock=parts.clock,
        log=parts.log,
    )
    parts.reboot_jobs = RebootJobs(
        loaded=parts.loaded_config,
        cluster=parts.cluster_manager,
        scopes=parts.job_scopes,
        gate=parts.gate,
        pauses=parts.pause_tracker,
        dispatcher=parts.dispatcher,
        markers=parts.boot_markers,
        recorder=parts.run_recorder,
        log=parts.log,
    )
    parts.warm_up = WarmUp(
        factories=parts.runner_factories, gate=parts.gate, scheduler=parts.scheduler, clock=parts.clock
    )


def build_lookups(parts: Components) -> None:
    """Build what finds the status of the occurrences that waiting attempts depend on."""
    parts.occurrence_lookup = OccurrenceLookup(
        state=parts.state_client,
        claims=parts.claim_log_client,
        due=parts.due_queue,
        snapshots=parts.job_set_snapshots,
        undecided=parts.undecided_gaps,
        catch_up=parts.catch_up,
        history=parts.run_history,
        history_reader=parts.history_reader,
        recorder=parts.run_recorder,
    )
    parts.status_lookups = StatusLookups(
        admissions=parts.admission_controller,
        claims=parts.claim_log_client,
        gate=parts.gate,
        occurrences=parts.occurrence_lookup,
        retries=parts.retry_lookup,
        clock=parts.clock,
        log=parts.log,
    )
