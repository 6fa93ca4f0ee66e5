"""Reports a run that cannot be ended, or that has kept several occurrences of its job from starting."""

from __future__ import annotations

import logging
from typing import Final

from anyio.abc import TaskGroup
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.engine.admission.controller import AdmissionController
from cronstable.engine.journal.observer import RunObserver
from cronstable.engine.reporting.alerts import AlertSender
from cronstable.model.cluster_runs import JobRuns
from cronstable.model.decision import OVERLAP_SKIPS, DecisionRecord, Reason
from cronstable.model.job import Job
from cronstable.model.log_fields import about_run
from cronstable.model.runs import LiveRun, RunRecord
from cronstable.plugin.contract.cluster_runs import ClusterRuns
from cronstable.system.bounded_dict import BoundedDict

RUNS_KEPT: Final = 10_000


@define(kw_only=True, eq=False, repr=False, slots=False)
class StuckRuns(RunObserver):
    """Checks a job whenever this node holds back one of its occurrences. The run may be on another node."""

    _tasks: TaskGroup
    _loaded: LoadedConfig
    _cluster_runs: ClusterRuns
    _admissions: AdmissionController
    _alerts: AlertSender
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._reported: dict[str, None] = BoundedDict(RUNS_KEPT)

    def on_decided(self, record: DecisionRecord) -> None:
        job, reason = self._loaded.jobs.get(record.job), record.decision.reason
        is_held = reason in OVERLAP_SKIPS or reason is Reason.WAITING
        if job is not None and is_held and self._cluster_runs.get_job(job).running:
            # The row of this decision is not recorded yet.
            self._tasks.start_soon(self._check, job)

    def on_stuck(self, job: Job, run: LiveRun) -> None:
        if (stuck := JobRuns(running=((self._loaded.node, run),)).find_stuck()) is not None:
            self._report(job, stuck)

    async def _check(self, job: Job) -> None:
        runs = self._cluster_runs.get_job(job)
        waits = [waiter.since for waiter in self._admissions.list_waiting(job.name) if waiter.queue is not None]
        stuck = runs.nodes.get(self._loaded.node, runs).find_stuck(waits)
        if stuck is not None and stuck.key.run_id not in self._reported:
            self._report(job, stuck)

    def _report(self, job: Job, stuck: RunRecord) -> None:
        self._reported[stuck.key.run_id] = None
        self._log.warning(
            "job %s: run %s is stuck: %s", job.name, stuck.key.run_id, stuck.skip_detail, extra=about_run(stuck.key)
        )
        self._alerts.count_missed(job, stuck, 1)
