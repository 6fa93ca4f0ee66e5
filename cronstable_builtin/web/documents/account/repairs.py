"""Chooses the command that repairs a series of occurrences that are not done."""

from __future__ import annotations

import shlex
from datetime import datetime
from typing import Final

from msgspec import Struct

from cronstable.api import HostSnapshot, Job, JobHistory, Json, Series, Topology, hrw_owner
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

    def describe(self, history: JobHistory, series: Series) -> dict[str, Json]:
        """Return the field ``repair``. For a skipped child, it is the repair of the ancestor."""
        if series.blocked_by is not None:
            series = series.blocked_by
            history = _find_ancestor(history, series.job)
        job, node = history.job, self._choose_node(history)
        if obstacle := self._find_obstacle(history, node):
            span = _name_span(job, series.first, series.last)
            repair = _Repair("dismiss", [*span, "--reason", obstacle], series.last, series.count)
            node = node if node in self._present else None
        else:
            repair = self._choose_backfill(history, series) or self._choose_start(history, series)
        address = None if node is None else self._addresses.get(node)
        where = [] if address is None else ["--url", address]
        fields: dict[str, Json] = {
            "action": repair.action,
            "job": job.name,
            "from": format_time(series.first),
            "to": format_time(repair.last),
            "force": "--force" in repair.options,
            "node": node,
            "here": node in (None, self._snapshot.node_name),
            "address": address,
            "command": _format_command(repair.action, job, [*repair.options, *where]),
            "note": self._explain(history, series, repair, obstacle, None if address else node),
        }
        if series.may_have_run and not obstacle:
            span = _name_span(job, series.first, series.first)
            fields["confirm"] = _format_command("dismiss", job, [*span, "--succeeded", *where])
        return fields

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

    def _find_obstacle(self, history: JobHistory, node: str | None) -> str | None:
        """Return why no command can start the job, or None."""
        if history.is_removed:
            return "the job was removed"
        return None if node is None or self._can_run(history.job, node) else f"{node} has left"

    def _choose_start(self, history: JobHistory, series: Series) -> _Repair:
        """Return the command for the first occurrence of a series.

        A pause holds back a rerun, but not a manual run, and so does a parent that the job did not have then. A rerun
        that finds no row must be forced, and would then also repeat a success. So a manual run is safer, unless
        children must follow.
        """
        name, is_hidden = history.job.name, self._is_hidden_from_rerun(history, series)
        if (
            name in self._snapshot.paused
            or _has_new_parent(history, series)
            or (is_hidden and name not in self._parents)
        ):
            action, needs_force = "run", series.cause == "interrupted"
        else:
            action, needs_force = "rerun", series.may_have_run or is_hidden
        span = _name_span(history.job, series.first, series.first)
        return _Repair(action, [*span, *(["--force"] if needs_force else [])], series.first)

    def _is_hidden_from_rerun(self, history: JobHistory, series: Series) -> bool:
        """Return True if the node that repeats the occurrence would not find its row.

        The row may be under the former name of a crontab's line. Another node's row counts only if all peers answer,
        or if the snapshot lists its occurrence as not done.
        """
        rows, view = history.rows, self._snapshot.cluster
        if history.job.options.from_crontab and series.first <= history.due_after:
            return True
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
        if is_at_the_end or _has_new_parent(history, series):
            return None
        job, last = history.job, series.last
        if series.count > MAX_BACKFILL:
            times = history.get_version(series.first).job.schedule.fires(series.first - 1, last, MAX_BACKFILL)
            last = times[-1] if times else series.first
        children = ["--with-children"] if job.name in self._parents else []
        span = ["--from", _format_local(job, series.first), "--to", _format_local(job, last)]
        return _Repair("backfill", [*span, *children], last, min(series.count, MAX_BACKFILL))

    def _explain(
        self, history: JobHistory, series: Series, repair: _Repair, obstacle: str | None, node: str | None
    ) -> str | None:
        """Return what the operator must know or do before the command. ``node`` must get it, and has no address."""
        way_back = "restore the job" if history.is_removed else "start that node or give the job another"
        first = f"it repairs the first {repair.count:,}" if repair.count > 1 else "it repairs the first"
        notes = {
            f"{obstacle}: {way_back} to repair it, or give it up": obstacle is not None,
            "it may have run, so check that first": series.may_have_run and not obstacle,
            "enable the job first": not (history.job.options.enabled or obstacle),
            f"send it to {node}": node not in (None, self._snapshot.node_name),
            first: repair.count < series.count,
        }
        return "; ".join(text for text, applies in notes.items() if applies) or None


def _has_new_parent(history: JobHistory, series: Series) -> bool:
    """Return True if the job now needs a parent that had not been due yet."""
    return any(not parent.judge_each(0, series.first, 1) for parent in history.parents)


def _format_local(job: Job, at: int) -> str:
    return datetime.fromtimestamp(at, job.schedule.zone).isoformat()


def _name_span(job: Job, first: int, last: int) -> list[str]:
    begin = _format_local(job, first)
    return ["--scheduled-at", begin] if first == last else ["--from", begin, "--to", _format_local(job, last)]


def _format_command(action: str, job: Job, options: list[str]) -> str:
    words = [*options, "--", job.name] if job.name.startswith("-") else [job.name, *options]
    return shlex.join(["cronstable", action, *words])


def _find_ancestor(history: JobHistory, name: str) -> JobHistory:
    found = {history.job.name: history}
    for each in (queue := [history]):
        queue += (found.setdefault(parent.job.name, parent) for parent in each.parents if parent.job.name not in found)
        queue += filter(None, [each.former])
    return found[name]
