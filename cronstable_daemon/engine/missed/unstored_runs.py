"""At a stop, reports the finished runs that the next daemon may repeat, because the state store lacks their starts."""

import json
import logging
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock
from cronstable.model.decision import UNSTORED
from cronstable.model.hooks import FAILURE_EVENTS, Alert
from cronstable.model.job import Job, Json, get_alert_policy
from cronstable.model.output import discard_output
from cronstable.model.printable import format_names
from cronstable.model.runs import Outcome, RunRecord, Trigger, is_skipped_start
from cronstable.plugin.contract.notifier import AlertGroup, HealthChange, Report
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.missed.checkpoints import CheckpointStore, has_checkpoint
from cronstable_daemon.engine.missed.restart_window import RestartWindow
from cronstable_daemon.engine.occurrences.ids import format_scheduled_at
from cronstable_daemon.engine.reporting.mutes import Mutes
from cronstable_daemon.engine.reporting.reports import ReportSender
from cronstable_daemon.engine.reporting.sections import get_sections
from cronstable_daemon.engine.retry.record_log import get_retry_stream
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.rules.records import make_stream_name
from cronstable_daemon.engine.state.run_lists import RunLists

NAMED_RUNS: Final = 10


@define(kw_only=True, eq=False, repr=False, slots=False)
class UnstoredRuns(RunObserver):
    """The last runs that the next daemon would repeat if the state store never got their starts.

    These are each job's last retry and its last run on time, if ``onMissed`` or the window of a restart can start that
    time. Claimed jobs are left out, because the claim log prevents a second start.
    """

    _loaded: LoadedConfig
    _state: StateClient
    _claims: ClaimLogClient
    _checkpoints: CheckpointStore
    _window: RestartWindow
    _lists: RunLists
    _mutes: Mutes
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
        on_time = (job.name, Trigger.SCHEDULE)
        if on_time in self._last and not has_checkpoint(job) and self._takes_writes():
            del self._last[on_time]  # Its row is stored, even if this one gets lost.
        would_be_caught_up = trigger is Trigger.SCHEDULE and self._may_be_caught_up(job, record)
        if trigger is not Trigger.RETRY and not would_be_caught_up:
            return
        if not (is_skipped_start(record) or record.interrupted or self._claims.uses_log_for(job)):
            self._last[job.name, trigger] = discard_output(record)

    def _takes_writes(self) -> bool:
        status = self._state.status()
        return status is not None and self._state.is_open and status.write_error is None

    def _may_be_caught_up(self, job: Job, record: RunRecord) -> bool:
        if has_checkpoint(job):
            return True
        return self._window.covers(job) and not self._lists.has_stored(record.key.run_id)

    def load(self) -> None:
        """Forget the jobs that a reload has removed."""
        self._last = {key: record for key, record in self._last.items() if key[0] in self._loaded.jobs}

    async def finish(self) -> None:
        """At the stop, queue a message for each destination about the runs whose starts the store still lacks.

        Call this before the reports are flushed.
        """
        if not self._last or not (lost := await self._state.list_lost_streams()):
            return
        names = []
        by_destination: dict[tuple[str, str], list[Report]] = {}  # by the reporter, and its section as JSON
        for record in sorted(self._last.values(), key=lambda record: record.key.job):
            if (job := self._loaded.jobs.get(record.key.job)) is not None and self._may_repeat(job, record, lost):
                names.append(f"{job.name} ({_describe_run(record)})")
                report, sections = self._make_report(job, record)
                for reporter, section in sections.items():
                    destination = reporter, json.dumps(section, sort_keys=True, default=str)
                    by_destination.setdefault(destination, []).append(report)
        for (reporter, settings), reports in by_destination.items():
            self._send(reports, reporter, json.loads(settings))
        if names:
            detail = f"it stops now, and these jobs may run again: {format_names(names, NAMED_RUNS)}"
            self._log.warning("state: the store lacks starts of this daemon; %s", detail)
            now, loaded = self._clock.now().wall, self._loaded
            if not self._mutes.covers_nodes:  # By the end of the mute, it is too late to prevent those runs.
                self._reports.announce(HealthChange("state_store_failure", loaded.node, now, detail, loaded.hostname))

    def _may_repeat(self, job: Job, record: RunRecord, lost: Collection[str]) -> bool:
        """Return True if the ``lost`` streams include all that would show the next daemon that the run started."""
        if record.key.trigger is Trigger.RETRY:
            return get_retry_stream(job.name) in lost
        is_row_lost = make_stream_name("runs", job.name) in lost
        if has_checkpoint(job):
            return is_row_lost and self._checkpoints.is_lost(job, lost)
        return is_row_lost

    def _make_report(self, job: Job, record: RunRecord) -> tuple[Report, Mapping[str, Json]]:
        """Return the report and its sections: those of ``alert``, or else of the first failure hook that has one."""
        detail = (
            f"{_describe_run(record)} has ended ({record.outcome.value}), but the daemon stops and the state store has "
            "not taken its start; the next daemon may run it again, and perhaps earlier runs of this outage; "
            "do not repeat them if it calls them missed"
        )
        row = replace(record, outcome=Outcome.SKIPPED, fail_reason=None, skip_reason=UNSTORED, skip_detail=detail)
        policy = get_alert_policy(job.options)
        is_muted = self._reports.is_muted(job.name)
        if policy is not None and policy.reporters:
            report = Report("onFailure", job, row, alert=Alert("failing", 0, record.finished_at))
            return report, {} if is_muted else policy.reporters
        for event in FAILURE_EVENTS:
            report = Report(event, job, row)
            if reporters := self._reports.list_reporters(report):
                muted = self._reports.list_mutable(job, event) if is_muted else ()
                sections = get_sections(job, event)
                return report, {name: sections[name] for name in reporters if name not in muted}
        return report, {}

    def _send(self, reports: Sequence[Report], reporter: str, section: Json) -> None:
        """Send one message, unless the section's template would show only the first job."""
        if len(reports) > 1 and self._reports.takes_groups(reporter, section):
            reports = [replace(reports[0], group=AlertGroup(tuple(reports)))]
        for report in reports:
            self._reports.send_alert(report, {reporter: section}, lambda reporter: None)


def _describe_run(record: RunRecord) -> str:
    key = record.key
    run = f"retry {key.attempt} of the run" if key.trigger is Trigger.RETRY else "the run"
    return run if key.nominal_time is None else f"{run} for {format_scheduled_at(key.nominal_time)}"
