"""The messages by which peers find out whether an occurrence has been started."""

import hashlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

from msgspec import Struct

from cronstable.model.clock import EpochSeconds, Seconds

ROLLOUT_WAIT: Final[Seconds] = 15.0
"""How long a rollout lasts after its latest step, and how long an occurrence waits in it."""
RESTART_WAIT: Final[Seconds] = 30.0
"""The same, if that step is the stop of a peer."""
KEPT_FOR: Final[Seconds] = 2 * RESTART_WAIT
"""How long after its scheduled time a node remembers that an occurrence was decided."""
MAX_LISTED: Final = 4000
"""The most occurrences in one message. An answer that lists them twice still fits its size limit."""

type OccurrenceId = tuple[EpochSeconds, int]
"""The scheduled time, and a hash of the job's name."""


def identify_occurrence(job: str, at: EpochSeconds) -> OccurrenceId:
    """Return the id of an occurrence. Its size does not depend on the job's name."""
    return at, int.from_bytes(hashlib.blake2b(job.encode("utf-8", "surrogatepass"), digest_size=6).digest())


class Uptime(Struct, frozen=True):
    """One process of a node, in its own wall time. ``until`` is set once it has stopped in order."""

    node: str
    since: float
    until: float | None = None


class Question(Struct, frozen=True, tag="occurrences"):
    """Asks about the occurrences that the sender is about to start. A stopping sender lists its ``decided`` ones.

    ``horizon``: the sender has not kept its decisions about this scheduled time and earlier ones.
    """

    sender: Uptime
    horizon: float
    asked: Sequence[OccurrenceId] = ()
    decided: Sequence[OccurrenceId] = ()


class Answer(Struct, frozen=True):
    """What a node knows of the other processes, and of the occurrences in a ``Question``.

    ``decided``: some node has started or skipped them. ``busy``: the sender is about to start them.
    ``waiting``: they came due on the sender, which has left them open.
    """

    sender: Uptime
    horizon: float
    others: Sequence[Uptime] = ()
    decided: Sequence[OccurrenceId] = ()
    busy: Sequence[OccurrenceId] = ()
    waiting: Sequence[OccurrenceId] = ()


def is_accounted_for(at: EpochSeconds, answers: Sequence[Answer], size: int) -> bool:
    """Return True if ``answers`` cover every process that could have started an occurrence at ``at``.

    ``size`` is the number of nodes in the cluster. Such a process must have answered, or have stopped in order.
    """
    present = {answer.sender for answer in answers}
    by_node = _group([*present, *(each for answer in answers for each in answer.others)])
    is_remembered = all(at > answer.horizon for answer in answers)
    return is_remembered and len(by_node) >= size and all(_covers(at, each, present) for each in by_node.values())


def _group(uptimes: Iterable[Uptime]) -> Mapping[str, Sequence[Uptime]]:
    """Return each node's processes, newest first. A process has stopped in order if any node knows so."""
    merged = {(each.node, each.since): each for each in sorted(uptimes, key=lambda each: each.until is not None)}
    by_node: dict[str, list[Uptime]] = {}
    for key in sorted(merged, reverse=True):
        by_node.setdefault(key[0], []).append(merged[key])
    return by_node


def _covers(at: EpochSeconds, uptimes: Sequence[Uptime], present: Collection[Uptime]) -> bool:
    next_start: float | None = None
    for each in uptimes:
        if each.until is None and each not in present:
            return False
        if next_start is not None and (each.until is None or next_start - each.until > KEPT_FOR):
            # A process that sends no messages may have run in a long gap.
            return False
        if each.since < at:
            return True
        next_start = each.since
    return False
