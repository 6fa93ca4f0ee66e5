"""Protocols of an election backend."""

from collections.abc import Callable, Mapping, MutableMapping
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Protocol, runtime_checkable

from cronstable.model.clock import Seconds
from cronstable.model.cluster_view import ClusterView
from cronstable.model.job import Json
from cronstable.plugin.contract.system import Started
lazy from cronstable.plugin.contract.host import Host

LeaseField = tuple[str, str | int | None]
"""The name and the value of a backend's own field in the view of its lease, such as ``("path", path)``."""


@dataclass(frozen=True, slots=True)
class ElectionContext:
    """The configuration that an election factory receives.

    ``settings``: the result of the descriptor's ``parse``.
    ``cluster``: the whole validated ``cluster`` section.
    ``job_set_id``: a function that returns the current job-set id.
    ``beside``: the keys of ``cluster`` that services own, such as ``observability``. Editing only these does not
    restart the election.
    ``memory``: a mapping in which the backend can keep values across election restarts within one process.
    """

    backend: str
    node_name: str
    settings: object
    cluster: Mapping[str, Json]
    job_set_id: Callable[[], str]
    connect_timeout: Seconds = 10.0
    elect_leader: bool = True
    distribution: str = "single-leader"
    beside: Mapping[str, Json] = field(default_factory=lambda: MappingProxyType({}))
    memory: MutableMapping[str, str] = field(default_factory=dict)


@runtime_checkable
class Election(Protocol):
    """A leader election."""

    def view(self) -> ClusterView:
        """Return an immutable snapshot of the cluster. Must not do I/O, wait or raise."""

    async def run(self, host: Host, *, task_status: Started) -> None:
        """Take part in the election until cancelled, then give up leadership within a bounded time.

        Call ``task_status.started()`` after one time-limited round, so that the first view has real data. An exception
        before that call fails the start, and the node then runs no Leader jobs.
        """


@runtime_checkable
class Observable(Protocol):
    """An ``Election`` that signals changes of its view, so that the host need not poll it."""

    async def wait_change(self) -> None:
        """Wait until the view may have changed. Spurious returns are allowed."""


@runtime_checkable
class Refreshable(Protocol):
    """An ``Election`` that can update a ``stale`` view on request."""

    async def refresh(self) -> None:
        """Poll all peers again and return when that round is complete.

        The host waits at most ``connect_timeout`` seconds, then decides from ``view()``.
        """


@runtime_checkable
class Adjustable(Protocol):
    """An ``Election`` that accepts changes of ``ElectionContext.beside`` while it runs."""

    def adjust(self, beside: Mapping[str, Json]) -> None:
        """Apply the new values. Must not do I/O, wait or raise."""


@runtime_checkable
class SupportsPreflight(Protocol):
    """An ``Election`` that can check its files, such as certificates, before it starts."""

    async def rehearse(self) -> None:
        """Load the files that a start needs. May read from the store, but must not listen or take a lease.

        After a configuration edit, the host calls this on the new election, with a timeout, before it stops the old
        one. If it raises, the old election continues, the operator sees the message, and the host retries each minute.
        """


@runtime_checkable
class SupportsFastStop(Protocol):
    """An ``Election`` that can stop without waiting for its store or its peers."""

    def hurry(self) -> None:
        """Make ``run`` end within about a second once it is cancelled. Must not do I/O, wait or raise."""


@runtime_checkable
class SupportsDrain(Protocol):
    """An ``Election`` that can stay out of the competition while it keeps watching the cluster."""

    def set_drained(self, is_drained: bool) -> None:
        """Give up leadership and do not take it again, or compete again. Must not do I/O, wait or raise.

        The view of a drained node is neither ``is_leader`` nor ``available``. It has a ``leader`` only if another
        process leads, also after a failed release. The host may call this before ``run``.
        """


@runtime_checkable
class RebootLedger(Protocol):
    """An ``Election`` that records which deferred @reboot jobs have run in the cluster."""

    def reboot_ran(self, job: str) -> bool | None:
        """Return whether the job has run, or None if that is not known yet."""

    async def mark_reboot_ran(self, job: str) -> bool:
        """Record the run before it starts. Return False if another node was first or the write failed.

        A PreferLeader run without quorum is recorded after its start.
        """
