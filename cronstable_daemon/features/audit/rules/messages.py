"""The messages in which a node asks a peer for the rows or the versions in its store."""

from typing import Any

from msgspec import Struct

from cronstable.model.clock import EpochSeconds
from cronstable_daemon.engine.state.rules.versions import JobVersion
from cronstable_daemon.features.audit.rules.roster import Roster


class AskHistory(Struct, frozen=True, tag="history"):
    """A request for a ``HistoryPage`` with the rows of ``jobs`` back to ``since``.

    ``limit``: the most stored rows to read per job. ``skip``: the rows of the first job that the caller already has.
    ``former_names``: by job, for a node that lacks a rename. ``until``: see ``select_period``.
    """

    jobs: tuple[str, ...]
    since: EpochSeconds
    limit: int
    skip: int = 0
    former_names: dict[str, list[str]] = {}
    until: EpochSeconds | None = None
    roster: Roster | None = None


class HistoryPart(Struct, frozen=True, omit_defaults=True):
    """The ``rows`` of a job, newest first. ``schedule`` identifies the schedule that it has had since ``due_after``.

    ``edited_at``: when the node saw the job's last edit or its removal.
    """

    rows: tuple[dict[str, Any], ...] = ()
    complete_after: float | None = None
    due_after: EpochSeconds | None = None
    schedule: str = ""
    is_volatile: bool = False
    problem: str | None = None
    edited_at: EpochSeconds | None = None


class HistoryPage(Struct, frozen=True):
    """A part for each of the first jobs of an ``AskHistory``. ``more``: the last of them has further rows.

    ``beginning``: the node's ``HistoryBeginning.at``.
    """

    parts: tuple[HistoryPart, ...]
    more: bool = False
    roster: Roster | None = None
    beginning: EpochSeconds | None = None


class AskVersions(Struct, frozen=True, tag="versions"):
    """A request for a ``VersionsPage``. ``skip``: the versions that the caller already has."""

    skip: int = 0


class VersionsPage(Struct, frozen=True):
    """A part of the versions that a node has stored at the wall time ``stored_at``. ``more``: further ones follow."""

    versions: tuple[JobVersion, ...]
    stored_at: float
    more: bool = False
