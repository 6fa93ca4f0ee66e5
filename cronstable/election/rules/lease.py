"""The lease state machine of one process: ``step(state, event, now) -> (state, commands)``.

The driver sends ``DriverIdle``, carries out the resulting store request and feeds the answer back. Times are seconds on
the boot clock, which counts suspend, unless they are called wall times. election/README.md explains the rules that
prevent two leaders.
"""

import math
from dataclasses import replace
from typing import Final, assert_never

from msgspec import structs

from cronstable.election.rules.lease_state import (
    Acquire,
    Answered,
    Command,
    DriverIdle,
    Event,
    Finished,
    Gained,
    InFlight,
    LeasePhase,
    LeaseState,
    LeaseTiming,
    Loss,
    Lost,
    Note,
    NoteLevel,
    Observe,
    ObservedRecord,
    Quorum,
    Release,
    Renew,
    Request,
    RequestFailed,
    Resign,
    SetDrained,
    Stop,
    Tick,
    WaitUntil,
    WatchCancelled,
)
from cronstable.election.rules.rollback import Version
from cronstable.model.clock import Instant, Seconds
from cronstable.model.lease import Grant, Held, Holder, LeaseRecord, Observation, Seen, Unreadable, Vacant

LONGEST_STORED_TTL: Final = 3600.0
"""Upper limit in seconds for a ttl read from the store, unless this node's own ttl is longer."""
CHALLENGER_MARGIN: Final = 1.0
"""Seconds that a challenger waits after a record's wall expiry before taking over."""
MIN_RETRY_DELAY: Final = 0.5
"""Minimum seconds between requests to a failing store."""
MAX_RETRY_DELAY: Final = 2.0
RELEASE_WITHIN: Final = 5.0
"""Maximum seconds to release the lease on shutdown. Supervisors usually kill the daemon after 10 or 30 seconds."""
REMEMBERED_NONCES: Final = 32
LATE_ANSWER_MESSAGE: Final = "the answer came after its deadline"
RESTART_MESSAGE: Final = "this node's previous daemon died as leader; its lease was taken over at once"


# -- queries ----------------------------------------------------------------------------------------------------------


def is_quorate(state: LeaseState, boot: float) -> bool:
    """Return True if the store answered within the last ttl."""
    return state.quorum_until is not None and boot < state.quorum_until


def is_leader(state: LeaseState, boot: float) -> bool:
    """Return True if this process may act as leader at boot time ``boot``."""
    return (
        state.phase is LeasePhase.RUNNING
        and not state.resigning
        and state.grant is not None
        and state.deadline is not None
        and boot < state.deadline
        and is_quorate(state, boot)
    )


def is_available(state: LeaseState, boot: float) -> bool:
    """Return True if PreferLeader jobs may run here, which they do unless another node is known to lead."""
    return not state.is_drained and (not is_quorate(state, boot) or state.grant is not None or state.holder is None)


def get_leader_name(state: LeaseState, boot: float) -> str | None:
    """Return the leader's display name, or None if no leader is known or this node has no quorum."""
    if not is_quorate(state, boot):
        return None
    if is_leader(state, boot):
        return state.me.name
    if state.grant is not None or state.holder is None or is_holder_proven_dead(state):
        return None
    if state.is_drained and state.released is not None and state.holder == state.released.holder:
        return None  # The release has failed, so the lease still names this process.
    # A candidate would take over a lease that is not renewed. A drained node would name its dead holder for ever.
    seen = state.observed if state.is_drained and not state.expires_itself else None
    is_dead = seen is not None and boot >= seen.since + get_stored_ttl(seen.record, state.timing)
    return None if is_dead else state.holder.name


def find_next_expiry(state: LeaseState, boot: float) -> float | None:
    """Return the next boot time at which leadership or quorum expires, or None."""
    upcoming = [at for at in (state.deadline, state.quorum_until) if at is not None and at > boot]
    return min(upcoming, default=None)


def get_stored_ttl(record: LeaseRecord, timing: LeaseTiming) -> Seconds:
    """Return the seconds for which ``record`` must stay unchanged before a takeover."""
    return clamp_ttl(record, timing.ttl, timing.floor)


