"""Publishes decisions and runs as the events of ``Host.events``."""

from cronstable.model.decision import DecisionRecord
from cronstable.model.events import Decided, RunFinished, RunStarted
from cronstable.model.job import Job
from cronstable.model.runs import LiveRun, RunKey, RunRecord
from cronstable.system.event_bus import EventBus
from cronstable_daemon.engine.memory.observer import RunObserver


class RunEvents(RunObserver):
    """Queues events for plugins, which read them at their own pace."""

    def __init__(self, bus: EventBus) -> None:
        self._bus = bus

    def on_decided(self, record: DecisionRecord) -> None:
        self._bus.emit(Decided(record))

    def on_started(self, job: Job, run: LiveRun) -> None:
        self._bus.emit(RunStarted(run))

    def on_ended(self, job: Job, key: RunKey, record: RunRecord | None) -> None:
        if record is not None:
            self._bus.emit(RunFinished(record))
