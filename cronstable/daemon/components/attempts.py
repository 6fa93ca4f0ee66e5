"""Builds what makes attempts, and passes them to the launcher."""

from __future__ import annotations

from cronstable.daemon.components.components import Components
from cronstable.engine.admission.admissions import AdmittingLauncher
from cronstable.engine.admission.lookups import StatusLookups
from cronstable.engine.claims.abandoned import AbandonedClaims
from cronstable.engine.claims.driver import ClaimsDriver
from cronstable.engine.claims.launch import ClaimLauncher
from cronstable.engine.claims.skips import LoggedSkips
from cronstable.engine.dispatcher import Dispatcher
from cronstable.engine.missed.catch_up import CatchUp
from cronstable.engine.missed.checkpoints import Checkpoints
from cronstable.engine.missed.downtime import Downtime
from cronstable.engine.missed.history_reader import HistoryReader
from cronstable.engine.missed.job_gaps import JobGaps
from cronstable.engine.missed.job_snapshots import JobSetSnapshots
from cronstable.engine.missed.last_leader import LastLeader
from cronstable.engine.missed.log_gaps import LogGaps
from cronstable.engine.missed.lookup import OccurrenceLookup
from cronstable.engine.missed.missed import MissedRuns
from cronstable.engine.missed.saved_waits import SavedWaits
from cronstable.engine.missed.term_checkpoints import TermCheckpoints
from cronstable.engine.missed.unstored_runs import UnstoredRuns
from cronstable.engine.occurrences.due import DueQueue
from cronstable.engine.recovery.old_streams import OldStreams
from cronstable.engine.recovery.overlap import ListedOverlap
from cronstable.engine.recovery.reruns import ListedReruns
from cronstable.engine.recovery.run_list_watch import RunListWatch
from cronstable.engine.schedule.early import EarlyStarts
from cronstable.engine.schedule.reboot import RebootJobs
from cronstable.engine.schedule.rollout_starts import RolloutStarts
from cronstable.engine.schedule.scheduler import Scheduler
from cronstable.engine.schedule.warm_up import WarmUp
from cronstable.system.wakeup import EventWakeup


def build_claims_driver(parts: Components) -> None:
    """Build the writer of the claim log. Its sweep makes the attempts for due occurrences, without the dispatcher."""
    parts.logged_skips = LoggedSkips(
        tasks=parts.tasks,
        current=parts.current,
        state=parts.state_client,
        history=parts.run_history,
        journal=parts.journal,
        clock=parts.clock,
        log=parts.log,
    )
    parts.abandoned_claims = AbandonedClaims(
        resolver=parts.interruptions,
        skips=parts.logged_skips,
        claims=parts.local_claims,
        journal=parts.journal,
        clock=parts.clock,
        log=parts.log,
    )
    parts.claims_driver = ClaimsDriver(
        current=parts.current,
        cluster=parts.cluster_manager,
        claims=parts.local_claims,
        open_gaps=parts.open_gaps,
        launch=ClaimLauncher(
            claims=parts.local_claims,
            gate=parts.gate,
            launcher=AdmittingLauncher(parts.admissions, parts.launcher),
            active=parts.active_runs,
            progress=EventWakeup(),
            clock=parts.clock,
        ),
        abandoned=parts.abandoned_claims,
        admissions=parts.admissions,
        take_over=parts.claimed_runs.sync,
        gate=parts.gate,
        pauses=parts.pauses,
        runners=parts.runner_factories,
        active=parts.active_runs,
        journal=parts.journal,
        observers=parts.observers,
        on_append=parts.metrics_collector.record_append,
        clock=parts.clock,
        ids=parts.ids,
        log=parts.log,
    )


