"""Chooses the command that repairs a series of occurrences that are not done."""

import math
import shlex
from bisect import bisect_right
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from functools import cached_property
from typing import Final

from msgspec import Struct

from cronstable.model.account import JobHistory, Series, Standing
from cronstable.model.clock import EpochSeconds
from cronstable.model.cluster_facts import ClusterFacts
from cronstable.model.cluster_runs import Member
from cronstable.model.cluster_view import hrw_owner
from cronstable.model.end_cause import EndKind
from cronstable.model.job import Job
from cronstable.model.run_date import compute_date
from cronstable.model.runs import Outcome, RunRecord

MAX_BACKFILL: Final = 1000
"""The most occurrences in a suggested backfill. The next audit suggests the rest."""
CHECK_FIRST: Final = "it may have run, so check that first"
FORCE_RISK: Final = "--force can do the work twice, so paste it only once"
"""Two parts of a ``Repair.note``. ``audit`` finds them by their text, because the answer has no code for them."""


@dataclass(frozen=True, slots=True)
class Repair:
    """The ``command`` line for the occurrences of ``job`` from ``first`` to ``last``, which are 0 if it names none.

    ``action``: the command's name. ``note``: what a person must know or do first. ``force``: it can do work twice.
    ``confirm``: the command for the case that the work was done after all.
    ``node``: whose runs it is about, if each node runs the job itself. ``address``: that node's URL, if it is another.
    """

    action: str
    job: str
    command: str
    note: str | None = None
    node: str | None = None
    address: str | None = None
    first: EpochSeconds = 0
    last: EpochSeconds = 0
    force: bool = False
    confirm: str | None = None


@dataclass(frozen=True, slots=True)
class RepairEntry:
    """Work of ``job`` that is not done. ``series`` has its times and its cause, and ``text`` says the cause in words.

    ``node`` is None unless each node runs the job for itself. The ``repair`` of a child may be that of an ancestor.
    """

    job: Job
    node: str | None
    series: Series
    text: str
    repair: Repair


type _ListEntries = Callable[[str, str | None], Sequence[RepairEntry]]
"""Returns the entries of a job and a node, oldest first."""


