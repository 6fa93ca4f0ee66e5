"""The claims of the runs on this node."""

import math

from cronstable.model.clock import Clock
from cronstable.model.job import Job
from cronstable.model.runs import LiveRun, RunKey, RunRecord
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.rules.handover_notes import RunResult
from cronstable_daemon.engine.memory.observer import RunObserver


class RunClaims(RunObserver):
    """The claims of the runs that this daemon has started or adopted. It has their starts and ends logged."""

    def __init__(self, claims: ClaimLogClient, clock: Clock) -> None:
        self._claims = claims
        self._tracker = claims.runs
        self._clock = clock

    def is_claimed(self, run_id: str) -> bool:
        """Return True if this active run has a claim in the log."""
        return run_id in self._tracker.running

    def owns_claim(self, run_id: str) -> bool:
        """Return True if this daemon has started or adopted a claimed run, and has not logged its end."""
        return self._tracker.knows(run_id)

    def is_open(self, run_id: str) -> bool:
        """Return True if the run's claim was open when this node last read the log."""
        session = self._claims.session
        return session is not None and run_id in session.state.ledger.open

    def adopt(self, run_id: str) -> None:
        """Take responsibility for a run that another process claimed, until it has a history row."""
        self._tracker.begin(run_id)

    def confirm(self, run_id: str) -> None:
        """Log that an engine has confirmed the start of a claimed run."""
        self._tracker.confirmed[run_id] = self._claims.boot
        if len(self._tracker.confirmed) == 1:
            self._claims.wake()

    def on_started(self, job: Job, run: LiveRun) -> None:
        session = self._claims.session
        if session is not None and self._claims.pending.record_spawn(session, run.key.run_id, self._clock.now()):
            self._claims.wake()

    def end_run(self, record: RunRecord) -> None:
        """Have the end of a claimed run logged, which closes its claim. Other runs are ignored."""
        run_id, session = record.key.run_id, self._claims.session
        if not self.is_claimed(run_id):
            return
        due = math.inf if session is None else self._tracker.compute_flush_time(session.state)
        self._tracker.end(run_id, RunResult.from_record(record))
        if session is not None and self._tracker.compute_flush_time(session.state) < due:
            self._claims.wake()

    def postpone_end(self, run_id: str) -> bool:
        """Keep an unlogged end out of the log, until ``release_end``. Return True if it is postponed."""
        is_postponed = self._tracker.postpone(run_id)
        if self._tracker.has_only_postponed:
            # The driver may be about to log the last starts on their own.
            self._claims.wake()
        return is_postponed

    def release_end(self, run_id: str, *, is_urgent: bool) -> None:
        """Let a postponed end be logged. An urgent one does not wait for others."""
        self._tracker.release(run_id, is_urgent=is_urgent)
        self._claims.wake()

    def on_left(self, job: Job, key: RunKey) -> None:
        self._tracker.running.pop(key.run_id, None)
        self._claims.wake()
