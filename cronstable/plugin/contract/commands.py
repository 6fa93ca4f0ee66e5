"""Commands that a plugin can give the daemon, and their outcomes."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias


@dataclass(frozen=True, slots=True)
class Actor:
    """Who asked: ``label`` for the log, ``channel`` such as ``api``, ``cli`` or ``signal``."""

    label: str
    channel: str


@dataclass(frozen=True, slots=True)
class StartRun:
    """Start a job now. Never gated by the cluster; ``concurrencyPolicy`` is obeyed."""

    job: str


@dataclass(frozen=True, slots=True)
class CancelRun:
    """End all living runs of a job; they are neither reported nor retried."""

    job: str


@dataclass(frozen=True, slots=True)
class Pause:
    """Skip scheduled runs of a job until ``until`` (wall seconds).

    ``since``: wall seconds of when it began; ``by`` and ``channel``: who asked for it and how. For people to read.
    """

    job: str
    until: float
    note: str = ""
    since: float | None = None
    by: str = ""
    channel: str = ""


@dataclass(frozen=True, slots=True)
class Resume:
    """End a pause."""

    job: str


@dataclass(frozen=True, slots=True)
class Shutdown:
    """Stop as on SIGTERM."""


Command: TypeAlias = StartRun | CancelRun | Pause | Resume | Shutdown


@dataclass(frozen=True, slots=True)
class Done:
    """It was done. ``detail``: the run id, or how many instances were cancelled."""

    detail: str | int | None = None


@dataclass(frozen=True, slots=True)
class NoSuchJob:
    """There is no job of that name."""

    job: str


@dataclass(frozen=True, slots=True)
class Refused:
    """It was not done, for a reason that the caller can be told."""

    reason: str


CommandOutcome: TypeAlias = Done | NoSuchJob | Refused
