"""The claim log state machine of one process: ``step(state, event, now) -> (state, commands)``.

The driver sends ``Ready``, carries out the resulting store request and feeds the answer back. The machine ensures that
no attempt is started twice. Its rules are named and explained in claims/README.md.

A claim is *returned* once its process has promised never to start it. ``collect_returned`` lists where that is kept.
"""

import math
from types import MappingProxyType
from typing import Final, assert_never

from msgspec.structs import replace

from cronstable.model.clock import EpochSeconds, Instant, Seconds
from cronstable.model.decision import Reason
from cronstable.model.lease import Fenced, Full, Taken, Unknown, Won
from cronstable_daemon.engine.claims.rules import clocks, known_jobs, metadata, reading
from cronstable_daemon.engine.claims.rules import records as claim_records
from cronstable_daemon.engine.claims.rules.health import describe_slow_clock
from cronstable_daemon.engine.claims.rules.open_claims import describe_changes, keep_readable
from cronstable_daemon.engine.claims.rules.reading import Result
from cronstable_daemon.engine.claims.rules.types import (
    CLAIMS_PER_APPEND,
    IDS_PER_APPEND,
    Alarm,
    Append,
    AppendAnswered,
    Claim,
    ClaimsReturned,
    ClaimState,
    ClockRead,
    Command,
    Dropped,
    Event,
    Head,
    JobsLoaded,
    Ledger,
    Logged,
    PendingAppend,
    Read,
    ReadSpan,
    Ready,
    Record,
    RecordReceived,
    Remembered,
    RunChanges,
    Skip,
    SpanReceived,
    Spawn,
    Spawned,
    StandDown,
    Start,
    StartsRefused,
    SweepResult,
    Term,
    TermBegan,
    TermEnded,
    TermPhase,
    Trim,
    WaitingInLauncher,
)

FLUSH_AFTER: Final = 0.25
"""Seconds that starts and ends of runs wait to be included in another append before they get their own."""
LATE_WRITE_LIMIT: Final = 30.0
"""Seconds within which an unanswered append can still take effect. Until then only the same append is retried."""
CLOCK_FENCE_MAX_AGE: Final = 60
"""Seconds that a lease's fence may trail the wall clock and still be treated as a timestamp."""


def is_open(state: ClaimState) -> bool:
    """Return True if this term's open record is in the log. The lease deadline is not checked."""
    return state.term is not None and state.term.phase is TermPhase.OPEN


def may_spawn(state: ClaimState, claim: Claim) -> bool:
    """Return True if the term is open and the claim is still pending under the same fence.

    A claim carried over into a new term gets that term's fence. A launch that still has the old fence is refused.
    """
    if not is_open(state):
        return False
    return any(own.run_id == claim.run_id and own.fence == claim.fence for own in state.pending)


def list_unspawned(state: ClaimState) -> tuple[Claim, ...]:
    """Return the won claims that are neither spawned nor waiting in the launcher. They delay the next chunk."""
    return tuple(claim for claim in state.pending if not claim.queued)


def return_claims(state: ClaimState) -> tuple[ClaimState, tuple[str, ...]]:
    """End the term, and return the unspawned claims. The result has their run ids, for the next leader."""
    state = _abandon_append(state)
    ids = _collect_to_return(state)
    return replace(state, term=None, pending=(), returned_in_memory=ids), ids


def list_unreturned(state: ClaimState) -> list[tuple[str, EpochSeconds]]:
    """Return the job and the time of each unspawned claim that the log does not show as returned."""
    ledger = state.ledger
    unreturned = _collect_unreturned(ledger)
    won = [ledger.unstarted[run] for run in _collect_to_return(state) if run in unreturned]
    return [*won, *((claim.start.job, claim.start.at) for claim in list_unanswered(state))]


def _collect_unreturned(ledger: Ledger) -> set[str]:
    """Return the run ids of the unstarted claims that the log does not show as returned."""
    return ledger.unstarted.keys() - ledger.returned


