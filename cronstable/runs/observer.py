"""The interface through which other components follow the life of each run."""

from __future__ import annotations

from cronstable.model.decision import Decision, DecisionRecord
from cronstable.model.job import Job
from cronstable.model.runs import LiveRun, RunKey, RunRecord


class RunObserver:
    """Receives notifications from the launcher. A subclass overrides the methods that it needs.

    The methods run on the event loop and must not block. ``daemon/assembly.py`` sets the order of the observers.
    """

    def on_decided(self, record: DecisionRecord) -> None:
        """Handle a new decision to run, skip or defer an occurrence."""

    def on_admitted(self, job: Job, key: RunKey) -> None:
        """Handle a run that passed the overlap check and has no process yet."""

    def on_denied(self, job: Job, key: RunKey, decision: Decision) -> None:
        """Handle an admitted run that was refused before its process started."""

    def on_started(self, job: Job, run: LiveRun) -> None:
        """Handle the start of a run's process."""

    def on_confirmed(self, job: Job, run: LiveRun) -> None:
        """Handle a started or adopted run whose runner has named it in ``run.handle``."""

    def on_recorded(self, record: RunRecord) -> None:
        """Handle a new row in this node's history, which is a finished run or a skip."""

    def on_finished(self, job: Job, record: RunRecord) -> None:
        """Handle the end of a run. ``job`` is the definition that ran, even if a reload has replaced it."""

    def on_adopted(self, job: Job, run: LiveRun) -> None:
        """Handle a run that outlived an earlier daemon and is now tracked by this one."""

    def on_released(self, run_id: str) -> None:
        """Handle an adopted run that has ended or is no longer tracked."""

    def on_left(self, job: Job, key: RunKey) -> None:
        """Handle a durable run that this daemon has stopped following. It gets no record here."""
        self.on_released(key.run_id)
