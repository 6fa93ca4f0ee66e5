"""What the other stages of a leader may ask of the claim log. ``ClaimLogClient`` hands out these views."""

from collections.abc import Callable, Mapping, Sequence

from msgspec import Struct

from cronstable.model.admission import NO_PERMIT, ActiveAttempt
from cronstable.model.clock import EpochSeconds, Instant
from cronstable.model.decision import Reason
from cronstable.model.job import Job, Json
from cronstable.model.runs import Outcome
from cronstable_daemon.engine.claims.rules.gaps import SCHEDULES, GapKind
from cronstable_daemon.engine.claims.rules.known_jobs import to_wall
from cronstable_daemon.engine.claims.rules.metadata import (
    FORGOTTEN,
    LOSS,
    STAMP,
    WAIT,
    Loss,
    is_waiting,
    list_backlog,
    list_waits,
    read_forgotten,
    read_metadata,
    read_unknown,
)
from cronstable_daemon.engine.claims.rules.pause_metadata import is_confirmed
from cronstable_daemon.engine.claims.rules.results import OccurrenceResult
from cronstable_daemon.engine.claims.rules.run_tracker import describe_claim, is_from_before_rollback
from cronstable_daemon.engine.claims.rules.session import Session
from cronstable_daemon.engine.claims.rules.sweep import CatchUpMode
from cronstable_daemon.engine.claims.rules.types import Ledger, OccurrenceState, Start
from cronstable_daemon.engine.gate.rules.pauses import PauseChange
from cronstable_daemon.model.open_run import Fate, OpenRun


class LoggedAttempt(Struct, frozen=True):
    """What the log shows of an attempt. ``may_be_running`` leaves out claims that are known to be unused."""

    has_started: bool = False
    has_open_claim: bool = False
    may_be_running: bool = False


class TermView:
    """A view of the log that belongs to one term of this node."""

    def __init__(self, session: Session) -> None:
        self.session = session
        self.waits = session.waits
        """The term's waiting occurrences. Each term and each rewind has a new object."""

    @property
    def is_current(self) -> bool:
        """False once the driver has seen the term end."""
        return self.session.waits is self.waits

    def has_same_term(self, other: TermView | None) -> bool:
        """Return True if both views belong to one term, and the log was not rewound between them."""
        return other is not None and other.waits is self.waits

    @property
    def jobs(self) -> Mapping[str, Job]:
        """The jobs whose occurrences are claimed."""
        return self.session.jobs

    @property
    def decided_until(self) -> EpochSeconds:
        """The time up to which every occurrence is decided."""
        return self._ledger.decided

    @property
    def opened_at(self) -> float:
        """The wall time at which the term opened."""
        term = self.session.state.term
        return 0.0 if term is None else term.opened_at

    @property
    def is_full(self) -> bool:
        """True while the store refuses records for lack of space."""
        return bool(self.session.state.full)

    @property
    def _ledger(self) -> Ledger:
        return self.session.state.ledger

    def _has_result(self, run_id: str) -> bool:
        return self.session.runs.has_result(run_id, self.session.handover)


