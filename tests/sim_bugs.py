"""Deliberate protocol bugs. The simulator must find each one.

Each bug replaces one function of the rules, or the store, with a faulty version.
"""

import math
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from typing import Final
from unittest.mock import patch

from msgspec import Struct, field, structs

from cronstable.election.rules import lease, lease_state
from cronstable.election.rules.lease_state import LeaseState, LeaseTiming
from cronstable.model.clock import EpochSeconds, Instant, Seconds
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.lease import Fenced, LeaseRecord, Span, Unknown, Won
from cronstable.testing import planted
from cronstable.testing.memory import MemoryLeaseStore
from cronstable_daemon.engine.claims.rules import log as claim_log
from cronstable_daemon.engine.claims.rules import open_claims, reading, sweep
from cronstable_daemon.engine.claims.rules import types as claim_types
from cronstable_daemon.engine.claims.rules.pending import PendingClaims
from cronstable_daemon.engine.claims.rules.session import Session
from cronstable_daemon.engine.claims.rules.sweep import CatchUpRules, DueOccurrences, LocalChecks
from cronstable_daemon.engine.claims.rules.types import (
    AppendAnswered,
    Claim,
    ClaimState,
    Head,
    KnownSince,
    Ledger,
    OpenClaim,
    Record,
    Start,
    SweepResult,
    Term,
    TermPhase,
)
from cronstable_daemon.simulator.faults import ALL_KINDS, Kind
from cronstable_daemon.simulator.types import Setup


class Bug(Struct, frozen=True):
    """A faulty ``replacement`` for ``target``, or a faulty ``store``, and the settings that expose it quickly."""

    name: str
    target: Callable[..., object] | None = None
    replacement: Callable[..., object] | None = None
    store: type[MemoryLeaseStore] = MemoryLeaseStore
    backend: str = "filesystem"
    kinds: tuple[Kind, ...] = ALL_KINDS
    nodes: int = 3
    ttls: Mapping[int, Seconds] = field(default_factory=dict)
    needs_unseen_leader: bool = False  # the bug shows only if a node has missed a whole term of another

    def configure(self, setup: Setup) -> Setup:
        """Return ``setup`` with this bug's store and settings."""
        setup = replace(setup, backend=self.backend, kinds=self.kinds, nodes=self.nodes, ttls=self.ttls)
        return replace(setup, store=self.store, first_only=True)

    def expose(self) -> AbstractContextManager[object]:
        """Return a context manager inside which a rare but correct path to the bug is taken often."""
        if not self.needs_unseen_leader:
            return nullcontext()
        return patch.object(Session, "follow_other_leader", lambda session, now: None)

    def plant(self) -> AbstractContextManager[object]:
        """Return a context manager inside which the faulty function replaces the real one."""
        if self.target is None:
            return nullcontext()
        return patch(f"{self.target.__module__}.{self.target.__qualname__}", self.replacement)


DELAY_FAULTS: Final = (Kind.STORE, Kind.PAUSE, Kind.PARTITION)

_lease_step: Final = lease.step
_claim_step: Final = claim_log.step
_sweep: Final = sweep.sweep
_head: Final = claim_log._make_head
_leftovers: Final = claim_log._resolve_unstarted
_own: Final = claim_log._carry_over_claims
_apply_to_open: Final = open_claims.apply_record


# -- the lease --------------------------------------------------------------------------------------------------------


def deadline_from_the_answer(state: LeaseState, event: lease_state.Event, now: Instant) -> lease.Result:
    """Deliberate bug: count the lease deadline from the answer instead of from the request."""
    after, commands = _lease_step(state, event, now)
    if state.in_flight is not None and after.deadline is not None and after.deadline != state.deadline:
        after = structs.replace(after, deadline=after.deadline + now.boot - state.in_flight.sent)
    return after, commands


def drop_margin(state: LeaseState, event: lease_state.Event, now: Instant) -> lease.Result:
    """Deliberate bug: act as leader until the lease expires, without a safety margin."""
    after, commands = _lease_step(state, event, now)
    if after.deadline is not None and after.deadline != state.deadline:
        after = structs.replace(after, deadline=after.deadline + state.timing.margin)
    return after, commands


def ignore_deadline(state: LeaseState, boot: float) -> bool:
    """Deliberate bug: keep leading after the lease deadline has passed."""
    return state.phase is lease_state.LeasePhase.RUNNING and state.grant is not None and state.deadline is not None


def use_own_ttl(record: LeaseRecord, timing: LeaseTiming) -> Seconds:
    """Deliberate bug: judge expiry by the challenger's ttl instead of the ttl that the holder stored."""
    return timing.ttl


