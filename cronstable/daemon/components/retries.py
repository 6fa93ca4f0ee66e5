"""Builds the components of ``engine/retry``."""

from __future__ import annotations

from cronstable.daemon.components.components import Components
from cronstable.engine.retry.earlier_starts import EarlierStarts
from cronstable.engine.retry.ends import RetryEnds
from cronstable.engine.retry.entries import RetryEntries
from cronstable.engine.retry.job_checks import JobChecks
from cronstable.engine.retry.lookup import RetryLookup
from cronstable.engine.retry.record_log import RetryLog
from cronstable.engine.retry.reservations import Reservations
from cronstable.engine.retry.retries import Retries
from cronstable.engine.retry.saved.closing import RetryClosing
from cronstable.engine.retry.saved.launching import RetryLaunching
from cronstable.engine.retry.saved.leaving import RetryLeaving
from cronstable.engine.retry.saved.saving import SavedRetries
from cronstable.engine.retry.scan.agenda import ScanAgenda
from cronstable.engine.retry.scan.found import FoundRetries
from cronstable.engine.retry.scan.inherited import InheritedRetries
from cronstable.engine.retry.scan.loop import RetryScan
from cronstable.engine.retry.scan.lost_launches import LostLaunches
from cronstable.engine.retry.scan.other_names import OtherNames
from cronstable.engine.retry.scan.restore import RetryRestore
from cronstable.engine.retry.scan.takeover import RetryTakeover
from cronstable.engine.retry.sequence_ending import SequenceEnding
from cronstable.engine.retry.sequences import RetrySequences
from cronstable.engine.retry.timer import RetryTimer


def build_saved(parts: Components) -> None:
    """Build what keeps this daemon's retries in the state store and the claim log."""
    parts.retry_log = RetryLog(
        current=parts.current,
        state=parts.state_client,
        cluster=parts.cluster_manager,
        scopes=parts.job_scopes,
        clock=parts.clock,
        ids=parts.ids,
        log=parts.log,
    )
    parts.retry_entries = RetryEntries(
        claims=parts.local_claims, outbox_store=parts.outbox_store, cluster=parts.cluster_manager
    )
    parts.earlier_starts = EarlierStarts(
        claims=parts.local_claims, outbox_store=parts.outbox_store, history=parts.run_history, clock=parts.clock
    )
    parts.saved_retries = SavedRetries(
        retry_log=parts.retry_log,
        retry_entries=parts.retry_entries,
        scopes=parts.job_scopes,
        background=parts.background_tasks,
        clock=parts.clock,
    )
    parts.retry_closing = RetryClosing(
        saved=parts.saved_retries,
        retry_log=parts.retry_log,
        retry_entries=parts.retry_entries,
        scopes=parts.job_scopes,
        background=parts.background_tasks,
        clock=parts.clock,
    )
    parts.retry_launching = RetryLaunching(
        saved=parts.saved_retries,
        closing=parts.retry_closing,
        earlier_starts=parts.earlier_starts,
        retry_log=parts.retry_log,
        retry_entries=parts.retry_entries,
        background=parts.background_tasks,
    )
    parts.retry_leaving = RetryLeaving(
        saved=parts.saved_retries,
        closing=parts.retry_closing,
        retry_log=parts.retry_log,
        retry_entries=parts.retry_entries,
        scopes=parts.job_scopes,
        background=parts.background_tasks,
        clock=parts.clock,
    )


