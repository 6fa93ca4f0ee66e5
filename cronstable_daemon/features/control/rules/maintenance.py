"""Decides whether a resume of all jobs belongs to an earlier pause of all jobs, and so keeps the jobs' own pauses."""

from collections.abc import Sequence
from typing import Final

from cronstable.model.clock import Seconds
from cronstable_daemon.engine.gate.rules.pauses import PauseChange

LATE_RESUME: Final[Seconds] = 86_400.0
"""How long after the planned end of a pause for all jobs a resume still belongs to it. Maintenance can overrun."""


def list_layers_to_resume(changes: Sequence[PauseChange], *, now: float, own_pause_since: float) -> set[str]:
    """Return the layers of the pauses for all jobs that a resume at the wall time ``now`` belongs to.

    ``changes`` are in their order. ``own_pause_since`` is the start of the newest own pause of any job.

    A pause that has ended still counts, because a script may resume late or twice. It no longer counts once somebody
    has paused a job after its end. A script may pause some jobs by name, and end that with a resume of all jobs.
    """
    layers = set()
    for index, change in enumerate(changes):
        if change.pause is None or not change.pause_layer:
            continue
        if not change.is_in_force(now - LATE_RESUME):
            continue
        resumed_at = (each.at for each in changes[index + 1 :] if _resumes_layer(each, change.pause_layer))
        ended_at = min([change.pause.until, *resumed_at])
        if own_pause_since < ended_at:
            layers.add(change.pause_layer)
    return layers


def _resumes_layer(change: PauseChange, layer: str) -> bool:
    if change.pause is not None:
        return False
    if change.layer:
        return change.layer == layer
    return "*" in change.patterns
