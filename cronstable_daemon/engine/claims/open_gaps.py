"""The occurrences that the sweep leaves to ``onMissed``."""

from collections.abc import Callable, Iterable, Mapping

from msgspec.structs import replace

from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import Reason
from cronstable.model.job import Job
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.rules.gaps import Gap, read_backlog
from cronstable_daemon.engine.claims.rules.withdrawn import Leftover
from cronstable_daemon.engine.occurrences.ranges import TimeRange, subtract


class OpenGaps:
    """The open gaps of the claim log, and its backlog.

    A gap is a range of times whose occurrences the sweep will not decide. The leader records each of them as skipped,
    or adds it to the backlog to catch it up. Then it closes the gap.
    """

    def __init__(self, claims: ClaimLogClient) -> None:
        self._claims = claims
        self._read: tuple[object, Mapping[str, tuple[EpochSeconds, ...]], EpochSeconds] = (None, {}, 0)
        """The log's metadata, the backlog in it, and that backlog's newest time."""

    @property
    def unsettled(self) -> tuple[Gap, ...]:
        """All open gaps, also those that are not ``ready`` yet."""
        log = self._claims.open_log
        return () if log is None else tuple(log.session.gaps.open)

    @property
    def ready(self) -> tuple[Gap, ...]:
        """The gaps that this leader has to settle now. The log is not trimmed while a gap is open.

        A gap disappears when it is closed or the term ends. A longer or shorter one may also replace it.
        """
        log = self._claims.open_log
        if log is None or not log.session.gaps.open:
            return ()
        session = log.session
        growing = session.gaps.growing if session.state.full else None
        complete = (gap for gap in session.gaps.open if gap != growing)
        return tuple(gap for gap in complete if gap.until + 1 <= self._claims.wall)

    def list_ranges(self, gap: Gap, job: str) -> list[TimeRange]:
        """Return the parts of an open gap in which ``job`` was in force, and has no decision and no backlog.

        For a new log, the parts also reach back to before the job existed.
        """
        session = self._claims.session
        if session is None or job not in session.jobs or gap not in session.gaps.open:
            return []
        waiting = map(TimeRange.of, session.waits.list_times(job))
        return session.gaps.list_ranges(gap, job, session.state, (*self._claims.pending.list_unclaimed(job), *waiting))

    def take_leftovers(self) -> list[Leftover]:
        """Return, once, the undecided times of the jobs that a reload has removed, disabled or rescheduled."""
        if (session := self._claims.session) is None:
            return []
        found = session.withdrawn_jobs.leftovers
        session.withdrawn_jobs.leftovers = []
        unclaimed = self._claims.pending.list_unclaimed
        return [replace(each, ranges=subtract(each.ranges, unclaimed(each.job.name))) for each in found]

    def close(self, gap: Gap) -> None:
        """Log that each occurrence in ``gap`` has a row or is in the backlog. Call it only if it was open all along."""
        if (session := self._claims.session) is not None:
            session.gaps.close(gap, session.state.ledger)
            self._claims.wake()

    @property
    def backlog(self) -> Mapping[str, tuple[EpochSeconds, ...]]:
        """The logged occurrences that this leader has to catch up with ``Cause.MISSED``, by job, oldest first."""
        if (log := self._claims.open_log) is None:
            return {}
        ledger = log.session.state.ledger
        if self._read[0] is not ledger.metadata:
            found = {job: times for job, times in read_backlog(ledger).items() if times}
            self._read = (ledger.metadata, found, max(map(max, found.values()), default=0))
        _, logged, newest = self._read
        wall = self._claims.wall
        if newest <= wall:
            return logged
        backlog = {}
        for job, times in logged.items():
            due = tuple(at for at in times if at <= wall)
            if due:
                backlog[job] = due
        return backlog

    def add_to_backlog(self, job: str, times: Iterable[EpochSeconds]) -> bool:
        """Add occurrences of an open gap to the backlog. Return False if it is full, or the term has ended.

        The caller must know that they have never started.
        """
        if (log := self._claims.open_log) is None:
            return False
        self._claims.wake()
        return log.session.gaps.add_to_backlog(job, times, log.session.state.ledger)

    @property
    def postponed_until(self) -> EpochSeconds:
        """The time up to which the backlog counts as postponed by a maintenance window, or 0."""
        session = self._claims.session
        return 0 if session is None else session.gaps.get_postponed_until(session.state.ledger)

    def mark_postponed(self, at: EpochSeconds) -> None:
        """Have the backlog up to ``at`` logged as postponed."""
        log = self._claims.open_log
        if log is not None and log.session.gaps.mark_postponed(at, log.session.state.ledger):
            self._claims.wake()

    def follow_catch_up(self, is_behind: Callable[[Job, EpochSeconds], bool]) -> None:
        """Have the sweep ask ``is_behind`` whether a due occurrence belongs in the backlog."""
        self._claims.pending.backlog_checks.append(is_behind)

    def skip_in_backlog(self, job: str, at: EpochSeconds, reason: Reason, detail: str = "", cause: str = "") -> None:
        """Take an occurrence out of the backlog by logging a skip. It stays in ``backlog`` until that is written."""
        if (log := self._claims.open_log) is not None:
            log.session.gaps.skip(job, at, reason, detail, cause)
            self._claims.wake()
