"""Everything that the core asks of the features. Each class has the core's own answers, and a feature overrides it."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec import Struct, field

from cronstable.model.account import Series
from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import Decision
from cronstable.model.job import Job
from cronstable.model.open_run import OpenRun
from cronstable.model.runs import RunKey, RunRecord
from cronstable.plugin.contract.commands import Actor, Command, CommandOutcome, Refused


class OccurrenceAdviser:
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


class OverlapAdviser:
    """Knows the active runs of the peers, where the nodes elect without a lease."""

    def may_run(self, job: Job) -> bool:
        """Return True if a peer may have a run that the job must not overlap."""
        return False

    async def fetch(self, job: Job) -> OpenRun | None:
        """Ask the peers, and return such a run."""
        return None

    def replace(self, run: OpenRun) -> None:
        """Ask the run's node to end it, if that node is a peer."""


class UndoneAdviser:
    """Knows the undone occurrences, which keep an incident open after a later success."""

    def is_counted(self, job: str) -> bool:
        """Return True if each occurrence of the job has to be done."""
        return False

    def is_tracked(self, job: str) -> bool:
        """Return True if ``list_for_alert`` can have occurrences."""
        return False

    def list_kept_names(self) -> Iterable[str]:
        """Return the names of jobs, also former ones, whose rows garbage collection must keep."""
        return ()

    def list_for_alert(self, job: str) -> tuple[Series, ...]:
        """Return what keeps a job's incident open. That includes skipped descendants, whose skips send no alert."""
        return ()

    async def read_for_alert(self, job: str, since: EpochSeconds) -> tuple[Series, ...]:
        """Like ``list_for_alert``, but first read the rows from ``since`` on."""
        return ()


class ResultAdviser:
    """Knows the results of the nodes that share no state store with this one."""

    def list_rows(self, job: Job) -> Sequence[RunRecord]:
        """Return the rows of other nodes that count for the job's state on this node."""
        return ()


class RetryAdviser:
    """Knows the manual runs that do the work of a retry."""

    def holds_retry(self, first: RunKey) -> bool:
        """Return True if the due retry after this first run must not start. The adviser may end the sequence."""
        return False


class CommandAdviser:
    """Executes the commands of ``Host.do``."""

    async def do(self, command: Command, by: Actor) -> CommandOutcome:
        """Execute ``command`` on behalf of ``by``."""
        return Refused("this daemon runs without its builtin plugins, so it takes no commands")


class Advisers(Struct):
    """The advisers of one daemon. The features replace them before the daemon starts."""

    occurrences: OccurrenceAdviser = field(default_factory=OccurrenceAdviser)
    overlap: OverlapAdviser = field(default_factory=OverlapAdviser)
    undone: UndoneAdviser = field(default_factory=UndoneAdviser)
    results: ResultAdviser = field(default_factory=ResultAdviser)
    retries: RetryAdviser = field(default_factory=RetryAdviser)
    commands: CommandAdviser = field(default_factory=CommandAdviser)
