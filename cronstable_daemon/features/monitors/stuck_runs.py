"""Reports a run that cannot be ended, or that is overdue by its job's own record. ``JobRuns.find_stuck`` decides."""

import logging
from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.cron.lengths import DAY
from cronstable.model.clock import Clock, Seconds, time_until_next_tick
from cronstable.model.cluster_runs import MIN_STUCK_SECONDS, compute_stuck_age, make_unended_row, read_max_runtime
from cronstable.model.decision import OVERLAP_SKIPS, DecisionRecord, Reason, Verdict
from cronstable.model.job import Job
from cronstable.model.runs import LiveRun, RunRecord, had_nothing_to_do
from cronstable.plugin.contract.cluster_runs import ClusterRuns
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.admission.controller import AdmissionController
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.reporting.alerts import AlertSender
from cronstable_daemon.engine.state.longest_successes import LongestSuccesses
from cronstable_daemon.features.cluster_view.runs.replica import Replica, ReplicaObserver
from cronstable_daemon.features.monitors.lateness import LatenessWatch
from cronstable_daemon.model.log_fields import about_run
from cronstable_daemon.system.bounded_dict import BoundedDict

JOBS_KEPT: Final = 10_000
CHECK_DELAY: Final[Seconds] = 0.5
"""How long a check waits. The row of a skip is then recorded, and a burst of starts shares one look at the runs."""
CHECK_INTERVAL: Final[Seconds] = MIN_STUCK_SECONDS / 2
"""How often all active runs are checked."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class StuckRuns(RunObserver, ReplicaObserver):
    """Checks the runs of all nodes, so that each node shows the same health. Only one node reports a run.

    That is the node that has just started or delayed an occurrence, or the job's owner once the run is a day old.
    A stopping daemon is neither, so it leaves its runs to its successor. Only a run's own daemon sees that it cannot be
    ended. The job's incident keeps a second node from repeating a message.
    """

    _loaded: LoadedConfig
    _cluster_runs: ClusterRuns
    _replica: Replica
    _longest: LongestSuccesses
    _gate: Gate
    _admissions: AdmissionController
    _alerts: AlertSender
    _lateness: LatenessWatch
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        # Each has the ID of a run by its job.
        self._learned: dict[str, str] = BoundedDict(JOBS_KEPT)
        self._shown: dict[str, str] = BoundedDict(JOBS_KEPT)
        self._reported: dict[str, str] = BoundedDict(JOBS_KEPT)
        self._requested: set[str] = set()
        self._woken = EventWakeup()

    def on_decided(self, record: DecisionRecord) -> None:
        reason = record.decision.reason
        if reason in OVERLAP_SKIPS or reason is Reason.WAITING:
            self._request_check(record.job)

    def on_started(self, job: Job, run: LiveRun) -> None:
        self._request_check(job.name)

    def on_recorded(self, record: RunRecord) -> None:
        if had_nothing_to_do(record):
            self._request_check(record.key.job)

    def on_shared_row(self, row: RunRecord) -> None:
        self._longest.add_row(row)

    def on_stuck(self, job: Job, run: LiveRun) -> None:
        stuck = make_unended_row(self._loaded.node, run)
        self._note_report(job, stuck)
        self._alerts.count_missed(job, stuck, 1)

    def _request_check(self, job: str) -> None:
        self._requested.add(job)
        self._woken.set()

    async def run(self) -> None:
        """Check the requested jobs at once, and all active runs regularly, until cancelled."""
        due_at = 0.0
        while True:
            await self._woken.wait(time_until_next_tick(CHECK_INTERVAL, self._clock.now()))
            if self._requested:
                await self._clock.sleep(CHECK_DELAY)
            self._woken.clear()
            requested = self._requested
            self._requested = set()
            self._replica.copy_own_running()
            names = set(requested)
            now = self._clock.now()
            if not requested or now.boot >= due_at:
                due_at = now.boot + CHECK_INTERVAL
                names.update(map(self._loaded.names.get_present, self._replica.table.list_running_jobs()))
            jobs = [job for job in map(self._loaded.jobs.get, sorted(names)) if job and self._may_be_stuck(job)]
            await self._learn(jobs)
            for job in jobs:
                self._check(job, is_requested=job.name in requested)

    def _may_be_stuck(self, job: Job) -> bool:
        """Return False if the job has only young runs. Merging the history of each job would slow down a burst."""
        least_age = read_max_runtime(job) or MIN_STUCK_SECONDS
        latest_start = self._clock.now().wall - least_age / 2  # The margin is for clocks that differ.
        runs = (run for _, run in self._replica.table.list_running(job.name))
        return any(run.stuck_since is not None or run.started_at <= latest_start for run in runs)

    async def _learn(self, jobs: list[Job]) -> None:
        """Ask the store once for each run that is halfway to being stuck. An ordinary run never gets that far."""
        now = self._clock.now().wall
        unusual = {}
        for job in jobs:
            runs = self._cluster_runs.get_job(job)
            for node, run in runs.running[:1]:
                is_halfway = now - run.started_at >= compute_stuck_age(job, runs) / 2
                if is_halfway and self._learned.get(job.name) != run.key.run_id:
                    self._learned[job.name] = run.key.run_id
                    unusual[job.name] = node
        if unusual:
            await self._longest.learn(unusual)
        for name, node in unusual.items():
            self._replica.table.mark_changed(name, node)

    def _check(self, job: Job, *, is_requested: bool) -> None:
        runs = self._cluster_runs.get_job(job)
        waits = [waiter.since for waiter in self._admissions.list_waiting(job.name) if waiter.queue is not None]
        now = self._clock.now().wall
        stuck = runs.nodes.get(self._loaded.node, runs).find_stuck(job, now, waits)
        self._show(job, stuck or runs.find_stuck(job, now))
        if stuck is None:
            self._reported.pop(job.name, None)  # If its alert ends now, a new pile needs a new one.
            return
        if stuck.key.run_id == self._reported.get(job.name) or not (is_requested or self._answers_for(job, stuck)):
            return
        self._note_report(job, stuck)
        if self._alerts.is_left_to_on_late(job, stuck):
            self._lateness.check_job(job)
        else:
            self._alerts.count_missed(job, stuck, 1)

    def _show(self, job: Job, stuck: RunRecord | None) -> None:
        """Have the dashboard read the job again. A run can get stuck without any new row."""
        if stuck is not None and self._shown.get(job.name) != stuck.key.run_id:
            self._shown[job.name] = stuck.key.run_id
            self._replica.table.mark_changed(job.name, stuck.node or self._loaded.node)

    def _answers_for(self, job: Job, stuck: RunRecord) -> bool:
        """Return True if this node reports the run without waiting for the job's next occurrence."""
        if self._clock.now().wall < (stuck.started_at or 0) + DAY or not job.options.enabled:
            return False
        if self._cluster_runs.get_coverage().source == "none":
            return True  # Each node sees only its own runs.
        return job.options.runs_on(self._loaded.node) and self._gate.check_leadership(job).verdict is Verdict.RUN

    def _note_report(self, job: Job, stuck: RunRecord) -> None:
        self._reported[job.name] = stuck.key.run_id
        self._log.warning(
            "job %s: run %s is stuck: %s", job.name, stuck.key.run_id, stuck.skip_detail, extra=about_run(stuck.key)
        )
