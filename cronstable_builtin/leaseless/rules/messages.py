"""The messages in which the nodes ask each other what became of some work."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from cronstable.engine.occurrences.ranges import TimeRange
from cronstable.model.runs import RunKey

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


class OpenWork(Struct, frozen=True):
    """The occurrences and orphans of a job whose fate a node does not know. ``schedule`` identifies its schedule."""

    job: str
    schedule: str
    times: tuple[TimeRange, ...]
    orphans: tuple[OrphanedRun, ...] = ()


class AskFates(Struct, frozen=True, tag="fates"):
    """A request for ``Fates``. The receiver also keeps the work open, in case it comes to own the job."""

    work: tuple[OpenWork, ...]


class JobFates(Struct, frozen=True, omit_defaults=True):
    """What a node knows of some ``OpenWork``.

    The ``known`` times have a run or a row. The orphans in ``over`` need no report. ``is_held`` is True if the node may
    still start some of the work, or is about to learn more. The caller must then ask again.
    """

    known: tuple[TimeRange, ...] = ()
    over: tuple[OrphanedRun, ...] = ()
    is_held: bool = False


class Fates(Struct, frozen=True):
    """The answer of ``node`` to ``AskFates``.

    Its scheduler has seen the times in ``watched``, and has started only the known ones among them. ``absences`` has,
    by node, the times after its last orderly stop and before its next start.
    ``adopts`` is False for a node before 2.7, which records every orphan as interrupted.
    """

    node: str
    watched: TimeRange
    absences: dict[str, TimeRange]
    jobs: dict[str, JobFates]
    adopts: bool = False
