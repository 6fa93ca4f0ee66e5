"""Watches the jobs that ``onNodes`` keeps off this node, and reports an occurrence for which none of theirs is up."""

import math
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, EpochSeconds, Seconds, time_until_next_tick
from cronstable.model.cluster_runs import Member
from cronstable.model.decision import Reason
from cronstable.model.job import Job
from cronstable.model.policies import OnMissed
from cronstable.model.rows import make_skipped_row
from cronstable.model.runs import RunKey
from cronstable.plugin.contract.cluster_runs import ClusterRuns
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.engine.reporting.alerts import AlertSender
from cronstable_daemon.engine.reporting.mutes import Mutes
from cronstable_daemon.engine.state.client import StateClient

type NextTimes = Mapping[str, EpochSeconds | None]

CHECK_INTERVAL: Final[Seconds] = 5.0
RESTART_TIME: Final[Seconds] = 60.0
"""How long the node of a job with ``onMissed`` may be away, and how long nodes get to return after a store outage."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class PinnedJobs:
    """Records nothing. The job's own node writes the rows of its downtime when it returns."""

    _loaded: LoadedConfig
    _gate: Gate
    _pauses: PauseTracker
    _mutes: Mutes
    _cluster: ClusterManager
    _state: StateClient
    _cluster_runs: ClusterRuns
    _alerts: AlertSender
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._checked: dict[str, EpochSeconds] = {}  # by job: the time up to which its occurrences are settled
        self._trusted_from = -math.inf
        self._next: tuple[NextTimes, NextTimes, NextTimes] = ({}, {}, {})  # this node's, the others', and both

    def add_next_times(self, own: NextTimes) -> NextTimes:
        """Add the jobs of other nodes to ``own``. The same object is returned until a time changes."""
        if not self._gate.elsewhere:
            return own
        now = int(self._clock.now().wall)
        timed = (job for job in self._gate.elsewhere.values() if not job.schedule.reboot)
        others = {job.name: job.schedule.next_after(now) for job in timed}
        if self._next[0] is not own or self._next[1] != others:
            self._next = own, others, {**own, **others}
        return self._next[2]

    def explain_refusal(self, name: str) -> str | None:
        """Return why this node must not start a job, or None if it may."""
        if (job := self._gate.elsewhere.get(name)) is None:
            return None
        up = (each for each in self._cluster_runs.list_members() if each.status == "up")
        members = [each for each in up if job.options.runs_on(each.name)]
        if not members:
            return f"it runs only on {', '.join(job.options.on_nodes)}, and this node sees no such node up"
        places = (f"{each.name} (--url {each.address})" if each.address else each.name for each in members)
        return f"it does not run on this node; start it on {' or '.join(places)}"

    async def run(self) -> None:
        """Check until cancelled."""
        while True:
            jobs: Mapping[str, Job] = self._gate.elsewhere
            now = self._clock.now()
            self._checked = {name: min(self._checked.get(name, int(now.wall)), int(now.wall)) for name in jobs}
            if not jobs:
                await self._gate.wait_for_load()
                continue
            if not (self._state.shared and self._state.is_open):
                self._trusted_from = now.boot + RESTART_TIME
            elif now.boot >= self._trusted_from:
                for job in jobs.values():
                    await self._check(job, int(now.wall))
            await self._clock.sleep(time_until_next_tick(CHECK_INTERVAL, self._clock.now()))

    async def _check(self, job: Job, now: EpochSeconds) -> None:
        self._alerts.note_runs_elsewhere(job, self._cluster_runs.get_job(job).last)
        until = now - int(CHECK_INTERVAL if job.options.on_missed is OnMissed.SKIP else RESTART_TIME)
        at = job.schedule.next_after(self._checked[job.name])
        if at is None or at > until:
            return
        if self._mutes.is_in_window(job.name):
            return  # The job's node may still return, and start this time after the window.
        await self._cluster_runs.refresh()
        members = [each for each in self._cluster_runs.list_members() if job.options.runs_on(each.name)]
        contact = int(max((each.last_contact or 0 for each in members), default=0))
        if contact >= at or any(each.status == "up" for each in members):
            self._checked[job.name] = max(self._checked[job.name], min(contact, now))
            return
        if self._may_catch_up(job, members, at, now):
            return
        self._checked[job.name] = until
        if self._is_reporter() and self._state.is_open and not self._pauses.covers(job, at):
            detail = f"no node that matches {', '.join(job.options.on_nodes)} is up"
            row = make_skipped_row(RunKey("", job.name, at), at=now, reason=Reason.DOWNTIME.value, detail=detail)
            self._alerts.count_missed(job, row, 1)

    def _may_catch_up(self, job: Job, members: Sequence[Member], at: EpochSeconds, now: EpochSeconds) -> bool:
        """Return True if a node of the job can still come within ``state.catchUpWindow``, and start the time ``at``."""
        deadline = job.options.starting_deadline
        if deadline is not None and now - at > deadline:
            return False
        window = self._loaded.config.catch_up_window
        if not members:
            return now < at + window  # The node may be about to join.
        stops = (each.last_contact or 0 for each in members if each.status == "stopped")
        return any(now < stopped_at + window for stopped_at in stops)

    def _is_reporter(self) -> bool:
        """Return False if another node leads. Without a leader all report, and the shared incident joins that."""
        view = None
        with suppress(Exception):  # The gate logs the failure of a plugin's view.
            view = self._cluster.view()
        return view is None or view.leader in (None, self._loaded.node)
