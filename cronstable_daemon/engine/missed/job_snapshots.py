"""Stores job-set snapshots, from which the next daemon learns which jobs were in force during its downtime."""

from collections.abc import Iterable, Sequence
from itertools import islice
from typing import Final

import anyio
import anyio.lowlevel
from attrs import define
from msgspec import Struct
from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.config.zones import find_zone
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.fingerprint import identify_schedule
from cronstable.model.job import Job, is_every_node
from cronstable.model.maintenance import NO_WINDOWS, WindowSet
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.admission.controller import AdmissionController
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.missed.rules.job_snapshot import (
    ID_BYTES,
    MAX_EARLY_JOBS,
    MAX_EARLY_RANGES,
    MAX_JOBS,
    SCHEDULE_BYTES,
    JobSetSnapshot,
    SavedWait,
    hash_definition,
    identify_job,
)
from cronstable_daemon.engine.missed.rules.missed import Checkpoint
from cronstable_daemon.engine.missed.rules.schedules import FormerSchedule, ScheduleRecord
from cronstable_daemon.engine.occurrences.due import DueQueue
from cronstable_daemon.engine.occurrences.ranges import TimeRange, clip, subtract
from cronstable_daemon.engine.scope import JobScopes, StreamChoice
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.engine.state.rules.records import WriteKind, make_stream_name
from cronstable_daemon.engine.state.write_queue import Write

COMMON_STREAM: Final = "roster/all"
SNAPSHOTS_KEPT: Final = 2
JOBS_PER_STEP: Final = 2000
RETRY_DELAY: Final[Seconds] = 1.0


class Presence(Struct, frozen=True):
    """What the state store knows about since when a job has been in force.

    ``after``: the job has been in force since this time, and earlier times need no run or row. None if unknown.
    ``absent_until``: the last time at which it is known not to have been in force, or 0.
    ``is_proven``: an orderly stop or a checkpoint shows how far earlier daemons got. A later time without a row has
    therefore not started, even if old rows were trimmed.
    ``former``: the schedule that the job had until ``edited_at``, if it was edited later than ``after``.
    ``was_left_out``: the last daemon lacked the job, because its file had errors.
    ``excluded``: the times that its calendars excluded before their dates were edited.
    """

    after: EpochSeconds | None = None
    absent_until: EpochSeconds = 0
    is_proven: bool = False
    former: FormerSchedule | None = None
    edited_at: EpochSeconds = 0
    was_left_out: bool = False
    excluded: Sequence[TimeRange] = ()

    def keep_due(self, job: Job, gaps: Iterable[TimeRange]) -> list[TimeRange]:
        """Return the parts of ``gaps`` in which the job's occurrences were due."""
        gaps = clip(gaps, self.absent_until)
        if self.excluded:
            gaps = subtract(gaps, self.excluded)
        return gaps if self.former is None else self.former.keep_due(job, gaps, self.edited_at)


def _find_added_at(loaded_at: EpochSeconds, stored: JobSetSnapshot | None, now: float) -> EpochSeconds:
    """Return when a new job came into force: at its load, but after the last snapshot, in case the clock was slow."""
    return loaded_at if stored is None or stored.at > now else max(loaded_at, int(stored.at))


def _find_set_back(stored: JobSetSnapshot | None, started_at: EpochSeconds, now: float) -> TimeRange | None:
    """Return ``JobSetSnapshot.set_back`` for a daemon that has read ``stored``, or None if the clock has passed it."""
    if stored is None:
        return None
    found = stored.set_back
    if found is None and started_at < stored.began:
        found = TimeRange(started_at, int(stored.at))
    return found if found is not None and now < found.until else None


