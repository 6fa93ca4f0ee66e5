"""The state machine of a job's retry sequence: a run, and the retries that follow its failure.

A job has at most one retry sequence, which waits for at most one attempt. Overlapping runs and reloads therefore cannot
cause duplicate retries.
"""

import dataclasses
from enum import Enum, auto

from msgspec import Struct
from msgspec.structs import replace

from cronstable.model.clock import Seconds
from cronstable.model.end_cause import NO_CAUSE, EndCause
from cronstable.model.policies import MIN_DEFERRAL, RetryPolicy
from cronstable.model.runs import RunKey, Trigger


class RetryWait(Struct, frozen=True):
    """A waiting attempt, ``due`` at that boot time. ``delay`` is the policy's delay for this attempt."""

    attempt: int
    due: float
    delay: Seconds


class RetrySequence(Struct, frozen=True):
    """The state of one job's retries.

    ``first``: its first run, which names the occurrence. ``attempt``: the number of the attempt started last.
    ``members``: ids of the active runs whose outcome affects the sequence. ``waiting``: the next attempt.
    ``deferrals``: how often the current attempt has been deferred.
    """

    policy: RetryPolicy
    first: RunKey
    attempt: int = 0
    members: frozenset[str] = frozenset()
    waiting: RetryWait | None = None
    deferrals: int = 0

    @property
    def next_attempt(self) -> int:
        """The number of the waiting attempt, or else of the one that was last passed on for its start."""
        return self.attempt if self.waiting is None else self.waiting.attempt


class EndReason(Enum):
    """Why a sequence ends on this daemon, if not by the result of one of its own runs."""

    # Another daemon may continue the sequence.
    OWNER_MOVED = auto()
    """Another node owns the job now."""
    STOPPING = auto()
    """The daemon stops while the attempt waits."""
    FAILED_DURING_STOP = auto()
    """A run has failed while the daemon was stopping."""
    GONE = auto()
    """Another daemon has taken the attempt over, launched it or ended it."""

    # The next attempt is wanted, and cannot be made.
    MAY_HAVE_STARTED = auto()
    """No store can rule out that another daemon has started the attempt."""
    SECRETS_GONE = auto()
    """The run had secret parameters, which are never stored."""
    NOT_ADMITTED = auto()
    """An admission rule has skipped the attempt."""

    # No further attempt is wanted.
    ALREADY_STARTED = auto()
    """A later attempt of the same occurrence has started."""
    RERUN_ELSEWHERE = auto()
    """Another node has rerun the occurrence, because it could not see this node's retry."""
    WORK_DONE = auto()
    """A run outside the sequence has succeeded in its place."""
    SUPERSEDED = auto()
    """A newer run or a resumed retry begins another sequence."""
    EXHAUSTED = auto()
    """An earlier leader has claimed the last attempt, or an edit has lowered the limit."""
    NO_KNOWN_FAILURE = auto()
    """An adopted retry was refused, and this daemon does not know the failure before it."""
    CANCELLED = auto()
    JOB_REMOVED = auto()
    DISABLED = auto()
    CONFIG_CHANGED = auto()
    """The edited job refuses the run's parameters, or its name has passed to another line of a crontab."""


class GateAnswer(Enum):
    """The verdict on whether a due attempt may start on this node."""

    GO = "go"
    NOT_NOW = "not now"
    MOVED = "moved"
    """Another node is known to own the job now."""


class Admitted(Struct, frozen=True):
    """Event: a run was admitted and is about to be spawned. An adopted retry names the run id of attempt 0."""

    key: RunKey
    policy: RetryPolicy
    first_run_id: str | None = None


class Failed(Struct, frozen=True):
    """Event: a run failed. ``retry_after`` is the least delay that its runner asked for."""

    key: RunKey
    retry_after: Seconds = 0.0
    exit_code: int | None = None
    cause: EndCause = NO_CAUSE


class Succeeded(Struct, frozen=True):
    """Event: a run succeeded."""

    key: RunKey


class RunDropped(Struct, frozen=True):
    """Event: a run was cancelled or replaced, or its outcome is unknown. It is not retried."""

    key: RunKey


