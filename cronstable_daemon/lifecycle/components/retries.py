"""Builds the components of ``engine/retry``."""

from msgspec import Struct

from cronstable_daemon.engine.retry.earlier_starts import EarlierStarts
from cronstable_daemon.engine.retry.ends import RetryEnds
from cronstable_daemon.engine.retry.entries import RetryEntries
from cronstable_daemon.engine.retry.job_checks import JobChecks
from cronstable_daemon.engine.retry.lookup import RetryLookup
from cronstable_daemon.engine.retry.manager import RetryManager
from cronstable_daemon.engine.retry.record_log import RetryLog
from cronstable_daemon.engine.retry.reservations import Reservations
from cronstable_daemon.engine.retry.saved.closing import RetryClosing
from cronstable_daemon.engine.retry.saved.launching import RetryLaunching
from cronstable_daemon.engine.retry.saved.leaving import RetryLeaving
from cronstable_daemon.engine.retry.saved.saving import SavedRetries
from cronstable_daemon.engine.retry.scan.agenda import ScanAgenda
from cronstable_daemon.engine.retry.scan.found import FoundRetries
from cronstable_daemon.engine.retry.scan.inherited import InheritedRetries
from cronstable_daemon.engine.retry.scan.loop import RetryScan
from cronstable_daemon.engine.retry.scan.lost_launches import LostLaunches
from cronstable_daemon.engine.retry.scan.other_names import OtherNames
from cronstable_daemon.engine.retry.scan.restore import RetryRestore
from cronstable_daemon.engine.retry.scan.takeover import RetryTakeover
from cronstable_daemon.engine.retry.sequence_ending import SequenceEnding
from cronstable_daemon.engine.retry.sequences import RetrySequences
from cronstable_daemon.engine.retry.stored_cancel import StoredRetryCanceller
from cronstable_daemon.engine.retry.timer import RetryTimer
from cronstable_daemon.lifecycle.components.components import Components
from cronstable_daemon.lifecycle.instance_lock import InstanceLock


class SavedParts(Struct, frozen=True):
    """The components of ``build_saved`` that only the retries use."""

    retry_log: RetryLog
    retry_entries: RetryEntries
    earlier_starts: EarlierStarts
    saved_retries: SavedRetries
    retry_closing: RetryClosing
    retry_launching: RetryLaunching


class SequenceParts(Struct, frozen=True):
    """The components of ``build_sequences`` that only the retries use."""

    job_checks: JobChecks
    reservations: Reservations
    retry_sequences: RetrySequences
    sequence_ending: SequenceEnding


def build_saved(parts: Components) -> SavedParts:
    """Build what keeps this daemon's retries in the state store and the claim log."""
    retry_log = RetryLog(
        loaded=parts.loaded_config,
        state=parts.state_client,
        cluster=parts.cluster_manager,
        scopes=parts.job_scopes,
        clock=parts.clock,
        ids=parts.ids,
        log=parts.log,
    )
    retry_entries = RetryEntries(
        claims=parts.claim_log_client, outbox_store=parts.outbox_store, cluster=parts.cluster_manager
    )
    earlier_starts = EarlierStarts(
        claims=parts.claim_log_client,
        outbox_store=parts.outbox_store,
        history=parts.run_history,
        forgotten=parts.forgotten_period,
        clock=parts.clock,
    )
    saved_retries = SavedRetries(
        retry_log=retry_log,
        retry_entries=retry_entries,
        scopes=parts.job_scopes,
        background=parts.background_tasks,
        clock=parts.clock,
    )
    retry_closing = RetryClosing(
        saved=saved_retries,
        retry_log=retry_log,
        retry_entries=retry_entries,
        scopes=parts.job_scopes,
        background=parts.background_tasks,
        clock=parts.clock,
    )
    retry_launching = RetryLaunching(
        saved=saved_retries,
        closing=retry_closing,
        earlier_starts=earlier_starts,
        retry_log=retry_log,
        retry_entries=retry_entries,
        background=parts.background_tasks,
    )
    parts.retry_leaving = RetryLeaving(
        saved=saved_retries,
        closing=retry_closing,
        retry_log=retry_log,
        retry_entries=retry_entries,
        scopes=parts.job_scopes,
        background=parts.background_tasks,
        clock=parts.clock,
    )
    return SavedParts(retry_log, retry_entries, earlier_starts, saved_retries, retry_closing, retry_launching)


