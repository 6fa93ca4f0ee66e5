"""Decides what stays in the stream of the changes for several jobs. The store keeps only its newest records."""

from collections.abc import Sequence

from msgspec import Struct

from cronstable_daemon.engine.gate.rules.pause_set import drop_old, has_effect
from cronstable_daemon.engine.gate.rules.pauses import PauseChange


class TrimmedStream(Struct, frozen=True):
    """``changes`` are in the order of their records. The last ones are ``renewed``, and must be written again."""

    changes: Sequence[PauseChange]
    renewed: Sequence[PauseChange]


def trim_stream(stream: Sequence[PauseChange], size: int, now: float) -> TrimmedStream:
    """Drop the oldest records, until ``size`` are left. A change that still has an effect moves to the end instead.

    If more than ``size`` changes have an effect, the oldest of them are lost. Only the present stays exact: a dropped
    resume makes a renewed pause seem to have lasted until the next change of that job.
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
        if not is_in_own_stream and has_effect(change, ordered[:index], ordered[index + 1 :], now):
            renewed.append(change)
        else:
            excess -= 1
    if excess > 0:
        # Writing all of them again would save none.
        return TrimmedStream(renewed[-size:], [])
    return TrimmedStream(renewed, renewed)
