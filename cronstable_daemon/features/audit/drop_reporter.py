"""Reports an occurrence as missed if its job needs each one, and ``Forbid``, ``Replace`` or the like has dropped it."""

import logging

from attrs import define

from cronstable.model.account import is_dropped
from cronstable.model.decision import Reason
from cronstable.model.runs import RunRecord
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.memory.observer import Observers, RunObserver
from cronstable_daemon.engine.occurrences.ids import format_scheduled_at
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.engine.state.job_versions import JobVersions


@define(kw_only=True, eq=False, repr=False, slots=False)
class DropReporter(RunObserver):
    """Only the first attempt counts. A later one belongs to an occurrence that was reported before."""

    _gate: Gate
    _scopes: JobScopes
    _versions: JobVersions
    _observers: Observers
    _log: logging.Logger

    def on_recorded(self, record: RunRecord) -> None:
        key = record.key
        if key.job not in self._versions.counted or key.scheduled_at is None or key.attempt or not is_dropped(record):
            return
        job = self._gate.jobs.get(key.job)
        # Without an election, the node that holds the slot may be running this very occurrence.
        if job is not None and (record.skip_reason != Reason.SLOT_HELD or self._scopes.is_elected(job)):
            at = format_scheduled_at(key.scheduled_at)
            why = record.skip_reason or record.kind
            self._log.warning("job %s: missed the occurrence at %s (%s)", job.name, at, why)
            self._observers.notify(RunObserver.on_missed, job, record)
