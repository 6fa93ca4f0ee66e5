"""Fetches the audit's judgement of each occurrence that a backfill may run."""

from typing import Final

import click
from msgspec import Struct

from cronstable.model.account import DISMISSED, Standing
from cronstable.model.clock import EpochSeconds
from cronstable_daemon.cli.remote.client import NodeClient, NodeError, to_rows
from cronstable_daemon.cli.remote.history.period import Query, fetch_period
from cronstable_daemon.cli.remote.polling import may_pass
from cronstable_daemon.cli.remote.start_options import read_time
from cronstable_daemon.cli.terminal import sanitize
from cronstable_daemon.http_api.audit import AuditJson, ParentCheckJson
from cronstable_daemon.model.decoding import decode_as

OTHER_SCHEDULE: Final = "other-schedule"
PAGE: Final = 1000
_RANKS: Final = {standing: rank for rank, standing in enumerate([*Standing, None])}


class Judged(Struct, frozen=True):
    """The audit's judgement of a time. ``standing`` is None if the job was not due then."""

    standing: Standing | None
    cause: str
    text: str
    may_have_run: bool
    dismissed: bool
    parents: list[ParentCheckJson] = []
    scheduled_date: str | None = None  # None if the job was not due

    @property
    def has_own_dismissal(self) -> bool:
        """True if the dismissal names this job, and not an ancestor."""
        return self.cause == DISMISSED


class Account:
    """The occurrences of one job, up to the node's time ``now``."""

    def __init__(self, node: NodeClient, job: str, now: float) -> None:
        self._node = node
        self._job = job
        self._now = int(now)
        self.added_at = self.joined_at = 0
        """Those of ``JobHistory``, after a ``fetch``."""

    def fetch(self, first: EpochSeconds, last: EpochSeconds, limit: int) -> dict[EpochSeconds, Judged]:
        """Return the oldest ``limit`` times of a range. If several nodes run the job, the best standing counts."""
        last = min(last, self._now)
        if first > last:
            return {}
        query: Query = [("job", self._job), ("from", first), ("to", last), ("each", limit), ("parents", "true")]
        document = fetch_period(self._node, AuditJson, "/audit", query)
        found: dict[EpochSeconds, Judged] = {}
        for entry in to_rows(document.get("jobs")):
            self.added_at, self.joined_at = (int(read_time(entry.get(key)) or 0) for key in ("added_at", "joined_at"))
            for row in to_rows(entry.get("occurrences")):
                if (judged := decode_as(Judged, row)) is None:
                    continue
                at = int(read_time(row.get("scheduled_at")) or 0)
                if at not in found or _RANKS[judged.standing] <= _RANKS[found[at].standing]:
                    found[at] = judged
        return dict(sorted(found.items())[:limit])

    def try_fetch(self, first: EpochSeconds, last: EpochSeconds, limit: int) -> dict[EpochSeconds, Judged]:
        """Like ``fetch``, but return nothing after an error. Warn only if its cause may pass."""
        try:
            return self.fetch(first, last, limit)
        except NodeError as error:
            if may_pass(error):
                text = f"the time was not checked against the history of {self._job}: {error.message}"
                click.echo(f"cronstable: warning: {sanitize(text)}", err=True)
            return {}

    def find_next(self, after: EpochSeconds) -> EpochSeconds | None:
        """Return the first past occurrence after a time."""
        return next(
            (at for at, each in self.fetch(after + 1, self._now, PAGE).items() if each.cause != OTHER_SCHEDULE), None
        )
