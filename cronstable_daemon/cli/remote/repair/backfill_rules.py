"""Keeps what a backfill has seen of the runs that it starts or waits for. See features/repairs/README.md."""

import hashlib
import json
import math
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

from msgspec import Struct

from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.end_cause import EndCause
from cronstable.model.policies import RetryPolicy
from cronstable.model.results import find_result, is_done, select_rows
from cronstable.model.runs import Outcome, Params, RunKey, RunRecord, Trigger
from cronstable_daemon.cli.remote.client import to_object, to_rows
from cronstable_daemon.cli.remote.start_options import read_time
from cronstable_daemon.http_api.jobs import JobJson
from cronstable_daemon.http_api.runs import ActiveRunJson, RunRowJson
from cronstable_daemon.model.decoding import decode_as

SETTLE_TIME: Final[Seconds] = 3.0
"""How long a start may take to show in the documents of every node."""
HANDOVER_TIME: Final[Seconds] = 100.0
"""How late a retry may start after it has moved to another node."""


class Run(Struct, frozen=True):
    """A finished run. ``row`` is its row of the history."""

    id: str
    attempt: int
    finished_at: float
    row: RunRowJson | ActiveRunJson


def find_horizon(rows: Sequence[RunRowJson], kept: int | None, added: int = 0) -> float:
    """Return the time up to which the history may lack rows, once ``added`` more are stored. ``rows``: newest first.

    A run ends after its scheduled time, so the history is complete for later occurrences. It counts as full a little
    early, because the API lists a run once even if two of the ``kept`` records describe it.
    """
    if kept is None or len(rows) + added < kept - kept // 10:
        return -math.inf
    left = rows[: max(0, kept - added)]
    return (read_time(left[-1].get("finished_at")) or math.inf) if left else math.inf


