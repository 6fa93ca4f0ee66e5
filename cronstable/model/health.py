"""The health of a job, and what of it is to repair. It needs only what a node has in memory."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Final, Literal

from cronstable.model.account import JobHistory, Series, Standing, is_forgotten, judge_row
from cronstable.model.clock import EpochSeconds
from cronstable.model.cluster_facts import ClusterFacts, SeriesByJob
from cronstable.model.cluster_runs import JobRuns
from cronstable.model.decision import Reason
from cronstable.model.job import Job
from cronstable.model.job_state import FAILED, JobState, count_failed, get_failed_time, is_tolerated
from cronstable.model.repairs import RepairAdvisor, RepairEntry
from cronstable.model.runs import Outcome, RowKind, RunRecord, Trigger


@dataclass(frozen=True, slots=True)
class JobHealth:
    """A job's health. ``incident`` is the row that explains it. ``note`` says that the job is held or has no node.

    Two fields hold what is to repair. ``undone`` has the occurrences that no later run has made up for, oldest first.
    ``unrecovered`` has the rows that need a person otherwise. Each item has a node if every node runs the job itself.
    """

    name: Literal["ok", "running", "retrying", "failing", "missed", "undone", "blocked", "stuck"]
    incident: RunRecord | None = None
    note: str | None = None
    undone: tuple[tuple[str | None, Series], ...] = ()
    unrecovered: tuple[tuple[str | None, RunRecord], ...] = ()

    @property
    def to_repair(self) -> int:
        """The job's share of the number that ``cronstable status`` shows as "to repair"."""
        return sum(series.count for _, series in self.undone) + len(self.unrecovered)

    @property
    def may_have_run(self) -> Mapping[str | None, int]:
        """How much of ``to_repair`` may have run, by node."""
        counts = Counter(node for node, row in self.unrecovered if judge_row(row).may_have_run)
        for node, series in self.undone:
            if series.may_have_run:
                counts[node] += series.count
        return counts


_OK: Final = JobHealth("ok")


def judge_incident(row: RunRecord) -> Series | None:
    """Return the occurrence whose repair closes a row, if any. The newest time of a gap makes up for the others."""
    return replace(judge_row(row), first=at, last=at, count=1) if (at := get_failed_time(row)) else None


