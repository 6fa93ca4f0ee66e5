"""Notifies components of the events of runs. Steps whose order matters are calls instead; see ``engine/ending.py``."""

import logging
from collections.abc import Callable, Mapping, Sequence
from typing import Concatenate

from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import Decision, DecisionRecord
from cronstable.model.job import Job, Json
from cronstable.model.runs import LiveRun, RunKey, RunRecord
from cronstable.plugin.contract.notifier import Report
from cronstable.plugin.contract.observer import Observer


class RunObserver(Observer):
    """Extends the plugins' ``Observer`` with events that only the engine receives.

    The methods run on the event loop and must not block. No observer may rely on its place in the order.
    """

    # -- before the start

    def on_decided(self, record: DecisionRecord) -> None:
        """Handle a new decision to run, skip or defer an occurrence."""

    def on_admitted(self, job: Job, key: RunKey) -> None:
        """Handle a run that passed the overlap check and has no process yet."""

    def on_denied(self, job: Job, key: RunKey, decision: Decision) -> None:
        """Handle an admitted run that was refused before its process started."""

    def on_missed(self, job: Job, record: RunRecord) -> None:
        """Handle the row of occurrences that should have run and never will. A deliberate skip is not missed."""

    # -- while it runs

    def on_adopted(self, job: Job, run: LiveRun) -> None:
        """Handle a run that this daemon follows from now on. Another has started it, or it ``was_lost``."""

    def on_confirmed(self, job: Job, run: LiveRun) -> None:
        """Handle a started or adopted run whose runner has named it in ``run.handle``."""

    def on_cancelled(self, run: LiveRun) -> None:
        """Handle a run that a caller has cancelled. It is still active."""

    def on_stuck(self, job: Job, run: LiveRun) -> None:
        """Handle a run that a timeout or a cancel cannot end. It stays active."""

    # -- at the end

    def on_recorded(self, record: RunRecord) -> None:
        """Handle a new row in this node's history, a run or a skip. It is already queued for the state store."""

    def on_corrected(self, record: RunRecord) -> None:
        """Handle the real result of a run that was recorded as interrupted or lost. ``on_recorded`` has it too."""

    def on_left(self, job: Job, key: RunKey) -> None:
        """Handle a durable run that this daemon has stopped following. It gets no record here."""

    def on_watch_ended(self, job: Job) -> None:
        """Handle the end of a run that a daemon was finishing after its handover to this one."""

    def on_retry_changed(self, job: str) -> None:
        """Handle a pending retry that this node has gained, moved or lost."""

    def on_report(self, report: Report) -> None:
        """Handle an event of a job, such as ``onFailure``. It need not have a reporter."""

    def on_delivery_ended(self, report: Report, reporter: str) -> None:
        """Handle the end of a failure report to one reporter: it was delivered, refused for good, or dropped."""

    # -- runs of other daemons

    def on_restored(self, job: str, rows: Sequence[RunRecord]) -> None:
        """Handle history rows that were read from the state store."""

    def on_gap(self) -> None:
        """Handle a change of this leader's ``OpenGaps.ready`` or ``OpenGaps.backlog``."""

    def on_rolled_back(self, after: EpochSeconds, until: EpochSeconds) -> None:
        """Handle a period that the store has forgotten. This leader has recorded its occurrences as unknown.

        ``after`` is 0 if the store was empty.
        """

    def on_inherited(self, key: str, entry: Mapping[str, Json]) -> None:
        """Handle an outbox entry that another daemon has left. Acknowledge it with ``OutboxStore.remove``."""

    def on_slot_taken(self, job: Job, holder: str) -> None:
        """Handle the takeover of a job's expired slot from the node ``holder``, which may have died during a run."""


class Observers:
    """Passes each event to the subscribed observers, in the order of their subscription."""

    def __init__(self, log: logging.Logger) -> None:
        self._log = log
        self._observers: list[Observer] = []
        self._index()

    def subscribe(self, *observers: Observer) -> None:
        """Add observers after the existing ones."""
        self._observers += observers
        self._index()

    def unsubscribe(self, observer: Observer) -> None:
        """Remove an observer."""
        self._observers = [each for each in self._observers if each is not observer]
        self._index()

    def _index(self) -> None:
        """List the handlers of each event in advance, so that an event costs nothing where it is not handled."""
        events = [name for name in dir(RunObserver) if name.startswith("on_")]
        self._handlers: dict[str, list[Callable[..., None]]] = {}
        for event in events:
            self._handlers[event] = [getattr(each, event) for each in self._observers if _handles(each, event)]

    def notify[**P](self, event: Callable[Concatenate[RunObserver, P], None], *args: P.args, **keys: P.kwargs) -> None:
        """Call a method of ``RunObserver``, such as ``RunObserver.on_started``, on every observer."""
        for handler in self._handlers[event.__name__]:
            try:
                handler(*args, **keys)
            except Exception, SystemExit:  # noqa: BLE001 - one observer's bug must not affect the others
                self._log.exception("job %s: a run observer failed", _name_job(args[0] if args else None))


def _handles(observer: Observer, event: str) -> bool:
    """Return True if the observer may receive the event and overrides its method."""
    may_hear = isinstance(observer, RunObserver) or hasattr(Observer, event)
    return may_hear and getattr(type(observer), event) is not getattr(RunObserver, event)


def _name_job(subject: object) -> object:
    """Return the name of the job that the first argument of an event is about."""
    match subject:
        case Job(name=name) | Report(job=Job(name=name)) | DecisionRecord(job=name) | RunRecord(key=RunKey(job=name)):
            return name
    return subject
