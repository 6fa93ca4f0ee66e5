"""Builds the components of ``engine/missed``."""

from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.missed.beginning import HistoryBeginning
from cronstable_daemon.engine.missed.catch_up import CatchUp
from cronstable_daemon.engine.missed.checkpoints import CheckpointStore
from cronstable_daemon.engine.missed.downtime.decider import GapDecider
from cronstable_daemon.engine.missed.downtime.detector import DowntimeDetector
from cronstable_daemon.engine.missed.downtime.late import LateGapCollector
from cronstable_daemon.engine.missed.downtime.lost import LostTimesDecider
from cronstable_daemon.engine.missed.downtime.ownership import OwnershipWatch
from cronstable_daemon.engine.missed.downtime.reader import ProgressReader
from cronstable_daemon.engine.missed.downtime.stop import StopRecorder
from cronstable_daemon.engine.missed.downtime.undecided import UndecidedGaps
from cronstable_daemon.engine.missed.downtime.visitor import JobVisitor, UnverifiableGapSkipper
from cronstable_daemon.engine.missed.history_reader import HistoryReader
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.missed.last_leader import LastLeader
from cronstable_daemon.engine.missed.late_starts import LateStartQueue
from cronstable_daemon.engine.missed.log_gaps.added_jobs import AddedJobFinder
from cronstable_daemon.engine.missed.log_gaps.closer import LogGapCloser
from cronstable_daemon.engine.missed.log_gaps.decider import LogGapDecider
from cronstable_daemon.engine.missed.log_gaps.detector import LogGapDetector
from cronstable_daemon.engine.missed.log_gaps.visitor import LogGapVisitor
from cronstable_daemon.engine.missed.loss_detector import LossDetector
from cronstable_daemon.engine.missed.loss_recorder import LossRecorder
from cronstable_daemon.engine.missed.missed import MissedRuns
from cronstable_daemon.engine.missed.postponed import PostponedTimes
from cronstable_daemon.engine.missed.restart_window import RestartWindow
from cronstable_daemon.engine.missed.saved_waits import SavedWaits
from cronstable_daemon.engine.missed.start_saver import StartSaver
from cronstable_daemon.engine.missed.term_checkpoints import TermCheckpoints
from cronstable_daemon.engine.missed.unstored_runs import UnstoredRuns
from cronstable_daemon.engine.occurrences.due import DueQueue
from cronstable_daemon.engine.schedule.early import EarlyStarts
from cronstable_daemon.lifecycle.components.components import Components


def build_catch_up(parts: Components) -> None:
    """Build what catches up on missed occurrences, or records their skips."""
    parts.due_queue = DueQueue()
    parts.job_set_snapshots = JobSetSnapshots(
        loaded=parts.loaded_config,
        state=parts.state_client,
        versions=parts.job_versions,
        scopes=parts.job_scopes,
        gate=parts.gate,
        admissions=parts.admission_controller,
        due=parts.due_queue,
        clock=parts.clock,
    )
    parts.checkpoint_store = CheckpointStore(
        loaded=parts.loaded_config,
        state=parts.state_client,
        scopes=parts.job_scopes,
        gate=parts.gate,
        recorder=parts.run_recorder,
        clock=parts.clock,
    )
    parts.start_saver = StartSaver(
        active=parts.active_runs, checkpoints=parts.checkpoint_store, state=parts.state_client
    )
    parts.last_leader = LastLeader(
        state=parts.state_client, history=parts.run_history, lists=parts.run_lists, clock=parts.clock
    )
    parts.history_reader = HistoryReader(
        loaded=parts.loaded_config,
        state=parts.state_client,
        scopes=parts.job_scopes,
        snapshots=parts.job_set_snapshots,
        checkpoints=parts.checkpoint_store,
        lists=parts.run_lists,
        active=parts.active_runs,
        recorder=parts.run_recorder,
        due=parts.due_queue,
        clock=parts.clock,
    )
    parts.early_starts = EarlyStarts(
        gate=parts.gate,
        claims=parts.claim_log_client,
        due=parts.due_queue,
        snapshots=parts.job_set_snapshots,
        history_reader=parts.history_reader,
        recorder=parts.run_recorder,
    )
    parts.restart_window = RestartWindow(
        loaded=parts.loaded_config, snapshots=parts.job_set_snapshots, advisers=parts.advisers, clock=parts.clock
    )
    parts.late_start_queue = LateStartQueue(
        loaded=parts.loaded_config,
        gate=parts.gate,
        due=parts.due_queue,
        pauses=parts.pause_tracker,
        snapshots=parts.job_set_snapshots,
        window=parts.restart_window,
        admissions=parts.admission_controller,
        stored=parts.stored_waits,
        dispatcher=parts.dispatcher,
        recorder=parts.run_recorder,
        clock=parts.clock,
    )
    parts.postponed_times = PostponedTimes(
        claims=parts.claim_log_client,
        open_gaps=parts.open_gaps,
        checkpoints=parts.checkpoint_store,
        restart_window=parts.restart_window,
    )
    parts.catch_up = CatchUp(
        postponed=parts.postponed_times,
        gate=parts.gate,
        pauses=parts.pause_tracker,
        claims=parts.claim_log_client,
        open_gaps=parts.open_gaps,
        due=parts.due_queue,
        snapshots=parts.job_set_snapshots,
        checkpoints=parts.checkpoint_store,
        late_starts=parts.late_start_queue,
        admissions=parts.admission_controller,
        dispatcher=parts.dispatcher,
        active=parts.active_runs,
        recorder=parts.run_recorder,
        woken=EventWakeup(),
        clock=parts.clock,
        log=parts.log,
    )
    parts.missed_runs = MissedRuns(
        postponed=parts.postponed_times,
        snapshots=parts.job_set_snapshots,
        state=parts.state_client,
        gate=parts.gate,
        catch_up=parts.catch_up,
        recorder=parts.run_recorder,
        observers=parts.observers,
        background=parts.background_tasks,
        clock=parts.clock,
        log=parts.log,
    )


