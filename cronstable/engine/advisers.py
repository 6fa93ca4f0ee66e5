"""Everything that the core asks of the features. Each class has the core's own answers, and a feature overrides it."""

from collections.abc import Iterable, Sequence

from msgspec import Struct, field
from msgspec.structs import fields

from cronstable.model.account import Series
from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import Decision
from cronstable.model.job import Job
from cronstable.model.open_run import OpenRun
from cronstable.model.run_date import RunDate, compute_date
from cronstable.model.runs import RunKey, RunRecord
from cronstable.plugin.contract.commands import Actor, Command, CommandOutcome, Refused


class Adviser:
    """The base of all kinds of adviser."""


class OccurrenceAdviser(Adviser):
    """Knows whether a peer may have started an occurrence, where the nodes elect without a lease."""

    def review(self, job: Job, at: EpochSeconds, decision: Decision) -> Decision:
        """Return the decision that replaces the gate's ``decision`` about a due occurrence."""
        return decision

    def release(self, job: str, until: EpochSeconds) -> bool:
        """Leave a job's occurrences up to ``until`` to ``onMissed``. Return False while one may still start."""
        return True

    def asks_about_gaps(self) -> bool:
        """Return True if the peers are asked about the gaps of elected jobs, which then come to ``decide_lost``."""
        return False


class OverlapAdviser(Adviser):
    """Knows the active runs of the peers, where the nodes elect without a lease."""

    def may_run(self, job: Job) -> bool:
        """Return True if a peer may have a run that the job must not overlap."""
        return False

    async def fetch(self, job: Job) -> OpenRun | None:
        """Ask the peers, and return such a run."""
        return None

    def is_unfinished(self, job: Job, at: EpochSeconds) -> bool:
        """Return True if a peer has started the occurrence, and that run has no row yet. The peer may be lost."""
        return False

    def replace(self, run: OpenRun) -> None:
        """Ask the run's node to end it, if that node is a peer."""


class UndoneAdviser(Adviser):
    """Knows the undone occurrences, which keep an incident open after a later success."""

    def is_counted(self, job: str) -> bool:
        """Return True if each occurrence of the job has to be done."""
        return False

    def is_tracked(self, job: str) -> bool:
        """Return True if ``list_for_alert`` can have occurrences."""
        return False

    def may_have_undone(self, job: str) -> bool:
        """Return True if the job has or may have an undone occurrence. Its history then keeps more rows."""
        return False

    def list_kept_names(self) -> Iterable[str]:
        """Return the jobs, also removed ones, whose rows garbage collection must keep."""
        return ()

    def list_for_alert(self, job: str) -> tuple[Series, ...]:
        """Return what keeps a job's incident open. That includes skipped descendants, whose skips send no alert."""
        return ()

    async def read(self, jobs: Sequence[str], since: EpochSeconds) -> None:
        """Wait until the rows of the jobs from ``since`` on are judged."""

    async def read_for_alert(self, job: str, since: EpochSeconds) -> tuple[Series, ...]:
        """Like ``list_for_alert``, but first read the rows from ``since`` on."""
        return ()


class ResultAdviser(Adviser):
    """Knows the results of the nodes that share no state store with this one."""

    def list_rows(self, job: Job) -> Sequence[RunRecord]:
        """Return the rows of other nodes that count for the job's state on this node."""
        return ()


class RetryAdviser(Adviser):
    """Knows the manual runs that do the work of a retry."""

    def holds_retry(self, first: RunKey) -> bool:
        """Return True if the due retry after this first run must not start. The adviser may end the sequence."""
        return False

    def has_retry(self, run_id: str) -> bool:
        """Return True if a manual run's work has a retry already, maybe on another node. It gets no second one."""
        return False

    def is_known_done(self, first: RunKey, since: float) -> bool:
        """Return True if a run that any node has shared did the work of this first run after the time ``since``."""
        return False

    async def is_done_elsewhere(self, first: RunKey, since: float) -> bool:
        """Like ``is_known_done``, but first fetch the other nodes' runs."""
        return False


class DateAdviser(Adviser):
    """Knows the date that an occurrence had before an edit of its job."""

    async def choose(self, job: Job, key: RunKey, at: EpochSeconds) -> RunDate:
        """Return the date of the run ``key``, which is about to start for the time ``at``."""
        return compute_date(job.schedule, at)


class CronAdviser(Adviser):
    """Knows the crontabs from which jobs were imported."""

    async def find_end(self, job: Job) -> EpochSeconds:
        """Return the time up to which cron may have run the job's line, or 0."""
        return 0


class StreamAdviser(Adviser):
    """Knows the runs that cannot write to the daemon's stdout or stderr."""

    def is_hanging(self, run_id: str) -> bool:
        """Return True if a stalled stream blocks this active run. Its job's incident then stays open."""
        return False


class CommandAdviser(Adviser):
    """Executes the commands of ``Host.do``."""

    async def do(self, command: Command, by: Actor) -> CommandOutcome:
        """Execute ``command`` on behalf of ``by``."""
        return Refused("this daemon runs without its builtin plugins, so it takes no commands")


class AdviserRegistry(Struct):
    """The advisers of one daemon. Those of the features are installed before the daemon starts."""

    occurrences: OccurrenceAdviser = field(default_factory=OccurrenceAdviser)
    overlap: OverlapAdviser = field(default_factory=OverlapAdviser)
    undone: UndoneAdviser = field(default_factory=UndoneAdviser)
    results: ResultAdviser = field(default_factory=ResultAdviser)
    retries: RetryAdviser = field(default_factory=RetryAdviser)
    dates: DateAdviser = field(default_factory=DateAdviser)
    cron: CronAdviser = field(default_factory=CronAdviser)
    streams: StreamAdviser = field(default_factory=StreamAdviser)
    commands: CommandAdviser = field(default_factory=CommandAdviser)

    def install(self, adviser: Adviser) -> None:
        """Replace the core's own answers of the adviser's kind. Raise ``ValueError`` if another adviser has done so."""
        for kind in fields(self):
            if not isinstance(adviser, kind.type):
                continue
            if (installed := type(getattr(self, kind.name))) is not kind.type:
                names = f"{installed.__name__} and {type(adviser).__name__}"
                raise ValueError(f"a daemon takes one {kind.type.__name__}, but its features list {names}")
            setattr(self, kind.name, adviser)