def clamp_ttl(record: LeaseRecord, own: Seconds, floor: Seconds) -> Seconds:
    """Return the record's ttl, at least ``floor`` and at most an hour or ``own``. Use ``own`` for an invalid ttl."""
    ttl = record.ttl
    if math.isnan(ttl) or ttl <= 0:
        return own
    return min(max(ttl, floor), max(LONGEST_STORED_TTL, own))


def is_holder_proven_dead(state: LeaseState) -> bool:
    """Return True if the process that wrote the observed record has provably ended.

    A fence below the highest one seen proves nothing. The store went back in time, and a later holder may be alive.
    """
    observed = state.observed
    return observed is not None and observed.record.nonce in state.dead_writes and observed.record.fence == state.fence


def list_own_nonces(state: LeaseState, request: Acquire | Renew) -> tuple[str, ...]:
    """Return the nonces of this process that the lease can have once ``request`` is sent."""
    earlier = (request.grant.nonce, *request.grant.tried) if isinstance(request, Renew) else state.unsettled
    return (*earlier, request.nonce)


def compute_takeover_time(state: LeaseState, now: Instant) -> float | None:
    """Return the boot time from which the observed record may be taken over, or None if it never may."""
    if is_holder_proven_dead(state):
        return now.boot
    observed = state.observed
    if observed is None or state.expires_itself:
        return None
    return compute_dead_time(observed, get_stored_ttl(observed.record, state.timing), now)


def compute_dead_time(observed: ObservedRecord, ttl: Seconds, now: Instant) -> float:
    """Return the boot time from which the holder of an unchanged record counts as dead."""
    unchanged_until = observed.since + ttl
    if observed.record.expires_at is None:
        return unchanged_until
    if not math.isfinite(observed.record.expires_at):
        return observed.since + 2 * ttl
    expired = now.boot + max(0.0, observed.record.expires_at + CHALLENGER_MARGIN - now.wall)
    return max(unchanged_until, min(expired, observed.since + 2 * ttl))


# -- the machine ------------------------------------------------------------------------------------------------------

type Result = tuple[LeaseState, tuple[Command, ...]]


def step(state: LeaseState, event: Event, now: Instant) -> Result:
    """Apply one event. Only ``DriverIdle`` produces a ``Request``, ``WaitUntil`` or ``Finished``, and at most one."""
    match event:
        case DriverIdle():
            after, commands = _handle_idle(state, event, now)
        case Answered(observation):
            after, commands = _handle_answer(state, observation, now)
        case RequestFailed(detail):
            after, commands = _handle_failure(state, detail, now)
        case WatchCancelled():
            after = structs.replace(state, in_flight=None, next_at=now.boot)
            commands = ()
        case Tick():
            after = state
            commands = ()
        case Stop():
            after, commands = _stop(state, now)
        case Resign(seconds):
            after = _resign(state, seconds, now)
            commands = ()
        case SetDrained(is_drained):
            after = structs.replace(state, is_drained=is_drained)
            commands = ()
        case _:
            assert_never(event)
    return _announce(_apply_drain(after), commands, now)


def _apply_drain(state: LeaseState) -> LeaseState:
    """Make a drained node resign its term, even one won after the drain. Stop resigning once the term is gone."""
    if state.is_drained and state.grant is not None and not state.resigning:
        return structs.replace(state, resigning=True, deadline=None, retry_due=False, loss=Loss.DRAINED)
    return structs.replace(state, resigning=False) if state.resigning and state.grant is None else state


def _announce(state: LeaseState, commands: tuple[Command, ...], now: Instant) -> Result:
    leading = is_leader(state, now.boot)
    quorate = is_quorate(state, now.boot)
    if leading == state.leading and quorate == state.quorate and state.loss is None:
        return state, commands
    notices: list[Command] = []
    if quorate != state.quorate:
        notices.append(Quorum(quorate))
    if leading and not state.leading and state.grant is not None and state.deadline is not None:
        notices.append(Gained(state.grant.fence, state.deadline))
    elif state.leading and not leading:
        notices.append(Lost(state.loss or Loss.DEADLINE))
    return structs.replace(state, leading=leading, quorate=quorate, loss=None), (*notices, *commands)


