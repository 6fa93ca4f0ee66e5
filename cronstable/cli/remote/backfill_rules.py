"""Decides from the API's documents which occurrences a backfill still has to run. See docs/jobs/manual-runs.md."""

from __future__ import annotations

import hashlib
import json
import math
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from cronstable.cli.remote.client import to_rows
from cronstable.cli.remote.start_options import read_time
from cronstable.engine.retry.rules.policy import RetryPolicy
from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.job import Json
from cronstable.model.runs import Params

Row: TypeAlias = Mapping[str, Json]

SETTLE_TIME: Final[Seconds] = 3.0
"""How long a start may take to show in the documents of every node."""
HANDOVER_TIME: Final[Seconds] = 100.0
"""How late a retry may start after it has moved to another node."""


class Run(Struct, frozen=True):
    """A finished run. ``row`` is its row of the history."""

    id: str
    attempt: int
    finished_at: float
    row: Row


def find_horizon(rows: Sequence[Row], kept: int | None, added: int = 0) -> float:
    """Return the time up to which the history may lack rows, once ``added`` more are stored. ``rows``: newest first.

    A run ends after its scheduled time, so the history is complete for later occurrences. It counts as full a little
    early, because the API lists a run once even if two of the ``kept`` records describe it.
    """
    if kept is None or len(rows) + added < kept - kept // 10:
        return -math.inf
    left = rows[: max(0, kept - added)]
    return (read_time(left[-1].get("finished_at")) or math.inf) if left else math.inf


def find_beginning(rows: Sequence[Row]) -> float:
    """Return the earliest time that a row is for, or -inf if the schedule has left no row yet.

    The job may have run before that time without this store.
    """
    times = [at for row in rows if (at := read_time(row.get("scheduled_at"))) is not None]
    is_scheduled = any(row.get("scheduled_at") and row.get("trigger") not in ("manual", "retry") for row in rows)
    return min(times) if times and is_scheduled else -math.inf


class SeenRuns:
    """What a backfill has seen of a job's runs with its parameters. It remembers rows that the history has dropped."""

    def __init__(self, params: Params, policy: RetryPolicy) -> None:
        self.params = params
        self._policy = replace(policy, jitter=0.0)
        self._entry: Row = {}
        self._finished: dict[str, Run] = {}  # by run id
        self._latest: dict[EpochSeconds, Run] = {}
        self._successes: dict[EpochSeconds, Run] = {}
        self._running: dict[EpochSeconds, str] = {}
        self._scheduled_start = -math.inf  # the latest scheduled start, which ends earlier retry sequences
        self._retry_seen_at: dict[int, float] = {}  # by attempt

    def add(self, entry: Row, rows: Iterable[Row], now: float) -> None:
        """Take in the job's document and rows of its history. Read them in this order, or an ending run is missed."""
        self._entry, self._running = entry, {}
        if isinstance(retry := entry.get("retry"), dict) and isinstance(attempt := retry.get("attempt"), int):
            self._retry_seen_at[attempt] = now
        for row in (*to_rows(entry.get("running_on")), *rows):
            run_id, attempt = row.get("run_id"), row.get("attempt")
            if not (isinstance(run_id, str) and isinstance(attempt, int)):
                # A skip or a gap. Its occurrences have not succeeded, like those without any row.
                continue
            if row.get("trigger") in ("schedule", "catchup"):
                self._scheduled_start = max(self._scheduled_start, read_time(row.get("started_at")) or -math.inf)
            at = read_time(row.get("scheduled_at")) if row.get("params", {}) == dict(self.params) else None
            if (finished_at := read_time(row.get("finished_at"))) is not None:
                self._add_finished(Run(run_id, attempt, finished_at, row), at)
            elif at is not None:
                self._running[int(at)] = run_id

    def _add_finished(self, run: Run, at: float | None) -> None:
        self._finished[run.id] = run
        if at is None:
            return
        if run.row.get("outcome") == "success":
            self._successes[int(at)] = run
        if run.finished_at >= self._latest.get(int(at), run).finished_at:
            self._latest[int(at)] = run

    @property
    def is_busy(self) -> bool:
        """True if any run of the job is active or queued."""
        return any(self._entry.get(key) for key in ("running", "running_on", "queued"))

    @property
    def is_queued(self) -> bool:
        """True if a run waits on the node that answered last. The API does not say which."""
        return bool(self._entry.get("queued"))

    @property
    def is_paused(self) -> bool:
        """True if the job is paused, which holds back its retries."""
        return bool(self._entry.get("paused"))

    def get_finished(self, run_id: str) -> Run | None:
        """Return a run that has ended."""
        return self._finished.get(run_id)

    def get_success(self, at: EpochSeconds) -> Run | None:
        """Return a successful run of the occurrence."""
        return self._successes.get(at)

    def get_latest(self, at: EpochSeconds) -> Run | None:
        """Return the run of the occurrence that ended last."""
        return self._latest.get(at)

    def get_running(self, at: EpochSeconds) -> str | None:
        """Return the id of an active run of the occurrence."""
        run_id = self._running.get(at)
        return None if run_id in self._finished else run_id

    def expects_retry(self, at: EpochSeconds, now: float) -> bool:
        """Return True if the daemons may still retry the occurrence.

        A node shows only its own pending retry. In a cluster, the retry is therefore awaited until it is overdue.
        """
        run = self._latest.get(at)
        if run is None or run.row.get("outcome") != "failure" or not self._policy.allows(run.attempt + 1):
            return False
        if self.is_paused or self._scheduled_start > run.finished_at:
            return False
        until = max(run.finished_at, self._retry_seen_at.get(run.attempt + 1, -math.inf)) + SETTLE_TIME
        if "runs_source" in self._entry:
            until = max(until, run.finished_at + self._policy.compute_delay(run.attempt + 1) + HANDOVER_TIME)
        return now < until

    def make_key(self, at: EpochSeconds) -> str:
        """Return the idempotency key of the occurrence's next run. Backfills that saw the same runs share it."""
        latest = self._latest.get(at)
        text = json.dumps([at, self.params, None if latest is None else latest.id])
        return f"backfill-{hashlib.sha256(text.encode()).hexdigest()[:32]}"
