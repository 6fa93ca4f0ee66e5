"""Gives undone occurrences up, or closes a job's incident, with a row that says who did so and why."""

import shlex
from collections.abc import Sequence
from typing import Final

from attrs import define
from msgspec import Struct

from cronstable.config.loaded import LoadedConfig
from cronstable.model.account import JobHistory, Series, is_repairable, judge_row
from cronstable.model.clock import Clock, Seconds
from cronstable.model.job import Job
from cronstable.model.job_state import JobState
from cronstable.model.runs import MAX_LABEL
from cronstable.plugin.contract.cluster_runs import ClusterRuns, Histories
from cronstable.plugin.contract.commands import CommandOutcome, DismissOccurrences, Done, NoSuchJob, Refused
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.history import RunHistory
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.features.audit.rules.dismissals import (
    MAX_REASON,
    explain_nothing_undone,
    make_closing_row,
    make_row,
)
from cronstable_daemon.features.audit.rules.undone import recall
from cronstable_daemon.features.audit.undone import UndoneList
from cronstable_daemon.features.cluster_view.statuses.leader_calls import LeaderCalls
from cronstable_daemon.http_api.refusal_codes import Code

MAX_ROWS: Final = 200
"""The most rows that one command adds. Each stands for consecutive occurrences with one cause."""
STORE_TIMEOUT: Final[Seconds] = 10.0
NAMED_JOBS: Final = 5


class UndoneWork(Struct, frozen=True):
    """Occurrences that are not done. ``node`` is None unless each node runs the job for itself."""

    series: tuple[Series, ...]
    node: str | None
    warnings: Sequence[str]


