"""Retry delays, and the state machine of a job's retry sequence.

A job has at most one retry sequence, which waits for at most one attempt. Overlapping runs and reloads therefore cannot
cause duplicate retries.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from enum import Enum
from hashlib import sha256
from typing import Any, Final, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from cronstable.model.clock import Seconds
from cronstable.model.job import RETRY_DEFAULTS, Json
from cronstable.model.runs import RunKey, Trigger

MIN_DEFERRAL: Seconds = 1.0
"""The shortest wait before a deferred attempt is checked again."""


class RetryPolicy(Struct, frozen=True):
    """The settings of ``onFailure.retry``. ``maximum`` is the number of retries, -1 if unlimited.

    ``jitter`` is the largest fraction by which a delay is shortened. It spreads out jobs that failed together.
    """

    maximum: int = 0
    initial: Seconds = 1.0
    longest: Seconds = 300.0
    multiplier: float = 2.0
    jitter: float = 0.0

    def allows(self, attempt: int) -> bool:
        """Return True if ``attempt`` is within the retry limit. The first retry is attempt 1."""
        return self.maximum < 0 or attempt <= self.maximum or 0 < self.count_retries(attempt) <= self.maximum

    def count_retries(self, attempt: int) -> int:
        """Return the place of ``attempt`` in its round. An operator's rerun begins a round, which has all retries.

        The last number of a round is left for the rerun of an interrupted run. So a number identifies its round.
        """
        return attempt % (self.maximum + 2) if self.maximum > 0 else attempt

    def begin_round(self, last: int) -> int:
        """Return the number of an operator's rerun that follows the attempt ``last``."""
        return last - self.count_retries(last) + self.maximum + 2 if self.maximum > 0 else last + 1

    def is_repeated(self, attempt: int) -> bool:
        """Return True if ``attempt`` is known to belong to an operator's rerun."""
        return self.count_retries(attempt) < attempt

    def compute_delay(self, attempt: int, run_id: str = "") -> Seconds:
        """Return the delay before ``attempt`` (1 is the first retry). The first run's ``run_id`` seeds the jitter."""
        try:
            grown = self.initial * self.multiplier ** (self.count_retries(attempt) - 1)
        except OverflowError:
            grown = self.longest
        fraction = int.from_bytes(sha256(f"{run_id}/{attempt}".encode()).digest()[:8]) / 2**64
        return min(grown, self.longest) * (1 - self.jitter * fraction)

    @property
    def attempts(self) -> int | None:
        """The maximum number of retries, None if unlimited."""
        return None if self.maximum < 0 else self.maximum


NO_RETRIES: Final = RetryPolicy()


def read_retry_policy(keys: Mapping[str, Json]) -> RetryPolicy:
    """Read the retry policy from ``JobOptions.raw``. The default is no retries."""
    hook = keys.get("onFailure")
    retry = hook.get("retry") if isinstance(hook, dict) else None
    if not isinstance(retry, dict):
        return NO_RETRIES

    numbers: dict[str, Any] = {**RETRY_DEFAULTS, **retry}
    return RetryPolicy(
        int(numbers["maximumRetries"]),
        float(numbers["initialDelay"]),
        float(numbers["maximumDelay"]),
        float(numbers["backoffMultiplier"]),
        float(numbers.get("jitter", NO_RETRIES.jitter)),
    )


class RetryWait(Struct, frozen=True):
    """A waiting attempt, ``due`` at that boot time. ``compute_delay`` is the policy's delay for this attempt."""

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
    """Event: a stored sequence continues, with ``attempt`` due in ``compute_delay`` seconds.

    Ignored if one is active.
    """

    first: RunKey
    policy: RetryPolicy
    attempt: int
    delay: Seconds


class AlreadyClaimed(Struct, frozen=True):
    """Event: an approved attempt cannot start, because an earlier leader already claimed its number."""


class SequenceEnded(Struct, frozen=True):
    """Event: the sequence ends, because its job was removed, disabled, changed or cancelled, or the daemon stops."""


RetryEvent: TypeAlias = (
    Admitted
    | Failed
    | Succeeded
    | RunDropped
    | RetryDue
    | Hastened
    | RetryRefused
    | Resumed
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


Action: TypeAlias = Nothing | Arm | Defer | Relaunch | Abandon | GiveUp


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
        case AlreadyClaimed():
            if sequence is not None and sequence.waiting is None and not sequence.members:
                return _arm_next(sequence, now, 0.0)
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
    return (left, Nothing()) if left.waiting is not None else _arm_next(left, now, event.retry_after)


def _arm_next(sequence: RetrySequence, now: float, at_least: Seconds) -> tuple[RetrySequence | None, Action]:
    attempt = sequence.attempt + 1
    if not sequence.policy.allows(attempt):
        return None, GiveUp()
    delay = max(sequence.policy.compute_delay(attempt, sequence.first.run_id), min(at_least, sequence.policy.longest))
    wait = RetryWait(attempt, now + delay, delay)
    return replace(sequence, waiting=wait, deferrals=0), Arm(wait)


def _resume(event: Resumed, now: float) -> RetrySequence:
    wait = RetryWait(event.attempt, now + event.delay, event.policy.compute_delay(event.attempt, event.first.run_id))
    return RetrySequence(event.policy, event.first, event.attempt - 1, waiting=wait)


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
        return sequence if key is None else _drop(sequence, key), Nothing()
    left = sequence if key is None else replace(sequence, members=sequence.members - {key.run_id})
    if answer is GateAnswer.MOVED:
        return None, Abandon(left.attempt)
    return _defer(left, RetryWait(left.attempt, now, left.policy.compute_delay(left.attempt, left.first.run_id)), now)


def _defer(sequence: RetrySequence, wait: RetryWait, now: float) -> tuple[RetrySequence, Action]:
    later = replace(wait, due=now + max(wait.delay, MIN_DEFERRAL))
    return replace(sequence, waiting=later, deferrals=sequence.deferrals + 1), Defer(
        later, again=sequence.deferrals > 0
    )
