"""Gives the commands the histories from which they judge an occurrence, as the audit does."""

import math
from collections.abc import Mapping, Sequence
from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.account import MEMBER_LEFT, JobHistory, Series, Standing
from cronstable.model.admission import ParentOccurrence
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.job import Job
from cronstable_daemon.features.audit.histories import ClusterHistories
from cronstable_daemon.features.audit.rules.undone import recall
from cronstable_daemon.features.audit.undone import UndoneList
from cronstable_daemon.features.repairs.rules.reruns import (
    estimate_chain_end,
    fill_histories,
    find_series,
    has_chain_ended,
)
from cronstable_daemon.http_api.other_schedules import may_have_been_due

PEER_TIMEOUT: Final[Seconds] = 2.0


@define(kw_only=True, eq=False, repr=False, slots=False)
class OccurrenceJudge:
    """Tells what has become of an occurrence, from the histories of all nodes.

    All methods raise ``TimeoutError`` if the daemon is too busy.
    """

    _loaded: LoadedConfig
    _histories: ClusterHistories
    _undone: UndoneList
    _clock: Clock

    async def read(
        self, names: Sequence[str], since: EpochSeconds, until: EpochSeconds | None = None
    ) -> dict[str, JobHistory]:
        """Return for each job the history that a start on this node for the time ``since`` would add to."""
        found: dict[str, list[JobHistory]] = {}
        for history in await self._histories.read(names, since, until=until, peer_timeout=PEER_TIMEOUT):
            # A job with ``onNodes`` may have had another node at that time.
            if history.node in (None, self._loaded.node) or history.job.options.on_nodes:
                found.setdefault(history.job.name, []).append(history)
        return {name: self._choose(histories, since) for name, histories in found.items()}

    async def read_chain(
        self, jobs: Mapping[str, Job], children: Mapping[str, Sequence[str]], root: ParentOccurrence
    ) -> dict[str, JobHistory]:
        """Like ``read``, for histories that need only judge ``root`` and the occurrences that depend on it."""
        _, at = root
        until = estimate_chain_end(jobs, children, at)
        if until < self._clock.now().wall:
            found = await self.read(list(children), at, until)
            if has_chain_ended(fill_histories(jobs, children, found), children, root, until):
                return found
        return await self.read(list(children), at)

    async def judge(self, name: str, at: EpochSeconds) -> Series | None:
        """Return what has become of an occurrence, or None if the history does not know it."""
        history = (await self.read([name], at)).get(name)
        return None if history is None else self._judge(history, at)

    async def list_failed_nodes(self, name: str, at: EpochSeconds) -> list[str]:
        """Return the nodes on which an occurrence is not done or awaits a retry, if each runs the job for itself."""
        if not self._histories.is_per_node(name):
            return []
        nodes = []
        for history in await self._histories.read([name], at, peer_timeout=PEER_TIMEOUT):
            if history.node is None:
                continue
            series = self._judge(history, at)
            if series is not None and (series.standing is Standing.NOT_DONE or series.cause == "retrying"):
                nodes.append(history.node)
        return nodes

    def _judge(self, history: JobHistory, at: EpochSeconds) -> Series | None:
        name = history.job.name
        found = find_series(recall(history, self._undone.get(name).get(history.node, ())), at)
        if found is None and may_have_been_due(history, at):
            return Series(name, Standing.UNKNOWN, MEMBER_LEFT, at, at)
        return found

    def _choose(self, histories: Sequence[JobHistory], since: EpochSeconds) -> JobHistory:
        """Return the history with the earliest occurrence from ``since`` on. This node's history wins a tie."""

        def rank(history: JobHistory) -> tuple[float, bool]:
            found = history.judge_each(since, int(self._clock.now().wall), 1)
            earliest = found[0].first if found else math.inf
            return earliest, history.node != self._loaded.node

        return histories[0] if len(histories) == 1 else min(histories, key=rank)
