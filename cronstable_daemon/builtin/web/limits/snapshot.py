"""Limits a snapshot to some jobs. A field that is not named here keeps its empty default."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from cronstable.api import FleetReport, HostSnapshot, Job, JobDifference, Metrics, NamedCalendar, RuleScope, StateStatus
from cronstable_daemon.builtin.web.documents.admission import list_parents
from cronstable_daemon.builtin.web.limits.job_limit import HIDDEN_ERROR, JobLimit, hide_error
from cronstable_daemon.builtin.web.limits.services import LimitedActions, LimitedHistories, LimitedRuns

PASSED: Final = (
    *("version", "node_name", "at", "started_at", "job_set_id", "ready", "stopping", "drained", "min_nodes"),
    *("cluster_configured", "election_configured", "cluster", "cluster_error", "blocked", "clock_ahead"),
    "nodes_muted_until",
    *("resources", "pools", "run_logs", "predict_breach"),
)
"""The fields that tell of no job. The last four are only looked up, by a run, a pool or a job that the token has."""
BY_JOB: Final = (
    *("live", "next_fires", "history", "last_runs", "days", "retries", "late", "slots", "waiting"),
    *("undone", "blocked_jobs", "alerts", "stopped_jobs", "muted", "maintenance"),
)
JOB_SETS: Final = ("reboot_pending", "reboot_ran", "queued", "unread_jobs")


class SnapshotLimiter:
    """Limits snapshots. It reuses the limited jobs until a reload, because the handlers compare them by identity."""

    def __init__(self, limit: JobLimit) -> None:
        self._limit = limit
        self._all_jobs: Mapping[str, Job] | None = None
        self._all_scopes: Mapping[str, tuple[RuleScope, ...]] | None = None
        self._jobs: Mapping[str, Job] = {}
        self._hidden: Mapping[str, Job] = {}
        self._scopes: Mapping[str, tuple[RuleScope, ...]] = {}

    def limit(self, whole: HostSnapshot) -> HostSnapshot:
        """Return the token's part of a snapshot."""
        if whole.jobs is not self._all_jobs or whole.scopes is not self._all_scopes:
            self._load(whole)
        limit = self._limit
        fields: dict[str, Any] = {name: getattr(whole, name) for name in PASSED}
        fields |= {name: limit.keep(getattr(whole, name)) for name in BY_JOB}
        fields |= {name: frozenset(limit.select(getattr(whole, name))) for name in JOB_SETS}
        if whole.left_out_jobs is not None:
            fields["left_out_jobs"] = frozenset(limit.select(whole.left_out_jobs))
        if whole.cluster_runs is not None:
            fields["cluster_runs"] = LimitedRuns(whole.cluster_runs, limit)
        if whole.histories is not None:
            fields["histories"] = LimitedHistories(whole.histories, limit)
        if whole.actions is not None:
            fields["actions"] = LimitedActions(whole.actions, limit, self._jobs)
        if whole.state is not None:
            fields["state"] = _hide_errors(whole.state)
        if whole.fleet is not None:
            fields["fleet"] = self._limit_fleet(whole.fleet)
        if (standby := whole.standby) is not None:
            fields["standby"] = replace(standby, reason=standby.reason and "another daemon runs the jobs")
        if whole.plugin_faults:
            fields["plugin_faults"] = (f"a plugin cannot be used; {HIDDEN_ERROR}",)
        # The plan of a repair must know which descendants a pause delays, and `why` names an ancestor's pause.
        paused = {name: each for name, each in whole.paused.items() if name in self._hidden}
        undelivered = tuple(each for each in whole.undelivered if each.job and each.job in limit)
        return HostSnapshot(
            **fields,
            jobs=self._jobs,
            hidden_jobs=self._hidden,
            scopes=self._scopes,
            paused=paused | limit.keep(whole.paused),
            calendars=self._limit_calendars(whole.calendars),
            reload=replace(whole.reload, error=hide_error(whole.reload.error), faults=None),
            output_faults={name: f"the {name} takes no output; {HIDDEN_ERROR}" for name in whole.output_faults},
            tally=Metrics(claims=whole.tally.claims, catch_ups=whole.tally.catch_ups),
            different_jobs=tuple(filter(None, map(self._limit_difference, whole.different_jobs))),
            undelivered=undelivered,
        )

    def _load(self, whole: HostSnapshot) -> None:
        """Select the token's jobs. The links between all jobs stay, because health and repairs follow whole chains."""
        self._limit.learn(whole.jobs)
        self._all_jobs = whole.jobs
        self._all_scopes = whole.scopes
        self._jobs = self._limit.keep(whole.jobs)
        links = {}
        parents: set[str] = set()
        for name, scopes in whole.scopes.items():
            if own_parents := list_parents(scopes):
                links[name] = tuple(RuleScope(each.parents, required=each.required) for each in scopes)  # no pools
                parents.update(own_parents)
        linked = parents | links.keys()
        self._hidden = {name: whole.jobs[name] for name in linked - self._jobs.keys() if name in whole.jobs}
        self._scopes = links | self._limit.keep(whole.scopes)

    def _limit_calendars(self, calendars: Sequence[NamedCalendar]) -> tuple[NamedCalendar, ...]:
        if not calendars:
            return ()
        used = {name for job in self._jobs.values() for name in job.calendar_names}
        return tuple(each for each in calendars if each.name in used)

    def _limit_fleet(self, fleet: FleetReport) -> FleetReport:
        nodes = []
        for node in fleet.nodes:
            jobs = node.get("jobs")
            nodes.append({**node, "jobs": self._limit.keep(jobs)} if isinstance(jobs, dict) else node)
        return replace(fleet, nodes=tuple(nodes), exchange=None)

    def _limit_difference(self, whole: JobDifference) -> JobDifference | None:
        here, there, different = map(self._limit.select, (whole.only_here, whole.only_there, whole.different))
        is_affected = here or there or different or not whole.is_complete
        return JobDifference(whole.node, here, there, different, whole.is_complete) if is_affected else None


def _hide_errors(state: StateStatus) -> StateStatus:
    """A store's error may name the stream or the file of any job."""
    return replace(state, error=hide_error(state.error), write_error=hide_error(state.write_error))