def list_unanswered(state: ClaimState) -> tuple[Claim, ...]:
    """Return the claims of the pending append that are still wanted."""
    claims = () if state.pending_append is None else state.pending_append.record.list_claims()
    return tuple(claim for claim in claims if claim.run_id not in state.dropped)


def _abandon_append(state: ClaimState) -> ClaimState:
    """Stop resending the pending append, and return its claims, because the store may have taken it all the same.

    If the append was never written, no leader finds these run ids in the log, and they have no effect.
    """
    returned = (*state.returned_in_memory, *(claim.run_id for claim in list_unanswered(state)))
    # A log that stays full refuses one append after another.
    return replace(state, pending_append=None, returned_in_memory=returned[-IDS_PER_APPEND:])


def _collect_to_return(state: ClaimState) -> tuple[str, ...]:
    """Return the run ids that this process returns when it stops: its pending claims, and those returned to it."""
    in_lease = _get_returned_in_lease(state)
    if is_open(state):
        in_lease &= state.ledger.unstarted.keys()
    ids = (*state.returned_in_memory, *(claim.run_id for claim in state.pending), *sorted(in_lease))
    return tuple(dict.fromkeys(ids))


def step(state: ClaimState, event: Event, now: Instant) -> Result:
    """Apply one event. Only ``Ready`` produces a store request, and at most one."""
    now = clocks.correct(state, now)
    match event:
        case JobsLoaded():
            return known_jobs.load_job_set(state, event, now), ()
        case TermBegan(returned, fence, others, forgot_until):
            if forgot_until is not None:
                # A forgotten leader may have started the returned claims.
                state = replace(state, forgot_until=forgot_until)
                returned = ()
            highest = max(state.fence, compute_min_fence(fence, now) - 1)
            term = Term(returned_in_lease=frozenset(returned), others=others)
            return replace(_abandon_append(state), term=term, known=None, fence=highest), ()
        case TermEnded():
            # Claims that were won stay pending, because this process may win the lease again.
            return replace(_abandon_append(state), term=None, known=None), ()
        case ClaimsReturned(run_ids):
            return replace(state, returned_in_memory=(*state.returned_in_memory, *run_ids)), ()
        case Ready():
            return _handle_ready(state, event, now)
        case SpanReceived():
            return reading.handle_span(state, event.span, now), ()
        case ClockRead(at):
            return clocks.record_store_time(state, at, now), ()
        case RecordReceived(number, data):
            return reading.handle_read(state, number, data, now)
        case AppendAnswered():
            return _handle_answer(state, event, now)
        case Spawned(run_id, created):
            return _record_spawn(_remove_pending(state, run_id), run_id, created, now), ()
        case WaitingInLauncher(run_id, waits):
            pending = tuple(replace(c, queued=waits) if c.run_id == run_id else c for c in state.pending)
            return replace(state, pending=pending), ()
        case Dropped(run_id, reason):
            dropped = MappingProxyType({**state.dropped, run_id: reason})
            return replace(_remove_pending(state, run_id), dropped=dropped), ()
        case _:
            assert_never(event)


def _record_spawn(state: ClaimState, run_id: str, created: bool, now: Instant) -> ClaimState:
    if not created:
        return replace(state, spawning=(*state.spawning, run_id))
    spawning = tuple([run for run in state.spawning if run != run_id])
    spawned_at = now.boot if state.spawned_at is None else state.spawned_at
    return replace(state, spawning=spawning, spawned=(*state.spawned, run_id), spawned_at=spawned_at)


def _remove_pending(state: ClaimState, run_id: str) -> ClaimState:
    return replace(state, pending=tuple([claim for claim in state.pending if claim.run_id != run_id]))


def _handle_ready(state: ClaimState, event: Ready, now: Instant) -> Result:
    term = state.term
    if term is None:
        return state, ()
    if (pending_append := state.pending_append) is not None:
        if pending_append.unanswered_at is None:
            state = replace(state, pending_append=replace(pending_append, unanswered_at=now.boot))
        return state, (Append(pending_append.number, pending_append.data),)
    match term.phase:
        case TermPhase.OVER:
            return state, ()
        case TermPhase.READ_SPAN:
            return state, (ReadSpan(),)
        case TermPhase.READ:
            return state, (Read(term.cursor if term.peek is None else term.peek),)
        case TermPhase.OPENING:
            return _open(state, term, event.nonce, now)
        case TermPhase.OPEN:
            return _spawn_or_append(known_jobs.forget_future(state, now), term, event, now)
        case _:
            assert_never(term.phase)


