"""Judges the health of jobs and of this node. The API, the dashboard and the metrics all show these results."""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import replace as replace_fields
from functools import cached_property
from itertools import takewhile
from typing import Final, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from cronstable.api import (
    ClusterPolicy,
    ConcurrencyPolicy,
    HostSnapshot,
    Job,
    JobHistory,
    JobRuns,
    JobState,
    Outcome,
    PeerStatus,
    Reason,
    RowKind,
    RunRecord,
    Series,
    Trigger,
)
from cronstable_builtin.answers.jobs import HealthName, JobExtrasJson, UndoneJson
from cronstable_builtin.answers.summary import NodeCountsJson, SummaryExtrasJson, SummaryJson
from cronstable_builtin.web.documents.account.repairs import RepairAdvisor
from cronstable_builtin.web.documents.account.undone import describe_undone
from cronstable_builtin.web.documents.admission import find_retries, find_waiting
from cronstable_builtin.web.documents.as_json import SPREAD, describe_run, format_time
from cronstable_builtin.web.documents.cluster_runs import get_coverage, get_job_runs, list_members
from cronstable_builtin.web.documents.removed_jobs import add_removed, is_on_other_node, is_stand_in

_PlacedSeries: TypeAlias = tuple[str | None, Series]
"""A series and its node, which is None unless each node runs the job for itself."""
_PlacedRow: TypeAlias = tuple[str | None, RunRecord]

LISTED_SERIES: Final = 10
MIN_LATE_JOBS: Final = 20
MAX_DELAY: Final = 3.0
RECENT: Final = 30.0
"""A node is behind if at least ``MIN_LATE_JOBS`` have run in these seconds, half of them ``MAX_DELAY`` late or more."""


class JobHealth(Struct, frozen=True):
    """A job's health. ``incident`` is the row that needs a person. ``note`` says that the job is held or has no node.

    ``undone`` and ``to_repair`` are the job's fields of those names. ``to_repair`` counts the occurrences that the job
    owes, or else the ``unrecovered`` rows. Each of those comes with its node if every node runs the job for itself.
    """

    name: HealthName
    incident: RunRecord | None = None
    note: str | None = None
    undone: UndoneJson | None = None
    to_repair: int = 0
    unrecovered: tuple[_PlacedRow, ...] = ()

    def describe(self) -> JobExtrasJson:
        """Return the fields ``health``, ``incident``, ``undone`` and ``to_repair`` of a job."""
        fields: JobExtrasJson = {"health": self.name}
        if self.note:
            fields["health_note"] = self.note
        if self.undone is not None:
            fields["undone"] = self.undone
        if self.to_repair:
            fields["to_repair"] = self.to_repair
        if (run := self.incident) is not None:
            run_id, at = run.key.run_id or None, format_time(run.key.nominal_time)
            fields["incident"] = {**describe_run(run), "run_id": run_id, "scheduled_at": at, "node": run.node}
        return fields


_OK: Final = JobHealth("ok")


