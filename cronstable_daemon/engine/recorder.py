"""Records this node's decisions and history rows. Each row stays in memory, and goes to the outbox to be stored."""

import logging
from dataclasses import replace
from types import MappingProxyType
from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, EpochSeconds
from cronstable.model.decision import (
    RULE_SKIPS,
    SILENT_SKIPS,
    Decision,
    DecisionRecord,
    DecisionRing,
    Evidence,
    Reason,
    Verdict,
)
from cronstable.model.job import Job
from cronstable.model.printable import escape_line
from cronstable.model.rows import make_gap_row, make_skipped_row
from cronstable.model.runs import RunKey, RunRecord
from cronstable.model.state_words import name_record
from cronstable.plugin.contract.commands import Pause
from cronstable_daemon.engine.gate.paused_parents import explain_paused_ancestor
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.engine.memory.observer import Observers, RunObserver
from cronstable_daemon.engine.memory.recent_runs import RecentRuns
from cronstable_daemon.engine.reporting.outbox import Outbox
from cronstable_daemon.model.log_fields import about_result

DETAILED_SKIPS: Final = RULE_SKIPS | {
    Reason.STARTING_DEADLINE,
    Reason.CANCELLED,
    Reason.FATE_UNKNOWN,
    Reason.STOPPING,
    Reason.STORE_UNAVAILABLE,
}
"""The skips whose row keeps the ``detail`` of their evidence."""
CODED_SKIPS: Final = RULE_SKIPS | {Reason.COALESCED}
"""The skips whose row keeps the ``cause`` of their evidence."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class RunRecorder:
    """Holds the latest ``decisions`` and the ``recent`` rows of each job, and notifies the observers of new ones."""

    _loaded: LoadedConfig
    recent: RecentRuns
    _outbox: Outbox
    _pauses: PauseTracker
    _observers: Observers
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self.decisions = DecisionRing()
        self._logged_pauses: dict[str, Pause] = {}  # the pause that the log has last named, by job

    def record(
        self,
        job: Job,
        scheduled_at: EpochSeconds | None,
        decision: Decision,
        *,
        run_id: str | None = None,
        provisional: bool = False,
        rerun: int = 0,
    ) -> None:
        """Record a decision. A final skip also gets a log line and a history row.

        A later decision about the same occurrence may replace a ``provisional`` one. ``rerun`` is the attempt number
        of a rerun. A decision with a higher number also replaces a final one.
        """
        now = self._clock.now().wall
        # A follower's "not leader" is provisional, because this node may still take over and catch up.
        provisional = provisional or decision.verdict is Verdict.DEFER or decision.reason in SILENT_SKIPS
        if scheduled_at is not None and (before := self.decisions.get(job.name, scheduled_at)) is not None:
            rerun = max(rerun, before.rerun)
        if decision.reason is Reason.NOT_ADMITTED and scheduled_at is not None and not rerun:
            decision = self._name_pause(job, scheduled_at, decision)
        record = DecisionRecord(self._loaded.node, job.name, scheduled_at, now, decision, run_id, provisional, rerun)
        if not self.decisions.add(record):
            return
        self._observers.notify(RunObserver.on_decided, record)
        if decision.verdict is Verdict.SKIP and not provisional:
            self._record_skip(RunKey("", job.name, scheduled_at, rerun), decision, now)

    def _record_skip(self, key: RunKey, skip: Decision, now: float) -> None:
        """Log a final skip, and add its row. If the skip has no detail in words, the log shows its evidence."""
        detail = str(skip.evidence.get("detail", "")) if skip.reason in DETAILED_SKIPS else ""
        row = make_skipped_row(key, at=now, reason=skip.reason.value, detail=detail or None)
        if skip.reason in CODED_SKIPS and "cause" in skip.evidence:
            row = replace(row, skip_cause=str(skip.evidence["cause"]))
        explanation = detail or _format_evidence(skip)
        suffix = f": {escape_line(explanation)}" if explanation else ""
        level = logging.INFO
        if skip.reason is Reason.PAUSED and (pause := self._pauses.active.get(key.job)) is not None:
            self._log_pause_once(pause, row)
            level = logging.DEBUG
        state = name_record(row)
        self._log.log(level, "job %s: %s (%s)%s", key.job, state, skip.reason, suffix, extra=about_result(row))
        self.add_row(row)

    def _log_pause_once(self, pause: Pause, row: RunRecord) -> None:
        """Name a pause at the first time that it skips. The log of a frequent job would otherwise have little else."""
        if self._logged_pauses.get(pause.job) != pause:
            self._logged_pauses[pause.job] = pause
            self._log.info("job %s is paused %s", pause.job, escape_line(pause.describe()), extra=about_result(row))

    def _name_pause(self, job: Job, at: EpochSeconds, skip: Decision) -> Decision:
        """Add an ancestor's pause to the words of an admission rule, which knows only that a parent has no result."""
        pause = explain_paused_ancestor(self._loaded, self._pauses, job.name, at)
        if pause is None:
            return skip
        words = skip.evidence.get("detail")
        detail = f"{words}; {pause}" if words else pause
        return Decision(skip.verdict, skip.reason, MappingProxyType({**skip.evidence, "detail": detail}))

    def record_gap(
        self,
        job: Job,
        first: EpochSeconds,
        last: EpochSeconds,
        count: int,
        reason: Reason,
        detail: str | None = None,
        cause: str | None = None,
    ) -> RunRecord:
        """Record the skip of ``count`` consecutive occurrences as one decision and one row. Return the row."""
        now = self._clock.now().wall
        facts: Evidence = {"first": first, "last": last, "count": count, "late_by": now - last}
        evidence = MappingProxyType({**facts, "detail": detail} if detail else facts)
        record = DecisionRecord(self._loaded.node, job.name, last, now, Decision(Verdict.SKIP, reason, evidence))
        if self.decisions.add(record):
            self._observers.notify(RunObserver.on_decided, record)
        key = RunKey("", job.name, first)
        row = make_gap_row(key, at=now, reason=reason.value, last=last, count=count, detail=detail)
        row = replace(row, skip_cause=cause)
        self.add_row(row)
        return row

    def add_row(self, record: RunRecord) -> None:
        """Add a row to the history of its job. The skip of a pause or a rename gets its explanation."""
        if record.skip_reason == Reason.PAUSED and (at := record.key.scheduled_at) is not None:
            record = replace(record, skip_detail=self._pauses.explain(record.key.job, at))
        if record.skip_reason == Reason.DISABLED:
            job = self._loaded.find_job(record.key.job)
            if job is not None and job.name != record.key.job:
                record = replace(record, skip_detail="the job was renamed before it started")
        self.recent.add(record)
        self.publish_row(record)

    def correct_row(self, record: RunRecord) -> None:
        """Replace the row of an interrupted or lost run by its real result. The run is not counted again."""
        if self._loaded.find_job(record.key.job) is not None:
            self._log.info(
                "job %s: run %s has a result after all: %s",
                record.key.job,
                record.key.run_id,
                record.outcome,
                extra=about_result(record),
            )
            self.recent.merge(record.key.job, [record])
            self.publish_row(record)
            self._observers.notify(RunObserver.on_corrected, record)

    def publish_row(self, record: RunRecord) -> None:
        """Store a row that is already among the ``recent`` ones, and then notify the observers."""
        try:
            self._outbox.add_row(record)
        finally:
            self._observers.notify(RunObserver.on_recorded, record)


def _format_evidence(decision: Decision) -> str:
    return ", ".join(f"{name}={value}" for name, value in decision.evidence.items() if value != "")
