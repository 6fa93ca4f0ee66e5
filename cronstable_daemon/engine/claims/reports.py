"""Passes what happens in the claim log to the run recorder, the metrics and the daemon's log."""

import logging
from collections.abc import Callable
from types import MappingProxyType
from typing import Final

from attrs import define

from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.rows import make_skipped_row
from cronstable.model.runs import RunKey
from cronstable_daemon.engine.claims.abandoned import AbandonedClaims
from cronstable_daemon.engine.claims.rules.types import Skip
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.occurrences.ids import format_scheduled_at
from cronstable_daemon.engine.recorder import RunRecorder

LOG_INTERVAL: Final[Seconds] = 60.0
"""The shortest time between two warnings of the same kind."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class ClaimReports:
    """Implements the log writer's ``LogListener``."""

    _gate: Gate
    _recorder: RunRecorder
    _abandoned: AbandonedClaims
    record_append: Callable[[Seconds, str], None]
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._warned_at: dict[str, float] = {}

    def record(self, name: str, at: EpochSeconds, decision: Decision) -> None:
        # A claim is retried while the log is full. Record the deferral only once.
        before = self._recorder.decisions.get(name, at) if decision.verdict is Verdict.DEFER else None
        if before is None or before.decision.reason is not decision.reason:
            self._record(name, at, decision, provisional=False)

    def record_skip(self, skip: Skip) -> None:
        if skip.reason == Reason.CLAIMED_NOT_STARTED:
            due = format_scheduled_at(skip.at)
            self._log.warning("job %s: %s was claimed and is not known to have started", skip.job, due)
        # A provisional decision adds no second history row.
        has_row = self._abandoned.take_recorded(skip) or skip.reason == Reason.RETRY_SETTLED
        facts = {"detail": skip.detail, "cause": skip.cause}
        evidence = MappingProxyType({name: fact for name, fact in facts.items() if fact})
        decision = Decision(Verdict.SKIP, Reason(skip.reason), evidence)
        self._record(skip.job, skip.at, decision, provisional=has_row, rerun=skip.attempt)
        if skip.reason == Reason.DISABLED and skip.job not in self._gate.jobs:
            # A removed job has no decisions, but its history is kept.
            key = RunKey("", skip.job, skip.at, skip.attempt)
            self._recorder.add_row(make_skipped_row(key, at=self._clock.now().wall, reason=Reason.DISABLED.value))

    def warn_unreturned(self, name: str, at: EpochSeconds) -> None:
        """Log that a claim was not used, because the next leader cannot know that."""
        risk = "the claim log does not answer, so the next leader may report it as interrupted"
        self._log.warning("job %s: this node has not started its run for %s; %s", name, format_scheduled_at(at), risk)

    def warn(self, kind: str, text: str) -> None:
        boot = self._clock.now().boot
        if boot - self._warned_at.get(kind, -LOG_INTERVAL) >= LOG_INTERVAL:
            self._warned_at = {each: at for each, at in self._warned_at.items() if boot - at < LOG_INTERVAL}
            self._warned_at[kind] = boot
            self._log.warning("cluster: %s", text)

    def _record(self, name: str, at: EpochSeconds, decision: Decision, *, provisional: bool, rerun: int = 0) -> None:
        job = self._gate.jobs.get(name)
        if job is not None:
            self._recorder.record(job, at, decision, provisional=provisional, rerun=rerun)