class HealthJudge:
    """Judges jobs from the runs of all nodes, or of ``node``."""

    def __init__(self, snapshot: HostSnapshot, node: str | None) -> None:
        self._snapshot = snapshot
        self._node = node
        self._waiting = find_waiting(snapshot, node)
        self._retries = find_retries(snapshot, node)
        is_connected = get_coverage(snapshot).source in ("store", "peers")
        self._nodes = [each.name for each in list_members(snapshot) if each.status == "up"] if is_connected else None
        self._shares_store = get_coverage(snapshot).source == "store"
        self._required = {name for scopes in snapshot.scopes.values() for scope in scopes for name in scope.required}
        self._stopped = _list_stopped_policies(snapshot)

    def judge(self, job: Job) -> JobHealth:
        """Return the job's worst condition. A new run does not hide a failure until it has succeeded."""
        runs = get_job_runs(self._snapshot, job, self._node)
        trouble = self._find_trouble(job, runs) if job.options.enabled or is_on_other_node(job) else None
        if is_stand_in(job) and trouble is None and (undone := self.list_undone(job)):
            trouble = JobHealth("undone", undone[0][1].row)
        if job.options.on_nodes and job.options.enabled and not any(map(job.options.runs_on, self._nodes or ())):
            note = f"no node that matches {', '.join(job.options.on_nodes)} is up"
            trouble = trouble if self._nodes is None else replace(trouble or JobHealth("blocked"), note=note)
        if trouble is not None:
            return trouble
        return JobHealth("running") if runs.running else _OK

    def judge_in_detail(self, job: Job) -> JobHealth:
        """Like ``judge``, but also say what is to repair, and list the job's undone occurrences."""
        health, undone = self._judge_repairs(job), self.list_undone(job)
        return (
            replace(health, undone=_describe_series(self._snapshot, self._advisor, job, undone)) if undone else health
        )

    def _judge_repairs(self, job: Job) -> JobHealth:
        health = self.judge(job)
        if undone := self.list_undone(job):
            return replace(health, to_repair=sum(series.count for _, series in undone))
        if (incident := health.incident) is None:
            return health
        runs, rows = get_job_runs(self._snapshot, job, self._node), dict[str | None, RunRecord]()
        for node, part in runs.nodes.items() or [(None, runs)]:
            state, is_worst = self._judge_state(job, part), node in (None, incident.node)
            row = incident if is_worst else state.failure or state.missed
            if row is not None and _needs_person(job, part, state, health.name if is_worst else "failing"):
                rows[node] = row
        return replace(health, to_repair=len(rows), unrecovered=tuple(rows.items()))

    @cached_property
    def _advisor(self) -> RepairAdvisor:
        return RepairAdvisor(self._snapshot)

    def list_undone(self, job: Job) -> list[_PlacedSeries]:
        """Return the series that the job owes, oldest first."""
        if job.name not in self._snapshot.undone:
            return []
        retry = self._retries.get(job.name)
        return _list_series(self._snapshot, job, self._node, None if retry is None else retry[1].scheduled_at)

    def summarize(self) -> SummaryExtrasJson:
        """Return the fields ``health`` and ``to_repair`` of GET /summary."""
        found = [self._judge_repairs(job) for job in add_removed(self._snapshot).jobs.values()]
        total = sum(each.to_repair for each in found)
        health = dict(Counter(each.name for each in found))
        return {"health": health, "to_repair": total} if total else {"health": health}

    def _find_trouble(self, job: Job, runs: JobRuns) -> JobHealth | None:
        waiting = self._waiting.get(job.name, ())
        for node, part in runs.nodes.items() or [(None, runs)] if runs.running else ():
            waits = [each.since for place, each in waiting if each.pool is not None and node in (None, place)]
            if (stuck := part.find_stuck(waits)) is not None:
                return JobHealth("stuck", stuck)
        state = self._judge_state(job, runs)
        if job.name in self._retries or any(run.key.trigger is Trigger.RETRY for _, run in runs.running):
            return JobHealth("retrying", state.failure)
        if (incident := state.incident) is not None:
            return JobHealth("missed" if incident is state.missed else "failing", incident, state.note)
        if undone := self.list_undone(job):
            return JobHealth("undone", undone[0][1].row)
        is_due = job.schedule.timed and job.name not in self._snapshot.paused and not runs.running
        if (is_due and job.options.cluster_policy in self._stopped) or self._lacks_parent(job, runs):
            return JobHealth("blocked")
        return None

    def _judge_state(self, job: Job, runs: JobRuns) -> JobState:
        """Return the worst of the job's states. A job that runs on every node has one on each."""
        needs_time = job.name in self._required or job.name in self._snapshot.undone
        holds = job.options.only_if_last_succeeded
        whole = runs.judge(needs_time=needs_time, holds=holds)
        if not runs.nodes and whole.incident is None:
            return whole
        parts = sorted(runs.nodes.values(), key=lambda part: part.failing_since or math.inf)
        # With a shared store, the runs of all nodes count for the hold of each.
        by_node = [part.judge(needs_time=needs_time, holds=holds and not self._shares_store) for part in parts]
        failures = (each.failure for each in (*by_node, whole) if each.failure)
        missed = (each.missed for each in by_node or [whole] if each.missed)
        held = (each.held for each in (*by_node, whole) if each.held)
        return JobState(
            next(failures, None),
            next((row for row in missed if not self._is_given_up(job, runs, row)), None),
            # The run that has replaced another one may still release the job.
            next((row for row in held if not (runs.running and row.kind is RowKind.REPLACED)), None),
        )

    def _lacks_parent(self, job: Job, runs: JobRuns) -> bool:
        """Return True if the job's latest occurrence was skipped, and a parent that it needs has no success for it."""
        if not runs.history or runs.running or (skip := runs.history[-1]).skip_reason != Reason.NOT_ADMITTED:
            return False
        names = (name for scope in self._snapshot.scopes.get(job.name, ()) for name in scope.required)
        for parent in filter(None, map(self._snapshot.jobs.get, names)):
            rows = get_job_runs(self._snapshot, parent, self._node).history
            rows = tuple(row for row in rows if row.kind is not RowKind.DISMISSAL)
            earlier = (row for row in rows if 0 < (row.key.scheduled_at or 0) <= (skip.key.scheduled_at or 0))
            result = max(earlier, key=lambda row: (row.key.scheduled_at, row.order), default=None)
            if result is None or result.outcome is not Outcome.SUCCESS:
                return not self._is_given_up(job, runs, skip)
        return False

    def _is_given_up(self, job: Job, runs: JobRuns, row: RunRecord) -> bool:
        """Return True if an operator has dismissed a row's occurrences, or those for which they were skipped."""
        parents: dict[str, list[JobHistory]] = {job.name: []}
        histories = {job.name: JobHistory(job, runs.nodes.get(row.node or "", runs).history, parents=parents[job.name])}
        for name in (queue := [job.name] if row.outcome is Outcome.SKIPPED else []):
            required = (each for scope in self._snapshot.scopes.get(name, ()) for each in scope.required)
            for parent in filter(None, map(self._snapshot.jobs.get, required)):
                if parent.name not in histories:
                    rows = get_job_runs(self._snapshot, parent, self._node).history
                    histories[parent.name] = JobHistory(parent, rows, parents=parents.setdefault(parent.name, []))
                    queue.append(parent.name)
                parents[name].append(histories[parent.name])
        return histories[job.name].is_dismissed(row)