def build_sequences(parts: Components, saved: SavedParts) -> SequenceParts:
    """Build what plans the retries and ends their sequences."""
    parts.retry_ends = RetryEnds(
        recorder=parts.run_recorder, reporter=parts.result_reporter, clock=parts.clock, log=parts.log
    )
    job_checks = JobChecks(
        loaded=parts.loaded_config, gate=parts.gate, cluster=parts.cluster_manager, scopes=parts.job_scopes
    )
    reservations = Reservations(admissions=parts.admission_controller, clock=parts.clock)
    retry_sequences = RetrySequences(
        job_checks=job_checks,
        saved=saved.saved_retries,
        closing=saved.retry_closing,
        reservations=reservations,
        claims=parts.claim_log_client,
        observers=parts.observers,
        clock=parts.clock,
        log=parts.log,
    )
    sequence_ending = SequenceEnding(
        sequences=retry_sequences,
        leaving=parts.retry_leaving,
        closing=saved.retry_closing,
        retry_ends=parts.retry_ends,
        job_checks=job_checks,
        loaded=parts.loaded_config,
        state=parts.state_client,
        claims=parts.claim_log_client,
        scopes=parts.job_scopes,
        active=parts.active_runs,
        log=parts.log,
    )
    parts.retry_manager = RetryManager(
        sequences=retry_sequences,
        sequence_ending=sequence_ending,
        saved=saved.saved_retries,
        launching=saved.retry_launching,
        job_checks=job_checks,
        loaded=parts.loaded_config,
        advisers=parts.advisers,
        active=parts.active_runs,
        recorder=parts.run_recorder,
        clock=parts.clock,
    )
    parts.stored_retry_canceller = StoredRetryCanceller(
        retry_log=saved.retry_log, closing=saved.retry_closing, retry_ends=parts.retry_ends, clock=parts.clock
    )
    parts.retry_lookup = RetryLookup(
        retries=parts.retry_manager, outbox_store=parts.outbox_store, retry_log=saved.retry_log
    )
    return SequenceParts(job_checks, reservations, retry_sequences, sequence_ending)


def build_scan(parts: Components, saved: SavedParts, sequences: SequenceParts, lock: InstanceLock) -> None:
    """Build what finds the retries that no daemon holds."""
    parts.scan_agenda = ScanAgenda()
    parts.inherited_retries = InheritedRetries(
        agenda=parts.scan_agenda,
        retries=parts.retry_manager,
        saved=saved.saved_retries,
        retry_ends=parts.retry_ends,
        earlier_starts=saved.earlier_starts,
        outbox_store=parts.outbox_store,
        loaded=parts.loaded_config,
        scopes=parts.job_scopes,
    )
    found_retries = FoundRetries(
        retries=parts.retry_manager,
        saved=saved.saved_retries,
        closing=saved.retry_closing,
        inherited=parts.inherited_retries,
        retry_ends=parts.retry_ends,
        retry_log=saved.retry_log,
        job_checks=sequences.job_checks,
        gate=parts.gate,
        scopes=parts.job_scopes,
        log=parts.log,
    )
    lost_launches = LostLaunches(
        found=found_retries,
        earlier_starts=saved.earlier_starts,
        retry_entries=saved.retry_entries,
        claims=parts.claim_log_client,
        history=parts.run_history,
        active=parts.active_runs,
    )
    retry_restore = RetryRestore(
        found=found_retries,
        lost_launches=lost_launches,
        agenda=parts.scan_agenda,
        retry_log=saved.retry_log,
        retry_entries=saved.retry_entries,
        history=parts.run_history,
        scopes=parts.job_scopes,
        advisers=parts.advisers,
    )
    retry_takeover = RetryTakeover(
        found=found_retries,
        inherited=parts.inherited_retries,
        lost_launches=lost_launches,
        agenda=parts.scan_agenda,
        saved=saved.saved_retries,
        launching=saved.retry_launching,
        sequence_ending=sequences.sequence_ending,
        earlier_starts=saved.earlier_starts,
        job_checks=sequences.job_checks,
        retry_log=saved.retry_log,
        history=parts.run_history,
    )
    other_names = OtherNames(
        found=found_retries,
        takeover=retry_takeover,
        inherited=parts.inherited_retries,
        agenda=parts.scan_agenda,
        saved=saved.saved_retries,
        retry_log=saved.retry_log,
        claims=parts.claim_log_client,
        history=parts.run_history,
        scopes=parts.job_scopes,
        get_alone_since=lock.get_alone_since,
        log=parts.log,
    )
    parts.retry_scan = RetryScan(
        agenda=parts.scan_agenda,
        restore=retry_restore,
        takeover=retry_takeover,
        other_names=other_names,
        inherited=parts.inherited_retries,
        retry_log=saved.retry_log,
        gate=parts.gate,
        scopes=parts.job_scopes,
        read_boot_id=parts.boot_markers.boot_id,
        rng=parts.daemon_host.rng,
    )


def build_timer(parts: Components, saved: SavedParts, sequences: SequenceParts) -> None:
    """Build the loop that starts due retries."""
    parts.retry_timer = RetryTimer(
        sequences=sequences.retry_sequences,
        sequence_ending=sequences.sequence_ending,
        retries=parts.retry_manager,
        job_checks=sequences.job_checks,
        reservations=sequences.reservations,
        launching=saved.retry_launching,
        dispatcher=parts.dispatcher,
        advisers=parts.advisers,
        active=parts.active_runs,
        state=parts.state_client,
        clock=parts.clock,
    )
