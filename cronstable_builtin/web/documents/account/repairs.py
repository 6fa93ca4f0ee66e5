"""Chooses the command that repairs a series of occurrences that are not done."""

from __future__ import annotations

import shlex
from datetime import datetime
from typing import Final

from msgspec import Struct

from cronstable.api import HostSnapshot, Job, JobHistory, Series, Standing, Topology, hrw_owner
from cronstable_builtin.answers.audit import CommandJson, RepairJson
from cronstable_builtin.web.documents.as_json import format_time
from cronstable_builtin.web.documents.cluster_runs import get_coverage, list_members

MAX_BACKFILL: Final = 1000
"""The most occurrences in a suggested backfill. The next audit suggests the rest."""


class _Repair(Struct, frozen=True):
    """A command with its ``options``. It covers ``count`` occurrences, up to the time ``last``."""

    action: str
    options: list[str]
    last: int
    count: int = 1


class _Obstacle(Struct, frozen=True):
    """The ``reason`` why no command can start a job, and the ``remedy``."""

    reason: str
    remedy: str


class RepairAdvisor:
    """Suggests only a command that the daemon accepts in the state of ``snapshot``."""

    def __init__(self, snapshot: HostSnapshot) -> None:
        self._snapshot = snapshot
        members = list_members(snapshot)
        urls = ((each.name, each.address or "") for each in members if each.name != snapshot.node_name)
        self._addresses = {name: url for name, url in urls if url.startswith(("http://", "https://"))}
        self._present = [each.name for each in members if each.status != "stopped"]
        self._parents = {name for scopes in snapshot.scopes.values() for scope in scopes for name in scope.parents}
        info = None if snapshot.state is None else snapshot.state.info
        is_alone = get_coverage(snapshot).source == "local"
        self._has_history = info is not None and (is_alone or info.topology is Topology.SHARED)

    def describe(self, history: JobHistory, series: Series) -> RepairJson:
        """Return the field ``repair``. For a skipped child, it is the repair of the ancestor."""
        if (root := series.blocked_by) is not None and (ancestor := self._find_ancestor(history, root.job)):
            history, series = ancestor, root
        job, node = history.job, self._choose_node(history)
        if obstacle := self._find_obstacle(history, series, node):
            span = _name_span(job, series.first, series.last)
            repair = _Repair("dismiss", [*span, "--reason", obstacle.reason], series.last, series.count)
            node = node if node in self._present else None
        else:
            repair = self._choose_backfill(history, series) or self._choose_start(history, series)
        address = None if node is None else self._addresses.get(node)
        where = [] if address is None else ["--url", address]
        # A command may be pasted on any node. The daemon passes a rerun on to the node that it names.
        owners = {"rerun": node, "dismiss": history.node}
        named = {action: ["--node", name] for action, name in owners.items() if name is not None}
        needs_url = address is None and repair.action != "rerun"
        fields: RepairJson = {
            "action": repair.action,
            "job": job.name,
            "from": format_time(series.first),
            "to": format_time(repair.last),
            "force": "--force" in repair.options,
            "node": node,
            "here": node in (None, self._snapshot.node_name),
            "address": address,
            "command": _format_command(repair.action, job, [*repair.options, *named.get(repair.action, ()), *where]),
            "note": self._explain(history, series, repair, obstacle, node if needs_url else None),
        }
        if series.may_have_run and not obstacle:
            span = _name_span(job, series.first, series.first)
            fields["confirm"] = _format_command(
                "dismiss", job, [*span, "--succeeded", *named.get("dismiss", ()), *where]
            )
        return fields

    def describe_untimed(self, action: str, job: Job, node: str | None, note: str) -> CommandJson:
        """Return the field ``repair`` for ``logs``, or for a ``dismiss`` that closes the job's incident on ``node``."""
        is_here = action == "logs" or node == self._snapshot.node_name or node not in self._present
        address = None if is_here or node is None else self._addresses.get(node)
        values = {"--reason": "checked" if action == "dismiss" else None, "--node": node, "--url": address}
        command = _format_command(
            action, job, [word for name, value in values.items() if value for word in (name, value)]
        )
        return {"node": node, "here": is_here, "address": address, "command": command, "note": note}

    def _find_ancestor(self, history: JobHistory, name: str) -> JobHistory | None:
        """Return an ancestor's history. It has no rows if the child's skip has left the history."""
        found = {history.job.name: history}
        for each in (queue := [history]):
            queue += (
                found.setdefault(parent.job.name, parent) for parent in each.parents if parent.job.name not in found
            )
            queue += filter(None, [each.former])
        job = self._snapshot.jobs.get(name)
        return found.get(name, None if job is None else JobHistory(job, (), history.node))

    def _choose_node(self, history: JobHistory) -> str | None:
        """Return the node that must get the command. A job with ``onNodes`` may have moved to another."""
        options = history.job.options
        if history.node is None or not options.on_nodes or self._can_run(history.job, history.node):
            return history.node
        return next(
            (name for name in (self._snapshot.node_name, *self._present) if options.runs_on(name)), history.node
        )

    def _can_run(self, job: Job, node: str) -> bool:
        return node in self._present and job.options.runs_on(node)

    def _find_obstacle(self, history: JobHistory, series: Series, node: str | None) -> _Obstacle | None:
        """Return why no command can start the job, or None. Only a person knows whether a new parent owes that time."""
        if any(history.job.name in each.only_there for each in self._snapshot.different_jobs):
            return _Obstacle(f"{self._snapshot.node_name} lacks the job", "deploy it to all nodes")
        if history.is_removed:
            return _Obstacle("the job was removed", "restore the job")
        if node is not None and not self._can_run(history.job, node):
            return _Obstacle(f"{node} has left", "start that node or give the job another")
        if (new := ", ".join(_list_new_parents(history, series))) and not self._was_ready(history, series):
            return _Obstacle("a parent was added later", f"start {new} for that time with `run --scheduled-at`")
        return None

    def _was_ready(self, history: JobHistory, series: Series) -> bool:
        """Return True if the parents that the job needed for the series' first occurrence are known to be done."""
        is_child = any(scope.required for scope in self._snapshot.scopes.get(history.job.name, ()))
        if not is_child or has_started(series) or history.added_at < series.first <= history.joined_at:
            return True
        found = [_judge_parent(parent, series.first) for parent in history.get_version(series.first).parents]
        return bool(found) and all(each is not None and each.standing is Standing.DONE for each in found)

    def _choose_start(self, history: JobHistory, series: Series) -> _Repair:
        """Return the command for the first occurrence of a series.

        A pause holds back a rerun, but not a manual run, and so does a parent that the job did not have then. A rerun
        that finds no row must be forced, and would then also repeat a success. So a manual run is safer, unless
        children must follow. A manual run does not wait for the parents, so those must be done.
        """
        name, is_hidden = history.job.name, self._is_hidden_from_rerun(history, series)
        if (
            name in self._snapshot.paused
            or _list_new_parents(history, series)
            or (is_hidden and name not in self._parents)
        ) and self._was_ready(history, series):
            action, needs_force = "run", series.cause == "interrupted"
        else:
            action, needs_force = "rerun", series.may_have_run or is_hidden
        span = _name_span(history.job, series.first, series.first)
        return _Repair(action, [*span, *(["--force"] if needs_force else [])], series.first)

    def _is_hidden_from_rerun(self, history: JobHistory, series: Series) -> bool:
        """Return True if the node that repeats the occurrence would not find its row.

        Another node's row counts only if all peers answer, or if the snapshot lists its occurrence as not done.
        """
        rows, view = history.rows, self._snapshot.cluster
        if self._has_history or not history.problems or history.node is not None or view is None or series.row is None:
            return False
        listed = self._snapshot.undone.get(history.job.name, {}).get(None, ())
        if any(each.first <= series.first <= each.last for each in listed):
            return False
        row = next((row for row in reversed(rows) if row.key.scheduled_at == series.first), series.row)
        return (row.node or self._snapshot.node_name) != (hrw_owner(history.job.name, view.owners) or view.leader)

    def _choose_backfill(self, history: JobHistory, series: Series) -> _Repair | None:
        """Return a backfill of the series, or None if ``backfill`` would refuse it."""
        if series.count < 2 or series.may_have_run or history.node is not None or not self._has_history:
            return None
        kept, rows = None if self._snapshot.state is None else self._snapshot.state.max_runs_per_job, history.rows
        is_at_the_end = kept and len(rows) >= kept - kept // 10 and series.first <= rows[-kept:][0].finished_at
        if is_at_the_end or _list_new_parents(history, series):
            return None
        job, last = history.job, series.last
        if series.count > MAX_BACKFILL:
            times = history.get_version(series.first).job.schedule.fires(series.first - 1, last, MAX_BACKFILL)
            last = times[-1] if times else series.first
        children = ["--with-children"] if job.name in self._parents else []
        span = ["--from", _format_local(job, series.first), "--to", _format_local(job, last)]
        return _Repair("backfill", [*span, *children], last, min(series.count, MAX_BACKFILL))

    def _explain(
        self, history: JobHistory, series: Series, repair: _Repair, obstacle: _Obstacle | None, node: str | None
    ) -> str | None:
        """Return what the operator must know or do before the command. ``node`` must get it, and has no address."""
        way_back = "" if obstacle is None else f"{obstacle.reason}: {obstacle.remedy} to repair it, or give it up"
        first = f"it repairs the first {repair.count:,}" if repair.count > 1 else "it repairs the first"
        notes = {
            way_back: obstacle is not None,
            "it may have run, so check that first": series.may_have_run and not obstacle,
            "resume the job first": repair.action == "rerun" and history.job.name in self._snapshot.paused,
            "enable the job first": not (history.job.options.enabled or obstacle),
            f"send it to {node}": node is not None,
            first: repair.count < series.count,
        }
        return "; ".join(text for text, applies in notes.items() if applies) or None