def _handle_idle(state: LeaseState, event: DriverIdle, now: Instant) -> Result:
    if state.in_flight is not None:
        raise ValueError("DriverIdle while a request is in flight: the driver must send one request at a time")
    if state.phase is not LeasePhase.RUNNING:
        return _continue_stopping(state, now)
    if state.needs_new_token:
        state = structs.replace(state, me=Holder(state.me.name, event.token), needs_new_token=False, unsettled=())
    if state.retry_due:
        # The delay is computed here, once per failure, because only `DriverIdle` carries jitter.
        state = structs.replace(state, retry_due=False, next_at=now.boot + _compute_retry_delay(state, event.jitter))
    request = _choose_request(state, event.nonce, now)
    if isinstance(request, WaitUntil):
        return state, (request,)
    return structs.replace(state, in_flight=InFlight(request, now.boot)), (request,)


def _compute_retry_delay(state: LeaseState, jitter: float) -> Seconds:
    longest = MIN_RETRY_DELAY if state.grant is not None else min(MAX_RETRY_DELAY, state.timing.renew_every)
    base = min(MIN_RETRY_DELAY * 2.0 ** min(state.failures - 1, 8), max(MIN_RETRY_DELAY, longest))
    return base * (1 + jitter / 2)


def _choose_request(state: LeaseState, nonce: str, now: Instant) -> Request | WaitUntil:
    by = now.boot + state.timing.op_timeout
    if state.resigning and state.grant is not None:
        return Release(state.grant, by)
    acquire_at = _find_acquire_time(state, now) if state.failures == 0 and state.grant is None else None
    if acquire_at is not None and now.boot >= acquire_at:
        over = Seen(state.observed.record) if state.vacant is None and state.observed is not None else None
        return Acquire(state.me, state.timing.ttl, nonce, over, by)
    if now.boot < state.next_at:
        return WaitUntil(min(state.next_at, acquire_at or state.next_at))
    if state.grant is not None:
        return Renew(state.grant, nonce, by)
    # After a failure the watch has no cut-off. One in the past would cancel every watch before the store could answer.
    return Observe(by + state.timing.watch, acquire_at if state.timing.watch > 0 else None)


def _find_acquire_time(state: LeaseState, now: Instant) -> float | None:
    """Return the earliest boot time to try acquiring the lease, based on the last observation."""
    at = state.vacant_since if state.vacant is not None else compute_takeover_time(state, now)
    return None if at is None or state.is_drained else max(at, state.abstain_until)


def _handle_answer(state: LeaseState, observation: Observation | None, now: Instant) -> Result:
    in_flight = state.in_flight
    if in_flight is None:
        return state, ()
    request = in_flight.request
    if isinstance(request, Release):
        return structs.replace(_finish_release(state, now), holder=None), ()
    if observation is None:
        return _handle_failure(state, "the store returned no observation", now)
    late = now.boot > request.by
    match observation:
        case Held(grant):
            return _handle_held(state, in_flight, grant, late, now)
        case Unreadable(detail):
            return _handle_unreadable(state, detail, now)
        case Seen(record):
            after, notes = _handle_seen(_record_contact(state, now), in_flight, record, now)
        case Vacant():
            after = _handle_vacant(_record_contact(state, now), request, observation, now)
            notes = ()
        case _:
            assert_never(observation)
    if late:
        # A late answer can end this node's leadership, but it does not extend quorum.
        after = structs.replace(after, quorum_until=state.quorum_until, failures=state.failures + 1, retry_due=True)
        notes = (*notes, Note("round", NoteLevel.WARNING, LATE_ANSWER_MESSAGE))
    return after, notes


def _record_contact(state: LeaseState, now: Instant) -> LeaseState:
    until = now.boot + state.timing.ttl
    return structs.replace(state, quorum_until=until, failures=0, retry_due=False, in_flight=None)