def _needs_person(job: Job, runs: JobRuns, state: JobState, health: HealthName) -> bool:
    """Return False for an incident that is still within the job's retries or its ``alert.afterFailures``."""
    limit = max(1, _read_number(job, "alert", "afterFailures"))
    if health == "stuck" or (health != "retrying" and (limit == 1 or state.held is not None)):
        return True
    if runs.streak >= limit * (max(0, _read_number(job, "onFailure", "retry", "maximumRetries")) + 1):
        return True
    closing = (RowKind.SUCCESS, RowKind.CONFIRMATION, RowKind.DISMISSAL)
    rows = takewhile(lambda row: row.kind not in closing, reversed(runs.history))
    failed = (row for row in rows if row.missed or row.outcome in (Outcome.FAILURE, Outcome.UNKNOWN))
    return sum(row.occurrences for row in failed if not row.key.attempt) - (health == "retrying") >= limit


def _read_number(job: Job, section: str, *keys: str) -> int:
    value = job.options.raw.get(section)
    for key in keys:
        value = value.get(key) if isinstance(value, dict) else None
    return int(value) if isinstance(value, int | float) else 0


def _list_series(snapshot: HostSnapshot, job: Job, node: str | None, retried: int | None) -> list[_PlacedSeries]:
    """Return a job's undone series on all nodes or on ``node``, oldest first. The time ``retried`` has not ended."""
    by_node = (each for each in snapshot.undone.get(job.name, {}).items() if node is None or each[0] in (None, node))
    found = [(place, each) for place, series in by_node for each in series if not each.first == each.last == retried]
    return sorted(found, key=lambda pair: pair[1].first)


def _describe_series(
    snapshot: HostSnapshot, advisor: RepairAdvisor, job: Job, undone: list[_PlacedSeries]
) -> UndoneJson:
    """Return a job's field ``undone`` for the result of ``_list_series``."""
    items = []
    for node, series in undone[:LISTED_SERIES]:
        root = None if series.blocked_by is None else snapshot.jobs.get(series.blocked_by.job)
        parents = () if root is None or is_stand_in(root) else [JobHistory(root, (), node)]
        history = JobHistory(job, (), node, parents=parents, in_force_until=0 if is_stand_in(job) else math.inf)
        # A reload may just have removed the ancestor.
        items.append(describe_undone(advisor, history, series if parents else replace_fields(series, blocked_by=None)))
    return {"count": sum(series.count for _, series in undone), "series": items}