# -- opening ----------------------------------------------------------------------------------------------------------


def _open(state: ClaimState, term: Term, nonce: str, now: Instant) -> Result:
    """Append the record that opens the term, or stand down if this node's clock is too far behind the log."""
    ledger = state.ledger
    lag = None if term.raise_floor else clocks.find_blocking_lag(state, now)
    if lag is not None:
        return _stand_down(state, term, lag)
    floor, changes, alarms = reading.cover_lost_records(state, term, now)
    if state.known is None:
        lost_until = floor if floor > ledger.decided else 0
        state = known_jobs.forget_future(known_jobs.compare_with_log(state, now, term.others, lost_until), now)
    if state.full:
        # A higher floor lets old records be trimmed. Otherwise no term could open on a full store.
        decided = ledger.decided if ledger.through else ledger.reach  # The records of 2.1 have no `through`.
        oldest = min([decided + 1, *(at for _, at in ledger.unstarted.values())])
        store_at = clocks.estimate_store_time(state, now)
        floor = max(floor, compute_next_floor(ledger, now.wall, store_at, state.window, oldest))
    fence = max(state.ledger.fence, state.fence) + 1
    head = _make_head(state, Term(nonce=nonce, fence=fence, cursor=term.cursor), nonce, floor, now)
    # The returned run ids were stored in the lease, which this node has overwritten. Log them for the next leader.
    returned = sorted(term.returned_in_lease & _collect_unreturned(state.ledger))
    state, sent = _send(state, term.cursor, Record(head, returned=tuple(returned[:IDS_PER_APPEND]), changes=changes))
    return state, (*alarms, *sent)


def compute_min_fence(lease: int, now: Instant) -> int:
    """Return the lowest fence that a new term may use, given its lease's fence. A reopened term passes and gets 0.

    A recent timestamp is used unchanged: other nodes have seen it and will exceed it even if lease and log are deleted.
    A lower fence, such as a counter, is replaced by the wall clock to stay above earlier timestamps.
    """
    wall = int(now.wall)
    return lease if lease == 0 or lease >= wall - CLOCK_FENCE_MAX_AGE else wall


def compute_next_floor(
    ledger: Ledger, wall: float, store_at: float | None, window: Seconds, waiting: EpochSeconds | None
) -> EpochSeconds:
    """Return the next floor: two windows behind the slower clock, below ``waiting`` and never lower than before."""
    if store_at is None:
        return ledger.floor
    reach = math.floor(min(wall, store_at) - 2 * window)
    return max(ledger.floor, reach if waiting is None else min(reach, waiting - 1))


def _stand_down(state: ClaimState, term: Term, lag: Seconds) -> Result:
    return replace(state, term=replace(term, phase=TermPhase.OVER)), (StandDown(describe_slow_clock(lag)),)


def _rewind(state: ClaimState, term: Term, nonce: str, rewind: clocks.Rewind, now: Instant) -> Result:
    text = (
        f"a wrong clock has decided times up to {state.ledger.reach - now.wall:.0f} s ahead: those do not start again"
    )
    rewound = replace(state, ledger=claim_records.rewind(state.ledger, rewind.floor, rewind.through, int(now.wall)))
    changes = RunChanges(metadata=rewind.metadata, through=rewind.through, rewind=True)
    record = Record(_make_head(rewound, term, nonce, rewind.floor, now), changes=changes)
    state, sent = _send(state, state.ledger.last + 1, record)
    return state, (Alarm("clock-ahead", text), *sent)