class OpenLog(TermView):
    """The claims and decisions in the log."""

    @property
    def fence(self) -> int:
        """The fence in this term's records. The log counts it separately from that of the lease."""
        return self._ledger.fence

    @property
    def lease_fence(self) -> int | None:
        """The fence of the lease, which other nodes see too."""
        return None if self.session.term is None else self.session.term.fence

    @property
    def nonce(self) -> str:
        """The random id of the term. Unlike ``waits``, it stays when the log is rewound after a clock error."""
        return self._ledger.term

    @property
    def floor(self) -> EpochSeconds:
        """The time up to which the log has forgotten its decisions."""
        return self._ledger.floor

    @property
    def forgot_until(self) -> EpochSeconds:
        """The time up to which a rollback may have removed starts from the log and from the state store, or 0."""
        return read_forgotten(self._ledger)

    def may_repeat(self, run_id: str) -> bool:
        """Return False if a rollback rules out the repeat of an interrupted run."""
        claim = self._ledger.open.get(run_id)
        return claim is None or not is_from_before_rollback(self._ledger, claim)

    @property
    def may_lack_records(self) -> bool:
        """True if the term found the log new or damaged."""
        term = self.session.state.term
        return term is not None and bool(term.raise_floor)

    @property
    def catch_up_mode(self) -> CatchUpMode:
        """Which occurrences in the catch-up window the sweep starts late."""
        return self.session.mode

    @property
    def schedules(self) -> Json:
        """The schedules that a leader has recorded last."""
        return self._ledger.get_value(SCHEDULES)

    def record_schedules(self, schedules: Json) -> None:
        """Have the schedules that are in force logged."""
        self.session.gaps.set_item(SCHEDULES, schedules)

    @property
    def is_new(self) -> bool:
        """True if this term has begun the log, and has not decided the times before it yet."""
        return self.may_lack_records and self.unknown_after == 0

    @property
    def unknown_after(self) -> EpochSeconds | None:
        """Where the times begin about which the log has lost its records, while they have no row."""
        unknown = read_unknown(self._ledger)
        return None if unknown is None else unknown[0]

    @property
    def stamp(self) -> int:
        """The count that the shared state store has at least, unless it has lost writes."""
        return read_metadata(self._ledger, STAMP, int) or 0

    def record_stamp(self, count: int) -> None:
        """Have the count logged that the state store has confirmed."""
        self.session.gaps.set_item(STAMP, count)

    @property
    def has_open_loss(self) -> bool:
        """True from ``record_loss`` until ``close_loss``."""
        return self.session.gaps.get_item(LOSS, self._ledger) is not None

    @property
    def logged_loss(self) -> Loss | None:
        """The open loss, once the log has it."""
        return read_metadata(self._ledger, LOSS, Loss) if self.has_open_loss else None

    def record_loss(self, loss: Loss, forgot_until: EpochSeconds) -> None:
        """Have a loss logged. No retry or repeat from before ``forgot_until`` starts after that."""
        self.session.gaps.set_item(FORGOTTEN, max(forgot_until, self.forgot_until))
        self.session.gaps.set_item(LOSS, [loss.after, loss.until, loss.is_total])

    def close_loss(self, loss: Loss) -> None:
        """Log that each occurrence of the loss has a row. That also closes an unknown gap within it."""
        gaps = self.session.gaps
        gaps.set_item(LOSS, None)
        for gap in tuple(gaps.open):
            if gap.kind is GapKind.UNKNOWN and gap.until <= loss.until:
                gaps.close(gap, self._ledger)

    def list_unfinished(self, job: str) -> list[EpochSeconds]:
        """Return the job's scheduled times that have an open claim, wait, or are in the backlog."""
        claimed = [claim.at for claim in self._ledger.open.values() if claim.job == job]
        waiting = [wait.at for wait in list_waits(self._ledger, job)]
        return [*claimed, *waiting, *list_backlog(self._ledger, job)]

    @property
    def edited_at(self) -> EpochSeconds:
        """The time at which a job was last added or rescheduled."""
        return self._ledger.known.since

    def is_pause_confirmed(self, change: PauseChange) -> bool:
        """Return True if the log has a pause or a resume, and no run that it forbids is about to start."""
        return is_confirmed(self.session.state, change)

    def is_new_job(self, job: str) -> bool:
        """Return True if the log shows that the previous leader did not have the job."""
        known = self.session.state.known
        return known is not None and job in known.added

    def find_load_time(self, job: str, now: Instant) -> EpochSeconds:
        """Return when this node loaded one of the ``jobs``, by the present clock."""
        return to_wall(self.session.state.sets[0].loaded[job], self.session.correct(now))

    def is_running(self, job: str, at: EpochSeconds) -> bool:
        """Return True if the occurrence has an open claim without a known result."""
        runs = (run for run, claim in self._ledger.open.items() if (claim.job, claim.at) == (job, at))
        return not all(self._has_result(run) for run in runs)

    def list_unspawned(self, job: str) -> list[EpochSeconds]:
        """Return the job's scheduled times that this daemon has claimed, but has not started yet."""
        return [claim.start.at for claim in self.session.state.pending if claim.start.job == job]

    def get_last_attempt(self, job: str, at: EpochSeconds) -> int:
        """Return the highest number of a claimed, skipped or waiting attempt of the occurrence, or -1."""
        return max(self._ledger.get_last_attempt(job, at), self.waits.get_attempt(job, at))

    def find_skip(self, job: str, at: EpochSeconds) -> OccurrenceResult | None:
        """Return the result of an occurrence whose last attempt is logged as skipped."""
        logged = self._ledger.get_decision(job, at)
        if logged is None or logged.state is not OccurrenceState.SKIPPED:
            return None
        # A retry that was called off leaves the failure before it as the result.
        outcome = Outcome.FAILURE if logged.reason == Reason.RETRY_SETTLED else Outcome.SKIPPED
        return OccurrenceResult(outcome, logged.attempt)

    def list_repeats(self) -> dict[str, Start]:
        """Return the repeats that wait for their turn, by the id of the interrupted run."""
        return self.session.runs.list_repeats(self._ledger, self.session.repeat)

    def cancel_repeat(self, run_id: str) -> None:
        """Have the claim of an interrupted run closed without a repeat."""
        self.session.runs.cancelled.add(run_id)

    def has_unlogged_skips(self, job: str) -> bool:
        """Return True while the log lacks the skip of a waiting or postponed occurrence, or a repeat, of the job."""
        cancelled = filter(None, map(self._ledger.open.get, self.session.runs.cancelled))
        has_skips = self.waits.has_skips(job) or self.session.gaps.has_skips(job)
        return has_skips or any(claim.job == job for claim in cancelled)

    def list_adoptable(self) -> list[tuple[OpenRun, bool]]:
        """Return the durable runs that this leader does not follow, and whether a former leader still keeps each."""
        session, notes = self.session, self.session.handover
        found = session.runs.find_adoptable(session.state, notes, session.durable).items()
        return [(describe_claim(run, claim, started=True), notes.is_kept(run)) for run, claim in found]

    def is_in_live_note(self, run_id: str, boot: float) -> bool:
        """Return True if the handover note of a living process lists the run as active."""
        return any(run_id in note.active for note in self.session.handover.list_live_notes(boot))

    def runs_elsewhere(self, job: str, boot: float) -> bool:
        """Return True if the handover note of a living process has a run that blocks the job."""
        return self.session.handover.runs_elsewhere(job, boot)

    def is_abandoned(self, run_id: str) -> bool:
        """Return True if no live process has listed the run for one ttl of this term."""
        return self.session.handover.is_abandoned(run_id)

    def has_logged_start(self, run_id: str) -> bool:
        """Return False if the claim of the run may be unused."""
        return run_id not in self._ledger.unstarted

    def can_resend(self, run_id: str, now: Instant) -> bool:
        """Return True if it is not too late to send the start of an open claim to its idempotent runner again."""
        return self.session.can_resend(self._ledger.open[run_id], now)

    def presume_finished_if_awaited(self, run_id: str) -> None:
        """Count a run as finished if its stopping node waited for it, and the store has expired that node's note."""
        claim = self._ledger.open.get(run_id)
        if claim is not None and claim.draining and not self.session.handover.has_listed(run_id):
            self.session.runs.record_fate(run_id, Fate.FINISHED)

    def give_up(self, run_id: str, now: Instant, *, may_resend: bool) -> None:
        """Stop offering a durable run for adoption. With ``may_resend``, its start may be sent again."""
        self.session.record_gone(run_id, now, may_resend=may_resend)


