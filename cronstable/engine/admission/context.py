"""What admission needs of its daemon. The simulator supplies the same."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Protocol

from attrs import define

from cronstable.config.current import Current
from cronstable.engine.gate.gate import Gate
from cronstable.engine.gate.pauses import Pauses
from cronstable.engine.journal.active import ActiveRuns
from cronstable.engine.journal.journal import Journal
from cronstable.model.admission import JobRules
from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import RULE_MISSES, Decision, Reason, Verdict
from cronstable.model.job import Job
from cronstable.model.runs import RunKey


class AdmissionContext(Protocol):
    """The jobs, runs and decisions of one daemon."""

    @property
    def jobs(self) -> Mapping[str, Job]: ...
    @property
    def rules(self) -> JobRules: ...
    def list_runs(self) -> Iterable[RunKey]: ...
    def is_paused(self, job: Job) -> bool: ...
    def has_started(self, job: str, at: EpochSeconds) -> bool: ...
    def record(self, job: Job, at: EpochSeconds | None, decision: Decision, rerun: int) -> None: ...


@define(kw_only=True, eq=False, repr=False, slots=False)
class DaemonAdmissionContext:
    """Implements ``AdmissionContext`` in a daemon."""

    _current: Current
    _gate: Gate
    _pauses: Pauses
    _active: ActiveRuns
    _journal: Journal

    @property
    def jobs(self) -> Mapping[str, Job]:
        return self._gate.jobs

    @property
    def rules(self) -> JobRules:
        return self._current.config.rules

    def list_runs(self) -> Iterable[RunKey]:
        return (run.key for run in self._active.list_all())

    def is_paused(self, job: Job) -> bool:
        return self._pauses.check(job) is not None

    def has_started(self, job: str, at: EpochSeconds) -> bool:
        record = self._journal.decisions.get(job, at)
        return record is not None and record.decision.verdict is Verdict.RUN

    def record(self, job: Job, at: EpochSeconds | None, decision: Decision, rerun: int) -> None:
        self._journal.record(job, at, decision, rerun=rerun)


def attribute_to_pause(daemon: AdmissionContext, job: Job, skip: Decision) -> Decision:
    """Return the skip to record. The occurrence of a paused job is never missed."""
    is_missed = skip.reason in RULE_MISSES or skip.reason in (Reason.STARTING_DEADLINE, Reason.OUTSIDE_WINDOW)
    return Decision(Verdict.SKIP, Reason.PAUSED) if is_missed and daemon.is_paused(job) else skip


def get_detail(decision: Decision) -> str:
    """Return the explanation that a rule gave for a decision, or an empty string."""
    return str(decision.evidence.get("detail", ""))
