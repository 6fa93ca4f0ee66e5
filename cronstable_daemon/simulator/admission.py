"""Runs the daemon's admission queue in a simulated process."""

import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Protocol

from cronstable.model.admission import ActiveAttempt, OccurrenceStatus
from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import Decision, DecisionRing, Verdict
from cronstable.model.job import Job
from cronstable.model.job_names import JobNames
from cronstable.model.job_rules import JobRules
from cronstable.model.runs import RunKey
from cronstable_daemon.engine.admission.controller import AdmissionController
from cronstable_daemon.engine.admission.lookups import POLL_INTERVAL
from cronstable_daemon.engine.admission.rules.statuses import STATUSES
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.open_gaps import OpenGaps
from cronstable_daemon.simulator.engine import FiberWakeup, Steps, follow
from cronstable_daemon.simulator.node import DaemonProcess
from cronstable_daemon.simulator.world import World

IDLE_SLEEP = 3600.0


class SimAdmissionContext:
    """Implements ``AdmissionContext``. Pauses are not simulated."""

    node = ""

    def __init__(
        self,
        world: World,
        decisions: DecisionRing,
        runs: Mapping[str, Sequence[HasKey]],
        record: Callable[[Job, EpochSeconds | None, Decision], None],
    ) -> None:
        self.jobs: Mapping[str, Job] = world.jobs
        self.rules: JobRules = world.setup.rules
        self.names = JobNames()
        self._decisions = decisions
        self._runs = runs
        self._record = record

    def list_runs(self) -> Iterable[RunKey]:
        return (run.key for runs in self._runs.values() for run in runs)

    def list_job_runs(self, job: str) -> Iterable[RunKey]:
        return (run.key for run in self._runs.get(job, ()))

    def find_pause_end(self, job: Job) -> float | None:
        return None

    def watch_pauses(self, on_change: Callable[[], None]) -> None:
        pass

    def is_own(self, job: Job) -> bool:
        return False

    def has_started(self, job: str, at: EpochSeconds) -> bool:
        record = self._decisions.get(job, at)
        return record is not None and record.decision.verdict is Verdict.RUN

    def record(self, job: Job, at: EpochSeconds | None, decision: Decision, rerun: int) -> None:
        self._record(job, at, decision)


class _NoWaitStore:
    """Implements ``WaitStore`` for a daemon without a state store."""

    def get(self, key: ActiveAttempt) -> None:
        return None

    def is_stuck(self, key: ActiveAttempt) -> bool:
        return False

    def keep(self, wait: object) -> None:
        pass

    def take(self, key: ActiveAttempt, on_deleted: Callable[[Decision | None], None]) -> None:
        on_deleted(None)

    def drop(self, key: ActiveAttempt) -> None:
        pass


class HasKey(Protocol):
    """An active run."""

    key: RunKey


class SimAdmissions:
    """The counterpart of the daemon's admission loop and lookups. There is no state store to ask."""

    def __init__(self, process: DaemonProcess, claims: ClaimLogClient, daemon: SimAdmissionContext) -> None:
        self._claims = claims
        self._jobs = daemon.jobs
        self._woken = FiberWakeup(process.node)
        log = logging.getLogger("cronstable.simulate")
        self.component = AdmissionController(
            daemon=daemon,
            claims=claims,
            open_gaps=OpenGaps(claims),
            stored=_NoWaitStore(),
            woken=self._woken,
            lookup_wakeup=self._woken,
            log=log,
        )

    def run(self, is_open: Callable[[str, EpochSeconds], bool]) -> Steps[None]:
        """Decide until cancelled. ``is_open`` tells if this process will start or retry an occurrence."""
        queue, statuses = self.component.queue, self.component.statuses
        while True:
            self.component.update()
            for name, at in tuple(statuses.wanted):
                is_claimed = name in self._jobs and self._claims.needs_claim(self._jobs[name])
                if not queue.is_read(name, at):
                    statuses.forget(name, at)
                    continue
                if is_open(name, at) or queue.has_attempt(name, at):
                    continue
                if not is_claimed or self._claims.is_settled(name, at):
                    result = statuses.results.get(name, at)
                    statuses.conclude(name, at, STATUSES[result.outcome] if result else OccurrenceStatus.UNKNOWN)
                    queue.touch(name, at)
            self._woken.clear()
            longest = POLL_INTERVAL if statuses.wanted else IDLE_SLEEP
            yield from follow(self._woken.wait(min(longest, queue.compute_delay(self._claims.wall))))