def takeover_by_wall_clock(state: LeaseState, now: Instant) -> float | None:
    """Deliberate bug: take over as soon as the local wall clock passes the record's expiry."""
    observed = state.observed
    if observed is None or state.expires_itself or observed.record.expires_at is None:
        return None
    return now.boot + max(0.0, observed.record.expires_at + lease.CHALLENGER_MARGIN - now.wall)


# -- the claim log ----------------------------------------------------------------------------------------------------


def opens_without_reading(state: ClaimState, span: Span, now: Instant) -> ClaimState:
    """Deliberate bug: open a new term without reading the claims of earlier terms."""
    term = state.term
    if term is None or term.phase is not TermPhase.READ_SPAN:
        return state
    ledger = Ledger(last=span.last, fence=state.ledger.fence)
    return structs.replace(
        state, ledger=ledger, term=structs.replace(term, phase=TermPhase.OPENING, cursor=span.last + 1)
    )


def _misread_answer(actual: type, make_answer: Callable[[], object]) -> Callable[..., reading.Result]:
    """Return a step function that swaps answers of type ``actual`` for ``make_answer()``. None drops the append."""

    def step(state: ClaimState, event: claim_types.Event, now: Instant) -> reading.Result:
        if isinstance(event, AppendAnswered) and isinstance(event.appended, actual):
            answer = make_answer()
            if answer is None:
                return structs.replace(state, pending_append=None), ()
            assert isinstance(answer, Won)
            event = AppendAnswered(answer)
        return _claim_step(state, event, now)

    return step


def floor_is_now(
    ledger: Ledger, wall: float, store_at: float | None, window: Seconds, waiting: EpochSeconds | None
) -> EpochSeconds:
    """Deliberate bug: move the log's floor to the current time, even past occurrences that are still undecided."""
    return max(ledger.floor, math.floor(wall))


def claimed_by_job(self: Ledger, job: str, at: EpochSeconds) -> bool:
    """Deliberate bug: treat a claim of one occurrence as a claim of all occurrences of the job."""
    return at <= self.floor or any(job in jobs for jobs in self.decisions.values())


def pending_ends_with_the_term(state: ClaimState, event: claim_types.Event, now: Instant) -> reading.Result:
    """Deliberate bug: forget unstarted claims when the term ends."""
    return _claim_step(
        structs.replace(state, pending=()) if isinstance(event, claim_types.TermEnded) else state, event, now
    )


def own_claims_are_leftovers(
    state: ClaimState, term: Term, wants: SweepResult
) -> tuple[tuple[Start, ...], tuple[object, ...]]:
    """Deliberate bug: treat claims that this node is about to start as abandoned by an earlier leader."""
    return _leftovers(structs.replace(state, pending=(), spawned=()), term, wants)


def rerun_with_the_same_number(
    state: ClaimState, term: Term, wants: SweepResult
) -> tuple[tuple[Start, ...], tuple[object, ...]]:
    """Deliberate bug: rerun an unfinished claim without increasing its attempt number."""
    starts, skips = _leftovers(state, term, wants)
    return tuple(structs.replace(start, attempt=max(0, start.attempt - 1)) for start in starts), skips


def return_no_claims(state: ClaimState) -> tuple[str, ...]:
    """Deliberate bug: stop without returning the unstarted claims."""
    return ()


def keep_fence_constant(state: ClaimState, term: Term, nonce: str, floor: EpochSeconds, now: Instant) -> Head:
    """Deliberate bug: give every term the same fence."""
    return structs.replace(_head(state, term, nonce, floor, now), fence=1)


def keep_decided_claims(state: ClaimState, fence: int) -> ClaimState:
    """Deliberate bug: start claims of an earlier term even if another leader has decided them since."""
    return structs.replace(state, pending=tuple(structs.replace(claim, fence=fence) for claim in state.pending))


def fence_by_the_clock(lease: int, now: Instant) -> int:
    """Deliberate bug: derive the log's fence from the wall clock and ignore the fence of the lease."""
    return int(now.wall) if lease else 0


def keep_old_fence(state: ClaimState, fence: int) -> ClaimState:
    """Deliberate bug: start claims of an earlier term with that term's fence."""
    pending = {claim.run_id: claim.fence for claim in state.pending}
    state = _own(state, fence)
    return structs.replace(
        state, pending=tuple(structs.replace(claim, fence=pending[claim.run_id]) for claim in state.pending)
    )