@define(kw_only=True, eq=False, repr=False, slots=False)
class Dismissing:
    """Executes ``DismissOccurrences`` on the node that receives it. It starts nothing, so it needs no leader."""

    _loaded: LoadedConfig
    _versions: JobVersions
    _state: StateClient
    _history: RunHistory
    _recorder: RunRecorder
    _undone: UndoneList
    _runs: ClusterRuns
    _histories: Histories
    _calls: LeaderCalls
    _clock: Clock

    async def do(self, command: DismissOccurrences, by: str) -> CommandOutcome:
        """Return once the rows are stored."""
        if command.incident:
            return await self._close_incident(command, by)
        if not isinstance(found := await self.find_undone(command), UndoneWork):
            return found
        if len(found.series) > MAX_ROWS:
            return Refused(f"nothing is dismissed, because it would add more than {MAX_ROWS} rows; use shorter ranges")
        warnings = [*found.warnings]
        children = self._loaded.config.rules.list_blocked(command.job)
        if not command.dry_run:
            for series in found.series:
                self._recorder.add_row(make_row(series, found.node, by, command.reason, self._clock.now().wall))
            warnings += await self._settle(command, children)
        job = self._loaded.jobs.get(command.job)
        if job is not None and (note := self._judge(job, found.node).note):
            warnings.append(f"the job stays {note}")
        return Done(dismissed=found.series, blocked=children, message="; ".join(warnings) or None)

    async def find_undone(self, command: DismissOccurrences) -> UndoneWork | NoSuchJob | Refused:
        """Return the occurrences that the command is about. The job may be a removed one."""
        if not isinstance(job := await self._check(command), Job):
            return job
        nothing = f"nothing is {'confirmed' if command.succeeded else 'dismissed'}"
        try:
            found = await self._histories.read([command.job], command.first)
        except TimeoutError:
            return Refused(f"{nothing}, because the daemon is too busy to read the history", temporary=True)
        if not (histories := self._select_histories(found, command.node)):
            return Refused(f"{nothing}, because {_explain_no_runs(command)}", code=Code.WRONG_NODE)
        problems = histories[0].problems
        last = min(command.last, int(self._clock.now().wall))
        if problems and self._state.configured and (self._state.shared or not self._state.is_open):
            return Refused(f"{nothing}, because {problems[0]}", temporary=True)
        judged: list[Series] = []
        for history in histories:
            listed = self._undone.get(command.job).get(history.node, ())
            judged += recall(history, listed).judge(command.first, last)
            if undone := tuple(filter(is_repairable, judged)):
                if referral := self._refer_to(history.node):
                    return Refused(f"{nothing}, because {referral}")
                return UndoneWork(undone, history.node, [f"the history is incomplete: {each}" for each in problems])
        why = explain_nothing_undone(command.job, judged)
        if (incident := self._judge(job, None).incident) is not None and incident.key.scheduled_at is None:
            why += f"; to close the job's failure, use `cronstable dismiss {shlex.quote(job.name)} --reason WHY`"
        if advice := self._point_to_leader():
            return Refused(f"{nothing}, because {why}{advice}", code=Code.WRONG_NODE)
        return Refused(f"{nothing}, because {why}")

    def _select_histories(self, histories: Sequence[JobHistory], node: str | None) -> list[JobHistory]:
        """Return the histories of ``node``, or of all nodes for None, in the order in which to search them."""
        if node == self._loaded.node:
            # A history without a node is that of the whole cluster.
            histories = [each for each in histories if each.node in (None, node)]
        elif node is not None:
            histories = [each for each in histories if each.node == node]
        return sorted(histories, key=lambda each: self._rank(each.node))

    async def _check(self, command: DismissOccurrences) -> Job | NoSuchJob | Refused:
        """Return the job of a valid command, once the other nodes' runs are read."""
        await self._versions.wait_current()
        if (job := self._versions.find_job(command.job)) is None:
            return NoSuchJob(command.job)
        if problem := _check_command(command):
            return Refused(problem, invalid=True)
        await self._runs.refresh()
        return job

    def _judge(self, job: Job, node: str | None) -> JobState:
        needs_time = self._undone.is_counted(job.name) or bool(self._loaded.config.rules.list_blocked(job.name))
        return self._runs.get_job(job, node).judge(needs_time=needs_time, holds=job.options.only_if_last_succeeded)

    async def _close_incident(self, command: DismissOccurrences, by: str) -> CommandOutcome:
        """The row is added even if the history shows no incident, because the alert of a stuck run has no row."""
        if not isinstance(job := await self._check(command), Job):
            return job
        nodes = self._runs.get_job(job).nodes
        if command.node not in (None, self._loaded.node, *nodes):
            return Refused(f"nothing is dismissed, because {_explain_no_runs(command)}", code=Code.WRONG_NODE)
        failing = [name for name in nodes if self._judge(job, name).incident is not None]
        node = command.node if command.node in nodes else min(failing, key=self._rank, default=None)
        if referral := self._refer_to(node):
            return Refused(f"nothing is dismissed, because {referral}")
        incident = self._judge(job, node).incident
        last = self._runs.get_job(job, node).last
        if incident is None and (advice := self._point_to_leader()):
            return Refused(f"nothing is dismissed, because no failure is known{advice}", code=Code.WRONG_NODE)
        # A blocked occurrence is no incident of the job's own rows.
        listed = [each for each in self._undone.list_own(job.name) if each.last > self._undone.get_owed_until(job.name)]
        closed = next(iter(listed), None) if incident is None else judge_row(incident)
        warnings = []
        if not command.dry_run:
            newest = None if last is None else last.run
            if newest is None or (incident and incident.order > newest.order):
                newest = incident
            self._recorder.add_row(make_closing_row(job.name, newest, node, by, command.reason, self._clock.now().wall))
            warnings += await self._wait_stored()
        if self._undone.list_for_alert(job.name):
            warnings.append("occurrences are still not done, and need a repair or a dismissal; see `cronstable audit`")
        return Done(None if closed is None else closed.text, message="; ".join(warnings) or None)

    async def _wait_stored(self) -> list[str]:
        if await self._history.wait_stored(STORE_TIMEOUT):
            return []
        return ["the state store has not confirmed the dismissal, so a restart may lose it"]

    def _rank(self, node: str | None) -> tuple[bool, bool]:
        """Sort this node first, and then the nodes that are down and so cannot take the command themselves."""
        return node not in (None, self._loaded.node), self._refer_to(node) is not None

    def _refer_to(self, node: str | None) -> str | None:
        """Return the advice to send the command to ``node``, if that is another node and is up."""
        nodes_up = {each.name for each in self._runs.list_members() if each.status == "up"}
        if node == self._loaded.node or node not in nodes_up:
            return None
        return f"those are the runs of {node}; name it with --node {node}"

    def _point_to_leader(self) -> str:
        leader = self._calls.find_name() if self._runs.get_coverage().source == "none" else None
        return "" if leader is None else f"; this node sees only its own runs, so send it to the leader, {leader}"

    async def _settle(self, command: DismissOccurrences, children: Sequence[str]) -> Sequence[str]:
        """Wait until the new rows are stored and judged. Return warnings."""
        warnings = await self._wait_stored()
        await self._undone.read([command.job, *children], command.first)
        left = [name for name in children if self._has_undone(name, command)]
        if left:
            warnings.append(f"still not done at that time, for another cause: {', '.join(left[:NAMED_JOBS])}")
        return warnings

    def _has_undone(self, job: str, command: DismissOccurrences) -> bool:
        return any(each.first <= command.last and command.first <= each.last for each in self._undone.list_own(job))


def _check_command(command: DismissOccurrences) -> str | None:
    """Return what is wrong with a command, or None."""
    reason = command.reason
    needs_reason = not (command.dry_run or command.succeeded)
    if command.incident and (command.first or command.last or command.succeeded):
        return "a dismissal with `incident` has no time, and confirms nothing"
    if command.succeeded and command.first != command.last:
        return "a confirmation is for one scheduled time, not for a range"
    if not (command.incident or 0 < command.first <= command.last):
        return "the range must begin after 1970, and must not end before it begins"
    if len(reason) > MAX_REASON or (needs_reason and not reason.strip()):
        return f"a dismissal needs a reason of 1 to {MAX_REASON} characters"
    return None


def _explain_no_runs(command: DismissOccurrences) -> str:
    if command.node is None:
        return "the job does not run on this node"
    return f"this node knows of no runs that {command.node[:MAX_LABEL]} makes for itself; send the command to that node"