def _make_head(state: ClaimState, term: Term, nonce: str, floor: EpochSeconds, now: Instant) -> Head:
    return Head(
        nonce=nonce,
        term=term.nonce,
        fence=term.fence,
        node=state.node,
        token=state.token,
        at=int(now.wall),
        floor=floor,
        low=claim_records.find_lowest_needed(state.ledger, state.ledger.last + 1, floor),
        known=known_jobs.summarise(state, now),
    )


def _send(state: ClaimState, number: int, record: Record) -> Result:
    """Make ``record`` the pending append. Add an unlogged job snapshot, and copies of what a trim would remove."""
    changes = record.changes or RunChanges()
    if state.known is not None and state.known.snapshot is not None:
        items = {metadata.JOB_SNAPSHOT: state.known.snapshot, **changes.metadata}
        record = replace(record, changes=replace(changes, metadata=items))
    record = keep_readable(state.ledger, record, is_full=state.full, chunk=state.chunk)
    data = claim_records.encode(record)
    return replace(state, pending_append=PendingAppend(number, record, data)), (Append(number, data),)


# -- working ----------------------------------------------------------------------------------------------------------


def _spawn_or_append(state: ClaimState, term: Term, event: Ready, now: Instant) -> Result:
    """Spawn the claims already won. If there are none, append as many outstanding decisions as fit in one record."""
    if event.flush:
        return _flush(state, term, event, now)
    if waiting := list_unspawned(state):
        return state, (Spawn(waiting),)
    if (rewind := clocks.plan_rewind(state, now)) is not None:
        return _rewind(state, term, event.nonce, rewind, now)
    if (lag := clocks.measure_lag(state.ledger, now)) is not None:
        return _stand_down(state, term, lag)
    ledger, wants = state.ledger, event.wants
    if not (ledger.unstarted or wants.starts or wants.skips or _must_flush(state, wants, now)):
        # The usual case: there is nothing to log.
        return state, ()
    starts, skips = _resolve_unstarted(state, term, wants)
    started_elsewhere = _find_started_elsewhere(state, wants)
    wanted, refused = _split_claimable(ledger, wants.starts, now)
    # A retry may ask for the attempt of a returned claim. It then gets the new claim.
    refused = tuple(start for start in refused if start not in starts)
    starts = (*wants.resent, *starts, *wanted)[: state.chunk]
    skips = (*skips, *_list_new_skips(ledger, wants.skips, starts))[: min(IDS_PER_APPEND, 3 * state.chunk)]
    commands: tuple[Command, ...] = (StartsRefused(refused, Reason.CLAIM_TAKEN),) if refused else ()
    if not starts and not skips and not started_elsewhere and not _must_flush(state, wants, now):
        return state, commands
    record = _make_record(state, term, event, starts, skips, started_elsewhere, now)
    state, sent = _send(state, ledger.last + 1, record)
    return state, (*commands, *sent)


def _make_record(
    state: ClaimState,
    term: Term,
    event: Ready,
    starts: tuple[Start, ...],
    skips: tuple[Skip, ...],
    started_elsewhere: tuple[str, ...],
    now: Instant,
) -> Record:
    """Return the record for ``starts`` and ``skips``. If the log is full, the record may leave both out."""
    ledger = state.ledger
    wants = replace(event.wants, metadata={**event.wants.metadata, **clocks.drop_passed_ranges(ledger)})
    changes = describe_changes(ledger.open, wants, starts, state.chunk)
    oldest = _find_oldest_waiting(state, wants, starts, changes.through)
    floor = compute_next_floor(ledger, now.wall, clocks.estimate_store_time(state, now), state.window, oldest)
    head = _make_head(state, term, event.nonce, floor, now)
    allows_trim = bool(ledger.first_records) and head.low > ledger.low
    if state.full and (state.spawned or allows_trim):
        # A record without claims is small and lets old records be trimmed. Otherwise a full log would stay full.
        return Record(head, spawned=state.spawned[:CLAIMS_PER_APPEND], changes=replace(changes, kinds=()))
    return Record(head, starts, skips, (*state.spawned, *started_elsewhere)[:IDS_PER_APPEND], changes=changes)


