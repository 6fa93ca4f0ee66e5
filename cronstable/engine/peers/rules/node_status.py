"""Bulletins: what a node tells the others while it has news, asks for something, or disagrees with one of them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

from msgspec import Struct, field

from cronstable.engine.gate.rules.pause_set import PauseSet
from cronstable.engine.peers.rules.job_sets import Names, Sketch
from cronstable.model.clock import Seconds

POLL_INTERVAL: Final[Seconds] = 5.0
QUICK_INTERVAL: Final[Seconds] = 0.2
"""The time between reads while this node or another one waits for an answer."""
QUICK_FOR: Final[Seconds] = 3.0
ANNOUNCE_FOR: Final[Seconds] = 2 * POLL_INTERVAL + 1
"""How long news is published. Every node that works reads twice in that time."""
VALID_FOR: Final[Seconds] = 3 * POLL_INTERVAL + 1
"""How long a bulletin counts after its last change."""
MAX_LISTED: Final = 64


class NodeStatus(Struct, frozen=True, omit_defaults=True):
    """The state of one process. A reader ignores keys that it does not know."""

    node: str
    token: str
    job_set: str
    pauses: str  # the digest of the book
    count: int = 0  # grows with each write, which shows that the process is alive
    age: Seconds = 0.0  # since the job set was loaded
    is_candidate: bool = False
    asks: tuple[str, ...] = ()  # ids of changes to confirm, and of calls for candidates
    heard: tuple[str, ...] = ()  # what other bulletins ask
    confirmed: tuple[str, ...] = ()  # the changes among those that this leader has logged
    pause_set: PauseSet | None = field(default=None, name="book")
    sketch: Sketch | None = None
    missing: dict[str, Names] = {}  # by another job set: this node's jobs that it lacks
    calls: dict[str, Any] = {}  # requests to the leader; those among ``asks`` wait for an answer
    answers: dict[str, Any] = {}  # to the calls of other bulletins


class ReceivedStatus(Struct, frozen=True):
    """Another process's bulletin. All times are boot times of this node."""

    status: NodeStatus
    changed_at: float
    loaded_at: float  # when the process loaded its job set, at the latest
    is_alive: bool  # the bulletin was seen to change, so it is not the remains of a killed process


def record(
    before: Mapping[str, ReceivedStatus], statuses: Iterable[NodeStatus], boot: float
) -> dict[str, ReceivedStatus]:
    """Return what is known after a read, by token."""
    after: dict[str, ReceivedStatus] = {}
    for status in statuses:
        old, loaded_at = before.get(status.token), boot - max(0.0, status.age)
        if old is not None and old.status.job_set == status.job_set:
            loaded_at = min(loaded_at, old.loaded_at)
        is_same = old is not None and old.status.count == status.count
        after[status.token] = old if old and is_same else ReceivedStatus(status, boot, loaded_at, old is not None)
    return after
