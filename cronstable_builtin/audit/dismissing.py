"""Gives undone occurrences up, with a row that says who did so and why."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from attrs import define
from msgspec import Struct

from cronstable.config.current import Current
from cronstable.engine.journal.journal import Journal
from cronstable.engine.state.client import StateClient
from cronstable.engine.state.history import RunHistory
from cronstable.model.account import JobHistory, Series, Standing
from cronstable.model.clock import Clock, Seconds
from cronstable.plugin.contract.cluster_runs import ClusterRuns, Histories
from cronstable.plugin.contract.commands import CommandOutcome, DismissOccurrences, Done, NoSuchJob, Refused
from cronstable_builtin.audit.rules.dismissals import check_command, explain_nothing_undone, make_row
from cronstable_builtin.audit.rules.undone import recall
from cronstable_builtin.audit.undone import UndoneList
from cronstable_builtin.audit.versions import JobVersions
from cronstable_builtin.cluster_view.statuses.leader_calls import LeaderCalls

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

    _current: Current
    _versions: JobVersions
    _state: StateClient
    _history: RunHistory
    _journal: Journal
    _undone: UndoneList
    _runs: ClusterRuns
    _histories: Histories
    _calls: LeaderCalls
    _clock: Clock

    async def do(self, command: DismissOccurrences, by: str) -> CommandOutcome:
        """Return once the rows are stored."""
        if not isinstance(found := await self.find_undone(command), UndoneWork):
            return found
        if len(found.series) > MAX_ROWS:
            return Refused(f"nothing is dismissed, because it would add more than {MAX_ROWS} rows; use shorter ranges")
        warnings, children = [*found.warnings], self._current.config.rules.list_blocked(command.job)
        if not command.dry_run:
            for series in found.series:
                self._journal.add_row(make_row(series, found.node, by, command.reason, self._clock.now().wall))
            warnings += await self._settle(command, children)
        return Done(dismissed=found.series, blocked=children, message="; ".join(warnings) or None)

    async def find_undone(self, command: DismissOccurrences) -> UndoneWork | NoSuchJob | Refused:
        """Return the occurrences that the command is about. The job may be a removed one."""
        await self._versions.wait_current()
        if self._versions.find_job(command.job) is None:
            return NoSuchJob(command.job)
        if command.succeeded and command.first != command.last:
            return Refused("a confirmation is for one scheduled time, not for a range", invalid=True)
        needs_reason = not (command.dry_run or command.succeeded)
        if problem := check_command(command.first, command.last, command.reason, needs_reason=needs_reason):
            return Refused(problem, invalid=True)
        nothing = f"nothing is {'confirmed' if command.succeeded else 'dismissed'}"
        await self._runs.refresh()
        try:
            histories = self._select(await self._histories.read([command.job], command.first))
        except TimeoutError:
            return Refused(f"{nothing}, because the daemon is too busy to read the history", temporary=True)
        if not histories:
            return Refused(f"{nothing}, because the job does not run on this node")
        problems, last = histories[0].problems, min(command.last, int(self._clock.now().wall))
        if problems and self._state.configured and (self._state.shared or not self._state.is_open):
            return Refused(f"{nothing}, because {problems[0]}", temporary=True)
        judged: list[Series] = []
        for history in histories:
            judged += recall(history, self._undone.get(command.job).get(history.node, ())).judge(command.first, last)
            if undone := tuple(each for each in judged if each.standing is Standing.NOT_DONE):
                return UndoneWork(undone, history.node, [f"the history is incomplete: {each}" for each in problems])
        return Refused(f"{nothing}, because {explain_nothing_undone(command.job, judged)}{self._point_to_leader()}")

    def _select(self, histories: Sequence[JobHistory]) -> list[JobHistory]:
        """Return this node's history, and then those of the nodes that cannot take the command themselves."""
        others = {each.name for each in self._runs.list_members() if each.status == "up"} - {self._current.node}
        chosen = (each for each in histories if each.node not in others)
        return sorted(chosen, key=lambda each: each.node not in (None, self._current.node))

    def _point_to_leader(self) -> str:
        leader = self._calls.find_name() if self._runs.get_coverage().source == "none" else None
        return "" if leader is None else f"; this node sees only its own runs, so send it to the leader, {leader}"

    async def _settle(self, command: DismissOccurrences, children: Sequence[str]) -> Sequence[str]:
        """Wait until the new rows are stored and judged. Return warnings."""
        warnings = []
        if not await self._history.wait_stored(STORE_TIMEOUT):
            warnings.append("the state store has not confirmed the dismissal, so a restart may lose it")
        await self._undone.read([command.job, *children], command.first)
        left = [name for name in children if self._has_undone(name, command)]
        if left:
            warnings.append(f"still not done at that time, for another cause: {', '.join(left[:NAMED_JOBS])}")
        return warnings

    def _has_undone(self, job: str, command: DismissOccurrences) -> bool:
        return any(each.first <= command.last and command.first <= each.last for each in self._undone.list_own(job))
