"""Reports a run that cannot be ended, or that is overdue and has outlasted several occurrences of its job."""

import logging
from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds
from cronstable.model.cluster_runs import MIN_STUCK_SECONDS, JobRuns
from cronstable.model.decision import OVERLAP_SKIPS, DecisionRecord, Reason
from cronstable.model.job import Job
from cronstable.model.log_fields import about_run
from cronstable.model.runs import LiveRun, Outcome, RunRecord, had_nothing_to_do
from cronstable.plugin.contract.cluster_runs import ClusterRuns
from cronstable.system.bounded_dict import BoundedDict
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.admission.controller import AdmissionController
from cronstable_daemon.engine.journal.observer import RunObserver
from cronstable_daemon.engine.reporting.alerts import AlertSender
from cronstable_daemon.features.cluster_view.runs.replica import Replica

JOBS_KEPT: Final = 10_000
CHECK_DELAY: Final[Seconds] = 0.5
"""How long a check waits. The row of a skip is then recorded, and a burst of starts shares one look at the runs."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class StuckRuns(RunObserver):
    """Checks a job whenever this node starts or delays an occurrence. The stuck run may be on another node."""

    _loaded: LoadedConfig
    _cluster_runs: ClusterRuns
    _replica: Replica
    _admissions: AdmissionController
    _alerts: AlertSender
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._reported: dict[str, str] = BoundedDict(JOBS_KEPT)  # by job: the ID of the run
        self._requested: set[str] = set()
        self._woken = EventWakeup()

    def on_decided(self, record: DecisionRecord) -> None:
        reason = record.decision.reason
        if reason in OVERLAP_SKIPS or reason is Reason.WAITING:
            self._request_check(record.job)

    def on_started(self, job: Job, run: LiveRun) -> None:
        self._request_check(job.name)

    def on_recorded(self, record: RunRecord) -> None:
        if record.outcome is Outcome.SUCCESS:
            # If the success ends the alert beside a run that hangs, a new pile needs a new one.
            self._reported.pop(record.key.job, None)
        elif had_nothing_to_do(record):
            self._request_check(record.key.job)

    def on_stuck(self, job: Job, run: LiveRun) -> None:
        if (stuck := JobRuns(running=((self._loaded.node, run),)).find_stuck()) is not None:
            self._report(job, stuck)

    def _request_check(self, job: str) -> None:
        self._requested.add(job)
        self._woken.set()

    async def run(self) -> None:
        """Check the requested jobs, until cancelled."""
        while True:
            await self._woken.wait()
            await self._clock.sleep(CHECK_DELAY)
            self._woken.clear()
            requested = sorted(self._requested)
            self._requested.clear()
            for job in filter(None, map(self._loaded.jobs.get, requested)):
                if self._may_be_stuck(job):
                    self._check(job)

    def _may_be_stuck(self, job: Job) -> bool:
        """Return False if the job has only young runs. Merging the history of each job would slow down a burst."""
        self._replica.copy_own_running()
        latest_start = self._clock.now().wall - MIN_STUCK_SECONDS / 2  # The margin is for clocks that differ.
        runs = (run for _, run in self._replica.table.list_running(job.name))
        return any(run.stuck_since is not None or run.started_at <= latest_start for run in runs)

    def _check(self, job: Job) -> None:
        runs = self._cluster_runs.get_job(job)
        if not runs.running:
            return
        waits = [waiter.since for waiter in self._admissions.list_waiting(job.name) if waiter.queue is not None]
        stuck = runs.nodes.get(self._loaded.node, runs).find_stuck(waits)
        if stuck is not None and stuck.key.run_id != self._reported.get(job.name):
            self._report(job, stuck)

    def _report(self, job: Job, stuck: RunRecord) -> None:
        self._reported[job.name] = stuck.key.run_id
        self._log.warning(
            "job %s: run %s is stuck: %s", job.name, stuck.key.run_id, stuck.skip_detail, extra=about_run(stuck.key)
        )
        self._alerts.count_missed(job, stuck, 1)
