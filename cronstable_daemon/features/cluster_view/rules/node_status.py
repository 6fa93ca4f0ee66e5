"""The status that a node publishes after a change, during a request, or while it disagrees with another node."""

import hashlib
import json
from collections.abc import Iterable, Mapping
from typing import Any, Final

from msgspec import Struct, field

from cronstable.model.clock import Seconds
from cronstable.model.runs import PendingRetry
from cronstable_daemon.engine.gate.rules.pause_set import PauseSet
from cronstable_daemon.features.cluster_view.rules.job_sets import Names, Sketch

POLL_INTERVAL: Final[Seconds] = 5.0
QUICK_INTERVAL: Final[Seconds] = 0.2
"""The time between reads while this node or another one waits for an answer."""
QUICK_FOR: Final[Seconds] = 3.0
ANNOUNCE_FOR: Final[Seconds] = 2 * POLL_INTERVAL + 1
"""How long a status is published after a change. Every healthy node reads twice in that time."""
VALID_FOR: Final[Seconds] = 3 * POLL_INTERVAL + 1
"""How long a status counts after its last change."""
MAX_LISTED: Final = 64
MAX_ERROR_LENGTH: Final = 300
MAX_ALERTS: Final = 16
"""The most alerts in a status. Each has a row, and a status must stay small."""
DIFFERENT_JOBS: Final = "different-jobs"
"""The topic whose notice has a key of its own in a status."""


class Notice(Struct, frozen=True, order=True):
    """The last message that the cluster has sent about one topic. Of two notices, the greater one counts."""

    order: int = 0  # the wall time, but always above that of the notice before
    is_open: bool = False  # it told of a problem, and not of its end
    node: str = ""  # the end must name the same node, which identifies the incident in a paging service


class Silences(Struct, frozen=True):
    """What a node without a shared store knows of silent nodes. The ``announced`` with the highest ``order`` counts."""

    order: int = 0  # as in ``Notice``
    announced: tuple[str, ...] = ()
    last_contacts: dict[str, float] = {}  # the wall times, by each node that is silent now


class SharedAlert(Struct, frozen=True):
    """An item of ``HostSnapshot.alerts``, with the row ``run`` as it is stored."""

    job: str
    node: str | None
    time: int
    run: dict[str, Any]


class Duties(Struct, frozen=True):
    """The names of the jobs that a node starts in each role, and what it misses in the other nodes' duties."""

    as_leader: Sketch
    as_follower: Sketch
    is_leader: bool = False  # a lease can name its holder otherwise than the node
    stopped: dict[str, str] = {}  # by job: why it does not run; only the first jobs
    unfit: tuple[str, ...] = ()  # the nodes that stop one of this node's jobs, now or after a takeover


class HostZone(Struct, frozen=True):
    """A host's time zone, with its ``offsets`` from UTC in winter and in summer."""

    name: str
    offsets: tuple[int, ...]


class NodeStatus(Struct, frozen=True, omit_defaults=True):
    """The state of one process. A reader ignores keys that it does not know."""

    node: str
    token: str
    job_set: str
    pauses: str  # the digest of the pause set
    count: int = 0  # grows with each write, which shows that the process is alive
    age: Seconds = 0.0  # since the job set was loaded
    is_candidate: bool = False
    asks: tuple[str, ...] = ()  # the ids of the pause changes, leader calls and drains that await an answer
    heard: tuple[str, ...] = ()  # the ``asks`` of other nodes that this node has read
    confirmed: tuple[str, ...] = ()  # the changes among those that this leader has logged
    pause_set: PauseSet | None = field(default=None, name="book")
    mutes: str | None = None  # the digest of the mutes; peers expect it even if it is blank
    mute_set: PauseSet | None = None
    sketch: Sketch | None = None
    missing: dict[str, Names] = {}  # by another job set: this node's jobs that it lacks
    duties: Duties | None = None  # only while some node has another job set
    calls: dict[str, Any] = {}  # requests to the leader; those among ``asks`` wait for an answer
    answers: dict[str, Any] = {}  # to the calls of other nodes
    retries: dict[str, PendingRetry] = {}  # the earliest pending ones by job, if the nodes share no runs
    notice: Notice | None = None  # about ``DIFFERENT_JOBS``
    notices: dict[str, Notice] = {}  # about the other topics
    symptoms: dict[str, str] = {}  # by topic: what this node sees now of a problem
    causes: dict[str, str] = {}  # by topic: the code of the symptom, if it has one
    alerts: tuple[SharedAlert, ...] = ()  # the open ones that other nodes cannot derive from the rows
    faults: dict[str, str] = {}  # by reason: the conditions of this node that the others show
    silences: Silences | None = None
    breaches: dict[str, dict[str, float]] = {}  # without a shared store, by job and `sla` check: when it was told
    zone: HostZone | None = None  # only if a job that follows the leader uses it

    def get_notice(self, topic: str) -> Notice | None:
        """Return the last notice that this node knows, or None if it sends no messages about the topic."""
        return self.notice if topic == DIFFERENT_JOBS else self.notices.get(topic)

    @property
    def has_problem(self) -> bool:
        """True if a message may soon be due, so that the nodes must agree on its sender."""
        if self.silences is not None and self.silences.last_contacts:
            return True
        if self.symptoms:
            return True
        return any(each is not None and each.is_open for each in (self.notice, *self.notices.values()))


class ReceivedStatus(Struct, frozen=True):
    """Another process's status. All times are boot times of this node."""

    status: NodeStatus
    changed_at: float
    loaded_at: float  # when the process loaded its job set, at the latest
    is_alive: bool  # the status was seen to change, so it was not left by a killed process


def record(
    before: Mapping[str, ReceivedStatus], statuses: Iterable[NodeStatus], boot: float
) -> dict[str, ReceivedStatus]:
    """Return the statuses of one read by token. An unchanged status keeps its entry from ``before``."""
    after: dict[str, ReceivedStatus] = {}
    for status in statuses:
        old, loaded_at = before.get(status.token), boot - max(0.0, status.age)
        if old is not None and old.status.job_set == status.job_set:
            loaded_at = min(loaded_at, old.loaded_at)
        is_same = old is not None and old.status.count == status.count
        after[status.token] = old if old and is_same else ReceivedStatus(status, boot, loaded_at, old is not None)
    return after


def shorten_error(error: str) -> str:
    """Return the start of an error's first line, because a status must stay small."""
    return error.partition("\n")[0][:MAX_ERROR_LENGTH]


def compute_pause_digest(pause_set: PauseSet) -> str:
    """Return a text that is equal for equal sets."""
    text = json.dumps([pause_set.floor, *(change.id for change in pause_set.changes)])
    return hashlib.sha256(text.encode()).hexdigest()[:12] if pause_set.changes or pause_set.floor else ""
