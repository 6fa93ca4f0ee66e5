"""Checks that no pool exceeds its limit (A1) and that no job starts ahead of its parents (A2)."""

from collections.abc import Iterator

from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Job
from cronstable.model.policies import ClusterPolicy
from cronstable.model.runs import RunKey
from cronstable_daemon.simulator.node import DaemonProcess
from cronstable_daemon.simulator.world import World

_Occurrence = tuple[str, EpochSeconds | None, int | None]
"""A job, a scheduled time, and the process if each node runs the occurrence on its own."""


class OrderChecker:
    """Follows the runs that really are active. It reads the scopes of the admission rules, and not their answers."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._rules = world.setup.rules
        self._active: dict[str, tuple[DaemonProcess, RunKey, bool]] = {}  # by run id, with whether it is claimed
        self._followed: dict[_Occurrence, str] = {}  # a child that has started after this occurrence

    def check_start(
        self, process: DaemonProcess, job: Job, key: RunKey, *, is_claimed: bool
    ) -> Iterator[tuple[str, str]]:
        """Count a run as active. Yield the code and the text of each invariant that its start breaks."""
        if job.name not in self._rules.by_job and job.name not in self._rules.parents:
            return
        self._active = {run: each for run, each in self._active.items() if not each[0].over}
        self._active[key.run_id] = (process, key, is_claimed)
        # A claimed start sees the claimed runs of all nodes. Any other start sees only the runs of its own daemon.
        if is_claimed:
            seen = [run for _, run, claimed in self._active.values() if claimed]
        else:
            seen = [run for owner, run, _ in self._active.values() if owner is process]
        yield from self._check_pools(job, seen)
        if key.attempt or key.scheduled_at is None or (self._world.elects and not is_claimed and _is_elected(job)):
            return
        yield from self._check_parents(job, key.scheduled_at, None if is_claimed else process.number, seen)

    def _check_pools(self, job: Job, seen: list[RunKey]) -> Iterator[tuple[str, str]]:
        """Yield A1 for each of the job's pools in which the runs ``seen`` exceed the limit."""
        for pool in self._rules.list_pools(job.name):
            names = [run.job for run in seen if pool in self._rules.list_pools(run.job)]
            limit = self._rules.limits[pool]
            if limit is not None and len(names) > limit:
                yield "A1", f"pool {pool} has {len(names)} runs, and its limit is {limit}: {', '.join(names)}"

    def _check_parents(
        self, job: Job, due: EpochSeconds, owner: int | None, seen: list[RunKey]
    ) -> Iterator[tuple[str, str]]:
        """Yield A2 if the occurrence starts after a child, or while a parent is among the runs ``seen``."""
        if (child := self._followed.pop((job.name, due, owner), None)) is not None:
            yield "A2", f"{job.name} started after its child {child}"
        for name in (parent for scope in self._rules.scopes.get(job.name, ()) for parent in scope.parents):
            parent = self._world.jobs.get(name)
            at = None if parent is None else parent.schedule.prev_before(due + 1)
            self._followed[name, at, owner] = job.name
            if any((run.job, run.scheduled_at) == (name, at) for run in seen):
                yield "A2", f"{job.name} started while its parent {name} was running"

    def forget(self, run_id: str) -> None:
        """Stop counting a run, because it has ended or the cluster has given it up."""
        self._active.pop(run_id, None)

    def forget_claimed(self) -> None:
        """Stop counting the claimed runs, because their log is gone."""
        self._active = {run: each for run, each in self._active.items() if not each[2]}
        self._followed.clear()


def _is_elected(job: Job) -> bool:
    return job.options.cluster_policy is not ClusterPolicy.EVERY_NODE