def _list_stopped_policies(snapshot: HostSnapshot) -> tuple[ClusterPolicy, ...]:
    """Return the policies whose jobs no node can start, as far as this node sees."""
    view = snapshot.cluster
    if not snapshot.election_configured or snapshot.stopping:
        return ()
    if view is not None and view.distribution == SPREAD:
        return () if view.quorate else (ClusterPolicy.LEADER,)
    leader = None if view is None else view.leader
    if leader is None and snapshot.drained:
        return ClusterPolicy.LEADER, ClusterPolicy.PREFER_LEADER
    is_blocked = snapshot.blocked is not None and leader == snapshot.node_name
    return (ClusterPolicy.LEADER,) if leader is None or is_blocked else ()


def add_delay(summary: SummaryJson, snapshot: HostSnapshot, wall: float) -> SummaryJson:
    """Add the condition ``behind`` to a summary if many runs have started late with nothing to wait for."""
    delays = []
    for job in snapshot.jobs.values():
        if job.name in snapshot.scopes or job.options.concurrency_policy is ConcurrencyPolicy.QUEUE:
            continue
        run = last.run if (last := get_job_runs(snapshot, job).last) is not None else None
        if run is None or run.key.trigger is not Trigger.SCHEDULE or run.key.scheduled_at is None:
            continue
        if run.started_at is not None and run.started_at > wall - RECENT:
            delays.append(run.started_at - run.key.scheduled_at)
    if len(delays) < MIN_LATE_JOBS or (delay := sorted(delays)[len(delays) // 2]) < MAX_DELAY:
        return summary
    message = (
        f"{'the leader' if snapshot.election_configured else 'this node'} is behind: runs start {delay:.0f} s late, "
        "because more are due than it can start; spread the schedules, or run fewer jobs"
    )
    return {**summary, "conditions": [*summary.get("conditions", ()), {"reason": "behind", "message": message}]}


def list_problems(snapshot: HostSnapshot) -> list[str]:
    """Return what keeps a ready node from doing all its work. The texts are public, so they hold no details."""
    streams = (name for name in ("stdout", "stderr") if name in snapshot.output_faults)
    outputs = [f"the daemon's {name} takes no output" for name in streams]
    outputs += ["logs are not being saved"] if "log-store" in snapshot.output_faults else []
    return [*_list_cluster_and_store_problems(snapshot), *outputs]


def _list_cluster_and_store_problems(snapshot: HostSnapshot) -> list[str]:
    view, state, problems = snapshot.cluster, snapshot.state, list[str]()
    if view is not None and view.lease is not None and (view.store_error or not view.quorate):
        problems.append(f"no contact with the cluster's store ({view.backend})")
    elif view is not None and view.elect_leader and not view.quorate:
        problems.append("no quorum")
    elif snapshot.blocked is not None:
        problems.append("this node cannot start jobs as the leader")
    elif _list_stopped_policies(snapshot):
        problems.append("no node leads")
    if view is not None and view.elect_leader and view.conflict:
        problems.append("the nodes conflict")
    if view is not None and any(peer.status is PeerStatus.UNTRUSTED for peer in view.peers):
        problems.append("a peer is untrusted")
    if state is not None and (state.info is None or state.error):
        problems.append(f"no contact with the state store ({state.backend})")
    elif state is not None and state.write_error:
        problems.append(f"the state store ({state.backend}) refuses writes")
    return problems


def count_nodes(snapshot: HostSnapshot) -> SummaryExtrasJson:
    """Return the field ``nodes`` of GET /summary, if this node hears of others. A stopped node is not missing."""
    members, view = [each for each in list_members(snapshot) if each.status != "stopped"], snapshot.cluster
    if get_coverage(snapshot).source in ("local", "none") or (len(members) < 2 and not snapshot.cluster_configured):
        return {}
    silent = [each for each in members if each.status != "up"]
    nodes: NodeCountsJson = {
        "up": len(members) - len(silent),
        "total": max(len(members), view.cluster_size if view is not None and view.lease is None else 0),
        "silent": [{"node": each.name, "since": format_time(each.last_contact)} for each in silent],
        "drained": [each.name for each in members if each.drained and each.status == "up"],
    }
    return {"nodes": nodes}
