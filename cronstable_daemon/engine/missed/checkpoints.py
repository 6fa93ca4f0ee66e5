"""Stores each ``onMissed`` job's checkpoint: its last decided occurrence and, if it needs no claim, its backlog."""

from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from typing import Final, NamedTuple

from attrs import define
from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.cron.expression import Schedule
from cronstable.model.clock import Clock, EpochSeconds
from cronstable.model.decision import Decision, DecisionRecord, Reason, Verdict
from cronstable.model.fingerprint import identify_schedule
from cronstable.model.job import Job
from cronstable.model.policies import OnMissed
from cronstable.model.rows import make_skipped_row
from cronstable.model.runs import RunKey
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.missed.rules.missed import NO_CHECKPOINT, Checkpoint
from cronstable_daemon.engine.occurrences.ranges import TimeRange, has_occurrence
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.scope import JobScopes, StreamChoice
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.rules.records import RECORDS_KEPT, WriteKind, make_stream_name

CHECKPOINTS_KEPT: Final = RECORDS_KEPT[WriteKind.CHECKPOINT]
PREFIX: Final = "catchup/"


def has_checkpoint(job: Job) -> bool:
    """Return True if the job has a timed schedule, and an ``onMissed`` that catches up its occurrences."""
    return job.options.on_missed is not OnMissed.SKIP and job.schedule.timed


class _Adopted(NamedTuple):
    """A checkpoint, and the definition of the job for which this node has adopted it."""

    job: Job
    checkpoint: Checkpoint