@define(kw_only=True, eq=False, repr=False, slots=False)
class JobSetSnapshots:
    """The job-set snapshots in the state store: those that earlier daemons have left, and this daemon's.

    This daemon writes its snapshot at the start, after a change of the jobs or the clock, and at the stop. All nodes
    write the common stream. In a shared store, each node also has its own, for the jobs that it runs alone.
    """

    _loaded: LoadedConfig
    _state: StateClient
    _versions: JobVersions
    _scopes: JobScopes
    _gate: Gate
    _admissions: AdmissionController
    _due: DueQueue
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._had_store = self._loaded.config.state is not None
        self._common: JobSetSnapshot | None = None
        self._own: JobSetSnapshot | None = None
        self._written: object = None  # the content of the last queued snapshot
        self._written_at: float | None = None
        self._read = anyio.Event()
        self._changed = EventWakeup()
        self._writes: Sequence[Write | None] = ()  # of the last snapshot
        self.waits: list[SavedWait] = []
        """The waiting attempts that a daemon of release 2.2 has left. Snapshots list them until ``forget_waits``."""

    async def forget_waits(self) -> bool:
        """Store a snapshot without ``waits``. Return False, and keep them, if that is not confirmed."""
        waits, self.waits = self.waits, []
        is_stored = False
        try:
            is_stored = await self.store()
        finally:
            if not is_stored:
                self.waits = [*waits, *self.waits]
                self._written = None
        return is_stored

    async def store(self) -> bool:
        """Write this daemon's snapshot, and wait for the store. Return False if the write is not confirmed."""
        await self.write(None)
        writes = self._writes
        for write in filter(None, writes):
            await write.over.wait()
        return all(write is not None and write.is_stored for write in writes)

    async def is_replaced(self) -> bool:
        """Return True if another daemon has stored the common snapshot after this one."""
        is_own_stored = all(write is not None and write.is_stored for write in self._writes)
        if not is_own_stored or (newest := await self._state.newest(COMMON_STREAM)) is None:
            return False
        stored = JobSetSnapshot.decode(newest.record)
        return stored is not None and stored.at != self._written_at

    @property
    def has_election(self) -> bool:
        """True if the configuration has an election, so that another node may start the jobs without ``onNodes``."""
        cluster = self._loaded.config.cluster
        return cluster is not None and cluster.elect_leader

    @property
    def last_stop(self) -> EpochSeconds | None:
        """The stop of this node's last daemon, as far as this daemon may pass it on."""
        stored = self._select(self._scopes.of_node.snapshot)
        return None if stored is None else stored.get_stop(is_pinned=self.has_election)

    @property
    def is_read(self) -> bool:
        """True once the stored snapshots have been read, or if there is no store to read them from."""
        return self._read.is_set() or not (self._had_store and self._state.configured)

    async def wait_read(self) -> None:
        """Wait until the stored snapshots have been read."""
        if not self.is_read:
            await self._read.wait()

    @property
    def is_first_store(self) -> bool:
        """True if the daemon still has the store that it started with. Only that store shows its downtime."""
        return self._had_store and self._state.configured and self._state.generation <= 1

    @property
    def is_first_daemon(self) -> bool:
        """True if the store had no snapshot when this daemon started."""
        return self.is_first_store and self.is_read and self._common is None

    @property
    def has_early(self) -> bool:
        """True if a stored snapshot lists times that were handled early, while a clock was ahead."""
        return any(stored is not None and stored.early for stored in (self._common, self._own))

    def get_stored(self, job: Job) -> JobSetSnapshot | None:
        """Return the snapshot that an earlier daemon left for ``job``."""
        return self._select(self._scopes.get(job).snapshot)

    def list_last_runners(self, job: Job) -> list[JobSetSnapshot]:
        """Return the stored snapshots of the daemons that may have run the job last, in this node's place.

        Without an election, hosts may take turns on a shared store. The common snapshot is then that of the last one.
        """
        if (stored := self.get_stored(job)) is None:
            return []
        common = self._common
        if common is not None and self._scopes.get(job).all_runs and identify_job(job) in common.since:
            return [stored, common]
        return [stored]

    def _select(self, source: StreamChoice) -> JobSetSnapshot | None:
        found = {
            StreamChoice.COMMON: self._common,
            StreamChoice.OWN: self._own,
            StreamChoice.OWN_ELSE_COMMON: self._own or self._common,
        }
        return found.get(source)

    @property
    def may_be_renamed(self) -> bool:
        """True if this node has no snapshot under its name, and therefore continues the common one."""
        return self._own is None and self._scopes.of_node.snapshot is StreamChoice.OWN_ELSE_COMMON

    def find(self, job: Job, checkpoint: EpochSeconds | None) -> Presence:
        """Return since when the job has been in force, and so from when its occurrences can count as missed.

        ``checkpoint`` is the time that the job's checkpoint stores, or None if it has no checkpoint.
        """
        loaded_at = self._due.get_loaded_at(job.name)
        stored = self.get_stored(job)
        if not self._due.is_original(job.name):
            return Presence(loaded_at, loaded_at)
        if stored is None or (former := self._find_former(job)) is None:
            presence = self._find_since(job, identify_job(job), checkpoint)
            return replace(presence, excluded=self._versions.calendars.list_excluded(job.schedule))
        key = hash_definition(former.name, former.definition, is_every_node(job))
        return replace(self._find_since(job, key, checkpoint), former=former, edited_at=loaded_at)

    def find_through(self, job: Job, found: Checkpoint) -> EpochSeconds | None:
        """Return the time up to which a checkpoint has decided the job's occurrences, or None if it does not apply.

        Unlike ``Checkpoint.get_through``, this also accepts a checkpoint for the schedule that the last daemon had.
        """
        if not found.is_for(job) and (former := self._find_former(job)) and former.definition == found.definition:
            found = replace(found, definition=identify_schedule(job))
        return found.get_through(job, self._clock.now().wall)

    def list_former_names(self, job: Job) -> Sequence[str]:
        """Return the names whose undecided times pass to the job. A crontab's line that has moved counts as new."""
        return () if job.options.from_crontab else self._loaded.names.list_former(job.name)

    def select_before_rename(self, job: Job, times: Sequence[TimeRange]) -> Sequence[TimeRange]:
        """Return those of the times at which the job still had a former name."""
        if not (times and self.list_former_names(job)):
            return ()
        # This node may have loaded the new name before the rename was stored.
        renamed_at = min(self.find_start(job), self._loaded.names.find_rename_time(job.name))
        return subtract(times, clip(times, renamed_at))

    def _find_former(self, job: Job) -> FormerSchedule | None:
        """Return the schedule that the last daemon had for the job, if a restart has changed it or the name."""
        stored = self.get_stored(job) if self._due.is_original(job.name) else None
        if stored is None or identify_job(job) in stored.since:
            return None
        former = stored.schedules.find_former(job, find_zone, self.list_former_names(job))
        if former is None:
            return None
        was_in_force = hash_definition(former.name, former.definition, is_every_node(job)) in stored.since
        return former if was_in_force else None

    def _find_since(self, job: Job, key: bytes, checkpoint: EpochSeconds | None) -> Presence:
        """Do the work of ``find``. ``key`` is the hash under which the stored snapshot may have the job."""
        loaded_at = self._due.get_loaded_at(job.name)
        stored = self.get_stored(job)
        since = None if stored is None else stored.since.get(key)
        now = self._clock.now().wall
        if stored is None or since is None:
            # Without a complete and current snapshot, only the checkpoint is known. A checkpoint that is newer than
            # the snapshot comes from a daemon that writes no snapshots.
            if stored is None or len(stored.since) >= MAX_JOBS or (checkpoint or 0) > stored.at:
                return Presence(checkpoint, 0, is_proven=checkpoint is not None)
            added_at = _find_added_at(loaded_at, stored, now)
            return Presence(added_at, added_at)
        after = since if since <= now else loaded_at
        if stored.set_back is not None and now < since <= stored.set_back.until:
            after = min(stored.set_back.after, loaded_at)
        absent_until = after if stored.began < since <= now else 0
        if (absence := stored.left_out.get(key)) is not None:
            is_proven = absence.is_proven or checkpoint is not None
            return Presence(max(after, absence.after), absent_until, is_proven, was_left_out=True)
        if stored is self._own and self._scopes.get(job).checkpoint is StreamChoice.OWN_ELSE_COMMON:
            # Earlier runs may be stored under a former node name. The last daemon has dealt with those times.
            after = max(after, min(stored.running_since, loaded_at if checkpoint is None else checkpoint))
        if checkpoint is not None and not absent_until:
            after = min(after, checkpoint)
        if stored.through is not None and stored.through <= now and not self._scopes.is_elected(job):
            return Presence(max(after, stored.through), absent_until, is_proven=True)
        return Presence(after, absent_until, is_proven=checkpoint is not None)

    def find_edit_time(self, job: Job) -> EpochSeconds:
        """Return when the job was added or got its present schedule. Return 0 if no such change is known."""
        loaded_at = self._due.get_loaded_at(job.name)
        stored = self.get_stored(job) or self._common
        if not self._due.is_original(job.name):
            return loaded_at if job.name in self._due else 0
        if stored is None or len(stored.since) >= MAX_JOBS:
            return 0
        since = stored.since.get(identify_job(job), loaded_at)
        return min(since, loaded_at) if since > stored.began else 0

    def find_start(self, job: Job) -> EpochSeconds:
        """Return since when the job is known to have had its present schedule, also under earlier daemons."""
        loaded_at = self._due.get_loaded_at(job.name)
        stored = self._get_inherited(job)
        if stored is None:
            return loaded_at
        return min(stored.since.get(identify_job(job), loaded_at), loaded_at)

    def _get_inherited(self, job: Job) -> JobSetSnapshot | None:
        """Return the stored snapshot with the job's age, or None if a reload has added or rescheduled the job."""
        if not self._due.is_original(job.name):
            return None
        # A local store does not show an elected job's downtime, but it does show the job's age.
        return self._common if self._scopes.is_elected(job) else self.get_stored(job)

    async def read_node(self, node: str) -> JobSetSnapshot | None:
        """Return the latest snapshot of another node in a shared store, or None if it cannot be read."""
        newest = await self._state.newest(make_stream_name("roster/node", node))
        return None if newest is None else JobSetSnapshot.decode(newest.record)

    def list_early(self, job: Job) -> Sequence[TimeRange]:
        """Return the times that an earlier daemon handled while its clock was ahead.

        Their rows do not show that the daemon was still running when those times really came.
        """
        stored = self.get_stored(job)
        return stored.early.get(identify_job(job), ()) if stored is not None and stored.early else ()

    def find_former_windows(self, job: Job) -> WindowSet:
        """Return those of the job's pausing windows that the last daemon had too, with the length that they had."""
        if not job.windows or (stored := self.get_stored(job)) is None:
            return NO_WINDOWS
        known = (each for each in job.windows.pausing.members if each.digest in stored.windows)
        return WindowSet(replace(each, length=stored.windows[each.digest]) for each in known)

    def has_had(self, name: str, definition: str) -> bool:
        """Return True if the last daemon of this node had a job with this schedule."""
        stored = None if self.may_be_renamed else self._select(self._scopes.of_node.snapshot)
        keys = (hash_definition(name, definition, on_every_node) for on_every_node in (True, False))
        return stored is not None and any(key in stored.since for key in keys)

    def may_be_added_at(self, job: Job, at: EpochSeconds) -> bool:
        """Return True if the job is new with this daemon, and ``at`` is a possible time for its load.

        Times from the store's first snapshot on are possible. For a job that a reload has added, so are the times
        from this daemon's start on.
        """
        stored = self.get_stored(job)
        if not self._due.is_original(job.name):
            earliest = self._due.since if stored is None else min(self._due.since, stored.began)
            return at >= earliest
        if stored is None or len(stored.since) >= MAX_JOBS:
            return False
        return at >= stored.began and identify_job(job) not in stored.since

    def find_added_ahead(self, job: Job) -> EpochSeconds | None:
        """Return the job's stored load time if it lies in the future, because an earlier daemon's clock was ahead."""
        if (stored := self.get_stored(job)) is None:
            return None
        since = stored.since.get(identify_job(job), 0)
        return since if stored.began <= self._clock.now().wall < since else None

    def wake(self) -> None:
        """Write a snapshot soon, if anything in it has changed."""
        self._changed.set()

    async def run(self) -> None:
        """Read the stored snapshots, then keep this daemon's up to date until cancelled."""
        while not self._read.is_set():
            await self._state.wait_open()
            if not self.is_first_store or await self._restore():
                self._read.set()
            else:
                await self._clock.sleep(RETRY_DELAY)
        while True:
            await self._changed.wait()
            await self._state.wait_open()
            self._changed.clear()
            if not self._loaded.stopping and not await self.write(None):
                await self._clock.sleep(RETRY_DELAY)
                self.wake()

    async def _restore(self) -> bool:
        """Read the stored snapshots. Return False if the store did not answer."""
        await self._versions.wait_current()  # The snapshots may have a job under a former name.
        found = [await self._state.newest(stream) for stream in self._list_streams()]
        snapshots = [JobSetSnapshot.decode(newest.record) for newest in found if newest is not None]
        if len(snapshots) < len(found):
            return False
        self._common = snapshots[0]
        self._own = snapshots[1] if len(snapshots) > 1 else None
        if (last := self._select(self._scopes.of_node.snapshot)) is not None:
            self.waits = list(last.waits)
        return True

    def _list_streams(self) -> list[str]:
        own = [make_stream_name("roster/node", self._loaded.node)] if self._state.shared else []
        return [COMMON_STREAM, *own]

    async def write(self, through: EpochSeconds | None, *, stopped_at: EpochSeconds | None = None) -> bool:
        """Queue the write of a snapshot, if it has changed. Return False if the queue is full.

        Only an orderly stop passes ``through`` or ``stopped_at``. ``JobSetSnapshot`` defines them.
        """
        if not self._read.is_set() or not self._state.configured:
            return True
        snapshot = await self._build(through)
        if self.has_election:
            snapshot = replace(snapshot, pinned_stopped_at=stopped_at)
        else:
            snapshot = replace(snapshot, stopped_at=stopped_at)
        # Another node may have replaced the common snapshot, so a stopping daemon always writes. The time of its last
        # snapshot also shows the next daemon that the stop is recent.
        content = (self._state.policy, self._loaded.stopping, replace(snapshot, at=0.0))
        if content == self._written and stopped_at is None:
            return True
        record = snapshot.encode()
        self._written_at = snapshot.at
        writes = self._writes = [
            self._state.write(WriteKind.MANIFEST, each, record, keep=SNAPSHOTS_KEPT) for each in self._list_streams()
        ]
        self._written = content if all(writes) else None
        return all(writes)

    def _list_handled(self, job: Job, after: EpochSeconds) -> Sequence[TimeRange]:
        """Return the handled times later than ``after``. A crash loses a waiting attempt, so that does not count."""
        if not (handled := clip(self._due.list_handled(job.name), after)):
            return ()
        waiting = (each.key.scheduled_at for each in self._admissions.list_waiting(job.name) if not each.key.attempt)
        return subtract(handled, (TimeRange.of(at) for at in waiting if at))

    async def _build(self, through: EpochSeconds | None) -> JobSetSnapshot:
        now = self._clock.now().wall
        due = self._due
        set_back = _find_set_back(self._own or self._common, due.since, now)
        latest = now if set_back is None else set_back.until + 1  # a stored time after this comes from a fast clock
        # A slow stop can last beyond times that were handled early. They stay listed if `through` lacks them.
        early_after = int(now) + 1 if through is None else min(through, int(now) + 1)
        since: dict[bytes, EpochSeconds] = {}
        early: dict[bytes, tuple[TimeRange, ...]] = {}
        scheduled = (job for job in self._gate.jobs.values() if job.name in due)
        for number, job in enumerate(islice(scheduled, MAX_JOBS), start=1):
            key = identify_job(job)
            stored = self._get_inherited(job)
            inherited = None if stored is None else stored.since.get(key)
            if inherited is None or inherited > latest:
                since[key] = _find_added_at(due.get_loaded_at(job.name), stored, latest)
            else:
                since[key] = inherited
            if len(early) < MAX_EARLY_JOBS and (ahead := self._list_handled(job, early_after)):
                early[key] = tuple(ahead[-MAX_EARLY_RANGES:])
            if number % JOBS_PER_STEP == 0:
                await anyio.lowlevel.checkpoint()
        began = min([due.since, *(stored.began for stored in (self._common, self._own) if stored is not None)])
        jobs = (job for job in self._gate.jobs.values() if job.name in due)
        schedules = ScheduleRecord.record(jobs, now, SCHEDULE_BYTES - ID_BYTES * len(since))
        waits = tuple(self.waits)
        snapshot = JobSetSnapshot(now, began, due.running_since, since, through, early, set_back, waits, schedules)
        windows = {each.digest: each.length for each in self._loaded.config.windows if each.pauses}
        snapshot = replace(snapshot, windows=windows)
        last = self._select(self._scopes.of_node.snapshot)
        if due.known_names is None or last is None:
            return snapshot
        # The jobs of a file with errors are unknown, so no job of the last daemon counts as removed.
        return snapshot.add_left_out(last, due.known_names)