class RetryDue(Struct, frozen=True):
    """Event: the waiting attempt is due. ``answer`` determines whether it may start."""

    answer: GateAnswer


class Hastened(Struct, frozen=True):
    """Event: the caller with the label ``by`` wants the waiting attempt now."""

    by: str


class RetryRefused(Struct, frozen=True):
    """Event: an approved attempt did not start, because of an overlap or the last check before the spawn."""

    key: RunKey | None
    answer: GateAnswer


class Resumed(Struct, frozen=True):
    """Event: a stored sequence continues, with ``attempt`` due in ``delay`` seconds. Ignored if the job has one."""

    first: RunKey
    policy: RetryPolicy
    attempt: int
    delay: Seconds


class Edited(Struct, frozen=True):
    """Event: the job has this ``policy`` now. A waiting attempt keeps its number and its time."""

    policy: RetryPolicy


class AlreadyClaimed(Struct, frozen=True):
    """Event: an approved attempt cannot start, because an earlier leader already claimed its number."""


class SequenceEnded(Struct, frozen=True):
    """Event: the sequence ends for one of the reasons in ``EndReason``."""

    is_passed_on: bool = False  # another node continues it


type RetryEvent = (
    Admitted
    | Failed
    | Succeeded
    | RunDropped
    | RetryDue
    | Hastened
    | RetryRefused
    | Resumed
    | Edited
    | AlreadyClaimed
    | SequenceEnded
)


class Nothing(Struct, frozen=True):
    """Action: do nothing."""


class Arm(Struct, frozen=True):
    """Action: wait for the next attempt."""

    wait: RetryWait


class Defer(Struct, frozen=True):
    """Action: postpone a due attempt. ``again`` is True if it was postponed before."""

    wait: RetryWait
    again: bool


class Relaunch(Struct, frozen=True):
    """Action: start ``attempt`` now."""

    attempt: int


class Abandon(Struct, frozen=True):
    """Action: leave ``attempt`` to the node that now owns the job."""

    attempt: int


class GiveUp(Struct, frozen=True):
    """Action: treat the failure as permanent."""


type Action = Nothing | Arm | Defer | Relaunch | Abandon | GiveUp


def step(sequence: RetrySequence | None, event: RetryEvent, now: float) -> tuple[RetrySequence | None, Action]:
    """Apply ``event`` at boot time ``now``. Return the job's new retry sequence and the action to take."""
    match event:
        case Admitted():
            return _admit(sequence, event), Nothing()
        case Failed():
            return _fail(sequence, event, now)
        case Succeeded(key):
            return (None if sequence is not None and key.run_id in sequence.members else sequence), Nothing()
        case RunDropped(key):
            return _drop(sequence, key), Nothing()
        case RetryDue(answer):
            return _handle_due(sequence, answer, now)
        case Hastened(by):
            return _hasten(sequence, by, now), Nothing()
        case RetryRefused(key, answer):
            return _refuse(sequence, key, answer, now)
        case Resumed():
            return (_resume(event, now) if sequence is None else sequence), Nothing()
        case Edited(policy):
            return _edit(sequence, policy), Nothing()
        case AlreadyClaimed():
            if sequence is not None and sequence.waiting is None and not sequence.members:
                return _arm_next(sequence, now, Failed(sequence.first))
            return sequence, Nothing()
        case SequenceEnded():
            return None, Nothing()


def _admit(sequence: RetrySequence | None, event: Admitted) -> RetrySequence | None:
    key = event.key
    match key.trigger:
        case Trigger.CATCHUP if sequence is not None and not is_newer(key, sequence):
            return sequence
        case Trigger.MANUAL | Trigger.RETRY if sequence is not None:
            return replace(sequence, members=sequence.members | {key.run_id})
        case _:
            first = key if event.first_run_id is None else dataclasses.replace(key, run_id=event.first_run_id)
            return RetrySequence(event.policy, first, key.attempt, frozenset({key.run_id}))


