"""Stands in for the jobs that a reload has removed while they were running.

A stand-in also shows a removed job with work that is not done, and a failing job that only another node has.
"""

from __future__ import annotations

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
    """Return the snapshot with a stand-in for each removed job that is running, on any node or on this one."""
    added = {name: make_stand_in(name) for name in list_removed(snapshot) if name in snapshot.live or not own_only}
    if (runs := snapshot.cluster_runs) is not None and not own_only:
        added |= {name: make_stand_in(name) for name in snapshot.undone if name not in snapshot.jobs}
        for name in _list_only_elsewhere(snapshot, runs):
            job = make_stand_in(name)
            if (last := runs.get_job(job).last) is not None and (last.failing or last.run.interrupted):
                added[name] = job
    return replace(snapshot, jobs={**snapshot.jobs, **added}) if added else snapshot


def _list_only_elsewhere(snapshot: HostSnapshot, runs: ClusterRuns) -> Iterable[str]:
    """Yield the jobs that only another node has, unless this node shows their runs under another name."""
    for each in snapshot.different_jobs:
        own = filter(None, map(snapshot.jobs.get, each.only_here))
        shown = {row.former_name for job in own for row in runs.get_job(job).history}
        yield from (name for name in each.only_there if name not in snapshot.jobs and name not in shown)


def is_stand_in(job: Job) -> bool:
    """Return True for a job that is not in this node's configuration."""
    return job.options is _OPTIONS
