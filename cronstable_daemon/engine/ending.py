"""The end of a run: store the row, plan the retry, report, close the claim."""

import logging
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from attrs import define

from cronstable.model.job import Job
from cronstable.model.runs import Outcome, RunRecord
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.reporting.outbox import Outbox
from cronstable_daemon.engine.reporting.result_reporter import ResultReporter
from cronstable_daemon.engine.retry.manager import RetryManager
from cronstable_daemon.engine.retry.scan.inherited import InheritedRetries
from cronstable_daemon.model.log_fields import about_run


@define(kw_only=True, eq=False, repr=False, slots=False)
class RunEnding:
    """Makes the calls that follow the end of a run. None of them waits: each queues its work."""

    _recorder: RunRecorder
    _retries: RetryManager
    _inherited_retries: InheritedRetries
    _reporter: ResultReporter
    _outbox: Outbox
    _log: logging.Logger

    def finish(self, job: Job, record: RunRecord) -> None:
        """End a run that this daemon has started or adopted."""
        step = partial(self._run_step, job, record)
        step("store the row", partial(self._recorder.add_row, record))
        if record.shown_stdout:
            record = replace(record, shown_stdout=None)  # Only the history keeps it, for `logs`.
        will_retry = bool(step("plan the retry", partial(self._retries.plan, job, record)))
        step("report the result", partial(self._reporter.report_result, job, record, will_retry=will_retry))
        # The outbox delays this until a crash would lose neither the row nor a report.
        step("close the claim", partial(self._outbox.close_claim, record))

    def finish_for_lost_daemon(self, job: Job, record: RunRecord) -> None:
        """End a failed run whose daemon stored the row, and may have been lost before the other steps."""
        step = partial(self._run_step, job, record)
        will_retry = bool(step("plan the retry", partial(self._inherited_retries.plan_for_lost_daemon, job, record)))
        step("report the result", partial(self._reporter.report_for_lost_daemon, job, record, will_retry=will_retry))

    def mark_reported(self, run_id: str) -> None:
        """Note that an adopted run was reported as interrupted, so that its unknown end is not reported again."""
        self._reporter.take(run_id)

    def _run_step(self, job: Job, record: RunRecord, action: str, call: Callable[[], object]) -> object:
        """Return the result of one step. After an error, tell the job's ``onFailure`` reporters and return None."""
        try:
            return call()
        except Exception as error:  # noqa: BLE001 - an escaping error would cancel every other run
            self._log.exception(
                "job %s: cannot %s of run %s", job.name, action, record.key.run_id, extra=about_run(record.key)
            )
            # The error's text is left out, because it may hold a secret.
            cause = f"internal error in cronstable: cannot {action} ({type(error).__name__})"
            reason = f"{cause}; the run's outcome was {record.outcome}"
            self._reporter.report_error(job, replace(record, outcome=Outcome.UNKNOWN, fail_reason=reason))
            return None
