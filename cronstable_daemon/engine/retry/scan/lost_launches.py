"""Ends a retry whose daemon was lost between its "launched" record and its start."""

from collections.abc import Sequence
from typing import Final

import anyio
from attrs import define
from msgspec import Struct
from msgspec.structs import replace

from cronstable.model.clock import Seconds
from cronstable.model.job import Job
from cronstable.model.policies import ClusterPolicy
from cronstable.model.runs import RunRecord
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.retry.earlier_starts import EarlierStarts
from cronstable_daemon.engine.retry.entries import RetryEntries
from cronstable_daemon.engine.retry.rules.decisions import has_no_row
from cronstable_daemon.engine.retry.rules.records import (
    Pending,
    PlannedAttempt,
    RetryRecord,
    Settled,
    find_last_launch,
    find_latest,
)
from cronstable_daemon.engine.retry.scan.agenda import RETRY_DELAY
from cronstable_daemon.engine.retry.scan.found import FoundRetries
from cronstable_daemon.engine.state.history import RunHistory

LAUNCH_GRACE: Final[Seconds] = 10.0
"""How long a launched retry may be without a trace, before it counts as lost."""


class _Launch(Struct, frozen=True):
    """A retry whose last record says "launched". ``since``: when its grace began, on the event loop's clock."""

    planned: PlannedAttempt
    record: Settled
    since: float | None = None


@define(kw_only=True, eq=False, repr=False, slots=False)
class LostLaunches:
    """The part of the scan for launched retries that have no run, no history row and no claim.

    Such a retry is never started. The failure before it is reported as permanent. Each check returns the delay until
    the next one, or None.
    """

    _found: FoundRetries
    _earlier_starts: EarlierStarts
    _retry_entries: RetryEntries
    _claims: ClaimLogClient
    _history: RunHistory
    _active: ActiveRuns

    def __attrs_post_init__(self) -> None:
        self._undecided: dict[str, _Launch] = {}

    async def check_own(self, name: str, records: Sequence[RetryRecord]) -> Seconds | None:
        """Check the last launch among this node's ``records``, after its restart."""
        job = self._found.get_job(name)
        launch = self._find_launch(name, records)
        now = anyio.current_time()
        if job is None or launch is None:
            return None
        if (runs := await self._history.read_latest(name)) is None:
            return self._postpone(name, launch)
        if self._may_have_run(name, launch.planned, runs):
            return None
        if self._was_inherited(launch.planned, records):
            self._found.end_reported_by_leader(name, launch.planned)
            return None
        return self._end_after_grace(job, launch, runs, now)

    async def check_claimed(self, name: str, records: Sequence[RetryRecord]) -> Seconds | None:
        """Check the last launch of any node. Only the claim log can show that another node has not started it."""
        job = self._found.get_job(name)
        launch = self._find_launch(name, records)
        now = anyio.current_time()
        if job is None or launch is None or not self._is_always_claimed(job):
            return None
        if self._claims.open_log is None or (runs := await self._history.read_latest(name)) is None:
            return self._postpone(name, launch)
        if self._may_have_run(name, launch.planned, runs):
            return None
        if not self._earlier_starts.is_unclaimed(name, launch.planned):
            return None
        return self._end_after_grace(job, launch, runs, now)

    def _find_launch(self, name: str, records: Sequence[RetryRecord]) -> _Launch | None:
        """Return the launch to check, or None if there is none by another daemon."""
        # A newer sequence may plan a retry before the decision, so the launch that was found first is kept.
        launch = self._undecided.pop(name, None)
        if launch is None or find_latest(records, launch.planned.first_run_id) != launch.record:
            if (last := find_last_launch(records)) is None:
                return None
            launch = _Launch(*last)
        return None if launch.planned.failed is None or self._found.is_known(name, launch.planned) else launch

    def _was_inherited(self, planned: PlannedAttempt, records: Sequence[RetryRecord]) -> bool:
        """Return True if a later leader has found the attempt's outbox entry or its claim. That leader reports it."""
        for record in reversed(records):
            if isinstance(record, Pending) and record.planned.identity == planned.identity:
                return bool(self._retry_entries.was_inherited(record))
        return False

    def _is_always_claimed(self, job: Job) -> bool:
        """Return True if no attempt of a scheduled run of the job starts without a claim."""
        return self._claims.uses_log_for(job) and job.options.cluster_policy is ClusterPolicy.LEADER

    def _may_have_run(self, name: str, planned: PlannedAttempt, runs: Sequence[RunRecord]) -> bool:
        """Return True if the attempt is active here, or if the history does not rule out its run."""
        keys = (run.key for run in self._active.list_runs(name))
        is_active = any(key.scheduled_at == planned.scheduled_at and key.attempt >= planned.attempt for key in keys)
        return is_active or not has_no_row(planned, self._found.collect_facts(name, planned, runs).runs)

    def _postpone(self, name: str, launch: _Launch) -> Seconds:
        """Keep a launch while a store cannot tell what became of it. Its grace begins again after that."""
        self._undecided[name] = replace(launch, since=None)
        return RETRY_DELAY

    def _end_after_grace(self, job: Job, launch: _Launch, runs: Sequence[RunRecord], now: float) -> Seconds | None:
        since = now if launch.since is None else launch.since
        if now < since + LAUNCH_GRACE:
            self._undecided[job.name] = replace(launch, since=since)
            return since + LAUNCH_GRACE - now
        self._found.end_lost_launch(job, launch.planned, runs)
        return None
