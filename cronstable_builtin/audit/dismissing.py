"""Gives undone occurrences up, with a row that says who did so and why. See docs/design/undone.md."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from attrs import define

from cronstable.config.current import Current
from cronstable.engine.gate.gate import Gate
from cronstable.engine.journal.journal import Journal
from cronstable.engine.state.client import StateClient
from cronstable.engine.state.history import RunHistory
from cronstable.model.account import JobHistory, Standing
from cronstable.model.clock import Clock, Seconds
from cronstable.plugin.contract.cluster_runs import ClusterRuns, Histories
from cronstable.plugin.contract.commands import CommandOutcome, DismissOccurrences, Done, NoSuchJob, Refused
from cronstable_builtin.audit.rules.dismissals import check_command, explain_nothing_undone, make_row
from cronstable_builtin.audit.rules.undone import recall
from cronstable_builtin.audit.undone import UndoneList

MAX_ROWS: Final = 200
"""The most rows that one command adds. Each stands for consecutive occurrences with one cause."""
STORE_TIMEOUT: Final[Seconds] = 10.0
NAMED_JOBS: Final = 5


@define(kw_only=True, eq=False, repr=False, slots=False)
class Dismissing:
    """Executes ``DismissOccurrences`` on the node that receives it. It starts nothing, so it needs no leader."""

    _current: Current
    _gate: Gate
    _state: StateClient
    _history: RunHistory
    _journal: Journal
    _undone: UndoneList
    _runs: ClusterRuns
    _histories: Histories
    _clock: Clock

    async def do(self, command: DismissOccurrences, by: str) -> CommandOutcome:
        """Return once the rows are stored."""
        if command.job not in self._gate.configured:
            return NoSuchJob(command.job)
        if problem := check_command(command.first, command.last, command.reason, is_dry_run=command.dry_run):
            return Refused(problem, invalid=True)
        if isinstance(history := await self._read(command), Refused):
            return history
        found = history.judge(command.first, min(command.last, int(self._clock.now().wall)))
        undone = tuple(each for each in found if each.standing is Standing.NOT_DONE)
        if not undone:
            return Refused(explain_nothing_undone(command.job, found))
        if len(undone) > MAX_ROWS:
            return Refused(f"nothing is dismissed, because it would add more than {MAX_ROWS} rows; use shorter ranges")
        warnings = [f"the history is incomplete: {problem}" for problem in history.problems]
        children = self._current.config.rules.list_blocked(command.job)
        if not command.dry_run:
            for series in undone:
                self._journal.add_row(make_row(series, by, command.reason, self._clock.now().wall))
            warnings += await self._settle(command, children)
        return Done(dismissed=undone, blocked=children, message="; ".join(warnings) or None)

    async def _read(self, command: DismissOccurrences) -> JobHistory | Refused:
        """Return the job's history. If each node runs the job for itself, return that of this node."""
        await self._runs.refresh()
        try:
            histories = await self._histories.read([command.job], command.first)
        except TimeoutError:
            return Refused("nothing is dismissed, because the daemon is too busy to read the history", temporary=True)
        history = next((each for each in histories if each.node in (None, self._current.node)), None)
        if history is None:
            return Refused("nothing is dismissed, because the job does not run on this node")
        if history.problems and self._state.configured and (self._state.shared or not self._state.is_open):
            return Refused(f"nothing is dismissed, because {history.problems[0]}", temporary=True)
        return recall(history, self._undone.list_own(command.job))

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