class HealthJudge:
    """Judges jobs at one instant. Get it from ``make_judge``, and use it on the event loop."""

    def __init__(self, facts: ClusterFacts, node: str | None) -> None:
        self._facts = facts
        self._node = node
        self._members = [each for each in facts.members if node in (None, each.name)]
        self._entries: dict[tuple[str, str | None], list[RepairEntry]] = {}  # of parents, by job and node

    @property
    def lacks_leader(self) -> bool:
        """True if no node can start ``Leader`` jobs, as far as this node sees."""
        return bool(self._facts.stopped_policies)

    def judge(self, job: Job) -> JobHealth:
        """Return the job's worst condition. A new run does not hide a failure until it has succeeded."""
        facts, runs = self._facts, self._facts.get_runs(job, self._node)
        undone = self._list_series(facts.undone, job)
        is_active = job.options.enabled or job.name in facts.only_elsewhere
        is_stuck = any(run.stuck_since is not None for _, run in runs.running)
        health = self._find_trouble(job, runs) if is_active or is_stuck else None
        if health is None and undone and (is_active or job.name not in facts.jobs):
            health = JobHealth("undone", undone[0][1].row)
        if health is None and is_active and self._is_blocked(job, runs):
            health = self._find_former_incident(job) or JobHealth("blocked")
        if note := self._explain_no_node(job):
            health = replace(health or JobHealth("blocked"), note=note)
        if health is None:
            return JobHealth("running") if runs.running else _OK
        return replace(health, undone=undone) if undone else self._add_unrecovered(health, job, runs)

    def advise(self, job: Job, node: str | None, series: Series) -> RepairEntry:
        """Return an item of ``JobHealth.undone`` with its repair. A ``RepairList`` knows more, from the histories."""
        return self._advisor.share_repair(self._advise_own(job, node, series), self._list_entries)

    def advise_next(self, job: Job) -> RepairEntry | None:
        """Return the job's oldest occurrence to repair. Those that another node runs for itself are left out."""
        own = (each for each in self._list_occurrences(job) if each[0] in (None, self._facts.node))
        return next((self.advise(job, *each) for each in own), None)

    def _list_occurrences(self, job: Job) -> list[tuple[str | None, Series]]:
        health = self.judge(job)
        rows = () if health.name in ("stuck", "retrying", "blocked") else health.unrecovered
        return [*health.undone, *((node, series) for node, row in rows if (series := judge_incident(row)))]

    def _list_entries(self, name: str, node: str | None) -> list[RepairEntry]:
        if (name, node) not in self._entries and (job := self._facts.jobs.get(name)) is not None:
            own = (each for each in self._list_occurrences(job) if each[0] == node)
            self._entries[name, node] = [self._advise_own(job, *each) for each in own]
        return self._entries.get((name, node), [])

    def _advise_own(self, job: Job, node: str | None, series: Series) -> RepairEntry:
        jobs = self._facts.jobs
        root = None if series.blocked_by is None else jobs.get(series.blocked_by.job)
        parents = () if root is None else [JobHistory(root, (), node)]
        history = JobHistory(job, (), node, parents=parents, in_force_until=math.inf if job.name in jobs else 0)
        # A reload may just have removed the ancestor.
        return self._advisor.advise(history, series if parents else replace(series, blocked_by=None))

    @cached_property
    def _advisor(self) -> RepairAdvisor:
        return RepairAdvisor(self._facts)

    @cached_property
    def _required(self) -> set[str]:
        return {name for child in self._facts.scopes for name in self._facts.list_required(child)}

    # -- what is to repair --------------------------------------------------------------------------------------------

    def _list_series(self, found: SeriesByJob, job: Job) -> tuple[tuple[str | None, Series], ...]:
        """Return a job's series, oldest first. A time is left out while its retry waits or runs."""
        if job.name not in found:
            return ()
        listed = []
        for node, series in found[job.name].items():
            if node is None or self._node in (None, node):
                retried = self._list_retried(job, node, self._facts.get_runs(job, self._node))
                listed += [(node, each) for each in series if each.count > 1 or each.first not in retried]
        return tuple(sorted(listed, key=lambda pair: pair[1].first))

    def _list_retried(self, job: Job, node: str | None, runs: JobRuns) -> set[EpochSeconds | None]:
        """Return the scheduled times whose retry waits or runs. The set has None for a manual run without a time.

        Without a ``node``, the retries of all nodes count.
        """
        retries = (each.retries.get(job.name) for each in self._members if node in (None, each.name))
        keys = (run.key for place, run in runs.running if node in (None, place))
        running = {key.nominal_time for key in keys if key.trigger is Trigger.RETRY}
        return running | {each.scheduled_at for each in retries if each}

    def _add_unrecovered(self, health: JobHealth, job: Job, runs: JobRuns) -> JobHealth:
        """Add one item for each node: its incident or its blocked occurrence, whichever is newer."""
        rows, blocked = dict(self._iter_incidents(health, job, runs)), []
        for node, series in self._list_series(self._facts.blocked_jobs, job):
            if series.row is None or (node in rows and rows[node].order > series.row.order):
                continue
            if series.standing is Standing.UNKNOWN:  # No rerun can find the parent's result.
                rows[node], health = series.row, replace(health, incident=health.incident or series.row)
            else:
                rows.pop(node, None)
                blocked.append((node, series))
        return replace(health, undone=tuple(blocked), unrecovered=tuple(rows.items()))

    def _iter_incidents(self, health: JobHealth, job: Job, runs: JobRuns) -> Iterator[tuple[str | None, RunRecord]]:
        """Yield each node's incident, unless it is within the job's retries or its ``alert.afterFailures``."""
        if health.incident is None:
            return
        for node, part in runs.nodes.items() or [(None, runs)]:
            state, name, row = self._judge_state(job, part), health.name, health.incident
            if node not in (None, row.node):
                if (own := state.failure or state.missed) is None:
                    continue
                name, row = "failing", own
            is_final = not self._list_retried(job, node, runs)
            ended = max(1, count_failed(part.history, with_missed=True)) - (not is_final)
            is_urgent = name == "stuck" or (is_final and state.held) or is_forgotten(row)
            if is_urgent or not is_tolerated(job.options, ended, part.streak):
                yield node, row

    # -- the condition ------------------------------------------------------------------------------------------------

    def _find_trouble(self, job: Job, runs: JobRuns) -> JobHealth | None:
        for node, part in runs.nodes.items() or [(None, runs)] if runs.running else ():
            if (stuck := part.find_stuck(self._list_pool_waits(job, node))) is not None:
                return JobHealth("stuck", stuck)
        state = self._judge_state(job, runs)
        if self._list_retried(job, None, runs):
            return JobHealth("retrying", state.failure)
        if (incident := state.incident) is not None:
            return JobHealth("missed" if incident is state.missed else "failing", incident, state.note)
        return None

    def _find_former_incident(self, job: Job) -> JobHealth | None:
        rows = (series.row for _, series in self._list_series(self._facts.blocked_jobs, job))
        incidents = (row for row in rows if row is not None and (row.kind in FAILED or row.missed))
        return next((JobHealth("missed" if row.missed else "failing", row) for row in incidents), None)

    def _list_pool_waits(self, job: Job, node: str | None) -> list[float]:
        """Return since when each attempt has waited for a pool. In a handover, two nodes have the same one."""
        members = (member for member in self._members if node in (None, member.name))
        waiting = (each for member in members for each in member.waiting.get(job.name, ()) if each.pool is not None)
        return [*{(each.scheduled_at, each.attempt): each.since for each in waiting}.values()]

    def _is_blocked(self, job: Job, runs: JobRuns) -> bool:
        is_due = job.schedule.timed and job.name not in self._facts.paused and not runs.running
        if is_due and job.options.cluster_policy in self._facts.stopped_policies:
            return True
        return bool(self._list_series(self._facts.blocked_jobs, job)) or self._lacks_parent(job, runs)

    def _explain_no_node(self, job: Job) -> str | None:
        if not (job.options.on_nodes and job.options.enabled and self._facts.source in ("store", "peers")):
            return None
        if any(job.options.runs_on(each.name) for each in self._facts.members if each.status == "up"):
            return None
        return f"no node that matches {', '.join(job.options.on_nodes)} is up"

    def _judge_state(self, job: Job, runs: JobRuns) -> JobState:
        """Return the worst of the job's states. A job that runs on every node has one on each."""
        needs_time = job.name in self._required or job.name in self._facts.undone
        holds = job.options.only_if_last_succeeded
        whole = runs.judge(needs_time=needs_time, holds=holds)
        if not runs.nodes and whole.incident is None:
            return whole
        parts = sorted(runs.nodes.values(), key=lambda part: part.failing_since or math.inf)
        # With a shared store, the runs of all nodes count for the hold of each.
        by_node = [part.judge(needs_time=needs_time, holds=holds and self._facts.source != "store") for part in parts]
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
        names = self._facts.list_required(job.name)
        for parent in filter(None, map(self._facts.jobs.get, names)):
            rows = self._facts.get_runs(parent, self._node).history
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
            required = self._facts.list_required(name)
            for parent in filter(None, map(self._facts.jobs.get, required)):
                if parent.name not in histories:
                    rows = self._facts.get_runs(parent, self._node).history
                    histories[parent.name] = JobHistory(parent, rows, parents=parents.setdefault(parent.name, []))
                    queue.append(parent.name)
                parents[name].append(histories[parent.name])
        return histories[job.name].is_dismissed(row)
