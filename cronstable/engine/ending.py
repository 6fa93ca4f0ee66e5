"""The end of a run: store the row, plan the retry, report, close the claim. See docs/design/life-of-a-run.md."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from attrs import define

from cronstable.engine.journal.journal import Journal
from cronstable.engine.reporting.outbox import Outbox
from cronstable.engine.reporting.outcomes import Outcomes
from cronstable.engine.retry.retries import Retries
from cronstable.engine.retry.scan.inherited import InheritedRetries
from cronstable.model.job import Job
from cronstable.model.runs import Outcome, RunRecord


@define(kw_only=True, eq=False, repr=False, slots=False)
class RunEnding:
    """Makes the calls that follow the end of a run. None of them waits: each queues its work."""

    _journal: Journal
    _retries: Retries
    _inherited_retries: InheritedRetries
    _outcomes: Outcomes
    _outbox: Outbox
    _log: logging.Logger

    def finish(self, job: Job, record: RunRecord) -> None:
        """End a run that this daemon has started or adopted."""
        will_retry = False
        with self._step("store the row", job, record):
            self._journal.add_row(record)
        with self._step("plan the retry", job, record):
            will_retry = self._retries.plan(job, record)
        with self._step("report the result", job, record):
            self._outcomes.report_result(job, record, will_retry=will_retry)
        with self._step("close the claim", job, record):
            # The outbox delays this until a crash would lose neither the row nor a report.
            self._outbox.close_claim(record)

    def finish_for_lost_daemon(self, job: Job, record: RunRecord) -> None:
        """End a failed run whose daemon stored the row, and may have been lost before the other steps."""
        will_retry = False
        with self._step("plan the retry", job, record):
            will_retry = self._inherited_retries.plan_for_lost_daemon(job, record)
        with self._step("report the result", job, record):
            self._outcomes.report_for_lost_daemon(job, record, will_retry=will_retry)

    def mark_reported(self, run_id: str) -> None:
        """Note that an adopted run was reported as interrupted, so that its unknown end is not reported again."""
        self._outcomes.take(run_id)

    @contextmanager
    def _step(self, action: str, job: Job, record: RunRecord) -> Iterator[None]:
        """Tell the job's ``onFailure`` reporters of an error in one step. The later steps still happen."""
        try:
            yield
        except Exception as error:  # noqa: BLE001 - an escaping error would cancel every other run
            self._log.exception("job %s: cannot %s of run %s", job.name, action, record.key.run_id)
            # The error's text is left out, because it may hold a secret.
            cause = f"internal error in cronstable: cannot {action} ({type(error).__name__})"
            reason = f"{cause}; the run's outcome was {record.outcome}"
            self._outcomes.report_error(job, replace(record, outcome=Outcome.UNKNOWN, fail_reason=reason))