class _Command(Struct, frozen=True):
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
    """Suggests only commands that any node takes. Without ``--force``, none of them repeats a success."""

    def __init__(self, facts: ClusterFacts) -> None:
        self._facts = facts
        urls = {each.name: each.address or "" for each in facts.members}
        urls.pop(facts.node, None)
        self._addresses = {name: url for name, url in urls.items() if url.startswith(("http://", "https://"))}
        self._present = [each.name for each in facts.members if each.status != "stopped"]

    def advise(self, history: JobHistory, series: Series) -> RepairEntry:
        """Return a series with its repair. For a skipped child, that is the repair of the ancestor."""
        text = series.text + _note_dates(history, series)
        return RepairEntry(history.job, history.node, series, text, self._choose(history, series))

    def advise_untimed(self, action: str, job: Job, node: str | None, note: str) -> Repair:
        """Return ``logs``, or the ``dismiss`` that closes the job's incident on ``node``."""
        reason = ["--reason", "checked"] if action == "dismiss" else []
        options = [*reason, *_build_node_option(node)]
        address = None if node is None or action == "logs" else self._addresses.get(node)
        return Repair(action, job.name, _format_command(action, job, options), note, node, address)

    def advise_run_again(self, job: Job, node: str | None, row: RunRecord) -> str:
        """Return the note for a failed run that no rerun can repeat. It has the ``run`` command, if one is known."""
        address = None if node is None else self._addresses.get(node)
        command = format_run_again(job, row, address)
        is_reachable = node in (None, self._facts.node) or address is not None  # No node passes a manual run on.
        if command is None or not is_reachable:
            return "run it again, or dismiss it"
        return f"run it again with `{command}`, or dismiss it"

    def share_repair(self, entry: RepairEntry, list_entries: _ListEntries) -> RepairEntry:
        """Give an entry that has not started the repair of a listed ancestor, because that repair runs it too."""
        root = entry
        seen = {entry.job.name}
        while (parent := self._find_parent(root, list_entries)) is not None and parent.job.name not in seen:
            root = parent
            seen.add(root.job.name)
        if entry.series.may_have_run and not root.repair.force:
            return entry  # Without --force, the ancestor's repair would not start this job.
        return replace(entry, repair=root.repair)

    def _find_parent(self, entry: RepairEntry, list_entries: _ListEntries) -> RepairEntry | None:
        """Return the entry of a parent for whose occurrence an unstarted ``entry`` would wait."""
        series = entry.series
        if series.blocked_by or _has_started(series):
            return None
        for name in self._facts.list_required(series.job):
            entries = list_entries(name, entry.node)
            if index := bisect_right(entries, series.first, key=lambda each: each.series.first):
                parent = entries[index - 1]
                if series.first < (parent.job.schedule.next_after(parent.series.last) or math.inf):
                    return parent
        return None

    @cached_property
    def _parents(self) -> set[str]:
        return {name for child in self._facts.scopes for name in self._facts.list_parents(child)}

    @cached_property
    def _across_teams(self) -> set[str]:
        """The jobs of each chain that has a hidden job. ``backfill`` would have to start or check that job."""
        facts = self._facts
        found = set(facts.hidden)
        if not found:
            return found
        families = [{child, *facts.list_parents(child)} for child in facts.scopes]
        while True:
            touched = [family for family in families if not family.isdisjoint(found)]
            if all(family <= found for family in touched):
                return found
            found.update(*touched)

    def _choose(self, history: JobHistory, series: Series) -> Repair:
        """Return a backfill or a single start for the series or its blocker, or a dismissal if neither can run."""
        root = series.blocked_by
        if root is not None and (ancestor := self._find_ancestor(history, root.job)):
            history, series = ancestor, root
        job = history.job
        node = self._choose_node(history)
        if job.name in self._facts.hidden:
            command = _format_command("rerun", job, _build_time_options(job, series.first, series.first))
            note = f"your token does not reach {job.name}, so ask its owners"
            return Repair("rerun", job.name, command, note, first=series.first, last=series.first)
        if obstacle := self._find_obstacle(history, series, node):
            span = _build_time_options(job, series.first, series.last)
            repair = _Command("dismiss", [*span, "--reason", obstacle.reason], series.last, series.count)
            node = node if node in self._present else None
        else:
            repair = self._choose_backfill(history, series) or self._choose_start(history, series)
        address = None if node is None else self._addresses.get(node)
        # The daemon passes a rerun or a dismissal on to the node that it names, but not a manual run.
        if repair.action == "rerun":
            where = _build_node_option(node)
        elif repair.action == "dismiss":
            where = _build_node_option(history.node)
        else:
            where = [] if address is None else ["--url", address]
        confirm = None
        if _needs_check(job, series) and not obstacle:
            confirm = format_confirmation(job, series.first, history.node)
        return Repair(
            repair.action,
            job.name,
            _format_command(repair.action, job, [*repair.options, *where]),
            self._explain(history, series, repair, obstacle, None if where else node),
            node,
            address,
            series.first,
            repair.last,
            force="--force" in repair.options,
            confirm=confirm,
        )

    def _find_ancestor(self, history: JobHistory, name: str) -> JobHistory | None:
        """Return an ancestor's history. It has no rows if the child's skip has left the history."""
        found = {history.job.name: history}
        queue = [history]
        for each in queue:
            for parent in each.parents:
                if parent.job.name not in found:
                    found[parent.job.name] = parent
                    queue.append(parent)
            if each.former is not None:
                queue.append(each.former)
        if name in found:
            return found[name]
        job = self._facts.jobs.get(name)
        return None if job is None else JobHistory(job, (), history.node)

    def _choose_node(self, history: JobHistory) -> str | None:
        """Return the node that must get the command. A job with ``onNodes`` may have moved to another."""
        options = history.job.options
        if history.node is None or not options.on_nodes or self._can_run(history.job, history.node):
            return history.node
        return next((name for name in (self._facts.node, *self._present) if options.runs_on(name)), history.node)

    def _can_run(self, job: Job, node: str) -> bool:
        return node in self._present and job.options.runs_on(node)

    def _find_obstacle(self, history: JobHistory, series: Series, node: str | None) -> _Obstacle | None:
        """Return why no command can start the job, or None. Only a person knows whether a new parent owes that time."""
        if history.job.name in self._facts.only_elsewhere:
            return _Obstacle(f"{self._facts.node} lacks the job", "deploy it to all nodes")
        if history.job.name in self._facts.left_out:
            return _Obstacle("its file has errors", "correct them")
        if history.is_removed:
            return _Obstacle("the job was removed", "restore the job")
        if node is not None and not self._can_run(history.job, node):
            return _Obstacle(f"{node} has left", "start that node or give the job another")
        new = ", ".join(_list_new_parents(history, series))
        if new and not self._was_ready(history, series):
            return _Obstacle("a parent was added later", f"start {new} for that time with `run --scheduled-at`")
        return None

    def _was_ready(self, history: JobHistory, series: Series) -> bool:
        """Return True if the parents that the job needed for the series' first occurrence are known to be done."""
        is_child = self._facts.list_required(history.job.name)
        has_joined_since = history.added_at < series.first <= history.joined_at
        if not is_child or _has_started(series) or has_joined_since:
            return True
        found = [_judge_parent(parent, series.first) for parent in history.get_version(series.first).parents]
        if not found:
            return False
        return all(each is not None and each.standing is Standing.DONE for each in found)

    def _choose_start(self, history: JobHistory, series: Series) -> _Command:
        """Return the command for the first occurrence of a series.

        A parent that the job did not have then delays a rerun, but not a manual run. A rerun that finds no row must
        be forced, and would then also repeat a success. So a manual run is safer, unless children must follow. A manual
        run does not wait for the parents, so those must be done.
        """
        is_hidden = self._is_hidden_from_rerun(history, series)
        is_manual = _list_new_parents(history, series) or (is_hidden and history.job.name not in self._parents)
        span = _build_time_options(history.job, series.first, series.first)
        if is_manual and self._was_ready(history, series):
            force = ["--force"] if series.cause == "interrupted" else []
            return _Command("run", [*span, "--repair", *force], series.first)
        force = ["--force"] if series.may_have_run or is_hidden else []
        return _Command("rerun", [*span, *force], series.first)

    def _is_hidden_from_rerun(self, history: JobHistory, series: Series) -> bool:
        """Return True if the node that repeats the occurrence would not find its row.

        Another node's row counts only if all peers answer, or if this node lists its occurrence as not done.
        """
        view = self._facts.cluster
        if self._facts.has_history or not history.problems:
            return False  # Each node can read all rows.
        if history.node is not None or view is None or series.row is None:
            return False
        listed = self._facts.undone.get(history.job.name, {}).get(None, ())
        if any(each.first <= series.first <= each.last for each in listed):
            return False
        row = next((row for row in reversed(history.rows) if row.key.scheduled_at == series.first), series.row)
        recorded_on = row.node or self._facts.node
        repeated_on = hrw_owner(history.job.name, view.owners) or view.leader
        return recorded_on != repeated_on

    def _choose_backfill(self, history: JobHistory, series: Series) -> _Command | None:
        """Return a backfill of the series, or None if ``backfill`` would refuse it."""
        job = history.job
        if series.count < 2 or _needs_check(job, series) or history.node is not None or not self._facts.has_history:
            return None
        if (
            self._may_be_trimmed(history, series)
            or _list_new_parents(history, series)
            or job.name in self._across_teams
        ):
            return None
        last = series.last
        if series.count > MAX_BACKFILL:
            times = history.get_version(series.first).job.schedule.fires(series.first - 1, last, MAX_BACKFILL)
            last = times[-1] if times else series.first
        children = ["--with-children"] if job.name in self._parents else []
        span = ["--from", format_local(job, series.first), "--to", format_local(job, last)]
        return _Command("backfill", [*span, *children], last, min(series.count, MAX_BACKFILL))

    def _may_be_trimmed(self, history: JobHistory, series: Series) -> bool:
        """Return True if the history is nine tenths full, and the series reaches back to its oldest kept row."""
        kept = self._facts.rows_kept
        if not kept or len(history.rows) < kept - kept // 10:
            return False
        oldest_kept = history.rows[-kept:][0]
        return series.first <= oldest_kept.finished_at

    def _explain(
        self, history: JobHistory, series: Series, repair: _Command, obstacle: _Obstacle | None, node: str | None
    ) -> str | None:
        """Return what the operator must know or do before the command. ``node`` must get it, and has no address."""
        job = history.job
        notes = []
        if obstacle:
            notes.append(f"{obstacle.reason}: {obstacle.remedy} to repair it, or give it up")
        if series.count == 1 and series.first in history.active:
            notes.append("it is being tried again")
        if series.may_have_run and not obstacle:
            notes.append(CHECK_FIRST)
        if "--force" in repair.options:
            notes.append(FORCE_RISK)
        if series.standing is Standing.UNKNOWN:
            notes.append(f"the success of a later time takes {series.job} off this list")
        if job.name in self._facts.paused and not obstacle:
            notes.append(f"{job.name} is paused, so resume it first")
        if not job.options.enabled and not obstacle:
            notes.append("enable the job first")
        if node is not None:
            notes.append(f"send it to {node}")
        if repair.count < series.count:
            number = f" {repair.count:,}" if repair.count > 1 else ""
            notes.append(f"the command repairs only the first{number}")
        return "; ".join(notes) or None