def _flush(state: ClaimState, term: Term, event: Ready, now: Instant) -> Result:
    """Log the started, dropped and returned claims of a stopping process.

    The release lists the returned run ids too, but that copy is lost if the successor dies before it opens its term.
    """
    unstarted = state.ledger.unstarted
    to_return = _collect_to_return(state)
    state = replace(state, pending=(), returned_in_memory=to_return)
    unreturned = _collect_unreturned(state.ledger)
    returned = tuple(run for run in to_return if run in unreturned)[:IDS_PER_APPEND]
    dropped = (Skip(*unstarted[run], reason) for run, reason in state.dropped.items() if run in unstarted)
    skips = tuple(dropped)[:IDS_PER_APPEND]
    # Spawns in progress count as started, because the daemon waits for them before it exits.
    spawned = (*state.spawned, *(run for run in state.spawning if run in unstarted))[:IDS_PER_APPEND]
    changes = describe_changes(state.ledger.open, event.wants, (), state.chunk)
    has_changes = changes.through > state.ledger.decided or replace(changes, through=0) != RunChanges()
    if not (spawned or returned or skips or has_changes):
        return state, ()
    head = _make_head(state, term, event.nonce, state.ledger.floor, now)
    return _send(state, state.ledger.last + 1, Record(head, (), skips, spawned, returned, changes))


def _must_flush(state: ClaimState, wants: SweepResult, now: Instant) -> bool:
    """Return True if something other than a decision needs its own append now."""
    if wants.urgent or wants.metadata:
        return True
    have_starts_waited = state.spawned_at is not None and now.boot >= state.spawned_at + FLUSH_AFTER
    has_closed_gap = state.ledger.decided < wants.settled_until <= (wants.through or 0)
    has_new_job_set = state.known is not None and state.known.since.digest != state.ledger.known.digest
    return have_starts_waited or has_closed_gap or has_new_job_set


def collect_own_runs(state: ClaimState) -> set[str]:
    """Return the run ids that this process will spawn, is spawning, or has spawned but not logged."""
    return {claim.run_id for claim in state.pending} | {*state.spawning, *state.spawned}


def _find_started_elsewhere(state: ClaimState, wants: SweepResult) -> tuple[str, ...]:
    """Return the run ids that other processes report as started but could not log. This leader logs them instead."""
    excluded = collect_own_runs(state) | state.dropped.keys() | collect_returned(state)
    return tuple(sorted(run for run in wants.spawned - excluded if run in state.ledger.unstarted))


def collect_returned(state: ClaimState) -> frozenset[str]:
    """Return the run ids of all returned claims. They were never spawned, even if a handover note lists them as active.

    A returned claim is in one or more of three places:

    - in the log, where every later leader finds it;
    - in the lease that the previous holder released, which this term has overwritten;
    - in memory, if this process has returned it or has read it in a handover note.
    """
    in_log = state.ledger.returned
    in_memory = (run for run in state.returned_in_memory if run in state.ledger.unstarted)
    return in_log.union(_get_returned_in_lease(state), in_memory)


def _get_returned_in_lease(state: ClaimState) -> frozenset[str]:
    return state.term.returned_in_lease if state.term is not None else frozenset()


def _split_claimable(
    ledger: Ledger, starts: tuple[Start, ...], now: Instant
) -> tuple[tuple[Start, ...], tuple[Start, ...]]:
    """Split the due ``starts`` into open ones and those whose attempt the log has already decided on."""
    wanted: dict[tuple[str, EpochSeconds, int], Start] = {}
    taken: list[Start] = []
    for start in (start for start in starts if start.at <= now.wall):
        if start.attempt == 0:
            is_open = _is_undecided(ledger, start.job, start.at)
        else:
            is_open = ledger.get_last_attempt(start.job, start.at) < start.attempt
        if is_open:
            wanted.setdefault((start.job, start.at, start.attempt), start)
        elif start.attempt or start.late:
            taken.append(start)
    return tuple(wanted.values()), tuple(taken)


