"""Trims the stream that holds the pauses and resumes of several jobs at once.

The store keeps only a stream's newest records. So an old change that is still needed is *renewed*: it is written again.
"""

from collections.abc import Sequence

from msgspec import Struct

from cronstable_daemon.engine.gate.rules.pause_set import drop_old, may_have_effect
from cronstable_daemon.engine.gate.rules.pauses import PauseChange


class TrimmedStream(Struct, frozen=True):
    """The result of a trim."""

    changes: Sequence[PauseChange]
    """All that stays, in the order of the records."""
    renewed: Sequence[PauseChange]
    """The changes that have moved to the end. The caller must write them again."""


def trim_stream(stream: Sequence[PauseChange], size: int, now: float) -> TrimmedStream:
    """Drop the oldest changes until ``size`` are left. Renew those that may still have an effect.

    This has two limits. If more than ``size`` changes have an effect, the oldest of them are lost. And if a job's
    resume is dropped but the earlier pause is renewed, the job's past shows that pause as longer than it was.
    """
    ordered = drop_old(stream, now)
    places = {change.id: index for index, change in enumerate(ordered)}
    recent = [change for change in stream if change.id in places]
    excess = len(recent) - size
    renewed: list[PauseChange] = []
    for position, change in enumerate(recent):
        if excess <= 0:
            return TrimmedStream([*recent[position:], *renewed], renewed)
        index = places[change.id]
        # A change for one job is also in that job's stream.
        is_in_own_stream = len(change.names) == 1 and not change.patterns
        if not is_in_own_stream and may_have_effect(change, ordered[:index], ordered[index + 1 :], now):
            renewed.append(change)
        else:
            excess -= 1
    if excess > 0:
        # Writing all of them again would save none.
        return TrimmedStream(renewed[-size:], [])
    return TrimmedStream(renewed, renewed)