def start_closes_the_claim(before: Mapping[str, OpenClaim], number: int, record: Record) -> dict[str, OpenClaim]:
    """Deliberate bug: stop tracking a run when its start is logged, instead of its end."""
    return {run: claim for run, claim in _apply_to_open(before, number, record).items() if not claim.started}


# -- the sweep, and the spawn -----------------------------------------------------------------------------------------


def skip_catch_up(
    horizon: DueOccurrences,
    ledger: Ledger,
    known: KnownSince,
    rules: CatchUpRules,
    local: LocalChecks,
    wall: float,
    opened_at: float,
) -> SweepResult:
    """Deliberate bug: never catch up on occurrences that were due before this node became leader."""
    wants = _sweep(horizon, ledger, known, rules, local, wall, opened_at)
    return structs.replace(wants, starts=tuple(start for start in wants.starts if not start.late))


def skip_final_check(
    self: PendingClaims, session: Session, claim: Claim, gate: Decision, may_work: bool, now: Instant
) -> Decision:
    """Deliberate bug: start a claimed run without checking that this node still leads."""
    session.feed(claim_types.Spawned(claim.run_id), now)
    session.runs.begin(claim.run_id)
    self.withdraw(claim.start)
    self._launching.pop(claim.run_id, None)
    return Decision(Verdict.RUN, Reason.LEADER)


BUGS: Final[tuple[Bug, ...]] = (
    Bug("deadline-from-the-answer", lease.step, deadline_from_the_answer, backend="etcd", kinds=DELAY_FAULTS),
    Bug("no-margin", lease.step, drop_margin),
    Bug("leads-until-told-otherwise", lease.is_leader, ignore_deadline),
    Bug("takeover-by-own-ttl", lease.get_stored_ttl, use_own_ttl, ttls={0: 60.0, 1: 60.0}),
    Bug("takeover-by-wall-clock", lease.compute_takeover_time, takeover_by_wall_clock),
    Bug("opens-without-reading", reading.handle_span, opens_without_reading),
    Bug("unknown-counts-as-won", claim_log.step, _misread_answer(Unknown, Won)),
    Bug("unknown-counts-as-lost", claim_log.step, _misread_answer(Unknown, lambda: None), kinds=DELAY_FAULTS),
    Bug("fenced-counts-as-won", claim_log.step, _misread_answer(Fenced, Won)),
    Bug(
        "taken-counts-as-mine",
        claim_log.is_own_record,
        lambda data, pending_append: True,
        kinds=(Kind.STORE, Kind.KILL),
    ),
    Bug("floor-is-now", claim_log.compute_next_floor, floor_is_now),
    Bug("claimed-by-job", Ledger.is_claimed, claimed_by_job),
    Bug("pending-ends-with-the-term", claim_log.step, pending_ends_with_the_term, backend="etcd", nodes=1),
    Bug("own-claims-are-leftovers", claim_log._resolve_unstarted, own_claims_are_leftovers),
    Bug("rerun-with-the-same-number", claim_log._resolve_unstarted, rerun_with_the_same_number),
    Bug("gives-nothing-back", claim_log._collect_to_return, return_no_claims),
    Bug("fence-stands-still", claim_log._make_head, keep_fence_constant),
    Bug(
        "keeps-what-was-decided-since",
        claim_log._carry_over_claims,
        keep_decided_claims,
        nodes=2,
        needs_unseen_leader=True,
    ),
    Bug("carries-its-old-fence", claim_log._carry_over_claims, keep_old_fence, needs_unseen_leader=True),
    Bug(
        "fence-by-the-clock",
        claim_log.compute_min_fence,
        fence_by_the_clock,
        backend="kubernetes",
        kinds=(Kind.CLOCK, Kind.STORE),
    ),
    Bug("start-closes-the-claim", open_claims.apply_record, start_closes_the_claim, kinds=(Kind.KILL,)),
    Bug("only-from-now-on", sweep.sweep, skip_catch_up),
    Bug("start-without-a-last-look", PendingClaims.permit, skip_final_check),
    Bug("store-renews-anything", store=planted.RenewsAnything),
    Bug("store-gives-a-held-lease-away", store=planted.GivesAHeldLeaseAway),
    Bug("store-takes-over-blindly", store=planted.TakesOverBlindly),
    Bug("store-fence-stands-still", store=planted.FenceStandsStill),
    Bug("store-fence-dies-with-the-lease", store=planted.FenceStartsOverAfterDeletion, backend="etcd"),
    Bug("store-says-won-for-taken", store=planted.SaysWonForTaken),
)