def _list_new_skips(ledger: Ledger, skips: tuple[Skip, ...], starts: tuple[Start, ...]) -> list[Skip]:
    """Return the skips of the occurrences that neither the log nor one of the ``starts`` decides."""
    starting = {(start.job, start.at) for start in starts}
    undecided = (skip for skip in skips if _is_undecided(ledger, skip.job, skip.at))
    return [skip for skip in undecided if (skip.job, skip.at) not in starting]


def _is_undecided(ledger: Ledger, job: str, at: EpochSeconds) -> bool:
    return not ledger.is_claimed(job, at) or metadata.is_set_aside(ledger, job, at)


def _resolve_unstarted(state: ClaimState, term: Term, wants: SweepResult) -> tuple[tuple[Start, ...], tuple[Skip, ...]]:
    """Turn each dropped, returned or abandoned claim into a new start or a skip with a reason."""
    own_runs = collect_own_runs(state)
    returned = collect_returned(state)
    starts: list[Start] = []
    skips: list[Skip] = []
    for run_id, (job, at) in state.ledger.unstarted.items():
        if run_id in own_runs or (run_id in wants.spawned and run_id not in returned):
            continue
        attempt = state.ledger.get_last_attempt(job, at)
        if run_id in state.dropped:
            skips.append(Skip(job, at, state.dropped[run_id]))
        elif run_id in returned and run_id in wants.expired:
            skips.append(Skip(job, at, wants.expired[run_id]))
        elif run_id in wants.unresolved:
            continue
        elif run_id in returned:
            is_requested_retry = attempt > 0 and Start(job, at, attempt) in wants.starts
            starts.append(Start(job, at, attempt, late=not is_requested_retry))
        elif not wants.settled:
            continue
        elif job in wants.repeat:
            starts.append(Start(job, at, attempt + 1, late=True))
        else:
            skips.append(Skip(job, at, Reason.CLAIMED_NOT_STARTED))
    return tuple(sorted(starts, key=lambda s: s.at)), tuple(skips)


def holds_floor(ledger: Ledger, start: Start) -> bool:
    """Return True if the floor must stay below an unclaimed start. It may pass a logged wait or the backlog."""
    return start.attempt == 0 and not metadata.is_set_aside(ledger, start.job, start.at)


def _find_oldest_waiting(
    state: ClaimState, wants: SweepResult, starts: tuple[Start, ...], through: EpochSeconds
) -> EpochSeconds | None:
    """Return the oldest scheduled time that is still undecided or unstarted. The floor must stay below it."""
    waiting = [start.at for start in (*starts, *wants.starts) if holds_floor(state.ledger, start)]
    # A full log may have no space to log these starts until the floor has passed them.
    started = state.spawned[:CLAIMS_PER_APPEND] if state.full else ()
    unstarted = (claim for run_id, claim in state.ledger.unstarted.items() if run_id not in started)
    waiting += [at for job, at in unstarted if state.ledger.get_last_attempt(job, at) == 0]
    waiting += [claim.start.at for claim in state.pending]
    if wants.waiting is not None:
        waiting.append(wants.waiting)
    if wants.through is not None:
        waiting.append(max(through, state.ledger.through) + 1)
    return min(waiting, default=None)


# -- answers ----------------------------------------------------------------------------------------------------------


def _handle_answer(state: ClaimState, event: AppendAnswered, now: Instant) -> Result:
    pending_append, term = state.pending_append, state.term
    if pending_append is None or term is None:
        return state, ()
    match event.appended:
        case Won(at):
            return _handle_won(clocks.record_store_time(state, at, now), term, pending_append, now)
        case Taken(data):
            if is_own_record(data, pending_append):
                return _handle_won(state, term, pending_append, now)
            # Another process wrote this number. Read the log and open the term again before starting anything.
            after = replace(term, phase=TermPhase.READ_SPAN, last=max(term.last, pending_append.number), peek=None)
            return replace(_abandon_append(state), known=None, term=after), ()
        case Fenced():
            refused = StartsRefused(pending_append.record.starts, Reason.FENCED)
            return replace(_abandon_append(state), term=replace(term, phase=TermPhase.OVER)), (refused,)
        case Full(at):
            return _handle_full(clocks.record_store_time(state, at, now), pending_append, now)
        case Unknown():
            return replace(state, pending_append=replace(pending_append, unanswered_at=now.boot)), ()
        case _:
            assert_never(event.appended)


