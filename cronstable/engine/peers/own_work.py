"""Finds this node's active runs, waiting retries and waiting attempts, to answer requests about a job."""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Final

from attrs import define

from cronstable.config.current import Current
from cronstable.election.manager import ClusterManager
from cronstable.engine.admission.admissions import Admissions
from cronstable.engine.journal.active import ActiveRuns
from cronstable.engine.peers.rules.messages import Work
from cronstable.engine.peers.rules.waits import View
from cronstable.engine.retry.retries import Retries
from cronstable.engine.scope import JobScopes
from cronstable.model.clock import EpochSeconds
from cronstable.model.cluster_runs import Cancelled
from cronstable.model.cluster_view import ClusterView
from cronstable.model.job import Job
from cronstable.model.runs import PendingRetry, RunKey

WAITING_UNTIL: Final = "waiting:"
"""The prefix of the id that stands for a job's waiting attempts up to a scheduled time."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class OwnWork:
    """The runs, retries and waiting attempts of this node, as other nodes may list or cancel them.

    Their job need not be in the configuration.
    """

    _current: Current
    _cluster: ClusterManager
    _scopes: JobScopes
    _active: ActiveRuns
    _retries: Retries
    _admissions: Admissions

    def get_view(self) -> ClusterView | None:
        """Return the election's view, or None if there is none."""
        with suppress(Exception):  # The view comes from a plugin. The gate logs its failure.
            return self._cluster.view()
        return None

    def describe_roles(self) -> object:
        """Return a value that changes whenever a job may have come to this node."""
        view = self.get_view()
        return view and (view.since, view.available, view.available_owners)

    def is_busy(self) -> bool:
        """Return True if this node has an active run or a waiting retry."""
        return not self._active.is_idle or bool(self._retries.pending)

    @property
    def is_drained(self) -> bool:
        """True if this node is drained."""
        return self._cluster.is_drained

    @property
    def retries(self) -> Mapping[str, PendingRetry]:
        """The retries that wait on this node, by job."""
        return self._retries.pending

    def list_keys(self, name: str) -> list[RunKey]:
        """Return the job's active runs."""
        return [run.key for run in self._active.list_runs(name)]

    def list_times(self, name: str) -> list[EpochSeconds]:
        """Return the job's occurrences that have an active run or a waiting attempt."""
        times = [key.scheduled_at for key in self.list_keys(name)]
        times += [each.key.scheduled_at for each in self._admissions.list_waiting(name)]
        return [at for at in times if at is not None]

    def find_job(self, name: str) -> Job | None:
        """Return a job's configured definition, or else that of its active run."""
        return self._current.jobs.get(name) or next((run.job for run in self._active.list_runs(name)), None)

    def is_per_node(self, name: str) -> bool | None:
        """Return True if each node runs the job for itself, False if not, and None if this node cannot know."""
        if (job := self.find_job(name)) is None:
            return None if self._cluster.elects else True
        return not self._scopes.is_elected(job) and job.options.runs_on(self._current.node)

    def describe(self, name: str) -> Work:
        """Return the ids of the job's active runs, waiting retry and waiting attempts.

        A retry has the id of its first attempt.
        """
        self._active.ends.flush(name)
        ids = {run.first_run_id or run.key.run_id for run in self._active.list_runs(name)}
        if (first := self._retries.get_first_run(name)) is not None:
            ids.add(first.run_id)
        if times := [each.key.scheduled_at or 0 for each in self._admissions.list_waiting(name)]:
            ids.add(f"{WAITING_UNTIL}{max(times)}")
        return Work(tuple(sorted(ids)), bool(self.is_per_node(name)))

    def describe_waits(self) -> View:
        """Return the waiting attempts, the pools and the retries. A stopping node has left them to the next leader."""
        return ({}, {}, {}) if self._current.stopping else (*self._admissions.describe(), self._retries.pending)

    def has_unlogged_skips(self, name: str) -> bool:
        """Return True while the claim log lacks the skip of a waiting attempt of the job."""
        return self._admissions.has_unlogged_skips(name)

    def end_replaced(self, ids: Collection[str]) -> None:
        """End the runs with these ids, because their job's new owner replaces them."""
        for run in self._active.list_all() if ids else ():
            if run.key.run_id in ids:
                run.cancellation.request("replaced")

    def cancel(self, name: str, ids: Collection[str] | None, by: str) -> Cancelled:
        """Cancel the job's work with these ``ids``, which come from ``describe``. With None, cancel all its work."""
        # Record deferred run ends first, so that those runs count as finished.
        self._active.ends.flush(name)
        until = math.inf if ids is None else _find_waiting_until(ids)
        waiting = self._admissions.cancel(name, until, by)
        if ids is not None:
            # A waiting attempt may have started since it was named.
            keys = (run.key for run in self._active.list_runs(name))
            ids = {*ids, *(key.run_id for key in keys if key.scheduled_at is not None and key.scheduled_at <= until)}
        first = self._retries.get_first_run(name)
        had_retry = first is not None and (ids is None or first.run_id in ids) and self._retries.cancel(name)
        return Cancelled(self._current.node, self._active.cancel(name, by, ids), had_retry, waiting)


def _find_waiting_until(ids: Collection[str]) -> float:
    times = (each.removeprefix(WAITING_UNTIL) for each in ids if each.startswith(WAITING_UNTIL))
    return max((float(text) for text in times if text.isdecimal()), default=-math.inf)
