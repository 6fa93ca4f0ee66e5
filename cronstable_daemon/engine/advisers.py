"""Everything that the engine asks of the features. They are built on the engine, so it cannot import them."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Protocol

from cronstable.model.account import Series
from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import Decision
from cronstable.model.job import Job
from cronstable.model.run_date import RunDate
from cronstable.model.runs import RunKey, RunRecord
from cronstable_daemon.model.open_run import OpenRun


class OccurrenceAdviser(Protocol):
    """Knows whether a peer may have started an occurrence, where the nodes elect without a lease."""

    def review(self, job: Job, at: EpochSeconds, decision: Decision) -> Decision:
        """Return the decision that replaces the gate's ``decision`` about a due occurrence."""

    def release(self, job: str, until: EpochSeconds) -> bool:
        """Leave a job's occurrences up to ``until`` to ``onMissed``. Return False while one may still start."""

    def asks_about_gaps(self) -> bool:
        """Return True if the peers are asked about the gaps of elected jobs, which then come to ``decide_lost``."""


class OverlapAdviser(Protocol):
    """Knows the active runs of the peers, where the nodes elect without a lease."""

    def may_run(self, job: Job) -> bool:
        """Return True if a peer may have a run that the job must not overlap."""

    async def fetch(self, job: Job) -> OpenRun | None:
        """Ask the peers, and return such a run."""

    def is_unfinished(self, job: Job, at: EpochSeconds) -> bool:
        """Return True if a peer has started the occurrence, and that run has no row yet. The peer may be lost."""

    def replace(self, run: OpenRun) -> None:
        """Ask the run's node to end it, if that node is a peer."""


class UndoneAdviser(Protocol):
    """Knows the undone occurrences, which keep an incident open after a later success."""

    def is_counted(self, job: str) -> bool:
        """Return True if each occurrence of the job has to be done."""

    def is_tracked(self, job: str) -> bool:
        """Return True if ``list_for_alert`` can have occurrences."""

    def may_have_undone(self, job: str) -> bool:
        """Return True if the job has or may have an undone occurrence. Its history then keeps more rows."""

    def list_kept_names(self) -> Iterable[str]:
        """Return the jobs, also removed ones, whose rows garbage collection must keep."""

    def list_for_alert(self, job: str) -> tuple[Series, ...]:
        """Return what keeps a job's incident open. That includes skipped descendants, whose skips send no alert."""

    async def read(self, jobs: Sequence[str], since: EpochSeconds) -> None:
        """Wait until the rows of the jobs from ``since`` on are judged."""

    async def read_for_alert(self, job: str, since: EpochSeconds) -> tuple[Series, ...]:
        """Like ``list_for_alert``, but first read the rows from ``since`` on."""


class ResultAdviser(Protocol):
    """Knows the results of the nodes that share no state store with this one."""

    def list_rows(self, job: Job) -> Sequence[RunRecord]:
        """Return the rows of other nodes that count for the job's state on this node."""


class RetryAdviser(Protocol):
    """Knows the manual runs that do the work of a retry."""

    def holds_retry(self, first: RunKey) -> bool:
        """Return True if the due retry after this first run must not start. The adviser may end the sequence."""

    def has_retry(self, run_id: str) -> bool:
        """Return True if a manual run's work has a retry already, maybe on another node. It gets no second one."""

    def is_known_done(self, first: RunKey, since: float) -> bool:
        """Return True if a run that any node has shared did the work of this first run after the time ``since``."""

    async def is_done_elsewhere(self, first: RunKey, since: float) -> bool:
        """Like ``is_known_done``, but first fetch the other nodes' runs."""


class DateAdviser(Protocol):
    """Knows the date that an occurrence had before an edit of its job."""

    async def choose(self, job: Job, key: RunKey, at: EpochSeconds) -> RunDate:
        """Return the date of the run ``key``, which is about to start for the time ``at``."""


class CronAdviser(Protocol):
    """Knows the crontabs from which jobs were imported."""

    async def find_end(self, job: Job) -> EpochSeconds:
        """Return the time up to which cron may have run the job's line, or 0."""


class CronStartAdviser(Protocol):
    """Knows the lines that this machine's cron starts."""

    async def find_skips(self, due: Iterable[tuple[Job, EpochSeconds]]) -> Mapping[tuple[str, EpochSeconds], Decision]:
        """Return the skip of each occurrence that cron starts, by its job's name and its time."""


class StreamAdviser(Protocol):
    """Knows the runs that cannot write to the daemon's stdout or stderr."""

    def is_hanging(self, run_id: str) -> bool:
        """Return True if a stalled stream blocks this active run. Its job's incident then stays open."""


class Advisers:
    """The advisers of one daemon. The engine is built first, so ask none of them in a constructor."""

    def bind(
        self,
        *,
        occurrences: OccurrenceAdviser,
        overlap: OverlapAdviser,
        undone: UndoneAdviser,
        results: ResultAdviser,
        retries: RetryAdviser,
        dates: DateAdviser,
        cron: CronAdviser,
        cron_starts: CronStartAdviser,
        streams: StreamAdviser,
    ) -> None:
        """Connect the features. Call this once, before the daemon starts."""
        self.occurrences = occurrences
        self.overlap = overlap
        self.undone = undone
        self.results = results
        self.retries = retries
        self.dates = dates
        self.cron = cron
        self.cron_starts = cron_starts
        self.streams = streams