def build_sequences(parts: Components) -> None:
    """Build what plans the retries and ends their sequences."""
    parts.retry_ends = RetryEnds(journal=parts.journal, outcomes=parts.outcomes, clock=parts.clock, log=parts.log)
    parts.job_checks = JobChecks(
        current=parts.current, gate=parts.gate, cluster=parts.cluster_manager, scopes=parts.job_scopes
    )
    parts.reservations = Reservations(admissions=parts.admissions, clock=parts.clock)
    parts.retry_sequences = RetrySequences(
        job_checks=parts.job_checks,
        saved=parts.saved_retries,
        closing=parts.retry_closing,
        reservations=parts.reservations,
        claims=parts.local_claims,
        observers=parts.observers,
        clock=parts.clock,
        log=parts.log,
    )
    parts.sequence_ending = SequenceEnding(
        sequences=parts.retry_sequences,
        leaving=parts.retry_leaving,
        closing=parts.retry_closing,
        retry_ends=parts.retry_ends,
        job_checks=parts.job_checks,
        current=parts.current,
        state=parts.state_client,
        claims=parts.local_claims,
        scopes=parts.job_scopes,
        active=parts.active_runs,
        log=parts.log,
    )
    parts.retries = Retries(
        sequences=parts.retry_sequences,
        sequence_ending=parts.sequence_ending,
        saved=parts.saved_retries,
        launching=parts.retry_launching,
        job_checks=parts.job_checks,
        current=parts.current,
        advisers=parts.advisers,
        active=parts.active_runs,
        journal=parts.journal,
        clock=parts.clock,
    )
    parts.retry_lookup = RetryLookup(retries=parts.retries, outbox_store=parts.outbox_store, retry_log=parts.retry_log)


def build_scan(parts: Components) -> None:
    """Build what finds the retries that no daemon holds."""
    parts.scan_agenda = ScanAgenda()
    parts.inherited_retries = InheritedRetries(
        agenda=parts.scan_agenda,
        retries=parts.retries,
        saved=parts.saved_retries,
        retry_ends=parts.retry_ends,
        earlier_starts=parts.earlier_starts,
        outbox_store=parts.outbox_store,
        current=parts.current,
        scopes=parts.job_scopes,
    )
    parts.found_retries = FoundRetries(
        retries=parts.retries,
        saved=parts.saved_retries,
        closing=parts.retry_closing,
        inherited=parts.inherited_retries,
        retry_ends=parts.retry_ends,
        retry_log=parts.retry_log,
        gate=parts.gate,
        scopes=parts.job_scopes,
        log=parts.log,
    )
    parts.lost_launches = LostLaunches(
        found=parts.found_retries,
        earlier_starts=parts.earlier_starts,
        retry_entries=parts.retry_entries,
        claims=parts.local_claims,
        history=parts.run_history,
        active=parts.active_runs,
    )
    parts.retry_restore = RetryRestore(
        found=parts.found_retries,
        lost_launches=parts.lost_launches,
        agenda=parts.scan_agenda,
        retry_log=parts.retry_log,
        retry_entries=parts.retry_entries,
        history=parts.run_history,
        scopes=parts.job_scopes,
    )
    parts.retry_takeover = RetryTakeover(
        found=parts.found_retries,
        inherited=parts.inherited_retries,
        lost_launches=parts.lost_launches,
        agenda=parts.scan_agenda,
        saved=parts.saved_retries,
        earlier_starts=parts.earlier_starts,
        job_checks=parts.job_checks,
        retry_log=parts.retry_log,
        history=parts.run_history,
    )
    parts.other_names = OtherNames(
        found=parts.found_retries,
        takeover=parts.retry_takeover,
        inherited=parts.inherited_retries,
        agenda=parts.scan_agenda,
        saved=parts.saved_retries,
        retry_log=parts.retry_log,
        claims=parts.local_claims,
        history=parts.run_history,
        scopes=parts.job_scopes,
        log=parts.log,
    )
    parts.retry_scan = RetryScan(
        agenda=parts.scan_agenda,
        restore=parts.retry_restore,
        takeover=parts.retry_takeover,
        other_names=parts.other_names,
        inherited=parts.inherited_retries,
        retry_log=parts.retry_log,
        gate=parts.gate,
        scopes=parts.job_scopes,
        read_boot_id=parts.boot_markers.boot_id,
        rng=parts.daemon_host.rng,
    )


def build_timer(parts: Components) -> None:
    """Build the loop that starts due retries."""
    parts.retry_timer = RetryTimer(
        sequences=parts.retry_sequences,
        sequence_ending=parts.sequence_ending,
        retries=parts.retries,
        job_checks=parts.job_checks,
        reservations=parts.reservations,
        launching=parts.retry_launching,
        dispatcher=parts.dispatcher,
        advisers=parts.advisers,
        active=parts.active_runs,
        state=parts.state_client,
        clock=parts.clock,
    )