def build_dispatcher(parts: Components) -> None:
    """Build the dispatcher, and the watches on the run lists, which repeat interrupted runs through it."""
    parts.listed_overlap = ListedOverlap(
        tasks=parts.tasks,
        current=parts.current,
        state=parts.state_client,
        scopes=parts.job_scopes,
        lists=parts.run_lists,
        listed=parts.listed_runs,
        peers=parts.former_owners,
        runners=parts.runner_factories,
        active=parts.active_runs,
        journal=parts.journal,
        clock=parts.clock,
    )
    parts.dispatcher = Dispatcher(
        gate=parts.gate,
        admissions=parts.admissions,
        claims=parts.local_claims,
        overlap=parts.listed_overlap,
        launcher=parts.launcher,
        active=parts.active_runs,
        journal=parts.journal,
    )
    parts.listed_reruns = ListedReruns(
        current=parts.current,
        scopes=parts.job_scopes,
        once=parts.once_per_cluster,
        gate=parts.gate,
        dispatcher=parts.dispatcher,
        active=parts.active_runs,
    )
    parts.run_list_watch = RunListWatch(
        tasks=parts.tasks,
        state=parts.state_client,
        cluster=parts.cluster_manager,
        lists=parts.run_lists,
        listed=parts.listed_runs,
        interruptions=parts.interruptions,
        reruns=parts.listed_reruns,
        clock=parts.clock,
        log=parts.log,
    )
    parts.old_streams = OldStreams(
        current=parts.current,
        state=parts.state_client,
        lists=parts.run_lists,
        watch=parts.run_list_watch,
        once=parts.once_per_cluster,
        clock=parts.clock,
    )


def build_missed(parts: Components) -> None:
    """Build what finds missed occurrences, and catches up on them or records their skips."""
    parts.due_queue = DueQueue()
    parts.job_set_snapshots = JobSetSnapshots(
        current=parts.current,
        state=parts.state_client,
        scopes=parts.job_scopes,
        gate=parts.gate,
        admissions=parts.admissions,
        due=parts.due_queue,
        clock=parts.clock,
    )
    parts.checkpoints = Checkpoints(
        current=parts.current,
        state=parts.state_client,
        scopes=parts.job_scopes,
        gate=parts.gate,
        journal=parts.journal,
        clock=parts.clock,
    )
    parts.last_leader = LastLeader(
        state=parts.state_client, history=parts.run_history, lists=parts.run_lists, clock=parts.clock
    )
    parts.history_reader = HistoryReader(
        current=parts.current,
        state=parts.state_client,
        scopes=parts.job_scopes,
        snapshots=parts.job_set_snapshots,
        lists=parts.run_lists,
        active=parts.active_runs,
        journal=parts.journal,
        due=parts.due_queue,
        clock=parts.clock,
    )
    parts.early_starts = EarlyStarts(
        gate=parts.gate,
        claims=parts.local_claims,
        due=parts.due_queue,
        snapshots=parts.job_set_snapshots,
        history_reader=parts.history_reader,
        journal=parts.journal,
    )
    parts.catch_up = CatchUp(
        gate=parts.gate,
        pauses=parts.pauses,
        claims=parts.local_claims,
        open_gaps=parts.open_gaps,
        due=parts.due_queue,
        snapshots=parts.job_set_snapshots,
        checkpoints=parts.checkpoints,
        admissions=parts.admissions,
        dispatcher=parts.dispatcher,
        active=parts.active_runs,
        journal=parts.journal,
        woken=EventWakeup(),
        clock=parts.clock,
        log=parts.log,
    )
    parts.missed_runs = MissedRuns(
        state=parts.state_client,
        gate=parts.gate,
        catch_up=parts.catch_up,
        journal=parts.journal,
        observers=parts.observers,
        background=parts.background_tasks,
        clock=parts.clock,
        log=parts.log,
    )
    parts.saved_waits = SavedWaits(
        current=parts.current,
        gate=parts.gate,
        scopes=parts.job_scopes,
        claims=parts.local_claims,
        admissions=parts.admissions,
        stored=parts.stored_waits,
        dispatcher=parts.dispatcher,
        due=parts.due_queue,
        snapshots=parts.job_set_snapshots,
        history_reader=parts.history_reader,
        journal=parts.journal,
        clock=parts.clock,
    )
    parts.downtime = Downtime(
        state=parts.state_client,
        cluster=parts.cluster_manager,
        scopes=parts.job_scopes,
        claims=parts.local_claims,
        gate=parts.gate,
        pauses=parts.pauses,
        due=parts.due_queue,
        snapshots=parts.job_set_snapshots,
        waits=parts.saved_waits,
        checkpoints=parts.checkpoints,
        history_reader=parts.history_reader,
        missed=parts.missed_runs,
        catch_up=parts.catch_up,
        woken=EventWakeup(),
        clock=parts.clock,
        log=parts.log,
    )
    parts.term_checkpoints = TermCheckpoints(
        state=parts.state_client,
        claims=parts.local_claims,
        open_gaps=parts.open_gaps,
        gate=parts.gate,
        pauses=parts.pauses,
        snapshots=parts.job_set_snapshots,
        checkpoints=parts.checkpoints,
        history_reader=parts.history_reader,
        missed=parts.missed_runs,
    )
    parts.job_gaps = JobGaps(
        state=parts.state_client,
        claims=parts.local_claims,
        due=parts.due_queue,
        last_leader=parts.last_leader,
        history_reader=parts.history_reader,
        missed=parts.missed_runs,
        clock=parts.clock,
    )
    parts.log_gaps = LogGaps(
        state=parts.state_client,
        claims=parts.local_claims,
        open_gaps=parts.open_gaps,
        gate=parts.gate,
        pauses=parts.pauses,
        history=parts.run_history,
        due=parts.due_queue,
        snapshots=parts.job_set_snapshots,
        term_checkpoints=parts.term_checkpoints,
        job_gaps=parts.job_gaps,
        last_leader=parts.last_leader,
        history_reader=parts.history_reader,
        missed=parts.missed_runs,
        woken=EventWakeup(),
        clock=parts.clock,
        log=parts.log,
    )
    parts.unstored_runs = UnstoredRuns(
        current=parts.current,
        state=parts.state_client,
        claims=parts.local_claims,
        checkpoints=parts.checkpoints,
        reports=parts.reports,
        clock=parts.clock,
        log=parts.log,
    )