def _handle_held(state: LeaseState, in_flight: InFlight, grant: Grant, late: bool, now: Instant) -> Result:
    request = in_flight.request
    if not isinstance(request, Acquire | Renew) or grant.nonce != request.nonce or grant.holder.token != state.me.token:
        return _handle_failure(state, "the store returned a grant that this process did not request", now)
    if isinstance(request, Renew) and grant.fence != request.grant.fence:
        return _handle_failure(state, "the store changed the fence of a term at its renewal", now)
    notes: list[Command] = []
    if is_holder_proven_dead(state):
        notes.append(Note("restart", NoteLevel.INFO, RESTART_MESSAGE))
    if isinstance(request, Acquire) and state.fence is not None and grant.fence <= state.fence:
        notes.append(Note("fence", NoteLevel.ERROR, f"the fence went back from {state.fence} to {grant.fence}"))
    holding = structs.replace(
        state,
        grant=replace(grant, tried=()) if grant.tried else grant,
        holder=state.me,
        fence=grant.fence,
        expiry=grant.expires_at,
        observed=None,
        vacant=None,
        unreadable_at=None,
        unsettled=(),
    )
    if late:
        # This node holds the lease, but the remaining time is unknown. Renew it before acting.
        failed, more = _handle_failure(holding, LATE_ANSWER_MESSAGE, now)
        return failed, (*notes, *more)
    granted = min(grant.ttl, state.timing.ttl)
    usable = granted >= state.timing.floor
    if not usable and not state.short_ttl:
        notes.append(
            Note(
                "ttl", NoteLevel.WARNING, f"the store grants {granted:g} s, below {state.timing.floor:g} s: not leading"
            )
        )
    if usable and state.short_ttl:
        notes.append(Note("ttl", NoteLevel.INFO, f"the store grants {granted:g} s again"))
    cadence = min(state.timing.renew_every, max(1.0, granted / 3)) if usable else state.timing.renew_every
    after = structs.replace(
        _record_contact(holding, now),
        deadline=in_flight.sent + granted - state.timing.margin if usable else None,
        short_ttl=not usable,
        next_at=max(now.boot, in_flight.sent + cadence),
        loss=None if usable else Loss.SHORT_TTL,
    )
    return after, tuple(notes)


def _handle_seen(state: LeaseState, in_flight: InFlight, record: LeaseRecord, now: Instant) -> Result:
    request = in_flight.request
    has_own_token = record.holder.token == state.me.token
    if state.grant is not None and isinstance(request, Renew):
        tried = _add_tried_nonce(state.grant, request.nonce)
        if tried.owns(record):
            # A race inside the store: the record is still this node's, so the term is neither lost nor extended.
            return _schedule_retry(structs.replace(state, grant=tried), "the store refused to renew")
        if record.holder.token and Version.of(record).precedes(Version.of(state.grant)):
            return _handle_rollback(state, in_flight, record, now), ()
        state = structs.replace(state, grant=None, deadline=None, loss=Loss.CLONED if has_own_token else Loss.TAKEN)
    if has_own_token:
        return _handle_own_token(_record_holder(state, record), in_flight, record, now)
    if isinstance(request, Acquire) and request.over is not None and _is_same_record(request.over.record, record):
        return _schedule_retry(_record_holder(state, record), "the store refused a takeover of an unchanged record")
    return _watch_record(state, in_flight, record, now), ()


def _handle_rollback(state: LeaseState, in_flight: InFlight, record: LeaseRecord, now: Instant) -> LeaseState:
    """End a term whose renewal found an older write. The next term reads the claim log again.

    This process may replace its own write at once if its deadline has not passed. After the deadline, the store may
    have forgotten a successor that still acts. Another node's write may have been renewed since the rollback.
    """
    is_own = record.holder.token == state.me.token
    is_free = is_own and Version.of(record).count is not None and is_leader(state, now.boot)
    return structs.replace(
        _watch_record(state, in_flight, record, now),
        grant=None,
        deadline=None,
        loss=Loss.WENT_BACK,
        needs_new_token=is_own,
        observed=ObservedRecord(record, -math.inf if is_free else now.boot),
    )