def build_downtime(parts: Components) -> None:
    """Build what finds the missed occurrences of the jobs that need no claim."""
    parts.saved_waits = SavedWaits(
        loaded=parts.loaded_config,
        gate=parts.gate,
        scopes=parts.job_scopes,
        claims=parts.claim_log_client,
        admissions=parts.admission_controller,
        stored=parts.stored_waits,
        forgotten=parts.forgotten_period,
        dispatcher=parts.dispatcher,
        due=parts.due_queue,
        snapshots=parts.job_set_snapshots,
        window=parts.restart_window,
        late_starts=parts.late_start_queue,
        history_reader=parts.history_reader,
        recorder=parts.run_recorder,
        clock=parts.clock,
    )
    parts.undecided_gaps = UndecidedGaps(due=parts.due_queue, clock=parts.clock)
    woken = EventWakeup()
    parts.job_visitor = _make_job_visitor(parts, woken)
    ownership = OwnershipWatch(
        gaps=parts.undecided_gaps,
        state=parts.state_client,
        cluster=parts.cluster_manager,
        claims=parts.claim_log_client,
        gate=parts.gate,
        checkpoints=parts.checkpoint_store,
        clock=parts.clock,
    )
    parts.downtime_detector = DowntimeDetector(
        gaps=parts.undecided_gaps,
        ownership=ownership,
        visitor=parts.job_visitor,
        gate=parts.gate,
        snapshots=parts.job_set_snapshots,
        checkpoints=parts.checkpoint_store,
        history_reader=parts.history_reader,
        missed=parts.missed_runs,
        catch_up=parts.catch_up,
        late_starts=parts.late_start_queue,
        woken=woken,
    )
    parts.late_gap_collector = LateGapCollector(
        gaps=parts.undecided_gaps,
        state=parts.state_client,
        scopes=parts.job_scopes,
        claims=parts.claim_log_client,
        gate=parts.gate,
        due=parts.due_queue,
        snapshots=parts.job_set_snapshots,
        checkpoints=parts.checkpoint_store,
        catch_up=parts.catch_up,
        woken=woken,
    )
    parts.lost_times_decider = _make_lost_times_decider(parts)
    parts.stop_recorder = _make_stop_recorder(parts)


def _make_job_visitor(parts: Components, woken: EventWakeup) -> JobVisitor:
    decider = GapDecider(
        gaps=parts.undecided_gaps,
        scopes=parts.job_scopes,
        due=parts.due_queue,
        snapshots=parts.job_set_snapshots,
        checkpoints=parts.checkpoint_store,
        missed=parts.missed_runs,
        seen_writes=parts.daemon_host.seen_writes,
        catch_up=parts.catch_up,
        restart_window=parts.restart_window,
        clock=parts.clock,
    )
    reader = ProgressReader(
        gaps=parts.undecided_gaps,
        decider=decider,
        gate=parts.gate,
        advisers=parts.advisers,
        due=parts.due_queue,
        snapshots=parts.job_set_snapshots,
        forgotten=parts.forgotten_period,
        checkpoints=parts.checkpoint_store,
        restart_window=parts.restart_window,
        history_reader=parts.history_reader,
        missed=parts.missed_runs,
    )
    skipper = UnverifiableGapSkipper(
        gaps=parts.undecided_gaps,
        state=parts.state_client,
        gate=parts.gate,
        advisers=parts.advisers,
        missed=parts.missed_runs,
        log=parts.log,
    )
    return JobVisitor(
        gaps=parts.undecided_gaps,
        skipper=skipper,
        reader=reader,
        scopes=parts.job_scopes,
        claims=parts.claim_log_client,
        pauses=parts.pause_tracker,
        snapshots=parts.job_set_snapshots,
        checkpoints=parts.checkpoint_store,
        waits=parts.saved_waits,
        woken=woken,
        log=parts.log,
    )


