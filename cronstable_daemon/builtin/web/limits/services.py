"""The live services of a snapshot, limited to some jobs."""

from collections.abc import Collection, Sequence
from dataclasses import replace
from itertools import chain
from typing import Any, ClassVar

from cronstable.api import Action, Actions, ClusterRuns, Histories, JobHistory, Member
from cronstable_daemon.builtin.web.limits.job_limit import JobLimit


class LimitingProxy:
    """Passes on only the members in ``PASSED``, so that a new member of the wrapped object cannot leak other jobs."""

    PASSED: ClassVar[Collection[str]] = ()

    def __init__(self, whole: object, limit: JobLimit) -> None:
        self._whole: Any = whole
        self._limit = limit

    def __getattr__(self, name: str) -> Any:
        if name not in self.PASSED:
            raise AttributeError(f"{type(self).__name__} does not pass on {name}")
        return getattr(self._whole, name)


class LimitedRuns(LimitingProxy):
    """Limits ``ClusterRuns``. The members that are passed on take one job, which a handler has from the snapshot."""

    PASSED = ("version", "refresh", "get_coverage", "get_job", "get_day", "read_output", "read_own_output")
    _whole: ClusterRuns

    def list_members(self) -> Sequence[Member]:
        """Return the nodes. Only the pools of the token's jobs are shown later, and those name all their holders."""
        keep = self._limit.keep
        return [
            replace(each, waiting=keep(each.waiting), retries=keep(each.retries)) for each in self._whole.list_members()
        ]

    def list_removed(self) -> Sequence[str]:
        """Return the token's removed jobs that still run."""
        return self._limit.select(self._whole.list_removed())


class LimitedHistories(LimitingProxy):
    """Limits ``Histories``. A history keeps its parents, because they decide what is done."""

    _whole: Histories

    async def read(self, jobs: Sequence[str], *rest: Any, **keys: Any) -> Sequence[JobHistory]:
        """Return the histories of those ``jobs`` that are the token's."""
        return await self._whole.read(self._limit.select(jobs), *rest, **keys)

    async def refresh(self, jobs: Sequence[str] = (), *, since: int = 0) -> None:
        """Have only the token's jobs read again."""
        await self._whole.refresh(self._limit.select(jobs), since=since)

    async def list_removed(self) -> Sequence[str]:
        """Return the token's removed jobs."""
        return self._limit.select(await self._whole.list_removed())


class LimitedActions(LimitingProxy):
    """Limits ``Actions``. ``jobs`` are the token's configured jobs."""

    _whole: Actions

    def __init__(self, whole: Actions, limit: JobLimit, jobs: Collection[str]) -> None:
        super().__init__(whole, limit)
        self._jobs = jobs

    async def read(
        self, since: float, before: float, limit: int, *selections: Sequence[str]
    ) -> tuple[Sequence[Action], Sequence[str]]:
        """Return the actions that concern the token's jobs, whoever has sent them."""
        found, problems = await self._whole.read(since, before, limit, *selections, self._limit.patterns)
        # A selection may name a removed job.
        known = dict.fromkeys(self._limit.select(chain(self._jobs, *selections, self._limit.patterns)))
        return [self._narrow(each, known) for each in found], problems

    def _narrow(self, action: Action, known: Collection[str]) -> Action:
        """Return an action as the token may see it: with only its own jobs, and without the names of tokens."""
        names, patterns = self._limit.narrow(action.patterns, known if action.patterns else ())
        jobs = tuple(dict.fromkeys((*self._limit.select(action.jobs), *names)))
        # The result may count or name other jobs.
        result = action.result if (jobs, patterns) == (action.jobs, action.patterns) else ""
        return replace(action, jobs=jobs, patterns=patterns, result=result, tokens=())
