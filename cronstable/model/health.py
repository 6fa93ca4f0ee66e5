"""The health of a job, and what of it is to repair. It needs only what a node has in memory."""

import math
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Final, Literal, NamedTuple

from cronstable.model.account import JobHistory, Series, Standing, is_forgotten, judge_row
from cronstable.model.clock import EpochSeconds
from cronstable.model.cluster_facts import ClusterFacts, SeriesByJob
from cronstable.model.cluster_runs import JobRuns, is_still_stuck
from cronstable.model.decision import Reason
from cronstable.model.job import Job
from cronstable.model.job_state import CLOSING, JobState, count_failed, covers, get_failed_time, is_tolerated, settles
from cronstable.model.repairs import RepairAdvisor, RepairEntry
from cronstable.model.runs import Outcome, RowKind, RunRecord, Trigger, had_nothing_to_do


@dataclass(frozen=True, slots=True)
class JobHealth:
    """A job's health. ``incident`` is the row that explains it. ``note``: why it is held, or no node starts it.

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


class PlacedSeries(NamedTuple):
    """An item of ``JobHealth.undone``."""

    node: str | None
    series: Series


def _split_by_node(runs: JobRuns) -> Iterable[tuple[str | None, JobRuns]]:
    """Return the runs of each node that runs the job for itself, or else all runs under None."""
    return runs.nodes.items() or [(None, runs)]


def judge_incident(row: RunRecord) -> Series | None:
    """Return the occurrence whose repair closes a row, if any. The newest time of a gap makes up for the others."""
    at = get_failed_time(row)
    if not at:
        return None
    return replace(judge_row(row), first=at, last=at, count=1)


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
        runs = self._facts.get_runs(job, self._node)
        undone = self._list_series(self._facts.undone, job)
        health = self._find_condition(job, runs, undone)
        if health is None and (note := self._explain_other_server(job)):
            return JobHealth("ok", note=note)
        if health is None:
            return JobHealth("running") if runs.running else _OK
        if note := self._explain_no_node(job):
            health = replace(health, note=note)
        if undone and not self._has_lost_run_all(job):
            return replace(health, undone=undone)  # Each of its failed occurrences is among them.
        return self._add_unrecovered(health, job, runs, undone)

    def advise(self, job: Job, node: str | None, series: Series) -> RepairEntry:
        """Return an item of ``JobHealth.undone`` with its repair. A ``RepairList`` knows more, from the histories."""
        return self._advisor.share_repair(self._advise_own(job, node, series), self._list_entries)

    def advise_next(self, job: Job) -> RepairEntry | None:
        """Return the job's oldest occurrence to repair. Those that another node runs for itself are left out."""
        own = (each for each in self._list_occurrences(job) if each.node in (None, self._facts.node))
        return next((self.advise(job, *each) for each in own), None)

    def _list_occurrences(self, job: Job) -> list[PlacedSeries]:
        """Return the job's undone series, and the occurrence of each incident that a rerun would close."""
        health = self.judge(job)
        found = [PlacedSeries(*each) for each in health.undone]
        if health.name not in ("stuck", "retrying", "blocked"):
            for node, row in health.unrecovered:
                if series := judge_incident(row):
                    found.append(PlacedSeries(node, series))
        return found

    def _list_entries(self, name: str, node: str | None) -> list[RepairEntry]:
        if (name, node) not in self._entries and (job := self._facts.jobs.get(name)) is not None:
            own = (each for each in self._list_occurrences(job) if each.node == node)
            self._entries[name, node] = [self._advise_own(job, *each) for each in own]
        return self._entries.get((name, node), [])

    def _advise_own(self, job: Job, node: str | None, series: Series) -> RepairEntry:
        """Return a series with its repair, from histories without rows. Of the ancestors, only its blocker counts."""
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

    def _list_series(self, found: SeriesByJob, job: Job) -> tuple[PlacedSeries, ...]:
        """Return a job's series, oldest first. A time is left out while its retry waits or runs."""
        if job.name not in found:
            return ()
        listed = []
        for node, series in found[job.name].items():
            if node is None or self._node in (None, node):
                retried = self._list_retried(job, node, self._facts.get_runs(job, self._node))
                for each in series:
                    is_retried = each.count == 1 and each.first in retried
                    if not (is_retried or self._is_resumed(job, node, each)):
                        listed.append(PlacedSeries(node, each))
        return tuple(sorted(listed, key=lambda each: each.series.first))

    def _is_resumed(self, job: Job, node: str | None, series: Series) -> bool:
        """Return True if an edit has skipped the times, and they all wait or run again, as after a rename."""
        if series.row is None or series.row.skip_reason != Reason.DISABLED:
            return False
        members = (member for member in self._members if node in (None, member.name))
        times = {each.scheduled_at for member in members for each in member.waiting.get(job.name, ())}
        running = self._facts.get_runs(job, self._node).running
        times |= {run.key.scheduled_at for place, run in running if node in (None, place)}
        resumed = [at for at in filter(None, times) if series.first <= at <= series.last]
        return len(resumed) >= series.count

    def _has_lost_run_all(self, job: Job) -> bool:
        """Return True for a job with undone work whose newer failures count like those of any other job."""
        return job.options.enabled and not self._facts.needs_each(job.name)

    def _needs_time(self, job: Job) -> bool:
        """Return True if a run without a time repairs nothing, because a child or ``run-all`` needs each time."""
        return job.name in self._required or (job.name in self._facts.undone and not self._has_lost_run_all(job))

    def _list_retried(self, job: Job, node: str | None, runs: JobRuns) -> set[EpochSeconds | None]:
        """Return the scheduled times whose retry waits or runs. The set has None for a manual run without a time.

        Without a ``node``, the retries of all nodes count.
        """
        retries = (each.retries.get(job.name) for each in self._members if node in (None, each.name))
        keys = (run.key for place, run in runs.running if node in (None, place))
        running = {key.nominal_time for key in keys if key.trigger is Trigger.RETRY}
        return running | {each.scheduled_at for each in retries if each}

    def _add_unrecovered(
        self, health: JobHealth, job: Job, runs: JobRuns, undone: tuple[PlacedSeries, ...]
    ) -> JobHealth:
        """Add one item for each node to the ``undone``: its incident or its blocked occurrence, whichever is newer."""
        incidents = self._find_incidents(health, job, runs)
        rows = {node: row for node, row in incidents.items() if not _is_among(undone, node, row)}
        blocked = []
        for node, series in self._list_series(self._facts.blocked_jobs, job):
            if series.row is None or (node in rows and rows[node].order > series.row.order):
                continue
            if series.standing is Standing.UNKNOWN:  # No rerun can find the parent's result.
                rows[node] = series.row
                health = replace(health, incident=health.incident or series.row)
            else:
                rows.pop(node, None)
                blocked.append(PlacedSeries(node, series))
        return replace(health, undone=(*undone, *blocked), unrecovered=tuple(rows.items()))

    def _find_incidents(self, health: JobHealth, job: Job, runs: JobRuns) -> dict[str | None, RunRecord]:
        """Return each node's incident if its alert is open, or if it is past the retries and ``afterFailures``."""
        alerts = self._find_alerts(job, runs)
        if health.incident is None or health.name == "undone":
            return alerts
        found = {}
        for node, part in _split_by_node(runs):
            state = self._judge_state(job, part)
            is_worst = node in (None, health.incident.node)
            row = health.incident if is_worst else (state.failure or state.missed)
            if row is None:
                continue
            is_retrying = bool(self._list_retried(job, node, runs))
            is_stuck = is_worst and health.name == "stuck"
            is_held = state.held is not None and not is_retrying
            is_urgent = is_stuck or is_held or is_forgotten(row) or node in alerts
            if is_urgent or not self._is_tolerated(job, part, is_retrying=is_retrying):
                found[node] = row
        return found or alerts

    def _is_tolerated(self, job: Job, runs: JobRuns, *, is_retrying: bool) -> bool:
        failures = count_failed(runs.history, with_missed=True, needs_time=self._needs_time(job))
        failures = max(1, failures)  # The incident counts, even if it has left the latest rows.
        if is_retrying:
            failures -= 1  # The newest occurrence may still succeed.
        return is_tolerated(job.options, failures, runs.streak)

    def _find_alerts(self, job: Job, runs: JobRuns) -> dict[str | None, RunRecord]:
        """Return the latest row of each open alert, by node. A disabled job sends no alerts."""
        found: dict[str | None, RunRecord] = {}
        if job.name not in self._facts.alerts or not (job.options.enabled and job.options.has_alert):
            return found
        for node, alerts in self._facts.alerts[job.name].items():
            if node is not None and not self._is_counted_node(job, runs, node):
                continue
            own_runs = runs.nodes.get(node or "", runs)
            for alert in alerts:
                if alert.row is not None and not self._has_ended(job, own_runs, alert.row, alert.last):
                    found[node if runs.nodes else None] = alert.row
        return found

    def _is_counted_node(self, job: Job, runs: JobRuns, node: str) -> bool:
        """Return False for a node that has left or no longer has the job. No run can end its alert."""
        if self._node is not None:
            return node == self._node
        return job.options.runs_on(node) and node in (self._facts.node, *runs.nodes, *job.options.on_nodes)

    def _has_ended(self, job: Job, runs: JobRuns, row: RunRecord, failed_time: EpochSeconds) -> bool:
        """Return True if the rows show the end of an alert. This node's copy of the alert may lag behind them."""
        if is_still_stuck(runs, row):
            return False
        if any(settles(each, row) for each in runs.deciding):
            return True  # If an earlier failure is still open, the rows show that one.
        to_cover = failed_time or get_failed_time(row)
        for closing in (each for each in runs.deciding if each.kind in CLOSING):
            is_same_run = bool(row.key.run_id) and closing.key.run_id == row.key.run_id
            is_later = closing.finished_at >= row.finished_at or is_same_run
            # A miss or an interruption can be recorded after the success that makes up for it.
            is_newer = 0 < failed_time < (closing.key.nominal_time or 0)
            if (is_later or is_newer) and covers(closing, to_cover, needs_time=self._needs_time(job)):
                return True
        return self._is_given_up(job, runs, row)

    # -- the condition ------------------------------------------------------------------------------------------------

    def _find_condition(self, job: Job, runs: JobRuns, undone: tuple[PlacedSeries, ...]) -> JobHealth | None:
        """Return the worst thing that is wrong with the job, or None if the job is healthy."""
        is_active = job.options.enabled or job.name in self._facts.only_elsewhere
        is_stuck = any(run.stuck_since is not None for _, run in runs.running)
        trouble = self._find_trouble(job, runs) if is_active or is_stuck else None
        if trouble is not None:
            return trouble
        for _, series in undone:
            if series.row is not None:
                return JobHealth("undone", series.row)
        if is_active and (cause := self._explain_no_leader(job, runs)):
            return JobHealth("blocked", note=cause)
        if is_active and self._is_blocked_by_parent(job, runs):
            return JobHealth("blocked")
        if self._explain_no_node(job):
            return JobHealth("blocked")
        if undone:  # These times have no row. The conditions above would say why.
            return JobHealth("undone")
        return self._judge_by_alert(job, runs)

    def _judge_by_alert(self, job: Job, runs: JobRuns) -> JobHealth | None:
        """Return the condition that an open alert shows, or None.

        Some alerts have no row in the history, such as the alert about a stuck run which was then cancelled.
        """
        row = next(iter(self._find_alerts(job, runs).values()), None)
        if row is None:
            return None
        if is_still_stuck(runs, row):
            return JobHealth("stuck", row)
        return JobHealth("missed" if row.missed else "failing", row)

    def _find_trouble(self, job: Job, runs: JobRuns) -> JobHealth | None:
        """Return the condition that the job's own runs show: stuck, retrying, missed or failing."""
        if runs.running:
            for node, part in _split_by_node(runs):
                if (stuck := part.find_stuck(job, self._facts.now, self._list_pool_waits(job, node))) is not None:
                    return JobHealth("stuck", stuck)
        state = self._judge_state(job, runs)
        if self._list_retried(job, None, runs):
            return JobHealth("retrying", state.failure)
        if (incident := state.incident) is not None:
            return JobHealth("missed" if incident is state.missed else "failing", incident, state.note)
        return None

    def _list_pool_waits(self, job: Job, node: str | None) -> list[float]:
        """Return since when each attempt has waited for a pool. In a handover, two nodes have the same one."""
        members = (member for member in self._members if node in (None, member.name))
        waiting = (each for member in members for each in member.waiting.get(job.name, ()))
        by_attempt = {(each.scheduled_at, each.attempt): each.since for each in waiting if each.pool is not None}
        return list(by_attempt.values())

    def _explain_no_leader(self, job: Job, runs: JobRuns) -> str | None:
        """Return why no leader will start the job's next occurrence, or None."""
        cause = self._facts.stopped_policies.get(job.options.cluster_policy)
        if cause is None or runs.running or not job.schedule.timed:
            return None
        is_paused = job.name in self._facts.paused or job.windows.pausing.find_span(self._facts.now) is not None
        return None if is_paused else cause

    def _is_blocked_by_parent(self, job: Job, runs: JobRuns) -> bool:
        return bool(self._list_series(self._facts.blocked_jobs, job)) or self._lacks_parent(job, runs)

    def _explain_other_server(self, job: Job) -> str | None:
        """Return a note for a job that was imported on another server, or None."""
        options = job.options
        if not options.imported_from or options.runs_on(self._facts.node):
            return None
        if self._facts.source in ("store", "peers"):
            return None  # This node sees the other server's runs, and shows those instead.
        return f"it runs only on {', '.join(options.on_nodes)}"

    def _explain_no_node(self, job: Job) -> str | None:
        if cause := self._facts.stopped_jobs.get(job.name):
            return cause
        if not (job.options.on_nodes and job.options.enabled and self._facts.source in ("store", "peers")):
            return None
        if any(job.options.runs_on(each.name) for each in self._facts.members if each.status == "up"):
            return None
        return f"no node that matches {', '.join(job.options.on_nodes)} is up"

    def _judge_state(self, job: Job, runs: JobRuns) -> JobState:
        """Return the worst of the job's states. A job that runs on every node has one on each."""
        needs_time = self._needs_time(job)
        holds = job.options.only_if_last_succeeded
        whole = runs.judge(needs_time=needs_time, holds=holds)
        if not runs.nodes and whole.incident is None:
            return whole
        parts = sorted(runs.nodes.values(), key=lambda part: part.failing_since or math.inf)
        # With a shared store, the runs of all nodes count for the hold of each.
        holds_each = holds and self._facts.source != "store"
        by_node = [part.judge(needs_time=needs_time, holds=holds_each) for part in parts]
        failures = (each.failure for each in (*by_node, whole) if each.failure)
        misses = filter(None, (each.missed for each in by_node or [whole]))
        missed = next((row for row in misses if not self._is_given_up(job, runs, row)), None)
        held = (each.held for each in (*by_node, whole) if each.held)
        if runs.running:  # The run that has replaced another one may still release the job.
            held = (row for row in held if row.kind is not RowKind.REPLACED)
        return JobState(next(failures, None), missed, next(held, None))

    def _lacks_parent(self, job: Job, runs: JobRuns) -> bool:
        """Return True if the job's latest occurrence was skipped, and a parent that it needs has no success for it."""
        if not runs.history or runs.running:
            return False
        skip = runs.history[-1]
        if skip.skip_reason != Reason.NOT_ADMITTED:
            return False
        names = self._facts.list_required(job.name)
        for parent in filter(None, map(self._facts.jobs.get, names)):
            result = _find_newest_result(self._facts.get_runs(parent, self._node).history, skip.key.scheduled_at or 0)
            if result is None or result.outcome is not Outcome.SUCCESS:
                return not (self._is_given_up(job, runs, skip) or self._is_needless(job, runs, skip))
        return False

    def _is_needless(self, job: Job, runs: JobRuns, skip: RunRecord) -> bool:
        """Return True if a child was skipped because an ancestor had nothing to do."""
        histories = self._collect_histories(job, runs, skip)
        if not any(had_nothing_to_do(row) for each in histories.values() for row in each.rows):
            return False
        at = skip.key.scheduled_at or 0
        roots = (series.left_out_with for series in histories[job.name].judge(at, at))
        return any(root is not None and root.cause == Reason.NOTHING_TO_DO for root in roots)

    def _is_given_up(self, job: Job, runs: JobRuns, row: RunRecord) -> bool:
        """Return True if an operator has dismissed a row's occurrences, or those for which they were skipped."""
        return self._collect_histories(job, runs, row)[job.name].is_dismissed(row)

    def _collect_histories(self, job: Job, runs: JobRuns, row: RunRecord) -> dict[str, JobHistory]:
        """Return by name the histories of the latest rows of a job, and of the ancestors on which a row depends."""
        parents: dict[str, list[JobHistory]] = {job.name: []}  # Each history holds its list, which the loop fills.
        own_runs = runs.nodes.get(row.node or "", runs)
        histories = {job.name: JobHistory(job, own_runs.history, parents=parents[job.name])}
        queue = [job.name] if row.outcome is Outcome.SKIPPED else []  # Only a skip depends on the ancestors.
        for name in queue:
            required = self._facts.list_required(name)
            for parent in filter(None, map(self._facts.jobs.get, required)):
                if parent.name not in histories:
                    rows = self._facts.get_runs(parent, self._node).history
                    parents[parent.name] = []
                    histories[parent.name] = JobHistory(parent, rows, parents=parents[parent.name])
                    queue.append(parent.name)
                parents[name].append(histories[parent.name])
        return histories


def _find_newest_result(rows: Iterable[RunRecord], until: EpochSeconds) -> RunRecord | None:
    """Return the last run or skip of the newest occurrence up to ``until``."""
    results = []
    for row in rows:
        at = row.key.scheduled_at
        if at and at <= until and row.kind is not RowKind.DISMISSAL:
            results.append(row)
    return max(results, key=lambda row: (row.key.scheduled_at, row.order), default=None)


def _is_among(undone: Iterable[PlacedSeries], node: str | None, row: RunRecord) -> bool:
    """Return True if one of the node's undone series already has the row's time."""
    at = get_failed_time(row) or 0
    return any(series.first <= at <= series.last for place, series in undone if place in (None, node))