def _make_lost_times_decider(parts: Components) -> LostTimesDecider:
    return LostTimesDecider(
        gaps=parts.undecided_gaps,
        scopes=parts.job_scopes,
        advisers=parts.advisers,
        due=parts.due_queue,
        checkpoints=parts.checkpoint_store,
        missed=parts.missed_runs,
        catch_up=parts.catch_up,
        clock=parts.clock,
    )


def _make_stop_recorder(parts: Components) -> StopRecorder:
    return StopRecorder(
        gaps=parts.undecided_gaps,
        state=parts.state_client,
        scopes=parts.job_scopes,
        gate=parts.gate,
        due=parts.due_queue,
        snapshots=parts.job_set_snapshots,
        checkpoints=parts.checkpoint_store,
        restart_window=parts.restart_window,
        late_starts=parts.late_start_queue,
        missed=parts.missed_runs,
        clock=parts.clock,
    )


def build_log_gaps(parts: Components) -> None:
    """Build what finds the missed occurrences with a claim log, and the runs that a stop leaves unstored."""
    parts.history_beginning = HistoryBeginning(
        state=parts.state_client,
        cluster=parts.cluster_manager,
        snapshots=parts.job_set_snapshots,
        seen_writes=parts.daemon_host.seen_writes,
        clock=parts.clock,
        log=parts.log,
    )
    term_checkpoints = TermCheckpoints(
        state=parts.state_client,
        claims=parts.claim_log_client,
        open_gaps=parts.open_gaps,
        gate=parts.gate,
        pauses=parts.pause_tracker,
        snapshots=parts.job_set_snapshots,
        checkpoints=parts.checkpoint_store,
        history_reader=parts.history_reader,
        missed=parts.missed_runs,
    )
    visitor = _make_log_gap_visitor(parts, term_checkpoints)
    loss_detector = _make_loss_detector(parts)
    closer = LogGapCloser(
        state=parts.state_client,
        claims=parts.claim_log_client,
        open_gaps=parts.open_gaps,
        pauses=parts.pause_tracker,
        history=parts.run_history,
        snapshots=parts.job_set_snapshots,
        visitor=visitor,
        loss_detector=loss_detector,
        beginning=parts.history_beginning,
        observers=parts.observers,
        clock=parts.clock,
    )
    parts.log_gap_detector = LogGapDetector(
        state=parts.state_client,
        claims=parts.claim_log_client,
        open_gaps=parts.open_gaps,
        term_checkpoints=term_checkpoints,
        visitor=visitor,
        closer=closer,
        last_leader=parts.last_leader,
        loss_detector=loss_detector,
        loss_recorder=_make_loss_recorder(parts),
        missed=parts.missed_runs,
        woken=EventWakeup(),
        clock=parts.clock,
        log=parts.log,
    )
    parts.unstored_runs = UnstoredRuns(
        mutes=parts.mutes,
        loaded=parts.loaded_config,
        state=parts.state_client,
        claims=parts.claim_log_client,
        checkpoints=parts.checkpoint_store,
        window=parts.restart_window,
        lists=parts.run_lists,
        reports=parts.report_sender,
        clock=parts.clock,
        log=parts.log,
    )


def _make_log_gap_visitor(parts: Components, term_checkpoints: TermCheckpoints) -> LogGapVisitor:
    decider = LogGapDecider(
        state=parts.state_client,
        claims=parts.claim_log_client,
        due=parts.due_queue,
        last_leader=parts.last_leader,
        seen_writes=parts.daemon_host.seen_writes,
        history_reader=parts.history_reader,
        missed=parts.missed_runs,
        clock=parts.clock,
    )
    added_jobs = AddedJobFinder(
        host=parts.daemon_host, state=parts.state_client, versions=parts.job_versions, snapshots=parts.job_set_snapshots
    )
    return LogGapVisitor(
        state=parts.state_client,
        claims=parts.claim_log_client,
        open_gaps=parts.open_gaps,
        gate=parts.gate,
        due=parts.due_queue,
        snapshots=parts.job_set_snapshots,
        term_checkpoints=term_checkpoints,
        added_jobs=added_jobs,
        decider=decider,
        beginning=parts.history_beginning,
        history_reader=parts.history_reader,
        missed=parts.missed_runs,
        clock=parts.clock,
    )


def _make_loss_detector(parts: Components) -> LossDetector:
    return LossDetector(
        state=parts.state_client,
        claims=parts.claim_log_client,
        seen_writes=parts.daemon_host.seen_writes,
        forgotten=parts.forgotten_period,
        last_leader=parts.last_leader,
        beginning=parts.history_beginning,
        clock=parts.clock,
        log=parts.log,
    )


def _make_loss_recorder(parts: Components) -> LossRecorder:
    return LossRecorder(
        claims=parts.claim_log_client,
        history=parts.run_history,
        snapshots=parts.job_set_snapshots,
        history_reader=parts.history_reader,
        missed=parts.missed_runs,
        observers=parts.observers,
    )