def _handle_full(state: ClaimState, pending_append: PendingAppend, now: Instant) -> Result:
    """Refuse the starts of an append that did not fit, and halve the size of the next one."""
    record = pending_append.record
    commands: tuple[Command, ...] = ()
    first_needed = min(record.head.low, state.ledger.last)
    if state.full and not record.starts and first_needed > state.ledger.low:
        # Not even the small record that would allow this trim fits.
        commands = (Trim(first_needed),)
    if pending_append.unanswered_at is not None and now.boot < pending_append.unanswered_at + LATE_WRITE_LIMIT:
        # An earlier, unanswered try of this append may have been written before the log filled up.
        return replace(state, full=True), commands
    known = state.known and known_jobs.record_refusal(state.known)
    state = replace(_abandon_append(state), known=known, full=True, chunk=max(1, state.chunk // 2))
    return state, (StartsRefused(record.starts, Reason.LOG_FULL), *commands)


def is_own_record(data: bytes, pending_append: PendingAppend) -> bool:
    """Return True if the stored bytes are the pending append. Its random nonce makes the bytes unique."""
    return data == pending_append.data


def _handle_won(state: ClaimState, term: Term, pending_append: PendingAppend, now: Instant) -> Result:
    """Apply this process's accepted record to the ledger, and have the claims that are now won spawned."""
    record = pending_append.record
    claims = list_unanswered(state)
    ledger = claim_records.apply(state.ledger, pending_append.number, record)
    # A record that only allows a trim does not show that larger ones fit.
    chunk = state.chunk if state.full and not record.starts else min(CLAIMS_PER_APPEND, 2 * state.chunk)
    changes = record.changes or RunChanges()
    known = state.known and known_jobs.record_append(state.known, changes.metadata.get(metadata.JOB_SNAPSHOT))
    returned = tuple(run for run in state.returned_in_memory if run in ledger.unstarted)
    state = replace(
        state, ledger=ledger, pending_append=None, returned_in_memory=returned, full=False, chunk=chunk, known=known
    )
    if record.head.is_opening or changes.rewind:
        state = replace(state, remembered=Remembered(), forgot_until=None)
    if record.head.is_opening:
        opened = replace(
            term, phase=TermPhase.OPEN, nonce=record.head.nonce, fence=record.head.fence, opened_at=now.wall
        )
        state = _carry_over_claims(replace(state, term=opened), opened.fence)
        if waiting := list_unspawned(state):
            return state, (Spawn(waiting),)
        return state, ()
    spawned = tuple(run for run in state.spawned if run not in record.spawned)
    dropped = {run: reason for run, reason in state.dropped.items() if run in ledger.unstarted}
    state = replace(
        state,
        pending=(*state.pending, *claims),
        spawned=spawned,
        spawned_at=now.boot if spawned else None,
        dropped=MappingProxyType(dropped),
    )
    commands: list[Command] = [Spawn(claims)] if claims else []
    if record.skips:
        commands.append(Logged(record.skips))
    return state, tuple(commands)


def _carry_over_claims(state: ClaimState, fence: int) -> ClaimState:
    """Carry claims from earlier terms into this term, unless the log shows them as decided or returned.

    They get this term's fence, because a term in between may have started runs with a fence higher than their old one.
    """
    unreturned = _collect_unreturned(state.ledger)
    pending = tuple(replace(claim, fence=fence) for claim in state.pending if claim.run_id in unreturned)
    spawned = tuple(run for run in state.spawned if run in unreturned)
    spawned_at = state.spawned_at if spawned else None
    dropped = {run: reason for run, reason in state.dropped.items() if run in unreturned}
    return replace(state, pending=pending, spawned=spawned, spawned_at=spawned_at, dropped=MappingProxyType(dropped))
