"""Protocols of an election backend."""

from __future__ import annotations

from collections.abc import Callable, Mapping, MutableMapping
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Protocol, runtime_checkable

from cronstable.model.clock import Seconds
from cronstable.model.cluster_view import ClusterView
from cronstable.model.job import Json
from cronstable.plugin.contract.host import (
    Host,
)
from cronstable.plugin.contract.system import (
    Started,
)


@dataclass(frozen=True, slots=True)
class ElectionContext:
    """The ``cluster`` section as an election factory needs it.

    ``settings``: what the descriptor's ``parse`` returned. ``cluster``: the whole validated section.
    ``job_set_id``: call it for the live id. ``connect_timeout`` in seconds. ``beside``: the keys of the section that
    belong to services, such as ``observability``; a change of these alone does not restart an election. ``memory``:
    what a backend wants to know again when its election is built anew in the same process; empty when that starts.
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
    """Decides who leads. Full control; a plain lease backend uses ``LeaseBackend`` instead.

    May also have ``reboot_ran(job) -> bool`` and ``mark_reboot_ran(job)`` (see ``RebootLedger``).
    """

    def view(self) -> ClusterView:
        """One immutable snapshot for this very instant; no I/O, no waiting, never raises."""
        ...

    async def run(self, host: Host, *, task_status: Started) -> None:
        """Elect until cancelled, then let go of leadership within a deadline of its own.

        Call ``task_status.started()`` after one bounded round, so that the first view is real. Raising before that
        is a failed start: the node then has no manager and its Leader jobs fail closed.
        """
        ...


@runtime_checkable
class Observable(Protocol):
    """Optional side of an ``Election``: announces that its view changed, so that nobody has to poll for it."""

    async def wait_change(self) -> None:
        """Return once the view may have changed since this was called; spurious returns are fine."""
        ...


@runtime_checkable
class Refreshable(Protocol):
    """Optional side of an ``Election`` whose view can be ``stale``: it can be told to look now."""

    async def refresh(self) -> None:
        """Ask everybody once more, and return when the view is as fresh as one round makes it.

        The host waits ``connect_timeout`` seconds at most, then decides on what ``view()`` says.
        """
        ...


@runtime_checkable
class Adjustable(Protocol):
    """Optional side of an ``Election`` that reads ``ElectionContext.beside``: it is told when that changed."""

    def adjust(self, beside: Mapping[str, Json]) -> None:
        """Go on under these. No I/O, no waiting, never raises."""
        ...


@runtime_checkable
class SupportsPreflight(Protocol):
    """Optional side of an ``Election`` that needs files, such as certificates: it can be asked whether they load."""

    async def rehearse(self) -> None:
        """Load what a start would load from files, and nothing else: no port, no lease, no request to anybody.

        Asked of an election that was made for an edited section, before the one that runs is stopped for it. Raising
        keeps that one in force, and the edit is tried again each minute; the message is for the operator. The host
        waits for a bounded time.
        """
        ...


@runtime_checkable
class SupportsFastStop(Protocol):
    """Optional side of an ``Election`` whose end waits for others, as for a store: it can be told not to."""

    def hurry(self) -> None:
        """End within about a second once ``run`` is cancelled, or was; no I/O, no waiting, never raises."""
        ...


@runtime_checkable
class RebootLedger(Protocol):
    """Optional side of an ``Election``: which deferred @reboot jobs have run in this cluster."""

    def reboot_ran(self, job: str) -> bool | None:
        """True: it ran; False: it surely did not; None: not known yet, ask again."""
        ...

    async def mark_reboot_ran(self, job: str) -> bool:
        """Record the run before it starts. False: another node was first, or it could not be recorded."""
        ...


# Older public names.
Hasty = SupportsFastStop
Rehearsable = SupportsPreflight
