"""Stands in for the jobs that a reload has removed while they were running.

A stand-in also shows a removed job with work that is not done, and a failing job that only another node has.
"""

from collections.abc import Iterable
from dataclasses import replace
from datetime import UTC
from typing import Final

from cronstable.api import ClusterRuns, HostSnapshot, Job, JobOptions, Schedule

_OPTIONS: Final = JobOptions(enabled=False, capture_stdout=True)
_NO_SCHEDULE: Final = Schedule("", UTC, reboot=True)


def make_stand_in(name: str) -> Job:
    """Return a disabled job without a command or a schedule. Only the node of the run has the real definition."""
    return Job(name, "", _NO_SCHEDULE, _OPTIONS)


def list_removed(snapshot: HostSnapshot) -> Iterable[str]:
    """Return the jobs that are running on some node and are not in this node's configuration under any name."""
    if (runs := snapshot.cluster_runs) is None:
        return sorted(name for name in snapshot.live if name not in snapshot.jobs)
    if not (names := runs.list_removed()):
        return ()
    shown = {run.key.job for job in snapshot.jobs.values() for _, run in runs.get_job(job).running}
    return [name for name in names if name not in shown]


def add_removed(snapshot: HostSnapshot, *, own_only: bool = False) -> HostSnapshot:
    """Return the snapshot with all stand-ins. ``own_only`` adds only the removed jobs that are running on this node."""
    running = list_removed(snapshot)
    if own_only:
        running = [name for name in running if name in snapshot.live]
    stand_ins = {name: make_stand_in(name) for name in running}
    runs = snapshot.cluster_runs
    if runs is not None and not own_only:
        stand_ins |= {name: make_stand_in(name) for name in snapshot.undone if name not in snapshot.jobs}
        for name in _list_only_elsewhere(snapshot, runs):
            job = make_stand_in(name)
            last = runs.get_job(job).last
            if last is not None and (last.failing or last.run.interrupted):
                stand_ins[name] = job
    if not stand_ins:
        return snapshot
    return replace(snapshot, jobs={**snapshot.jobs, **stand_ins})


def _list_only_elsewhere(snapshot: HostSnapshot, runs: ClusterRuns) -> Iterable[str]:
    """Yield the jobs that only another node has, unless this node shows their runs under another name."""
    for difference in snapshot.different_jobs:
        only_here = filter(None, map(snapshot.jobs.get, difference.only_here))
        former_names = {row.former_name for job in only_here for row in runs.get_job(job).history}
        for name in difference.only_there:
            if name not in snapshot.jobs and name not in former_names:
                yield name


def is_stand_in(job: Job) -> bool:
    """Return True for a job that is not in this node's configuration."""
    return job.options is _OPTIONS