def _record_holder(state: LeaseState, record: LeaseRecord) -> LeaseState:
    return structs.replace(
        state, holder=record.holder, fence=max(record.fence, state.fence or 0), expiry=record.expires_at
    )


def _handle_own_token(state: LeaseState, in_flight: InFlight, record: LeaseRecord, now: Instant) -> Result:
    """Handle a record with this process's token: an unanswered acquisition, an earlier term, or a clone's write."""
    request = in_flight.request
    tried = (*state.unsettled, request.nonce) if isinstance(request, Acquire) else state.unsettled
    if record.nonce in tried:
        grant = Grant(record.holder, record.fence, record.nonce, record.ttl, record.expires_at)
        adopted = structs.replace(state, grant=grant, deadline=None, observed=None, vacant=None, next_at=now.boot)
        return adopted, (Note("adopt", NoteLevel.INFO, "an unanswered acquisition succeeded: renewing the lease"),)
    notes = (
        () if _is_past_write(state, record) else (Note("clone", NoteLevel.ERROR, f"{Loss.CLONED}: taking a new token"),)
    )
    return structs.replace(_watch_record(state, in_flight, record, now), needs_new_token=True), notes


def _is_past_write(state: LeaseState, record: LeaseRecord) -> bool:
    """Return True if a record with this process's token is left over from a term that has ended."""
    released = state.released
    if released is not None and (released.owns(record) or Version.of(record).precedes(Version.of(released))):
        return True
    return record.fence < (state.fence or 0)


def _watch_record(state: LeaseState, in_flight: InFlight, record: LeaseRecord, now: Instant) -> LeaseState:
    observed = state.observed
    if observed is None or not _is_same_record(observed.record, record):
        observed = ObservedRecord(record, now.boot)
    raced = isinstance(in_flight.request, Acquire)
    # Restart a watch at once if it blocked for a while. Pause after an immediate answer, to avoid a busy loop.
    waited = state.timing.watch > 0 and now.boot - in_flight.sent >= state.timing.poll
    pause = max(MIN_RETRY_DELAY, state.timing.poll) if raced else state.timing.poll
    next_at = now.boot if waited and not raced else now.boot + pause
    return structs.replace(
        _record_holder(state, record), observed=observed, vacant=None, unreadable_at=None, next_at=next_at
    )


def _is_same_record(record: LeaseRecord, other: LeaseRecord) -> bool:
    return record.mark == other.mark if record.mark and other.mark else record == other


def _handle_vacant(state: LeaseState, request: Request, answer: Vacant, now: Instant) -> LeaseState:
    raced = isinstance(request, Acquire)
    acquire_at = _find_vacancy_time(state, answer, raced, now)
    fence = state.fence
    if answer.fence is not None:
        fence = max(answer.fence, state.fence or 0)
    # Remember the last holder while it may still act, so that PreferLeader jobs do not run here too.
    holder_may_act = acquire_at > now.boot and not raced and state.grant is None
    return structs.replace(
        state,
        grant=None,
        deadline=None,
        holder=state.holder if holder_may_act else None,
        expiry=None,
        fence=fence,
        observed=None,
        vacant=answer,
        vacant_since=acquire_at,
        next_at=now.boot + state.timing.poll,
        loss=Loss.VANISHED if state.grant is not None else None,
    )


def _find_vacancy_time(state: LeaseState, answer: Vacant, raced: bool, now: Instant) -> float:
    """Return the boot time from which a vacant lease may be acquired.

    A released lease is free at once. After a deletion or rollback, its holder may act for one more ttl. A release keeps
    the fence, so a missing or lower fence reveals those cases.
    """
    if state.vacant is not None and state.vacant_since is not None and not raced:
        return state.vacant_since
    acquire_at = now.boot + max(MIN_RETRY_DELAY, state.timing.poll) if raced else now.boot
    observed = state.observed
    released = answer.fence is not None and (observed is None or answer.fence >= observed.record.fence)
    if not released and not state.expires_itself:
        if observed is not None:
            acquire_at = now.boot + get_stored_ttl(observed.record, state.timing)
        if state.unreadable_at is not None:
            acquire_at = max(acquire_at, state.unreadable_at + state.timing.ttl)
    return acquire_at


