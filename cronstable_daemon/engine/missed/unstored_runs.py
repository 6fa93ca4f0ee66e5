"""At a stop, reports the finished runs that the next daemon may repeat, because the state store lacks their starts."""

import logging
from collections.abc import Collection
from dataclasses import replace
from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock
from cronstable.model.decision import UNSTORED
from cronstable.model.hooks import FAILURE_EVENTS, Alert
from cronstable.model.job import Job, get_alert_policy
from cronstable.model.output import discard_output
from cronstable.model.printable import format_names
from cronstable.model.runs import Outcome, RunRecord, Trigger, is_skipped_start
from cronstable.plugin.contract.notifier import HealthChange, Report
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.journal.observer import RunObserver
from cronstable_daemon.engine.missed.checkpoints import CheckpointStore, has_checkpoint
from cronstable_daemon.engine.occurrences.ids import format_scheduled_at
from cronstable_daemon.engine.reporting.reports import ReportSender
from cronstable_daemon.engine.retry.record_log import get_retry_stream
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.rules.records import make_stream_name

NAMED_RUNS: Final = 10


@define(kw_only=True, eq=False, repr=False, slots=False)
class UnstoredRuns(RunObserver):
    """The last runs that the next daemon would repeat if the state store never got their starts.

    These are each job's last retry and, with ``onMissed``, its last run on time. Claimed jobs are left out, because
    the claim log prevents a second start.
    """

    _loaded: LoadedConfig
    _state: StateClient
    _claims: ClaimLogClient
    _checkpoints: CheckpointStore
    _reports: ReportSender
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._last: dict[tuple[str, Trigger], RunRecord] = {}

    def on_recorded(self, record: RunRecord) -> None:
        job = self._loaded.jobs.get(record.key.job)
        if job is None:
            return
        trigger = record.key.trigger
        would_be_caught_up = trigger is Trigger.SCHEDULE and has_checkpoint(job)
        if trigger is not Trigger.RETRY and not would_be_caught_up:
            return
        if not (is_skipped_start(record) or record.interrupted or self._claims.uses_log_for(job)):
            self._last[job.name, trigger] = discard_output(record)

    def load(self) -> None:
        """Forget the jobs that a reload has removed."""
        self._last = {key: record for key, record in self._last.items() if key[0] in self._loaded.jobs}

    async def finish(self) -> None:
        """At the stop, queue a report for each run whose start the store still lacks.

        Call this before the reports are flushed.
        """
        if not self._last or not (lost := await self._state.list_lost_streams()):
            return
        names = []
        for record in self._last.values():
            if (job := self._loaded.jobs.get(record.key.job)) is not None and self._may_repeat(job, record, lost):
                names.append(f"{job.name} ({_describe_run(record)})")
                self._report(job, record)
        if names:
            detail = f"it stops now, and these jobs may run again: {format_names(names, NAMED_RUNS)}"
            self._log.warning("state: the store lacks starts of this daemon; %s", detail)
            now, loaded = self._clock.now().wall, self._loaded
            self._reports.announce(HealthChange("state_store_failure", loaded.node, now, detail, loaded.hostname))

    def _may_repeat(self, job: Job, record: RunRecord, lost: Collection[str]) -> bool:
        """Return True if the ``lost`` streams include all that would show the next daemon that the run started."""
        if record.key.trigger is Trigger.RETRY:
            return get_retry_stream(job.name) in lost
        is_row_lost = make_stream_name("runs", job.name) in lost
        return is_row_lost and has_checkpoint(job) and self._checkpoints.is_lost(job, lost)

    def _report(self, job: Job, record: RunRecord) -> None:
        """Send the report to the job's ``alert``, or else to the first of its failure hooks that has a reporter."""
        detail = (
            f"{_describe_run(record)} has ended ({record.outcome.value}), but the daemon stops and the state store has "
            "not taken its start; the next daemon may run it again, and perhaps earlier runs of this outage"
        )
        row = replace(record, outcome=Outcome.SKIPPED, fail_reason=None, skip_reason=UNSTORED, skip_detail=detail)
        policy = get_alert_policy(job.options)
        if policy is not None and policy.reporters:
            report = Report("onFailure", job, row, alert=Alert("failing", 0, record.finished_at))
            self._reports.send_alert(report, dict(policy.reporters), lambda reporter: None)
            return
        for report in (Report(event, job, row, self._loaded.hostname) for event in FAILURE_EVENTS):
            if reporters := self._reports.list_reporters(report):
                self._reports.send_to(report, reporters)
                return


def _describe_run(record: RunRecord) -> str:
    key = record.key
    run = f"retry {key.attempt} of the run" if key.trigger is Trigger.RETRY else "the run"
    return run if key.nominal_time is None else f"{run} for {format_scheduled_at(key.nominal_time)}"
