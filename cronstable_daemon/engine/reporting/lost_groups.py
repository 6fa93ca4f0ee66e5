"""Finds the alerts that were waiting for their group when their daemon was lost."""

from typing import Final

from attrs import define

from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Seconds, time_until_next_tick
from cronstable.model.cluster_runs import Member
from cronstable.model.decision import Verdict
from cronstable.model.job import Job, get_alert_policy
from cronstable.model.job_state import judge_job
from cronstable.model.runs import RunRecord
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.notifier import Report
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.reporting.alerts import AlertSender
from cronstable_daemon.engine.reporting.rules.alerts import LOST_AFTER
from cronstable_daemon.engine.state.client import StateClient

CHECK_INTERVAL: Final[Seconds] = 5.0


@define(kw_only=True, eq=False, repr=False, slots=False)
class LostGroupFinder:
    """Finds lost alerts in the stored incidents. With gossip and no shared store, it uses a silent peer's last rows."""

    _alerts: AlertSender
    _gate: Gate
    _state: StateClient
    _cluster: ClusterManager
    _host: Host

    def __attrs_post_init__(self) -> None:
        self._has_new_leader = False
        self._suspects: dict[str, list[str]] = {}  # by silent peer: the jobs whose failures it may not have told

    def note_new_leader(self) -> None:
        """Have the incidents read again, because the former leader has changed them."""
        self._has_new_leader = True

    async def run(self) -> None:
        """Check until cancelled, while the alert of a job has groups."""
        while True:
            jobs = self._gate.jobs
            if not any(map(_has_groups, jobs.values())):
                await self._gate.wait_for_load()
                continue
            while jobs is self._gate.jobs:
                await self._host.clock.sleep(time_until_next_tick(CHECK_INTERVAL, self._host.clock.now()))
                await self._check()

    async def _check(self) -> None:
        if self._has_new_leader:
            self._has_new_leader = False
            await self._alerts.keeper.read_incidents()
        await self._alerts.keeper.resend_lost(self._may_resend)
        if self._cluster.has_peers and not self._state.shared:
            self._check_peers()

    def _may_resend(self, job: Job) -> bool:
        """Return True if this node resends the job's alert. No other node sees the incidents in a local store."""
        return not self._state.shared or self._is_owned(job)

    def _is_owned(self, job: Job) -> bool:
        return self._gate.check_leadership(job).verdict is Verdict.RUN

    def _check_peers(self) -> None:
        runs = self._host.snapshot().cluster_runs
        members = () if runs is None else runs.list_members()
        self._suspects = {peer.name: self._tell_for(peer) for peer in members if peer.status == "silent"}

    def _tell_for(self, peer: Member) -> list[str]:
        """Alert for a silent peer. Return the jobs that are left, because this node does not own them yet."""
        left = []
        for name in self._suspects.get(peer.name, self._gate.jobs):
            job = self._gate.jobs.get(name)
            if job is None or (row := self._find_unreported(job, peer)) is None:
                continue
            if not self._is_owned(job):
                left.append(name)
            elif row.missed:
                self._alerts.count_missed(job, row, row.occurrences)
            else:
                self._alerts.on_report(Report("onPermanentFailure", job, row))
        return left

    def _find_unreported(self, job: Job, peer: Member) -> RunRecord | None:
        """Return the job's open failure, if it has happened on the peer within its last interval."""
        if (policy := get_alert_policy(job.options)) is None or peer.last_contact is None:
            return None
        row = judge_job(self._gate.list_rows(job)).incident
        # The node that finds an interrupted run reports it.
        if row is None or row.node != peer.name or row.interrupted:
            return None
        if not (interval := policy.miss_interval if row.missed else policy.group_interval):
            return None
        return row if row.finished_at >= peer.last_contact - interval - LOST_AFTER else None


def _has_groups(job: Job) -> bool:
    policy = get_alert_policy(job.options)
    return policy is not None and policy.longest_interval > 0
