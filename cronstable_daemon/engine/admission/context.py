"""What admission needs of its daemon. The simulator supplies the same."""

from collections.abc import Callable, Iterable, Mapping
from typing import Protocol

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.admission import ActiveAttempt
from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import Decision, Verdict
from cronstable.model.job import Job
from cronstable.model.job_names import JobNames
from cronstable.model.job_rules import JobRules
from cronstable.model.runs import RunKey
from cronstable_daemon.engine.admission.stored import StoredWait
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.scope import JobScopes


class AdmissionContext(Protocol):
    """The jobs, runs and decisions of one daemon."""

    @property
    def jobs(self) -> Mapping[str, Job]: ...
    @property
    def rules(self) -> JobRules: ...
    @property
    def names(self) -> JobNames: ...
    def list_runs(self) -> Iterable[RunKey]: ...
    def list_job_runs(self, job: str) -> Iterable[RunKey]: ...
    @property
    def node(self) -> str: ...
    def find_pause_end(self, job: Job) -> float | None:
        """Return the end of the pause or the maintenance window in which the job cannot start now."""

    def watch_pauses(self, on_change: Callable[[], None]) -> None: ...
    def is_own(self, job: Job) -> bool:
        """Return True if no election decides which node runs the job."""

    def has_started(self, job: str, at: EpochSeconds) -> bool: ...
    def record(self, job: Job, at: EpochSeconds | None, decision: Decision, rerun: int) -> None: ...


class WaitStore(Protocol):
    """The part of ``StoredWaits`` that the admission queue needs."""

    def get(self, key: ActiveAttempt) -> StoredWait | None: ...
    def is_stuck(self, key: ActiveAttempt) -> bool: ...
    def keep(self, wait: StoredWait) -> None: ...
    def take(self, key: ActiveAttempt, on_deleted: Callable[[Decision | None], None]) -> None: ...
    def drop(self, key: ActiveAttempt) -> None: ...


@define(kw_only=True, eq=False, repr=False, slots=False)
class DaemonAdmissionContext:
    """Implements ``AdmissionContext`` in a daemon."""

    _loaded: LoadedConfig
    _scopes: JobScopes
    _gate: Gate
    _pauses: PauseTracker
    _active: ActiveRuns
    _recorder: RunRecorder

    @property
    def jobs(self) -> Mapping[str, Job]:
        return self._gate.jobs

    @property
    def rules(self) -> JobRules:
        return self._loaded.config.rules

    @property
    def names(self) -> JobNames:
        return self._loaded.names

    def list_runs(self) -> Iterable[RunKey]:
        return (run.key for run in self._active.list_all())

    def list_job_runs(self, job: str) -> Iterable[RunKey]:
        return (run.key for run in self._active.list_runs(job))

    @property
    def node(self) -> str:
        return self._loaded.node

    def find_pause_end(self, job: Job) -> float | None:
        if (pause := self._pauses.find(job.name)) is not None:
            return pause.until
        span = self._gate.find_window(job)
        return None if span is None else span.end

    def watch_pauses(self, on_change: Callable[[], None]) -> None:
        self._pauses.watch(on_change)

    def is_own(self, job: Job) -> bool:
        return not self._scopes.is_elected(job)

    def has_started(self, job: str, at: EpochSeconds) -> bool:
        record = self._recorder.decisions.get(job, at)
        return record is not None and record.decision.verdict is Verdict.RUN

    def record(self, job: Job, at: EpochSeconds | None, decision: Decision, rerun: int) -> None:
        self._recorder.record(job, at, decision, rerun=rerun)


def get_detail(decision: Decision) -> str:
    """Return the explanation that a rule gave for a decision, or an empty string."""
    return str(decision.evidence.get("detail", ""))


def get_cause(decision: Decision) -> str:
    """Return the code that a rule gave for a skip, or an empty string."""
    return str(decision.evidence.get("cause", ""))
