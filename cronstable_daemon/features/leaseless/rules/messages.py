"""The messages in which the nodes ask each other what became of some work."""

from typing import Final

from msgspec import Struct, field

from cronstable.model.runs import RunKey
from cronstable_daemon.engine.occurrences.ranges import TimeRange

LEFT: Final = "/left"
"""Ends the ``instance`` of an orphan that a stopping daemon hands over. Its further updates do not cancel that."""


class OrphanedRun(Struct, frozen=True):
    """A run that the daemon ``instance`` listed in its update of ``seen_at``, before it fell silent.

    If ``has_failed``, the run had ended and the daemon listed its retry.
    """

    key: RunKey
    node: str
    instance: str
    seen_at: float
    started_at: float | None
    has_failed: bool = False
    handle: str | None = None
    cancelled_by: str | None = None


class Circumstances(Struct, frozen=True, omit_defaults=True):
    """How the open occurrences of a job came due.

    ``is_in_change``: the nodes had different files, or one had stopped in order.
    ``early``: the times that were due before a quorum had the job. ``owners``: the nodes that were to start them.
    """

    is_in_change: bool = False
    early: tuple[TimeRange, ...] = ()
    owners: tuple[str, ...] = ()


class OpenWork(Struct, frozen=True):
    """The occurrences and orphans of a job whose fate a node does not know. ``schedule`` identifies its schedule."""

    job: str
    schedule: str
    times: tuple[TimeRange, ...]
    orphans: tuple[OrphanedRun, ...] = ()
    circumstances: Circumstances = Circumstances()


class AskAboutWork(Struct, frozen=True, tag="fates"):
    """A request for ``WorkAnswer``. The receiver also keeps the work open, in case it comes to own the job.

    A stopping node also passes on the ``absences`` that have ended, so that they outlast a rolling restart.
    """

    work: tuple[OpenWork, ...]
    absences: dict[str, TimeRange] = {}


class JobAnswer(Struct, frozen=True, omit_defaults=True):
    """What a node knows of some ``OpenWork``.

    The ``known`` times have a run or a row. The orphans in ``over`` need no report. ``is_pending`` is True if the node
    may still start some of the work, or is about to learn more. The caller must then ask again.
    ``agreed`` has the caller's early times that this node saw come due under a quorum's job set.
    """

    known: tuple[TimeRange, ...] = ()
    over: tuple[OrphanedRun, ...] = ()
    is_pending: bool = field(default=False, name="is_held")  # Peers know it by this name.
    agreed: tuple[TimeRange, ...] = ()


class WorkAnswer(Struct, frozen=True):
    """The answer of ``node`` to ``AskAboutWork``.

    Its scheduler has seen the times in ``watched``, and has started only the known ones among them. ``absences`` has,
    by node, the times around its last orderly stop that it has not started.
    ``peer_names`` has, by address, the name of each peer that it has met.
    """

    node: str
    watched: TimeRange
    absences: dict[str, TimeRange]
    jobs: dict[str, JobAnswer]
    peer_names: dict[str, str] = {}