@define(kw_only=True, eq=False, repr=False, slots=False)
class CheckpointStore(RunObserver):
    """The checkpoints that this node has adopted. Each advances to its job's last decided occurrence.

    A checkpoint is *adopted* from ``adopt`` until ``release``, and advances only then. At other times, the
    checkpoint is unread or may belong to another node. Without a state store, checkpoints stay in memory.

    A job without ``onMissed`` has a checkpoint only for the times that maintenance windows postpone. That checkpoint is
    written only when its backlog changes, so it does not show how far the job has come.
    """

    _loaded: LoadedConfig
    _state: StateClient
    _scopes: JobScopes
    _gate: Gate
    _recorder: RunRecorder
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._adopted: dict[str, _Adopted] = {}
        self._adopting: str | None = None  # the job whose writes wait for the end of `adopt`
        self.postponable: set[str] = set()
        """The jobs that may have postponed times. A job stays here when its window is removed."""
        self.unwritten: dict[str, EpochSeconds] = {}
        """By job, the last occurrence that this node has started while the checkpoint was not adopted."""
        self.backlog: dict[str, tuple[EpochSeconds, ...]] = {}
        """The occurrences that this node has to catch up, by job, oldest first."""
        self.version = 0
        """Grows whenever ``backlog`` may have changed."""
        self.starts = 0
        """The number of starts that have advanced a checkpoint."""

    def keeps(self, job: Job) -> bool:
        """Return True if the job has a checkpoint of either kind."""
        return has_checkpoint(job) or (job.name in self.postponable and job.schedule.timed)

    def is_adopted(self, name: str) -> bool:
        """Return True if this node has adopted the job's checkpoint, and has not released it."""
        return name in self._adopted

    def is_lost(self, job: Job, lost_streams: Collection[str]) -> bool:
        """Return True if the checkpoint that the next daemon reads may lack the job's last start."""
        return job.name in self.unwritten or self._list_streams(job)[0] in lost_streams

    async def read(self, job: Job) -> Checkpoint | None:
        """Return the job's checkpoint or ``NO_CHECKPOINT``. Return None if the store did not answer."""
        if (adopted := self._adopted.get(job.name)) is not None:
            return adopted.checkpoint
        return await self._read_stored(job) if self._state.configured and self.keeps(job) else NO_CHECKPOINT

    async def _read_stored(self, job: Job) -> Checkpoint | None:
        streams = self._list_streams(job)
        for stream in streams:
            if (newest := await self._state.newest(stream)) is None:
                return None
            if newest.record is not None:
                if stream != streams[0]:
                    # Other daemons advance the common checkpoint, so this node needs its own from now on.
                    self._state.write(WriteKind.CHECKPOINT, streams[0], newest.record, keep=CHECKPOINTS_KEPT)
                return Checkpoint.decode(newest.record) or NO_CHECKPOINT
        return NO_CHECKPOINT

    @contextmanager
    def adopt(self, job: Job, found: Checkpoint, through: EpochSeconds) -> Iterator[None]:
        """Take over the checkpoint that ``read`` has ``found``, and advance it to at least ``through``.

        The body of the ``with`` statement may add to the backlog, and must not await. All changes are written together
        at its end.
        """
        if not self.keeps(job):
            yield
            return
        now = self._clock.now().wall
        stored = found.get_through(job, now)
        last_start = min(self.unwritten.pop(job.name, 0), int(now))
        through = max(through, last_start, int(now) if stored is None else stored)
        checkpoint = found if found.is_for(job) else replace(found, definition=identify_schedule(job), gap=None)
        self._adopting = job.name
        self._set(job, replace(checkpoint, through=through))
        try:
            yield
        finally:
            self._adopting = None
            adopted = self._adopted[job.name].checkpoint
            is_ahead = stored is None or has_occurrence(job.schedule, TimeRange(stored, adopted.through))
            has_other_backlog = (adopted.gap, adopted.backlog) != (found.gap, found.backlog)
            if has_other_backlog or (is_ahead and has_checkpoint(job)):
                self._set(job, adopted)

    def release(self, name: str) -> None:
        """Give up a checkpoint, because another node may own the job."""
        self._adopted.pop(name, None)
        self.backlog.pop(name, None)
        self.version += 1

    def load(self) -> None:
        """Apply a reload. A removed or disabled job loses its backlog.

        An edited job keeps the times of its backlog that the new schedule has too.
        """
        self.postponable.update(name for name, job in self._gate.jobs.items() if job.windows.pausing)
        for name, (old, checkpoint) in list(self._adopted.items()):
            job = self._gate.jobs.get(name)
            now = int(self._clock.now().wall)
            is_kept = job and self.keeps(job) and job.options.enabled == old.options.enabled
            if job and is_kept and self._list_streams(job) == self._list_streams(old):
                self._adopted[name] = _Adopted(job, checkpoint)
                due = checkpoint.list_due(job)
                if not job.schedule.is_written_like(old.schedule):
                    through = max(checkpoint.through, now)
                    self._set(job, Checkpoint(identify_schedule(job), through, None, due, checkpoint.postponed))
                elif job.schedule.calendars != old.schedule.calendars and self._may_write(job):
                    self._set(job, replace(checkpoint, backlog=due))
                    self._pass_excluded(job, old.schedule, self._adopted[name].checkpoint)
                elif not has_checkpoint(job) and due != checkpoint.backlog:
                    self.set_backlog(job, due)
                self.record_dropped(old, (at for at in checkpoint.backlog if at not in self.backlog.get(name, ())))
                continue
            self.release(name)
            self._write(old, Checkpoint(checkpoint.definition, max(checkpoint.through, now)))
            self.record_dropped(old, checkpoint.backlog)

    def stop(self) -> None:
        """At the stop, advance over the times that calendars have excluded. The next daemon may have other dates."""
        for job, checkpoint in list(self._adopted.values()):
            if job.schedule.calendars and not (self._scopes.is_cluster_wide(job) and self._gate.has_moved(job)):
                self._pass_excluded(job, job.schedule, checkpoint)

    def _pass_excluded(self, job: Job, schedule: Schedule, checkpoint: Checkpoint) -> None:
        """Advance the checkpoint over the times that ``schedule`` has excluded, so that they are never caught up."""
        now = int(self._clock.now().wall)
        next_due = schedule.next_after(checkpoint.through)
        through = min(now, next_due - 1) if next_due else now
        if has_occurrence(schedule.without_calendars, TimeRange(checkpoint.through, through)):
            self._set(job, replace(checkpoint, through=through))

    def backdate(self, job: Job, added_at: EpochSeconds) -> None:
        """Move the checkpoint back to ``added_at``, the real load time of a job added while the clock was ahead."""
        if (adopted := self._adopted.get(job.name)) is not None and not self._scopes.is_cluster_wide(job):
            self._set(job, replace(adopted.checkpoint, through=min(adopted.checkpoint.through, added_at)))

    def forget_early_load(self, job: Job, added_at: EpochSeconds) -> None:
        """Move a checkpoint back to now, if it lies ahead only because the job was added while the clock was ahead.

        ``added_at`` is the load time by that clock. A checkpoint that has passed an occurrence since then stays.
        """
        adopted = self._adopted.get(job.name)
        if adopted is not None and not has_occurrence(job.schedule, TimeRange(added_at, adopted.checkpoint.through)):
            self.backdate(job, int(self._clock.now().wall))

    async def drop_orphans(self, has_had: Callable[[str, str], bool]) -> bool:
        """Skip the stored backlog of the jobs that a restart has removed, or left without ``onMissed``.

        A job with postponed times keeps its backlog, although the restart may have removed its window.
        Return False if the store did not answer. ``has_had`` takes a job's name and schedule, and says whether this
        node's last daemon had that job. Other daemons may share the store, and their jobs are left alone.
        """
        if (streams := await self._state.streams(PREFIX)) is None:
            return False
        suffix = f"/{self._loaded.node}"
        own = {each.removesuffix(suffix): each for each in streams if each.endswith(suffix)}
        common = () if self._scopes.of_node.checkpoint is StreamChoice.OWN else streams
        for stream in dict.fromkeys([*own.values(), *(each for each in common if each not in own)]):
            name = stream.removeprefix(PREFIX).removesuffix(suffix)
            if (job := self._gate.jobs.get(name)) is not None and self.keeps(job):
                continue
            if (newest := await self._state.newest(stream)) is None:
                return False
            found = Checkpoint.decode(newest.record or {})
            if found is None or not found.backlog:
                continue
            if job is not None and found.list_due(job):
                self.postponable.add(name)
            elif has_had(name, found.definition) and self._gate.jobs.get(name) is job:
                now = self._clock.now().wall
                record = replace(found, backlog=()).encode(now)
                self._state.write(WriteKind.CHECKPOINT, stream, record, keep=CHECKPOINTS_KEPT)
                for at in found.backlog:
                    self._recorder.add_row(make_skipped_row(RunKey("", name, at), at=now, reason=Reason.DISABLED.value))
        return True

    def record_dropped(self, job: Job, times: Iterable[EpochSeconds]) -> None:
        """Record the skip of backlog times that the job has lost through a removal or an edit."""
        for at in times:
            self._recorder.record(job, at, Decision(Verdict.SKIP, Reason.DISABLED))

    def on_decided(self, record: DecisionRecord) -> None:
        """Advance the job's checkpoint to the decided occurrence."""
        at = record.scheduled_at
        job = self._gate.jobs.get(record.job)
        if at is None or record.provisional or job is None or not has_checkpoint(job):
            return
        has_started = record.decision.verdict is Verdict.RUN
        if (adopted := self._adopted.get(job.name)) is None:
            if has_started:
                self.unwritten[job.name] = max(at, self.unwritten.get(job.name, at))
            return
        through = adopted.checkpoint.get_through(job, self._clock.now().wall)
        is_progress = through is None or at > through
        if is_progress and (has_started or self._may_write(job)):
            self._set(job, replace(adopted.checkpoint, through=at))
            if has_started:
                self.starts += 1

    def _may_write(self, job: Job) -> bool:
        """Return True if the checkpoint is this node's alone, or if this node owns the job."""
        return not self._scopes.is_cluster_wide(job) or self._gate.check_leadership(job).verdict is Verdict.RUN

    # -- the backlog --------------------------------------------------------------------------------------------------

    def set_backlog(self, job: Job, times: Iterable[EpochSeconds], gap: TimeRange | None = None) -> None:
        """Replace what is left to catch up, if the checkpoint is adopted."""
        if (adopted := self._adopted.get(job.name)) is not None:
            backlog = tuple(sorted(times))
            through = max((adopted.checkpoint.through, *backlog))
            self._set(job, replace(adopted.checkpoint, through=through, gap=gap, backlog=backlog))

    def mark_postponed(self, job: Job, at: EpochSeconds) -> None:
        """Store that the backlog up to ``at`` is postponed, if the checkpoint is adopted."""
        if (adopted := self._adopted.get(job.name)) is not None and adopted.checkpoint.postponed < at:
            self._set(job, replace(adopted.checkpoint, postponed=at))

    def get_postponed_until(self, name: str) -> EpochSeconds:
        """Return the time up to which the job's backlog is postponed, or 0."""
        return self._adopted[name].checkpoint.postponed if name in self._adopted else 0

    async def take(self, job: Job, at: EpochSeconds) -> bool:
        """Remove an occurrence from the backlog before it starts, so that a crash cannot repeat it.

        Return True if the removal is stored and this node may still start the job.
        """
        if self._state.configured and not self._state.is_open:
            return False
        if self._scopes.is_cluster_wide(job):
            if (stored := await self._read_stored(job)) is None:
                return False
            if stored.through >= at and stored.gap is None and at not in stored.backlog:
                # Another owner has continued the catch-up.
                self.set_backlog(job, [each for each in self.backlog.get(job.name, ()) if each != at])
        if at not in self.backlog.get(job.name, ()):
            return False
        checkpoint = self._adopted[job.name].checkpoint
        checkpoint = replace(checkpoint, backlog=tuple(each for each in checkpoint.backlog if each != at))
        is_taken = False
        try:
            is_taken = await self.store(job, checkpoint) and self._gate.may_start(job)
        finally:
            if not is_taken:
                self.put_back(job, at)
        return is_taken and self.is_adopted(job.name)

    def put_back(self, job: Job, at: EpochSeconds) -> None:
        """Put an occurrence back into the backlog, because it was taken and has not started."""
        self.set_backlog(job, {at, *self.backlog.get(job.name, ())})

    async def store(self, job: Job, checkpoint: Checkpoint) -> bool:
        """Replace an adopted checkpoint. Return True once it is durable, or if there is no state store."""
        self._remember(job, checkpoint)
        record = checkpoint.encode(self._clock.now().wall)
        if not self._state.configured:
            return True
        for stream in self._list_streams(job):
            if not await self._state.append(WriteKind.CHECKPOINT, stream, record, keep=CHECKPOINTS_KEPT):
                return False
        return True

    # -- writing ------------------------------------------------------------------------------------------------------

    def _set(self, job: Job, checkpoint: Checkpoint) -> None:
        self._remember(job, checkpoint)
        if job.name != self._adopting:
            self._write(job, checkpoint)

    def _remember(self, job: Job, checkpoint: Checkpoint) -> None:
        self._adopted[job.name] = _Adopted(job, checkpoint)
        if checkpoint.backlog or job.name in self.backlog:
            self.version += 1
        if checkpoint.backlog:
            self.backlog[job.name] = checkpoint.backlog
        else:
            self.backlog.pop(job.name, None)

    def _write(self, job: Job, checkpoint: Checkpoint) -> None:
        record = checkpoint.encode(self._clock.now().wall)
        for stream in self._list_streams(job):
            self._state.write(WriteKind.CHECKPOINT, stream, record, keep=CHECKPOINTS_KEPT)

    def _list_streams(self, job: Job) -> tuple[str, ...]:
        """Return the streams of the job's checkpoint. All are written, and the first that has a record is read."""
        own = make_stream_name("catchup", job.name, self._loaded.node)
        common = make_stream_name("catchup", job.name)
        streams = {
            StreamChoice.COMMON: (common,),
            StreamChoice.OWN: (own,),
            StreamChoice.OWN_ELSE_COMMON: (own, common),
        }
        return streams[self._scopes.get(job).checkpoint]
