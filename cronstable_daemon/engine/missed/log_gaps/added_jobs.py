"""Finds since when a new job has been on a node, while the leader has lacked it.

See the rule ``added-jobs`` in claims/README.md.
"""

from collections.abc import Iterable, Sequence

from attrs import define

from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Job
from cronstable.plugin.contract.host import Host
from cronstable_daemon.engine.claims.open_log import OpenLog
from cronstable_daemon.engine.claims.values import LackedJobs
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.missed.rules.job_snapshot import JobSetSnapshot, identify_job
from cronstable_daemon.engine.missed.rules.schedules import ScheduleRecord
from cronstable_daemon.engine.occurrences.frequency import is_more_than_hourly
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.engine.state.rules.rollouts import ROLLOUT_TIME
from cronstable_daemon.model.decoding import decode_as


@define(kw_only=True, eq=False, repr=False, slots=False)
class AddedJobFinder:
    """Picks the new jobs among those that the claim log has lacked. The log cannot tell them from edited ones."""

    _host: Host
    _state: StateClient
    _versions: JobVersions
    _snapshots: JobSetSnapshots

    async def find_starts(self, log: OpenLog, lacked: LackedJobs, names: Iterable[str]) -> dict[str, EpochSeconds]:
        """Return the time from which each new job among ``names`` counts."""
        await self._versions.wait_current()
        schedules = decode_as(ScheduleRecord, log.schedules) or ScheduleRecord()
        jobs = (log.jobs[name] for name in names if name in lacked.loads and name in log.jobs)
        added = [job for job in jobs if self._is_new(job, schedules, lacked.loads[job.name])]
        snapshots = await self._read_members() if added else []
        starts = {job.name: _find_first_load(job, lacked, snapshots) for job in added}
        return {name: at for name, at in starts.items() if at is not None}

    def _is_new(self, job: Job, schedules: ScheduleRecord, loaded_at: EpochSeconds) -> bool:
        """Return False if the leader had the job under another name, schedule or ``clusterPolicy``."""
        names = (job.name, *self._snapshots.list_former_names(job))
        if any(map(schedules.get_definition, names)):
            return False
        # The record has room for only some jobs, and has none that each node runs for itself.
        edited_at = self._versions.index.get_start(job.name) or 0
        if edited_at < loaded_at - ROLLOUT_TIME:
            return True
        former = self._versions.index.find_at(job.name, edited_at)
        return former is None or former.is_disabled

    async def _read_members(self) -> list[JobSetSnapshot]:
        """Return the job-set snapshots of the nodes that have not stopped. Only a shared store has the others'."""
        cluster = self._host.snapshot().cluster_runs
        if cluster is None or not self._state.shared:
            return []
        # A new leader can be only seconds old. A node looks silent to it until it has read that node's last update.
        await cluster.refresh()
        names = [member.name for member in cluster.list_members() if member.status != "stopped"]
        found = [await self._snapshots.read_node(name) for name in names]
        return [snapshot for snapshot in found if snapshot is not None]


def _find_first_load(job: Job, lacked: LackedJobs, snapshots: Sequence[JobSetSnapshot]) -> EpochSeconds | None:
    """Return when the first node got the job, or None if the nodes that have it have only missed its removal."""
    loads = [lacked.loads[job.name]]
    # No edit reaches all nodes at once, so a frequent job would lose some times in each.
    if not is_more_than_hourly(job.schedule, lacked.until):
        key = identify_job(job)
        loads += [snapshot.since[key] for snapshot in snapshots if key in snapshot.since]
    return min((at for at in loads if at > lacked.stale_until), default=None)
