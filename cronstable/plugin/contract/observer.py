"""The observer of runs, and the context that its factory receives."""

from collections.abc import Awaitable, Callable, Mapping, MutableMapping
from typing import Protocol

from cronstable.model.clock import Seconds
from cronstable.model.job import Job
from cronstable.model.runs import LiveRun, Resources, RunKey, RunRecord
from cronstable.plugin.contract.host import Host


class Observer:
    """Receives the events of the runs on this node. A subclass overrides the methods that it needs.

    The methods run on the event loop and must not block. An exception is logged with its text, and affects nothing
    else. A run that another daemon started has neither ``on_starting`` nor ``on_started`` here.
    """

    def on_starting(self, job: Job, key: RunKey, variables: MutableMapping[str, str]) -> None:
        """Handle a run just before it starts. Additions to ``variables`` go into its environment."""

    def on_started(self, job: Job, run: LiveRun) -> None:
        """Handle the start of a run's process."""

    def on_finished(self, job: Job, record: RunRecord) -> None:
        """Handle the result of a run. ``job`` is the definition that ran, even if a reload has replaced it.

        The outcome is ``SKIPPED`` if the run has exited with one of the job's ``skipExitCodes``.
        """

    def on_ended(self, job: Job, key: RunKey, record: RunRecord | None) -> None:
        """Handle the last event of every run, even one that never started. ``record`` is None if it has no row here."""

    def on_interrupted(self, job: Job, record: RunRecord, will_rerun: bool) -> None:
        """Handle a run that lost its daemon before it had a result. Only one node is notified."""


class Deliveries(Protocol):
    """A bounded queue of background deliveries. A delivery is tried once, and is dropped if the queue is full.

    A delivery that fails at a limit of processes, threads, open files or memory is tried again, for an hour.
    """

    def submit(self, key: str, delivery: Callable[[], Awaitable[None]], *, retries: bool = False) -> None:
        """Queue a delivery for the job named ``key``, without waiting. One job's deliveries run in order.

        The log shows the message of ``NotDelivered``, but not that of any other exception. With ``retries``, a
        ``NotDelivered`` with ``retry`` is tried again for an hour, or for a few seconds if a newer delivery waits.
        """

    async def finish(self, within: Seconds) -> None:
        """Wait for at most ``within`` seconds until the queue is empty."""


class ObserverContext(Protocol):
    """What the host gives to the factory of an observer."""

    @property
    def host(self) -> Host:
        """The host."""

    @property
    def environ(self) -> Mapping[str, str]:
        """The daemon's environment."""

    def make_queue(self, label: str, deadline: Seconds) -> Deliveries:
        """Create a queue in which each delivery has ``deadline`` seconds. ``label`` names it in the log."""

    def set_usage(self, key: RunKey, usage: Resources) -> None:
        """Set the resources that an active run has used so far. The last value goes into its record."""

    def fail_run(self, key: RunKey, reason: str) -> None:
        """End an active run at once, as a failure with this reason. It is retried and reported like any other."""