class RunTracker:
    """What a backfill has seen of a job's runs with its parameters. It remembers rows that the history has dropped.

    ``params`` are those that the caller has named, and ``defaults`` are the job's present ones.
    ``values`` are the same as ``params``, but with secrets unmasked.
    """

    def __init__(self, params: Params, defaults: Params, policy: RetryPolicy) -> None:
        self.params = self.values = params
        self._defaults = defaults
        self._policy = replace(policy, jitter=0.0)
        self._entry: JobJson = to_object(None)
        self._finished: dict[str, Run] = {}  # by run id
        self._latest: dict[EpochSeconds, Run] = {}
        self._rows: dict[EpochSeconds, dict[str, RunRecord]] = {}  # by time and run id
        self._running: dict[EpochSeconds, str] = {}
        self._scheduled_start = -math.inf  # the latest scheduled start, which ends earlier retry sequences
        self._retry_seen_at: dict[int, float] = {}  # by attempt

    def add(self, entry: JobJson, rows: Iterable[RunRowJson], now: float) -> None:
        """Take in the job's document and rows of its history. Read them in this order, or an ending run is missed."""
        self._entry = entry
        self._running = {}
        pending_attempt = to_object(entry.get("retry")).get("attempt")
        if isinstance(pending_attempt, int):
            self._retry_seen_at[pending_attempt] = now
        runs: list[RunRowJson | ActiveRunJson] = [*to_rows(entry.get("running_on")), *rows]
        for row in runs:
            run_id, attempt, at = row.get("run_id"), row.get("attempt"), read_time(row.get("scheduled_at"))
            if not (isinstance(run_id, str) and isinstance(attempt, int)):
                continue  # A skip is no run.
            if row.get("trigger") in ("schedule", "catchup"):
                self._scheduled_start = max(self._scheduled_start, read_time(row.get("started_at")) or -math.inf)
            run = Run(run_id, attempt, read_time(row.get("finished_at")) or math.inf, row)
            if run.finished_at < math.inf:
                self._finished[run.id] = run
            if at is not None:
                self._add_run(run, int(at))

    def _add_run(self, run: Run, at: EpochSeconds) -> None:
        record = _to_record(run, at)
        if not select_rows([record], at, self.params, self._defaults):
            return
        if run.finished_at == math.inf:
            self._running[at] = run.id
            return
        self._rows.setdefault(at, {})[run.id] = record
        if run.finished_at >= self._latest.get(at, run).finished_at:
            self._latest[at] = run

    @property
    def is_scheduled_work(self) -> bool:
        """True unless the caller has named other values than the defaults."""
        return dict(self.params).items() <= dict(self._defaults).items()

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
        """True if the job is paused, which delays its retries."""
        return bool(self._entry.get("paused"))

    def get_finished(self, run_id: str) -> Run | None:
        """Return a run that has ended."""
        return self._finished.get(run_id)

    def get_success(self, at: EpochSeconds) -> Run | None:
        """Return a successful run of the occurrence."""
        result = find_result(self._rows.get(at, {}).values(), at, self.params, self._defaults)
        return self._finished[result.key.run_id] if result is not None and is_done(result) else None

    def is_interrupted(self, at: EpochSeconds) -> bool:
        """Return True if the occurrence's last run has no known result, so that it may have succeeded."""
        return at in self._latest and self._latest[at].row.get("outcome") == Outcome.UNKNOWN

    def find_wait(self, at: EpochSeconds) -> str | None:
        """Return what a scheduled attempt of the occurrence waits for, or None."""
        waiting = (row for row in to_rows(self._entry.get("waiting")) if read_time(row.get("scheduled_at")) == at)
        return next((str(row.get("detail")) for row in waiting if self.is_scheduled_work), None)

    def get_latest(self, at: EpochSeconds) -> Run | None:
        """Return the run of the occurrence that ended last."""
        return self._latest.get(at)

    def get_running(self, at: EpochSeconds) -> str | None:
        """Return the id of an active run of the occurrence."""
        run_id = self._running.get(at)
        return None if run_id in self._finished else run_id

    def expects_retry(self, at: EpochSeconds, now: float) -> bool:
        """Return True if the daemons may still retry the occurrence.

        No node shows a retry during its handover. In a cluster, the retry is therefore awaited until it is overdue.
        """
        run = self._latest.get(at)
        if run is None or run.row.get("outcome") != "failure":
            return False
        cause = EndCause.parse(run.row.get("fail_reason"))
        if not self._policy.follows(run.attempt, run.row.get("exit_code"), cause):
            return False
        if self.is_paused or self._scheduled_start > run.finished_at:
            return False
        until = max(run.finished_at, self._retry_seen_at.get(run.attempt + 1, -math.inf)) + SETTLE_TIME
        if self._entry.get("runs_source"):
            until = max(until, run.finished_at + self._policy.compute_delay(run.attempt + 1) + HANDOVER_TIME)
        return now < until

    def make_key(self, at: EpochSeconds) -> str:
        """Return the idempotency key of the occurrence's next run. Backfills that saw the same runs share it."""
        latest = self._latest.get(at)
        text = json.dumps(
            [at, sorted(dict((*self._defaults, *self.params)).items()), None if latest is None else latest.id]
        )
        return f"backfill-{hashlib.sha256(text.encode()).hexdigest()[:32]}"


def _to_record(run: Run, at: EpochSeconds) -> RunRecord:
    """Convert a row. The API does not say whether a retry follows a manual run, so each counts as if it did."""
    params, values = (
        tuple(sorted((decode_as(dict[str, str], run.row.get(name)) or {}).items()))
        for name in ("params", "param_values")
    )
    trigger = decode_as(Trigger, run.row.get("trigger")) or Trigger.MANUAL
    scheduled_at = None if trigger in (Trigger.MANUAL, Trigger.RETRY) else at
    key = RunKey(run.id, "", scheduled_at, run.attempt, trigger, requested_for=at, params=params)
    outcome = decode_as(Outcome, run.row.get("outcome")) or Outcome.UNKNOWN
    return RunRecord(
        key, outcome, exit_code=None, started_at=None, finished_at=run.finished_at, duration=None, param_values=values
    )