def _handle_unreadable(state: LeaseState, detail: str, now: Instant) -> Result:
    after, _ = _handle_failure(state, detail, now)
    note = Note("unreadable", NoteLevel.ERROR, f"the lease cannot be read, and is left alone: {detail}")
    observed = None if state.observed is None else ObservedRecord(state.observed.record, now.boot)
    return structs.replace(after, observed=observed, vacant=None, unreadable_at=now.boot), (note,)


def _handle_failure(state: LeaseState, detail: str, now: Instant) -> Result:
    in_flight = state.in_flight
    if in_flight is None:
        return state, ()
    after = _remember_nonce(state, in_flight.request)
    if isinstance(in_flight.request, Release):
        note = Note("release", NoteLevel.WARNING, f"the lease was not released and runs out by itself: {detail}")
        return _finish_release(after, now), (note,)
    return _schedule_retry(after, detail)


def _schedule_retry(state: LeaseState, detail: str) -> Result:
    after = structs.replace(state, in_flight=None, failures=state.failures + 1, retry_due=True)
    return after, (Note("round", NoteLevel.WARNING, detail),)


def _remember_nonce(state: LeaseState, request: Request) -> LeaseState:
    """Remember the nonce of an unanswered write, because the write may have taken effect."""
    if isinstance(request, Acquire) and state.grant is None:
        return structs.replace(state, unsettled=(*state.unsettled, request.nonce)[-REMEMBERED_NONCES:], vacant=None)
    if isinstance(request, Renew) and state.grant is not None:
        return structs.replace(state, grant=_add_tried_nonce(state.grant, request.nonce))
    return state


def _add_tried_nonce(grant: Grant, nonce: str) -> Grant:
    if nonce == grant.nonce:
        return grant
    return replace(grant, tried=(*grant.tried, nonce)[-REMEMBERED_NONCES:])


def _resign(state: LeaseState, seconds: Seconds, now: Instant) -> LeaseState:
    if state.phase is not LeasePhase.RUNNING:
        return state
    if state.grant is None:
        return structs.replace(state, abstain_until=min(state.abstain_until, now.boot + seconds))
    return structs.replace(
        state,
        resigning=True,
        abstain_until=now.boot + seconds,
        deadline=None,
        next_at=now.boot,
        retry_due=False,
        loss=Loss.RESIGNED,
    )


def _finish_release(state: LeaseState, now: Instant) -> LeaseState:
    """Forget the grant after a release, whether or not the release succeeded."""
    phase = state.phase if state.phase is LeasePhase.RUNNING else LeasePhase.STOPPED
    return structs.replace(
        state, in_flight=None, grant=None, released=state.grant, resigning=False, next_at=now.boot, phase=phase
    )


def _stop(state: LeaseState, now: Instant) -> Result:
    if state.phase is not LeasePhase.RUNNING:
        return state, ()
    if state.in_flight is not None:
        state = structs.replace(_remember_nonce(state, state.in_flight.request), in_flight=None)
    stop_by = now.boot + min(2 * state.timing.op_timeout, RELEASE_WITHIN)
    return structs.replace(state, phase=LeasePhase.STOPPING, deadline=None, loss=Loss.STOPPED, stop_by=stop_by), ()


def _continue_stopping(state: LeaseState, now: Instant) -> Result:
    """Release the lease after ``Stop``. If an acquisition went unanswered, first read the lease once to check."""
    by = min(now.boot + state.timing.op_timeout, state.stop_by)
    request: Request
    if state.phase is not LeasePhase.STOPPED and state.grant is not None:
        request = Release(state.grant, by)
    elif state.phase is LeasePhase.STOPPING and state.unsettled:
        state = structs.replace(state, phase=LeasePhase.FINAL_READ)
        request = Observe(by)
    else:
        return structs.replace(state, phase=LeasePhase.STOPPED), (Finished(),)
    return structs.replace(state, in_flight=InFlight(request, now.boot)), (request,)
