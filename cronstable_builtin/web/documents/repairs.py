"""Chooses the command that repairs a series of undone occurrences."""

from __future__ import annotations

import shlex
from datetime import datetime
from typing import Final

from cronstable.api import HostSnapshot, JobHistory, Json, Series, Topology, hrw_owner
from cronstable_builtin.web.documents.as_json import format_time
from cronstable_builtin.web.documents.cluster_runs import get_coverage, list_members

MAX_BACKFILL: Final = 1000
"""The most occurrences in a suggested backfill. The next audit suggests the rest."""


class RepairAdvisor:
    """Suggests only a command that the daemon accepts in the state of ``snapshot``."""

    def __init__(self, snapshot: HostSnapshot) -> None:
        self._snapshot = snapshot
        urls = ((each.name, each.address or "") for each in list_members(snapshot) if each.name != snapshot.node_name)
        self._addresses = {name: url for name, url in urls if url.startswith(("http://", "https://"))}
        self._parents = {name for scopes in snapshot.scopes.values() for scope in scopes for name in scope.parents}
        info = None if snapshot.state is None else snapshot.state.info
        is_alone = get_coverage(snapshot).source == "local"
        self._has_history = info is not None and (is_alone or info.topology is Topology.SHARED)

    def describe(self, history: JobHistory, series: Series) -> dict[str, Json]:
        """Return the field ``repair``. For a skipped child, it is the repair of the ancestor."""
        if series.blocked_by is not None:
            series = series.blocked_by
            history = _find_ancestor(history, series.job)
        job, times = history.job, self._list_backfill(history, series)
        last, count = times[-1] if times else series.first, max(1, len(times))
        begin, end = (datetime.fromtimestamp(at, job.schedule.zone).isoformat() for at in (series.first, last))
        if times:
            action, options = "backfill", ["--from", begin, "--to", end]
            options += ["--with-children"] if job.name in self._parents else []
        else:
            action, needs_force = self._choose_start(history, series)
            options = ["--scheduled-at", begin, *(["--force"] if needs_force else [])]
        address = None if history.node is None else self._addresses.get(history.node)
        options += [] if address is None else ["--url", address]
        words = [*options, "--", job.name] if job.name.startswith("-") else [job.name, *options]
        return {
            "action": action,
            "job": job.name,
            "from": format_time(series.first),
            "to": format_time(last),
            "force": "--force" in options,
            "node": history.node,
            "here": history.node in (None, self._snapshot.node_name),
            "address": address,
            "command": shlex.join(["cronstable", action, *words]),
            "note": self._explain(history, series, count, address),
        }

    def _choose_start(self, history: JobHistory, series: Series) -> tuple[str, bool]:
        """Return the command for the first occurrence of a series, and whether it needs ``--force``.

        A pause holds back a rerun, but not a manual run. A rerun that finds no row must be forced, and would then also
        repeat a success. So a manual run is safer, unless children must follow.
        """
        name, is_hidden = history.job.name, self._is_hidden_from_rerun(history, series)
        if name in self._snapshot.paused or (is_hidden and name not in self._parents):
            return "run", series.cause == "interrupted"
        return "rerun", series.may_have_run or is_hidden

    def _is_hidden_from_rerun(self, history: JobHistory, series: Series) -> bool:
        """Return True if the node that repeats the occurrence would not find its row.

        The row may be under the former name of a crontab's line. Another node's row counts only if all peers answer,
        or if its occurrence is listed as undone.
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

    def _list_backfill(self, history: JobHistory, series: Series) -> tuple[int, ...]:
        """Return the times of a backfill of the series, or none if ``backfill`` would refuse or misjudge them."""
        if series.count < 2 or series.may_have_run or history.node is not None or not self._has_history:
            return ()
        kept, rows = None if self._snapshot.state is None else self._snapshot.state.max_runs_per_job, history.rows
        if kept and len(rows) >= kept - kept // 10 and series.first <= rows[-kept:][0].finished_at:
            return ()
        times = history.job.schedule.fires(series.first - 1, series.last, MAX_BACKFILL + 1)
        is_present_schedule = len(times) == min(series.count, MAX_BACKFILL + 1) and times[0] == series.first
        return times[:MAX_BACKFILL] if is_present_schedule else ()

    def _explain(self, history: JobHistory, series: Series, count: int, address: str | None) -> str | None:
        """Return what the operator must know or do before the command."""
        is_elsewhere = history.node not in (None, self._snapshot.node_name) and address is None
        notes = {
            "it may have run, so check that first": series.may_have_run,
            "enable the job first": not history.job.options.enabled,
            f"send it to {history.node}": is_elsewhere,
            f"it repairs the first {count:,}" if count > 1 else "it repairs the first": count < series.count,
        }
        return "; ".join(text for text, applies in notes.items() if applies) or None


def _find_ancestor(history: JobHistory, name: str) -> JobHistory:
    found = {history.job.name: history}
    for each in (queue := [history]):
        queue += (found.setdefault(parent.job.name, parent) for parent in each.parents if parent.job.name not in found)
    return found[name]
