"""Commands that a plugin can give the daemon, and their outcomes."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias


@dataclass(frozen=True, slots=True)
class Actor:
    """The sender of a command. ``label`` is logged; ``channel`` is, for example, ``api``, ``cli`` or ``signal``."""

    label: str
    channel: str


@dataclass(frozen=True, slots=True)
class StartRun:
    """A command to start a job now, whichever node leads. ``concurrencyPolicy`` still applies."""

    job: str


@dataclass(frozen=True, slots=True)
class CancelRun:
    """A command to end all active runs of a job. They are neither reported nor retried."""

    job: str


@dataclass(frozen=True, slots=True)
class Pause:
    """A command to skip a job's scheduled runs until the Unix time ``until``.

    ``note``, ``since`` (Unix time), ``by`` and ``channel`` are for display only.
    """

    job: str
    until: float
    note: str = ""
    since: float | None = None
    by: str = ""
    channel: str = ""


@dataclass(frozen=True, slots=True)
class Resume:
    """A command to end a job's pause."""

    job: str


@dataclass(frozen=True, slots=True)
class Shutdown:
    """A command to stop the daemon as SIGTERM does."""


Command: TypeAlias = StartRun | CancelRun | Pause | Resume | Shutdown


@dataclass(frozen=True, slots=True)
class Done:
    """The command succeeded. ``detail`` is the id of the started run, or the number of cancelled runs."""

    detail: str | int | None = None


@dataclass(frozen=True, slots=True)
class NoSuchJob:
    """The command named a job that does not exist."""

    job: str


@dataclass(frozen=True, slots=True)
class Refused:
    """The command was refused. ``reason`` may be shown to the caller."""

    reason: str


CommandOutcome: TypeAlias = Done | NoSuchJob | Refused
