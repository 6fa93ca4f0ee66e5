"""Says which stored records a node treats as its own, by election, store and job."""

from collections.abc import Mapping
from enum import Enum, auto
from typing import Final, Protocol

from msgspec import Struct

from cronstable.model.job import Job, is_every_node


class OtherRetry(Enum):
    """What a node does with a waiting retry that is stored under another node name."""

    TAKE_OVER = auto()
    """The node that owns the job runs the retry."""
    INHERIT = auto()
    """This node runs the retry if the other daemon has shut down cleanly. Otherwise it reports a permanent failure."""
    LEAVE = auto()
    """Only a daemon with that name runs the retry. This node warns when it is overdue."""


class StreamChoice(Enum):
    """Which stream a node reads: the one that all nodes write, or the one with its own name."""

    NONE = auto()
    COMMON = auto()
    OWN = auto()
    OWN_ELSE_COMMON = auto()
    """The common one if the node has none of its own, as after a change of its name. It writes both."""


class Scope(Struct, frozen=True):
    """Whose records count for a job. With ``all_runs``, an occurrence that another node name has run is not missed."""

    all_runs: bool
    other_retry: OtherRetry
    checkpoint: StreamChoice
    snapshot: StreamChoice


SCOPES: Final[Mapping[tuple[str, str, str], Scope]] = {
    ("no election", "local", "one node"): Scope(True, OtherRetry.INHERIT, StreamChoice.COMMON, StreamChoice.COMMON),
    ("no election", "local", "every node"): Scope(True, OtherRetry.INHERIT, StreamChoice.COMMON, StreamChoice.COMMON),
    ("no election", "shared", "one node"): Scope(
        True, OtherRetry.LEAVE, StreamChoice.COMMON, StreamChoice.OWN_ELSE_COMMON
    ),
    ("no election", "shared", "every node"): Scope(
        False, OtherRetry.LEAVE, StreamChoice.OWN_ELSE_COMMON, StreamChoice.OWN_ELSE_COMMON
    ),
    ("election", "local", "one node"): Scope(True, OtherRetry.LEAVE, StreamChoice.COMMON, StreamChoice.NONE),
    ("election", "local", "every node"): Scope(True, OtherRetry.LEAVE, StreamChoice.OWN, StreamChoice.COMMON),
    ("election", "shared", "one node"): Scope(True, OtherRetry.TAKE_OVER, StreamChoice.COMMON, StreamChoice.COMMON),
    ("election", "shared", "every node"): Scope(False, OtherRetry.LEAVE, StreamChoice.OWN, StreamChoice.OWN),
}
"""The scope by election, state store and ``clusterPolicy``."""


class ElectionSetup(Protocol):
    """The part of ``ClusterManager`` that selects a scope."""

    @property
    def elects(self) -> bool: ...


class StoreSetup(Protocol):
    """The part of ``StateClient`` that selects a scope."""

    @property
    def shared(self) -> bool: ...


class JobScopes:
    """Looks up ``SCOPES`` for this daemon. A store counts as local until it has been opened."""

    def __init__(self, cluster: ElectionSetup, state: StoreSetup) -> None:
        self._cluster = cluster
        self._state = state

    def get(self, job: Job | None) -> Scope:
        """Return the scope of a job. None stands for a removed job, which gets the scope of a ``Leader`` job."""
        return self._look_up("every node" if job is not None and is_every_node(job) else "one node")

    @property
    def of_node(self) -> Scope:
        """The scope of an ``EveryNode`` job, and of other work that stays on its node."""
        return self._look_up("every node")

    def _look_up(self, policy: str) -> Scope:
        election = "election" if self._cluster.elects else "no election"
        return SCOPES[election, "shared" if self._state.shared else "local", policy]

    def is_elected(self, job: Job) -> bool:
        """Return True if an election decides which node runs the job."""
        return self._cluster.elects and not is_every_node(job)

    def is_cluster_wide(self, job: Job) -> bool:
        """Return True if the job's records pass to whichever node owns it."""
        return self.get(job).other_retry is OtherRetry.TAKE_OVER

    def get_retry_rule(self, job: Job | None) -> OtherRetry:
        """Return what this node does with a retry under another name. That of an @reboot job never changes nodes."""
        rule = self.get(job).other_retry
        is_reboot = job is not None and job.schedule.reboot and not job.schedule.timed
        return OtherRetry.LEAVE if is_reboot and rule is OtherRetry.TAKE_OVER else rule

    def can_move_retry(self, job: Job | None) -> bool:
        """Return True if the next owner of the job continues its retries."""
        return self.get_retry_rule(job) is OtherRetry.TAKE_OVER
