"""Limits a snapshot to some jobs. A field that is not named here keeps its empty default."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from cronstable.api import FleetReport, HostSnapshot, Job, JobDifference, Metrics, RuleScope, StateStatus
from cronstable_builtin.web.limits.job_limit import HIDDEN_ERROR, JobLimit
from cronstable_builtin.web.limits.services import LimitedActions, LimitedHistories, LimitedRuns

PASSED: Final = (
    *("version", "node_name", "at", "started_at", "job_set_id", "ready", "stopping", "drained", "min_nodes"),
    *("cluster_configured", "election_configured", "cluster", "cluster_error", "blocked", "clock_ahead"),
    *("resources", "pools", "run_logs"),
)
"""The fields that tell of no job. The last three are only looked up, by a run, a pool or a job that the token has."""
BY_JOB: Final = (
    *("live", "next_fires", "history", "last_runs", "days", "retries", "late", "slots", "waiting"),
    *("undone", "blocked_jobs", "alerts"),
)
JOB_SETS: Final = ("reboot_pending", "reboot_ran", "queued", "unread_jobs")


class SnapshotLimiter:
    """Keeps what changes only with the configuration, because the caches of the handlers compare it by identity."""

    def __init__(self, limit: JobLimit) -> None:
        self._limit = limit
        self._inputs: tuple[object, object] = None, None
        self._jobs: Mapping[str, Job] = {}
        self._hidden: Mapping[str, Job] = {}
        self._scopes: Mapping[str, tuple[RuleScope, ...]] = {}

    def limit(self, whole: HostSnapshot) -> HostSnapshot:
        """Return the token's part of a snapshot."""
        if whole.jobs is not self._inputs[0] or whole.scopes is not self._inputs[1]:
            self._load(whole)
        limit = self._limit
        fields: dict[str, Any] = {name: getattr(whole, name) for name in PASSED}
        fields |= {name: limit.keep(getattr(whole, name)) for name in BY_JOB}
        fields |= {name: frozenset(limit.select(getattr(whole, name))) for name in JOB_SETS}
        fields["cluster_runs"] = whole.cluster_runs and LimitedRuns(whole.cluster_runs, limit)
        fields["histories"] = whole.histories and LimitedHistories(whole.histories, limit)
        fields["actions"] = whole.actions and LimitedActions(whole.actions, limit, self._jobs)
        # The plan of a repair must know which descendants a pause holds back, and `why` names an ancestor's pause.
        paused = {name: each for name, each in whole.paused.items() if name in self._hidden}
        used = {name for job in self._jobs.values() for name in job.options.calendars} if whole.calendars else ()
        return HostSnapshot(
            **fields,
            jobs=self._jobs,
            hidden_jobs=self._hidden,
            scopes=self._scopes,
            paused=paused | limit.keep(whole.paused),
            calendars=tuple(each for each in whole.calendars if each.name in used),
            reload=replace(whole.reload, error=whole.reload.error and HIDDEN_ERROR),
            state=whole.state and _hide_errors(whole.state),
            output_faults={name: f"the {name} takes no output; {HIDDEN_ERROR}" for name in whole.output_faults},
            plugin_faults=(f"a plugin cannot be used; {HIDDEN_ERROR}",) if whole.plugin_faults else (),
            tally=Metrics(claims=whole.tally.claims, catch_ups=whole.tally.catch_ups),
            fleet=whole.fleet and self._limit_fleet(whole.fleet),
            different_jobs=tuple(filter(None, map(self._limit_difference, whole.different_jobs))),
            undelivered=tuple(each for each in whole.undelivered if each.job and each.job in limit),
        )

    def _load(self, whole: HostSnapshot) -> None:
        """Select the jobs. The links of the others stay, because health and repairs follow whole chains."""
        self._limit.learn(whole.jobs)
        self._inputs, self._jobs = (whole.jobs, whole.scopes), self._limit.keep(whole.jobs)
        links = {
            name: tuple(RuleScope(each.parents, required=each.required) for each in scopes)
            for name, scopes in whole.scopes.items()
            if any(each.parents for each in scopes)
        }
        linked = {parent for scopes in links.values() for each in scopes for parent in each.parents} | links.keys()
        self._hidden = {name: whole.jobs[name] for name in linked - self._jobs.keys() if name in whole.jobs}
        self._scopes = links | self._limit.keep(whole.scopes)

    def _limit_fleet(self, fleet: FleetReport) -> FleetReport:
        nodes = (
            {**node, "jobs": self._limit.keep(jobs)} if isinstance(jobs := node.get("jobs"), dict) else node
            for node in fleet.nodes
        )
        return replace(fleet, nodes=tuple(nodes), exchange=None)

    def _limit_difference(self, whole: JobDifference) -> JobDifference | None:
        here, there, different = map(self._limit.select, (whole.only_here, whole.only_there, whole.different))
        is_affected = here or there or different or not whole.is_complete
        return JobDifference(whole.node, here, there, different, whole.is_complete) if is_affected else None


def _hide_errors(state: StateStatus) -> StateStatus:
    """A store's error may name the stream or the file of any job."""
    return replace(state, error=state.error and HIDDEN_ERROR, write_error=state.write_error and HIDDEN_ERROR)