class AdmissionLog(TermView):
    """What the admission queue needs of the log: waiting attempts, results, and the runs that fill pools."""

    @property
    def first_kept(self) -> int:
        """The number of the first record that is not trimmed."""
        return max(self._ledger.low, self.session.forced_low)

    @property
    def has_outdated_notes(self) -> bool:
        """True until the read that ``read_notes_again`` has asked for."""
        return self.session.handover.is_outdated

    def read_notes_again(self, boot: float) -> None:
        """Have the handover notes read in the driver's next round."""
        self.session.handover.read_again(boot)

    def follow(self) -> list[tuple[str, EpochSeconds]]:
        """Bring ``waits`` and ``ClaimLogClient.results`` up to date. Return the occurrences that have a new result."""
        self.waits.follow(self._ledger)
        return self.session.runs.outcomes.follow(self._ledger, self.session.handover.results)

    def list_unclaimed(self) -> list[Start]:
        """Return the admitted attempts whose claims are neither logged nor on their way to the store."""
        if not self.is_current or self.session.state.pending_append is not None:
            return []
        self.waits.follow(self._ledger)
        return list(self.waits.released)

    def list_active(
        self, others: Mapping[str, ActiveAttempt], boot: float, is_paused: Callable[[str], bool]
    ) -> tuple[dict[str, ActiveAttempt], Mapping[str, Sequence[str]]]:
        """Return the runs without a known result, and the pools that the notes name for them. Both are by run id.

        The runs are those in notes, the ``others`` and the open claims. An interrupted run keeps its place in a pool
        for its repeat, except while its job is paused.
        """
        notes = self.session.handover.list_live_notes(boot)
        active = {run: ActiveAttempt(job) for note in notes for run, job in note.runs.items()}
        active |= others
        active |= {run: ActiveAttempt(claim.job, claim.at, claim.attempt) for run, claim in self._ledger.open.items()}
        pools = {run: names for note in notes for run, names in note.pools.items()}
        for run, attempt in active.items():
            if self.session.runs.is_settled(run) and is_paused(attempt.job):
                pools[run] = NO_PERMIT
        return {run: each for run, each in active.items() if not self._has_result(run)}, pools

    def is_trimmed(self, job: str, at: EpochSeconds) -> bool:
        """Return True if the occurrence waits, but the record that says so has been trimmed from the log."""
        return is_waiting(self._ledger, job, at) and self._ledger.metadata[WAIT + job].number < self.first_kept