def advise_alone(job: Job, node: str | None, series: Series) -> Repair:
    """Return the repair of a series without a look at other jobs or nodes. That suffices for a run that has started."""
    facts = ClusterFacts(node=node or "", members=[Member(node or "", "up")])
    return RepairAdvisor(facts).advise(JobHistory(job, (), node), series).repair


def format_run_again(job: Job, row: RunRecord, address: str | None = None) -> str | None:
    """Return the command that repeats a failed ``run --scheduled-at``, or None for any other run.

    A run with parameters gets None too, because its row lacks the secret ones. So does one that may have succeeded.
    """
    at = row.key.requested_for
    if at is None or row.key.params or row.outcome is Outcome.UNKNOWN:
        return None
    where = [] if address is None else ["--url", address]
    return _format_command("run", job, [*_build_time_options(job, at, at), "--repair", *where])


def _needs_check(job: Job, series: Series) -> bool:
    """Return True if the work may be done, so that only a person can choose between a rerun and a confirmation."""
    if series.may_have_run:
        return True
    has_only_written = series.row is not None and series.row.end_cause.kind is EndKind.WROTE_TO_STDERR
    return has_only_written and not job.options.fails_when.retries_stderr


def _has_started(series: Series) -> bool:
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


def _note_dates(history: JobHistory, series: Series) -> str:
    """Name the dates of a series if its times show other dates, as after an edit of the zone."""
    ends = series.first, series.last
    shown = {at: compute_date(history.job.schedule, at).day for at in ends}
    dates = {at: compute_date(history.get_version(at).job.schedule, at).day for at in ends}
    recorded = None if series.row is None else series.row.key.scheduled_date
    if recorded and recorded != dates[series.last]:  # The history lacks the version, so only this date is certain.
        which = "the" if series.count == 1 else "the last"
        return f"; {which} scheduled date is {recorded}"
    if dates == shown:
        return ""
    return f"; the scheduled date is {' to '.join(dict.fromkeys(dates.values()))}"


def format_local(job: Job, at: int) -> str:
    """Return a time for a command to paste, in the job's time zone."""
    return datetime.fromtimestamp(at, job.schedule.zone).isoformat()


def format_confirmation(job: Job, at: int, node: str | None = None) -> str:
    """Return the command that records an occurrence as succeeded."""
    options = [*_build_time_options(job, at, at), "--succeeded", *_build_node_option(node)]
    return _format_command("dismiss", job, options)


def _build_node_option(node: str | None) -> list[str]:
    return [] if node is None else ["--node", node]


def _build_time_options(job: Job, first: int, last: int) -> list[str]:
    begin = format_local(job, first)
    return ["--scheduled-at", begin] if first == last else ["--from", begin, "--to", format_local(job, last)]


def _format_command(action: str, job: Job, options: list[str]) -> str:
    words = [*options, "--", job.name] if job.name.startswith("-") else [job.name, *options]
    return shlex.join(["cronstable", action, *words])