def has_started(series: Series) -> bool:
    """Return True if a run, and not a skip or the lack of a row, decides the series."""
    return series.row is not None and bool(series.row.key.run_id)


def _list_new_parents(history: JobHistory, series: Series) -> list[str]:
    """Return the parents that the job needs now, but that were not due yet and have not run for that time since."""
    newer = (each for each in history.parents if series.first <= each.due_after)
    return [each.job.name for each in newer if _judge_parent(each, series.first) is None]


def _judge_parent(parent: JobHistory, child_time: int) -> Series | None:
    """Return what has become of the occurrence that a child waits for. It may be one of an earlier schedule."""
    first = parent.job.schedule.prev_before(child_time + 1) if child_time <= parent.added_at else None
    found = parent.judge(first or 0, child_time)
    return found[-1] if found else None


def _format_local(job: Job, at: int) -> str:
    return datetime.fromtimestamp(at, job.schedule.zone).isoformat()


def _name_span(job: Job, first: int, last: int) -> list[str]:
    begin = _format_local(job, first)
    return ["--scheduled-at", begin] if first == last else ["--from", begin, "--to", _format_local(job, last)]


def _format_command(action: str, job: Job, options: list[str]) -> str:
    words = [*options, "--", job.name] if job.name.startswith("-") else [job.name, *options]
    return shlex.join(["cronstable", action, *words])