def is_newer(key: RunKey, sequence: RetrySequence) -> bool:
    """Return True if ``key`` belongs to an occurrence, and comes after all attempts of ``sequence``."""
    if key.scheduled_at is None:
        return False
    return (key.scheduled_at, key.attempt) > (sequence.first.scheduled_at or 0, sequence.attempt)


def _fail(sequence: RetrySequence | None, event: Failed, now: float) -> tuple[RetrySequence | None, Action]:
    key = event.key
    if sequence is None or key.run_id not in sequence.members:
        return sequence, GiveUp()
    left = replace(sequence, members=sequence.members - {key.run_id})
    if event.cause.kind in left.policy.except_kinds:
        return None, GiveUp()  # A manual run may have done the work too, so a waiting attempt ends with it.
    return (left, Nothing()) if left.waiting is not None else _arm_next(left, now, event)


def _arm_next(sequence: RetrySequence, now: float, failed: Failed) -> tuple[RetrySequence | None, Action]:
    attempt = sequence.attempt + 1
    if not sequence.policy.follows(sequence.attempt, failed.exit_code, failed.cause):
        return None, GiveUp()
    at_least = min(failed.retry_after, sequence.policy.longest)
    delay = max(sequence.policy.compute_delay(attempt, sequence.first.run_id), at_least)
    wait = RetryWait(attempt, now + delay, delay)
    return replace(sequence, waiting=wait, deferrals=0), Arm(wait)


def _resume(event: Resumed, now: float) -> RetrySequence:
    wait = RetryWait(event.attempt, now + event.delay, event.policy.compute_delay(event.attempt, event.first.run_id))
    return RetrySequence(event.policy, event.first, event.attempt - 1, waiting=wait)


def _edit(sequence: RetrySequence | None, policy: RetryPolicy) -> RetrySequence | None:
    if sequence is None:
        return None
    round_start = sequence.policy.find_round_start(sequence.attempt)
    return replace(sequence, policy=dataclasses.replace(policy, round_start=round_start))


def _hasten(sequence: RetrySequence | None, by: str, now: float) -> RetrySequence | None:
    if sequence is None or sequence.waiting is None:
        return sequence
    first = dataclasses.replace(sequence.first, started_by=by)
    return replace(sequence, first=first, waiting=replace(sequence.waiting, due=now))


def _drop(sequence: RetrySequence | None, key: RunKey) -> RetrySequence | None:
    if sequence is None or key.run_id not in sequence.members:
        return sequence
    left = replace(sequence, members=sequence.members - {key.run_id})
    return left if left.members or left.waiting is not None else None


def _handle_due(sequence: RetrySequence | None, answer: GateAnswer, now: float) -> tuple[RetrySequence | None, Action]:
    if sequence is None or sequence.waiting is None:
        return sequence, Nothing()
    wait = sequence.waiting
    match answer:
        case GateAnswer.GO:
            return replace(sequence, attempt=wait.attempt, waiting=None), Relaunch(wait.attempt)
        case GateAnswer.NOT_NOW:
            return _defer(sequence, wait, now)
        case GateAnswer.MOVED:
            return None, Abandon(wait.attempt)


def _refuse(
    sequence: RetrySequence | None, key: RunKey | None, answer: GateAnswer, now: float
) -> tuple[RetrySequence | None, Action]:
    if sequence is None or sequence.waiting is not None or (key is not None and key.run_id not in sequence.members):
        return (sequence if key is None else _drop(sequence, key)), Nothing()
    left = sequence if key is None else replace(sequence, members=sequence.members - {key.run_id})
    if answer is GateAnswer.MOVED:
        return None, Abandon(left.attempt)
    return _defer(left, RetryWait(left.attempt, now, left.policy.compute_delay(left.attempt, left.first.run_id)), now)


def _defer(sequence: RetrySequence, wait: RetryWait, now: float) -> tuple[RetrySequence, Action]:
    later = replace(wait, due=now + max(wait.delay, MIN_DEFERRAL))
    deferred = replace(sequence, waiting=later, deferrals=sequence.deferrals + 1)
    return deferred, Defer(later, again=sequence.deferrals > 0)