def build_schedule(parts: Components) -> None:
    """Build what makes the attempts for due occurrences and for @reboot."""
    parts.scheduler = Scheduler(
        current=parts.current,
        gate=parts.gate,
        scopes=parts.job_scopes,
        dispatcher=parts.dispatcher,
        claims=parts.local_claims,
        cluster=parts.cluster_manager,
        due=parts.due_queue,
        downtime=parts.downtime,
        early=parts.early_starts,
        snapshots=parts.job_set_snapshots,
        journal=parts.journal,
        deferred_ends=parts.deferred_ends,
        clock=parts.clock,
        log=parts.log,
    )
    parts.rollout_starts = RolloutStarts(
        rollout=parts.rollout,
        cluster=parts.cluster_manager,
        gate=parts.gate,
        due=parts.due_queue,
        scheduler=parts.scheduler,
        clock=parts.clock,
        log=parts.log,
    )
    parts.reboot_jobs = RebootJobs(
        current=parts.current,
        cluster=parts.cluster_manager,
        scopes=parts.job_scopes,
        gate=parts.gate,
        pauses=parts.pauses,
        dispatcher=parts.dispatcher,
        markers=parts.boot_markers,
        journal=parts.journal,
        log=parts.log,
    )
    parts.warm_up = WarmUp(
        factories=parts.runner_factories, gate=parts.gate, scheduler=parts.scheduler, clock=parts.clock
    )


def build_lookups(parts: Components) -> None:
    """Build what finds the status of the occurrences that waiting attempts depend on."""
    parts.occurrence_lookup = OccurrenceLookup(
        state=parts.state_client,
        claims=parts.local_claims,
        due=parts.due_queue,
        snapshots=parts.job_set_snapshots,
        downtime=parts.downtime,
        catch_up=parts.catch_up,
        history_reader=parts.history_reader,
        journal=parts.journal,
    )
    parts.status_lookups = StatusLookups(
        admissions=parts.admissions,
        claims=parts.local_claims,
        gate=parts.gate,
        active=parts.active_runs,
        journal=parts.journal,
        occurrences=parts.occurrence_lookup,
        retries=parts.retry_lookup,
        clock=parts.clock,
        log=parts.log,
    )
