"""Tells the user of a retry that will not be made."""

import logging
from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Final

from cronstable.model.clock import Clock, EpochSeconds
from cronstable.model.decision import Reason
from cronstable.model.job import Job
from cronstable.model.rows import make_skipped_row, make_unstarted_row
from cronstable.model.runs import Outcome, RunKey, RunRecord, Trigger
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.reporting.result_reporter import ResultReporter
from cronstable_daemon.engine.retry.rules.records import SettleReason
from cronstable_daemon.system.bounded_dict import BoundedDict

RUNS_KEPT: Final = 10_000
OWNER_MOVED: Final = "another node owns the job now"
STOPPING: Final = "the daemon is stopping"
NOT_STARTED: Final = "its daemon was lost just before the start"
NOT_LEFT: Final = "its daemon had another node name, and did not stop in order"
NODE_GONE: Final = "its node has not returned within gcGraceSeconds"
RERUN_ELSEWHERE: Final = "another node has rerun the occurrence"
MAY_HAVE_STARTED: Final = "no store can rule out an earlier start"
SECRETS_GONE: Final = "only the daemon that started the run had its secret parameters"
END_MESSAGES: Final[Mapping[SettleReason, str]] = MappingProxyType(
    {
        SettleReason.LAUNCHED: "it has already started",
        SettleReason.SUCCEEDED: "a run has succeeded",
        SettleReason.SUPERSEDED: "a newer run has started",
        SettleReason.CANCELLED: "cancelled",
        SettleReason.EXHAUSTED: "no retries are left",
        SettleReason.OWNER_MOVED: OWNER_MOVED,
        SettleReason.SUPERSEDED_BY_RUN: "a newer run has started",
        SettleReason.JOB_REMOVED: "the job was removed or renamed",
        SettleReason.CONFIG_CHANGED: "the job was changed, and cannot repeat that run",
        SettleReason.DISABLED: "the job was disabled",
        SettleReason.STARTING_DEADLINE: "it is later than startingDeadlineSeconds allows",
        SettleReason.REBOOTED: "the machine was rebooted",
    }
)

type ReportFailure = Callable[[], None]
"""A callback that reports the failure before a retry as permanent."""


class RetryEnds:
    """The log line, the history row and the failure report of a retry that will not be made."""

    def __init__(self, *, recorder: RunRecorder, reporter: ResultReporter, clock: Clock, log: logging.Logger) -> None:
        self._recorder = recorder
        self._reporter = reporter
        self._clock = clock
        self._log = log
        self._reported: dict[str, None] = BoundedDict(RUNS_KEPT)

    def announce(self, name: str, attempt: int, why: str) -> None:
        """Log that an attempt will not be made."""
        self._log.info("job %s: retry %d will not be made (%s)", name, attempt, why)

    def abandon(self, name: str, scheduled_at: EpochSeconds | None, attempt: int, why: str) -> None:
        """Log a warning, and add a row for an attempt. It counts as cancelled, unless it may have started."""
        self._log.warning("job %s: retry %d is abandoned, %s", name, attempt, why)
        key = RunKey("", name, scheduled_at, attempt, Trigger.RETRY)
        now = self._clock.now().wall
        text = f"the retry was abandoned: {why}"
        if why == MAY_HAVE_STARTED:
            row = make_skipped_row(key, at=now, reason=Reason.FATE_UNKNOWN.value, detail=text)
        else:
            row = make_unstarted_row(key, Outcome.CANCELLED, at=now, reason=text)
        self._recorder.add_row(row)

    def give_up(self, job: Job, failed: RunRecord) -> None:
        """Report a failure as permanent, unless this daemon has already done so."""
        if self.mark_reported(failed.key.run_id):
            self._reporter.report_given_up(job, failed)

    def mark_reported(self, run_id: str) -> bool:
        """Note that a run's failure is reported as permanent. Return False if it was before."""
        is_new = run_id not in self._reported
        self._reported[run_id] = None
        return is_new
