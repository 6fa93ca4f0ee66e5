"""Gives an occurrence that waited while its job was renamed a further attempt under the new name."""

import logging
from typing import Final

from anyio.abc import TaskGroup
from attrs import define
from msgspec import Struct

from cronstable.model.admission import OccurrenceStatus
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.decision import Reason
from cronstable.model.job import Job
from cronstable.model.policies import read_retry_policy
from cronstable.model.rows import make_skipped_row
from cronstable.model.runs import RunKey, RunRecord
from cronstable.plugin.contract.commands import Rerun
from cronstable_daemon.engine.admission.controller import AdmissionController
from cronstable_daemon.engine.dispatcher import Dispatcher
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.features.repairs.rerun_planner import AskRerun, RerunPlanner
from cronstable_daemon.features.repairs.result_finder import ResultFinder
from cronstable_daemon.model.attempt import Attempt, Cause

STARTED_BY: Final = "rename"
PAUSE: Final[Seconds] = 1.0
MAX_TRIES: Final = 30
_NOT_TAKEN: Final = "no node could take the wait over"


class _Skip(Struct, eq=False):
    """An attempt that was skipped because no job has its ``name``. Its children wait under each of ``wait_names``."""

    name: str
    at: EpochSeconds
    attempt: int
    wait_names: set[str]
    tries: int = 0


@define(kw_only=True, eq=False, repr=False, slots=False)
class RenamedWaits(RunObserver):
    """Acts on the row of the skip under the old name, because no node can start that attempt any more.

    An occurrence that gets no further attempt is recorded as missed under the new name.
    """

    _tasks: TaskGroup
    _gate: Gate
    _scopes: JobScopes
    _versions: JobVersions
    _admissions: AdmissionController
    _result_finder: ResultFinder
    _rerun_planner: RerunPlanner
    _dispatcher: Dispatcher
    _recorder: RunRecorder
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._queue = self._admissions.queue
        self._skips: list[_Skip] = []

    def on_recorded(self, record: RunRecord) -> None:
        key = record.key
        if record.skip_reason != Reason.DISABLED or key.scheduled_at is None or key.job in self._gate.jobs:
            return
        if not self._skips:
            self._tasks.start_soon(self._work)
        skip = _Skip(key.job, key.scheduled_at, key.attempt, {key.job})
        self._skips.append(skip)
        self._keep_children_waiting(skip)

    async def finish(self) -> None:
        """At the stop, record what is left as missed."""
        for skip in tuple(self._skips):
            self._end(skip, _NOT_TAKEN)

    def _keep_children_waiting(self, skip: _Skip) -> None:
        if (job := self._find_job(skip)) is not None:
            skip.wait_names.add(job.name)
        for name in skip.wait_names:
            self._queue.statuses.keep_pending(name, skip.at)

    def _find_job(self, skip: _Skip) -> Job | None:
        job = self._gate.find_job(skip.name)
        return job if job is not None and job.options.enabled else None

    async def _work(self) -> None:
        try:
            while self._skips:
                await self._try_all()
        except Exception:  # noqa: BLE001 - an escaping error would stop the daemon
            self._log.exception("passing on the waits of renamed jobs failed")
            await self.finish()

    async def _try_all(self) -> None:
        # A new leader learns from the store which names the last one had.
        knows_names = await self._versions.refresh()
        skips = sorted(self._skips, key=lambda skip: skip.at)
        for skip in skips:
            self._keep_children_waiting(skip)
            if knows_names and self._find_job(skip) is None:
                self._end(skip)
        if self._skips:
            await self._clock.sleep(PAUSE)
        for skip in skips:
            skip.tries += 1
            if skip.tries > MAX_TRIES:
                self._end(skip, _NOT_TAKEN)
            elif (job := self._find_job(skip)) is not None:
                await self._try(skip, job)

    async def _try(self, skip: _Skip, job: Job) -> None:
        endings = await self._result_finder.read(job, [skip.at])
        if endings is None or skip not in self._skips:  # The stop may have ended it meanwhile.
            return
        (ending,) = endings
        has_run = ending.status not in (OccurrenceStatus.SKIPPED, OccurrenceStatus.UNKNOWN, OccurrenceStatus.PENDING)
        if has_run or ending.attempt > skip.attempt or self._queue.has_attempt(job.name, skip.at):
            self._end(skip)
        elif obstacle := self._find_obstacle(skip, job):
            self._end(skip, obstacle)
        elif ending.status is OccurrenceStatus.SKIPPED and await self._add_attempt(skip, job):
            self._end(skip)

    def _find_obstacle(self, skip: _Skip, job: Job) -> str | None:
        is_postponed = job.windows.pausing.find_span(skip.at) is not None
        if (skip.name, skip.at) not in self._queue.dropped and not is_postponed:
            return "the new name does not catch it up"
        if job.options.only_if_last_succeeded:
            return "a rerun would ignore onlyIfLastSucceeded"
        if job.options.starting_deadline is not None:
            return "a rerun would ignore startingDeadlineSeconds"
        return None

    async def _add_attempt(self, skip: _Skip, job: Job) -> bool:
        """Return True if the attempt was added. Each try has the same number, so the leader adds it once."""
        number = read_retry_policy(job.options.raw).begin_round(skip.attempt)
        if not self._scopes.is_elected(job):
            self._dispatcher.start(Attempt(job, Cause.RERUN, skip.at, number, started_by=STARTED_BY), is_last_try=True)
            return True
        request = AskRerun((Rerun(job.name, skip.at, number, OccurrenceStatus.SKIPPED),), STARTED_BY)
        try:
            return (await self._rerun_planner.ask(job, request)).refusal is None
        except OSError:
            return False

    def _end(self, skip: _Skip, obstacle: str | None = None) -> None:
        """Let the children go on. With an ``obstacle``, the occurrence is missed."""
        if skip not in self._skips:
            return
        self._skips.remove(skip)
        if (job := self._find_job(skip)) is not None:
            self._queue.rename_parent(skip.name, job.name, skip.at)
            if obstacle is not None:
                self._record_miss(skip, job, obstacle)
        self._queue.forget_dropped(skip.name, skip.at)
        for name in skip.wait_names:
            self._queue.statuses.release(name, skip.at)
            self._admissions.touch(name, skip.at)

    def _record_miss(self, skip: _Skip, job: Job, obstacle: str) -> None:
        key = RunKey("", job.name, skip.at, skip.attempt)
        now = self._clock.now().wall
        detail = f"the job was renamed from {skip.name} while it waited, and {obstacle}"
        self._recorder.add_row(make_skipped_row(key, at=now, reason=Reason.MISSED_BY_RULE.value, detail=detail))
