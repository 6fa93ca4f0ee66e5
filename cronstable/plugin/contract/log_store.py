"""The protocol of a log store, which keeps the whole output of runs."""

from collections.abc import AsyncGenerator, Sequence
from dataclasses import dataclass
from typing import Protocol, runtime_checkable

from cronstable.model.clock import EpochSeconds
from cronstable.model.runs import Line


@dataclass(frozen=True, slots=True)
class StoredLog:
    """The log of one run in a store.

    ``is_complete``: the log has its last line. The log of an active run, or of one whose node died, is not complete.
    """

    job: str
    run_id: str
    started_at: EpochSeconds
    is_complete: bool = True


class LogWriter(Protocol):
    """Takes the masked lines of one run. No method waits for the store or raises because of it."""

    def write(self, stream: str, first: int, texts: Sequence[str], at: float) -> None:
        """Add lines of ``stream``. They are numbered from ``first``, which counts from 1 over both streams.

        A log begins with a higher number if its run is older than the store.
        """

    async def ready(self) -> None:
        """Wait up to a second while a working store is behind the run. Return at once while the store fails."""

    def close(self) -> None:
        """End the log. The store saves the rest in the background."""


class LogStore(Protocol):
    """Keeps the output of runs. Use it on the event loop. A read raises ``OSError`` if the store fails."""

    @property
    def problem(self) -> str | None:
        """Why logs are not being saved, for ``status``, or None. It contains no secret."""

    def open(self, job: str, run_id: str, started_at: EpochSeconds) -> LogWriter:
        """Return the writer of a run, without I/O. The host calls it for the run's first line."""

    async def find(self, job: str, run_id: str) -> StoredLog | None:
        """Return the log of a run, or None if the store has none."""

    async def list_logs(self, job: str, limit: int, before: StoredLog | None = None) -> Sequence[StoredLog]:
        """Return up to ``limit`` logs of a job, newest first. With ``before``, return only those that follow it."""

    async def count_lines(self, log: StoredLog) -> int:
        """Return the number of the last stored line, or of the run's last line if the log tells it."""

    def read(self, log: StoredLog, after: int = 0, containing: str = "") -> AsyncGenerator[Sequence[Line]]:
        """Yield the stored lines after the number ``after``, in batches of a bounded size.

        Lines have the numbers that they were written with, so a gap shows what the store has left out.
        The host passes an empty ``containing``, and a store may ignore that argument.
        """


@runtime_checkable
class HasPlace(Protocol):
    """A ``LogStore`` that tells where its logs are. A search then also covers the nodes that have another place."""

    @property
    def place(self) -> str | None:
        """A short text that is equal on the nodes that see the same logs, or None while it is not known."""
