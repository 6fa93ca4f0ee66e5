"""Fetches the audit's judgement of each occurrence that a backfill may run."""

from bisect import bisect_right
from http import HTTPStatus
from typing import Final

import click
from msgspec import Struct

from cronstable.cli.schedule_tools import format_rfc3339
from cronstable.cli.terminal import sanitize
from cronstable.model.account import DISMISSED, Standing
from cronstable.model.clock import EpochSeconds
from cronstable.model.decoding import decode_as
from cronstable_builtin.answers.audit import AuditJson, ParentCheckJson
from cronstable_builtin.answers.parent_checks import HIDDEN, UNMET, judge_parent
from cronstable_builtin.answers.schedules import WhyJson
from cronstable_builtin.remote.client import ErrorResponse, NodeClient, NodeError, to_rows
from cronstable_builtin.remote.history.period import Query, fetch_period
from cronstable_builtin.remote.node_options import build_query
from cronstable_builtin.remote.polling import may_pass
from cronstable_builtin.remote.start_options import read_time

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
    parents: list[ParentCheckJson] | None = None  # None if the node is older than 2.8
    scheduled_date: str | None = None  # likewise, or if the job was not due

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
        self._page: list[tuple[EpochSeconds, Judged]] = []
        self._page_span = (0, -1)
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
            if entry.get("occurrences") is None:
                raise NodeError(
                    f"{self._node.label} is too old for this command; upgrade it, or use its own `cronstable`"
                )
            self.added_at, self.joined_at = (int(read_time(entry.get(key)) or 0) for key in ("added_at", "joined_at"))
            for row in to_rows(entry["occurrences"]):
                if (judged := decode_as(Judged, row)) is None:
                    continue
                at = int(read_time(row.get("scheduled_at")) or 0)
                if at not in found or _RANKS[judged.standing] <= _RANKS[found[at].standing]:
                    found[at] = judged
        return dict(sorted(found.items())[:limit])

    def try_fetch(self, first: EpochSeconds, last: EpochSeconds, limit: int) -> dict[EpochSeconds, Judged]:
        """Like ``fetch``, but return nothing after an error. Warn unless the node is only too old for an audit."""
        try:
            return self.fetch(first, last, limit)
        except NodeError as error:
            if may_pass(error):
                text = f"the time was not checked against the history of {self._job}: {error.message}"
                click.echo(f"cronstable: warning: {sanitize(text)}", err=True)
            return {}

    def check_as_parent(self, when: str, child_time: EpochSeconds) -> ParentCheckJson:
        """Return the item of a child's ``parents`` that a node before 2.8 does not send."""
        check: ParentCheckJson = {"job": self._job, "when": when, "scheduled_at": None, "verdict": UNMET}
        try:
            newest = self._find_newest(child_time)
        except ErrorResponse as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise
            return check | {"verdict": HIDDEN}
        if newest is not None:
            at, judged = newest
            check["scheduled_at"] = format_rfc3339(at)
            check["verdict"] = judge_parent(when, judged.standing, judged.cause)
        return check

    def _find_newest(self, until: EpochSeconds) -> tuple[EpochSeconds, Judged] | None:
        """Return the newest occurrence at or before a time. Ask for ascending times, which share requests."""
        if not self._page_span[0] <= until <= self._page_span[1]:
            # Under an earlier schedule, it may be older than the newest time of the present one.
            first = self._find_previous(self._find_previous(until + 1))
            found = self.fetch(first, self._now, PAGE)
            self._page = [(at, each) for at, each in found.items() if each.cause != OTHER_SCHEDULE]
            self._page_span = (until, max(found) if len(found) == PAGE else self._now)
        index = bisect_right(self._page, until, key=lambda pair: pair[0])
        return self._page[index - 1] if index else None

    def find_next(self, after: EpochSeconds) -> EpochSeconds | None:
        """Return the first past occurrence after a time."""
        return next(
            (at for at, each in self.fetch(after + 1, self._now, PAGE).items() if each.cause != OTHER_SCHEDULE), None
        )

    def _find_previous(self, before: EpochSeconds) -> EpochSeconds:
        answer = self._node.get(WhyJson, f"/schedule/why{build_query(job=self._job, at=format_rfc3339(before))}")
        if previous := answer.get("previous"):
            return int(read_time(previous.get("at")) or before)
        return before - 1
