"""A host that has only some jobs, and takes only commands about them."""

from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from fnmatch import fnmatchcase
from typing import Final, assert_never, cast

from cronstable.api import (
    Actor,
    CancelRun,
    Command,
    CommandOutcome,
    DecisionRecord,
    DismissOccurrences,
    Done,
    Drain,
    Host,
    HostSnapshot,
    Line,
    NoSuchJob,
    Pause,
    PauseJobs,
    Refused,
    RerunJobs,
    RerunOccurrence,
    Resume,
    ResumeJobs,
    RunRecord,
    Shutdown,
    StartRun,
    Undrain,
)
from cronstable_daemon.builtin.web.documents.admission import list_hidden_descendants
from cronstable_daemon.builtin.web.documents.cluster_runs import get_job_runs
from cronstable_daemon.builtin.web.limits.job_limit import JobLimit
from cronstable_daemon.builtin.web.limits.services import LimitingProxy
from cronstable_daemon.builtin.web.limits.snapshot import SnapshotLimiter

MAX_USER_RUNS: Final = 100
"""The active runs of a user's jobs beyond which she starts none by hand. Each takes descriptors from the daemon."""


def limit_host(whole: Host, limit: JobLimit, *, is_user: bool) -> Host:
    """Return the host for the handlers of a user or of a limited token. It has only the members that they use."""
    kind = UserHost if is_user else LimitedHost
    return cast("Host", kind(whole, limit))


class LimitedHost(LimitingProxy):
    """Limits ``Host``, which documents the methods. A job outside the limit looks like one that does not exist."""

    PASSED = ("clock", "ids", "log", "threads")
    _whole: Host

    def __init__(self, whole: Host, limit: JobLimit) -> None:
        super().__init__(whole, limit)
        self._snapshots = SnapshotLimiter(limit)

    def snapshot(self) -> HostSnapshot:
        return self._snapshots.limit(self._whole.snapshot())

    def decisions(self, job: str, limit: int = 100) -> Sequence[DecisionRecord]:
        return self._whole.decisions(job, limit) if job in self._limit else ()

    async def runs(self, job: str, limit: int = 100) -> Sequence[RunRecord]:
        return await self._whole.runs(job, limit) if job in self._limit else ()

    async def output(self, run_id: str, after: int = 0) -> AsyncIterator[Line]:
        is_own = False
        async for line in self._whole.output(run_id, after):
            # A run is certainly listed once it has a line.
            is_own = is_own or self._has_run(run_id)
            if not is_own:
                return
            yield line

    def _has_run(self, run_id: str) -> bool:
        snapshot = self.snapshot()
        keys = [run.key for runs in snapshot.live.values() for run in runs]
        keys += (row.key for rows in snapshot.history.values() for row in rows)
        # A run that began under a job's former name is only among these.
        keys += (run.key for job in snapshot.jobs.values() for _, run in get_job_runs(snapshot, job).running)
        return any(key.run_id == run_id for key in keys)

    async def do(self, command: Command, by: Actor) -> CommandOutcome:
        checked = self._limit_command(command)
        if isinstance(checked, NoSuchJob | Refused):
            return checked
        return self._limit_outcome(await self._whole.do(checked, replace(by, limited=True)))

    def _limit_command(self, command: Command) -> Command | NoSuchJob | Refused:
        """Return the command that the whole host may run, or the answer that takes its place."""
        match command:
            case StartRun() | CancelRun() | DismissOccurrences() | Pause() | Resume():
                return self._refuse_hidden([command.job]) or command
            case RerunOccurrence():
                return self._refuse_hidden([command.job]) or self._refuse_force(command) or command
            case RerunJobs():
                return self._refuse_hidden([each.job for each in command.occurrences]) or command
            case PauseJobs() | ResumeJobs():
                jobs = self.snapshot().jobs
                for pattern in command.patterns:
                    if not any(fnmatchcase(name, pattern) for name in jobs):
                        return NoSuchJob(pattern)
                names, patterns = self._limit.narrow(command.patterns, jobs)
                narrowed = replace(command, jobs=command.jobs + names, patterns=patterns)
                return self._refuse_hidden(command.jobs) or narrowed
            case Drain() | Undrain() | Shutdown():
                return Refused("this needs a token for all jobs")
            case _:
                assert_never(command)

    def _refuse_hidden(self, names: Sequence[str]) -> NoSuchJob | None:
        """Refuse the names if one is outside the limit.

        The refusal has the first name that is hidden or unknown, so that it does not tell the two cases apart.
        """
        if all(name in self._limit for name in names):
            return None
        jobs = self.snapshot().jobs
        return NoSuchJob(next(name for name in names if name not in jobs))

    def _refuse_force(self, command: RerunOccurrence) -> Refused | None:
        """A forced rerun repeats the descendants that have succeeded, so all of them must be the token's."""
        if command.force and (others := list_hidden_descendants(self.snapshot(), command.job)):
            return Refused(f"a forced rerun can repeat the work of {others[0]}, so it needs a token for that job too")
        return None

    def _limit_outcome(self, outcome: CommandOutcome) -> CommandOutcome:
        if not isinstance(outcome, Done):
            return outcome
        return replace(
            outcome,
            reruns=tuple(each for each in outcome.reruns if each.job in self._limit),
            spared=tuple(each for each in outcome.spared if each.job in self._limit),
            outcomes=tuple(map(self._limit_outcome, outcome.outcomes)),
        )


class UserHost(LimitedHost):
    """Limits ``Host`` for a user of the machine, whom root trusts less than the holder of a token."""

    async def do(self, command: Command, by: Actor) -> CommandOutcome:
        may_start = isinstance(command, StartRun | RerunOccurrence | RerunJobs)
        if may_start and sum(map(len, self.snapshot().live.values())) >= MAX_USER_RUNS:
            return Refused(f"your jobs have {MAX_USER_RUNS} active runs; let some end, or cancel them")
        return await super().do(command, replace(by, own_pauses_only=True))
