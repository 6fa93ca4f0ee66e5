"""Names and cancels this node's work on a job."""

import math
from collections.abc import Collection
from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.cluster_runs import Cancelled
from cronstable_daemon.engine.admission.controller import AdmissionController
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.memory.active import ActiveRun, ActiveRuns
from cronstable_daemon.engine.missed.catch_up import CatchUp
from cronstable_daemon.engine.missed.late_starts import LateStartQueue
from cronstable_daemon.engine.retry.manager import RetryManager
from cronstable_daemon.features.cluster_view.own_work import OwnWork
from cronstable_daemon.features.control.rules.cancelling import Work

WAITING_UNTIL: Final = "waiting:"
"""The prefix of the id that stands for a job's waiting attempts up to a scheduled time."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class CancellableWork:
    """The active runs, the waiting retry and the waiting attempts that a cancellation covers on this node."""

    _loaded: LoadedConfig
    _own: OwnWork
    _active: ActiveRuns
    _retries: RetryManager
    _admissions: AdmissionController
    _late_starts: LateStartQueue
    _catch_up: CatchUp
    _claims: ClaimLogClient

    def describe(self, name: str) -> Work:
        """Return the ids of the job's active runs, waiting retry and waiting attempts.

        A retry has the id of its first attempt.
        """
        self._active.ends.flush(name)
        runs = self._active.list_runs(name)
        ids = {_get_work_id(run) for run in runs}
        started = {run.key.run_id: _get_work_id(run) for run in runs if not run.queued}
        if (first := self._retries.get_first_run(name)) is not None:
            ids.add(first.run_id)
        late = (*self._late_starts.list_backlog(name), *self._catch_up.list_cancellable(name))
        if times := [*self._admissions.list_times(name), *late]:
            ids.add(f"{WAITING_UNTIL}{max(times)}")
        return Work(tuple(sorted(ids)), bool(self._own.is_per_node(name)), started)

    def has_unlogged_skips(self, name: str) -> bool:
        """Return True while the claim log lacks the skip of a waiting attempt of the job."""
        return (log := self._claims.open_log) is not None and log.has_unlogged_skips(name)

    def cancel(self, name: str, ids: Collection[str] | None, by: str) -> Cancelled:
        """Cancel the job's work with these ``ids``, which come from ``describe``. With None, cancel all its work."""
        # Record deferred run ends first, so that those runs count as finished.
        self._active.ends.flush(name)
        until = math.inf if ids is None else _find_waiting_until(ids)
        waiting = self._admissions.cancel(name, until, by) + self._late_starts.cancel(name, until, by)
        waiting += self._catch_up.cancel(name, until, by)
        if ids is not None:
            # A waiting attempt may have started since it was named.
            ids = set(ids)
            for run in self._active.list_runs(name):
                if run.key.scheduled_at is not None and run.key.scheduled_at <= until:
                    ids.add(run.key.run_id)
        first = self._retries.get_first_run(name)
        is_retry_named = first is not None and (ids is None or first.run_id in ids)
        had_retry = is_retry_named and self._retries.cancel(name)
        return Cancelled(self._loaded.node, self._cancel_runs(name, ids, by), had_retry, waiting)

    def _cancel_runs(self, name: str, ids: Collection[str] | None, by: str) -> int:
        runs = [run for run in self._active.list_runs(name) if ids is None or _get_work_id(run) in ids]
        for run in runs:
            self._active.cancel_for(run, by)
        return len(runs)


def _get_work_id(run: ActiveRun) -> str:
    return run.first_run_id or run.key.run_id


def _find_waiting_until(ids: Collection[str]) -> float:
    times = (each.removeprefix(WAITING_UNTIL) for each in ids if each.startswith(WAITING_UNTIL))
    return max((float(text) for text in times if text.isdecimal()), default=-math.inf)
