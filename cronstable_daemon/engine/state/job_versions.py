"""Stores the versions of the jobs, and knows the jobs that an edit has renamed or removed."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace as replace_fields
from typing import Final

import anyio
from attrs import define
from msgspec import to_builtins
from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.config.zones import find_zone
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.job import Job, is_every_node
from cronstable.model.job_edits import list_counted, reads_name
from cronstable.plugin.contract.cluster_runs import MAX_HISTORY_ROWS
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.line_records import LineRecords
from cronstable_daemon.engine.state.rules.calendar_dates import PastCalendars, ReplacedDates, list_uses, record_dates
from cronstable_daemon.engine.state.rules.earlier_versions import add_earlier_versions
from cronstable_daemon.engine.state.rules.records import WriteKind, make_stream_name
from cronstable_daemon.engine.state.rules.rollouts import Arrival, find_arrival, find_deadline, list_edited
from cronstable_daemon.engine.state.rules.versions import (
    JobVersion,
    StoredVersions,
    VersionIndex,
    apply_edit,
    date_upgrade,
    describe_jobs,
    follow_lines,
    list_name_uses,
)
from cronstable_daemon.engine.state.write_queue import Write
from cronstable_daemon.model.decoding import decode_as

STREAM: Final = "roster/versions"
RECORDS_KEPT: Final = 2
RETRY_DELAY: Final[Seconds] = 5.0
MAX_SKEW: Final[Seconds] = 60.0


@define(kw_only=True, eq=False, repr=False, slots=False)
class JobVersions:
    """Adds each edit to the stored versions.

    ``index`` always ends with this node's own jobs. If they do not count for the cluster, they are only in memory.
    """

    _loaded: LoadedConfig
    _cluster: ClusterManager
    _state: StateClient
    _line_records: LineRecords
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self.index = VersionIndex((), 0)
        self.counted: Mapping[str, None] = {}
        """The jobs that need each occurrence, also removed ones."""
        self.counted_until: Mapping[str, EpochSeconds] = {}
        """When each other job that was once counted was disabled or lost ``run-all``."""
        self.calendars = PastCalendars((), {}, 0)
        self._dated_jobs: Mapping[str, Job] | None = None  # the jobs whose calendars ``calendars`` has followed
        self._has_own_dates = False  # ``calendars`` ends with this node's dates, and not with the leader's
        self._leader_changed_at = 0.0
        self._watchers: list[Callable[[], None]] = []
        self._date_watchers: list[Callable[[ReplacedDates], None]] = []
        self._jobs: Mapping[str, Job] = {}  # During a reload, they lag behind ``LoadedConfig.jobs``.
        self._has_jobs = anyio.Event()
        self._stored = StoredVersions([])
        self._latest: tuple[StoredVersions | None, Mapping[str, JobVersion]] = None, {}  # a cache of `find_stored`
        self._generation: int | None = None  # of the store that was read last
        self._writes: Sequence[Write | None] = ()
        self._started_at = int(self._clock.now().wall)
        self._loaded_at: float | None = None
        self._arrival: Arrival | None = None
        self._is_confirmed = False  # this node was reloaded while it led, and ``_arrival`` does not show that yet
        self._deadline: float | None = None  # the wall time at which this follower stores its edit
        self._indexed: Sequence[JobVersion] = ()
        self._indexed_jobs: Mapping[str, Job] | None = None
        self._lock = anyio.Lock()
        self._woken = EventWakeup()

    @property
    def is_read(self) -> bool:
        """False until the state store has answered for the first time."""
        return self._generation is not None or not self._state.configured

    @property
    def is_current(self) -> bool:
        """True if ``index`` has the last edit."""
        return self._indexed_jobs is self._jobs

    def watch(self, *watchers: Callable[[], None]) -> None:
        """Have these functions called when a ``refresh`` changes the counted jobs or their former names."""
        self._watchers += watchers

    def watch_dates(self, watcher: Callable[[ReplacedDates], None]) -> None:
        """Have this function called when this node applies a change to a calendar's future dates."""
        self._date_watchers.append(watcher)

    def load(self) -> None:
        """Follow a new configuration."""
        is_reload = self._loaded_at is not None
        if is_reload and self._is_leader():
            self._is_confirmed = True
        self._loaded_at = self._clock.now().wall
        self._jobs = self._loaded.jobs
        self._count()
        self._load_names()
        self._has_jobs.set()
        self._woken.set()

    def _load_names(self) -> None:
        """Apply a reload's renames at once, because a new name may be due before the store answers."""
        jobs, versions = self._jobs, self._indexed
        is_name_gone = any(each.until is None and each.job not in jobs for each in versions)
        if is_name_gone or any(each.former_name in jobs for each in versions):
            loaded = describe_jobs(jobs, self._loaded.config.rules, {}, self._loaded.names.lines.keys)
            versions = self._apply_edit(versions, loaded, int(self._clock.now().wall))
        self._loaded.names.load_uses(list_name_uses(versions), jobs)

    def follow_leader(self) -> None:
        """Read the versions again, because another node may have led meanwhile."""
        if self._state.shared:
            self._leader_changed_at = self._clock.now().wall
            self._woken.set()

    def find_job(self, name: str) -> Job | None:
        """Return a configured job, or a stand-in for a removed one."""
        former = self.index.list_former(name)
        return self._jobs.get(name) or (self.make_job(former[-1]) if former else None)

    def find_stored(self, name: str) -> JobVersion | None:
        """Return a job's latest version that counts for the cluster. Unlike ``index``, it ignores outdated files."""
        indexed, latest = self._latest
        if indexed is not self._stored:
            oldest_first = sorted(self._stored.versions, key=lambda each: (each.until is None, each.until or 0))
            # A removed line of a crontab has got a suffix, so it is found by the name that it had.
            latest = {each.line[0]: each for each in oldest_first if each.line is not None}
            latest |= {each.job: each for each in oldest_first}
            self._latest = self._stored, latest
        return latest.get(name)

    def correct_start(self, job: Job, own: EpochSeconds) -> EpochSeconds:
        """Return since when the cluster has had the job's schedule. ``own`` is the time that this node would name."""
        if not self._is_common or is_every_node(job) or (since := self.index.get_start(job.name)) is None:
            return own
        former = self.index.list_former(job.name)
        was_removed = bool(former) and former[-1].until != since
        return since + 1 if was_removed else min(own, since + 1)

    def make_job(self, version: JobVersion) -> Job:
        """Return the job that a former version stands for."""
        calendars = {each.name: each for each in (*self._loaded.config.calendars, *self.calendars.list_loaded())}
        for record in self.calendars.records:
            if record.zone == version.zone and (found := self.calendars.find(record.name, record.zone)):
                calendars[record.name] = found
        return version.make_job(calendars.values(), find_zone)

    def find_past_job(self, name: str) -> Job | None:
        """Like ``find_job``, but the job's calendars have the dates that were in force at each time."""
        if (job := self.find_job(name)) is None:
            return None
        schedule = self.calendars.apply(job.schedule)
        return job if schedule is job.schedule else replace_fields(job, schedule=schedule)

    async def run(self) -> None:
        """Store each edit, until cancelled."""
        while True:
            await self._woken.wait(self._deadline and max(RETRY_DELAY, self._deadline - self._clock.now().wall))
            self._woken.clear()
            if not await self.refresh():
                await self._clock.sleep(RETRY_DELAY)
                self._woken.set()

    async def follow_store(self) -> None:
        """Store the versions in each store that a reload opens, until cancelled."""
        generation = 0
        while True:
            generation = await self._state.wait_open(generation)
            self._woken.set()

    async def wait_current(self) -> None:
        """Wait until ``index`` has the last edit."""
        if not self.is_current or (self._state.is_open and not self.is_read):
            await self.refresh()

    async def refresh(self) -> bool:
        """Bring ``index`` and the store up to date. Return False if the store must be tried again."""
        await self._has_jobs.wait()
        async with self._lock:
            is_known = await self._read()
            self._deadline = None
            has_dates = self._follow_calendars(is_known=is_known)
            if self._indexed_jobs is self._jobs and self._indexed == self._stored.versions:
                return is_known and has_dates
            jobs = self._jobs
            now = self._clock.now().wall
            limits = dict.fromkeys(self.counted, self._count_rows_kept())
            loaded = describe_jobs(jobs, self._loaded.config.rules, limits, self._loaded.names.lines.keys)
            # The occurrence of this second may belong to the new version already.
            versions = self._apply(loaded, int(now) - 1)
            record = self._choose_record(loaded, versions, now) if is_known else None
            self._indexed = versions if record is None else record.versions
            self._indexed_jobs = jobs
            self.index = VersionIndex(self._end_left_out(self._indexed, int(now)), now + MAX_SKEW)
            has_renames = self._loaded.names.load_uses(list_name_uses(self._indexed), jobs)
            is_done = is_known and (record is None or self._write_versions(record)) and has_dates
        before = self.counted, self.counted_until
        self._count()
        if has_renames or (self.counted, self.counted_until) != before:
            for watcher in self._watchers:
                watcher()
        return is_done

    def _follow_calendars(self, *, is_known: bool) -> bool:
        """Bring ``calendars`` up to date. Return False if the store has not taken new dates.

        Only the leader's dates are in force, so a follower takes the stored ones.
        """
        is_in_force = not self._is_common or self._is_leader()
        is_current = self._dated_jobs is self._jobs and self.calendars.records == self._stored.calendars
        if is_current and is_in_force == self._has_own_dates:
            return True
        loaded_at = int(self._loaded_at or 0) + 1  # The old dates have decided about the second of the load.
        since = max(loaded_at, int(self._leader_changed_at)) if self._is_common else loaded_at
        uses = list_uses(job.schedule for job in self._jobs.values())
        is_stored = is_known
        if is_known and is_in_force:
            replaced = ReplacedDates.find(self._stored.calendars, uses, since)
            records = record_dates(self._stored.calendars, uses, since)
            is_stored = self._write(replace(self._stored, calendars=records))
            if is_stored and replaced.calendars:
                for watcher in self._date_watchers:
                    watcher(replaced)
        self.calendars = PastCalendars(self._stored.calendars, uses, loaded_at)
        self._has_own_dates = is_in_force
        self._dated_jobs = self._jobs if is_stored else None
        return is_stored

    async def read_record(self) -> StoredVersions | None:
        """Store the last edit, and return all versions. Return None if the store is unavailable."""
        return self._stored if await self.refresh() else None

    async def add_earlier(self, peer: Sequence[JobVersion], created_at: EpochSeconds) -> bool:
        """Store what a peer's versions say of the time before this node's store was created.

        Return True if any of that is new. Raise ``OSError`` if the store must be tried again.
        """
        if (own := await self.read_record()) is None:
            raise OSError("the state store does not answer")
        now = self._clock.now().wall
        by_owner = [*follow_lines(peer, self._loaded.names.lines.find_job, self._jobs)]
        versions = add_earlier_versions(own.versions, by_owner, created_at, int(now), self._list_name_readers())
        if set(versions) == set(own.versions):
            return False
        if not self._write_versions(StoredVersions(versions, now)):
            raise OSError("the state store takes no writes")
        await self.refresh()
        return True

    def _count_rows_kept(self) -> int:
        """Return how many rows of a job the store keeps, or 0 without a store."""
        policy = self._state.policy
        if policy is None:
            return 0
        return policy.max_runs_per_job or MAX_HISTORY_ROWS

    def _apply(self, loaded: Mapping[str, JobVersion], at: EpochSeconds) -> list[JobVersion]:
        versions = [*follow_lines(self._stored.versions, self._loaded.names.lines.find_job, self._jobs)]
        return self._apply_edit(versions, date_upgrade(loaded, self._started_at), at)

    def _apply_edit(
        self, versions: Sequence[JobVersion], loaded: Mapping[str, JobVersion], at: EpochSeconds
    ) -> list[JobVersion]:
        left_out = {each.job: each for each in self._select_left_out(versions)}
        return apply_edit(versions, {**left_out, **loaded}, {*left_out, *self._jobs}, at, self._list_name_readers())

    def _list_name_readers(self) -> set[str]:
        return {name for name, job in self._jobs.items() if reads_name(job)}

    def _select_left_out(self, versions: Sequence[JobVersion]) -> list[JobVersion]:
        """Return the versions that stay in force without their job. Any missing job may be in a file with errors."""
        if not self._loaded.config.lacks_jobs:
            return []
        return [each for each in versions if each.until is None and each.job not in self._jobs]

    def _end_left_out(self, versions: Sequence[JobVersion], at: EpochSeconds) -> list[JobVersion]:
        """Let the jobs that are left out look removed, so that the account keeps their work. This is never stored."""
        left_out = set(self._select_left_out(versions))
        return [replace(each, until=at) if each in left_out else each for each in versions]

    def find_left_out(self) -> frozenset[str] | None:
        """Return the value of ``HostSnapshot.left_out_jobs``."""
        if not self._loaded.config.lacks_jobs:
            return None
        return frozenset(each.job for each in self._select_left_out(self._indexed))

    def list_left_out(self) -> list[str]:
        """Return the names under which the jobs that are left out have their records."""
        return [each.job if each.line is None else each.line[0] for each in self._select_left_out(self._indexed)]

    def _choose_record(
        self, loaded: Mapping[str, JobVersion], versions: Sequence[JobVersion], now: float
    ) -> StoredVersions | None:
        """Return the record to store, or None if this node's jobs do not count for the cluster, or not yet."""
        if not self._is_common:
            return StoredVersions(versions, now)
        stored = self._stored
        arrival = self._note_arrival(loaded, now)
        if not (edited := list_edited(stored.versions, versions)):
            return StoredVersions(versions, now, stored.edited_at) if self._is_leader() else None
        if arrival.at < stored.edited_at <= now + MAX_SKEW:
            return None  # The stored edit is newer than this node's jobs.
        if self._is_leader():
            return StoredVersions(versions, now, arrival.at)
        if not arrival.is_edit:
            return None
        since = int(max(arrival.at, stored.at))
        deadline = find_deadline([self._jobs[name] for name in edited if name in self._jobs], since)
        if now <= deadline:
            self._deadline = deadline + 1
            return None
        return StoredVersions(self._apply(loaded, since - 1), now, arrival.at)

    def _note_arrival(self, loaded: Mapping[str, JobVersion], now: float) -> Arrival:
        """Return since when this node has had its jobs, and store that for its next daemon."""
        loaded_at = self._loaded_at or now
        arrival = find_arrival(self._arrival, loaded, loaded_at)
        if self._is_confirmed:
            at = max(loaded_at, min(self._stored.edited_at, now + MAX_SKEW))
            arrival = replace(arrival, at=at)
            self._is_confirmed = False
        if arrival != self._arrival:
            self._arrival = arrival
            self._state.write(WriteKind.MANIFEST, self._own_stream, to_builtins(arrival), keep=1)
        return arrival

    def _count(self) -> None:
        jobs = self._jobs
        removed = (each.job for each in self.index.list_removed(jobs) if each.needs_each)
        self.counted = dict.fromkeys([*list_counted(jobs, self._loaded.config.rules), *removed])
        self.counted_until = {job: at for job, at in self.index.find_last_needs().items() if job not in self.counted}

    @property
    def _is_common(self) -> bool:
        """True if the nodes of an election share the record. The cluster manager knows that only after its start."""
        cluster = self._loaded.config.cluster
        return self._state.shared and cluster is not None and cluster.elect_leader

    @property
    def _own_stream(self) -> str:
        return make_stream_name(STREAM, self._loaded.node)

    def _is_leader(self) -> bool:
        """Return True if this node leads. Under ``spread`` no node does, so the first owner takes that part."""
        with suppress(Exception):  # The gate logs the failure of a plugin's view.
            view = self._cluster.view()
            return view is not None and (view.leader or min(view.owners, default=None)) == self._loaded.node
        return False

    def _list_streams(self) -> list[str]:
        """Return the streams of the record, in the order in which they are read.

        Without an election, daemons in one store may have different jobs, so each has a stream of its own. A new
        daemon continues the common stream.
        """
        return [self._own_stream, STREAM] if self._state.shared and not self._is_common else [STREAM]

    async def _read(self) -> bool:
        """Read the record, unless this node has the newest. Return False if the store does not answer."""
        if not self._state.configured:
            return True
        generation = self._state.generation
        is_writing = any(each and not each.over.is_set() for each in self._writes)
        if self._generation == generation and (is_writing or not self._is_common):
            return True
        if not await self._line_records.restore(generation):
            return False
        if self._is_common and self._generation != generation:
            if (own := await self._state.newest(self._own_stream, gaps=True)) is None:
                return False
            self._arrival = decode_as(Arrival, own.record)
            self._indexed_jobs = None
        if (stored := await self._read_versions()) is not None:
            self._stored = stored
            self._generation = generation
        return stored is not None

    async def _read_versions(self) -> StoredVersions | None:
        for stream in self._list_streams():
            if (newest := await self._state.newest(stream, gaps=True)) is None:
                return None
            if (stored := decode_as(StoredVersions, newest.record)) is not None:
                return stored
        versions = await self._list_unrecorded()
        return None if versions is None else StoredVersions(versions)

    async def _list_unrecorded(self) -> list[JobVersion] | None:
        """Return a version for each job that has rows, and that was removed before any version was stored."""
        if len(self._list_streams()) > 1:
            return []
        if (streams := await self._state.streams("runs/")) is None:
            return None
        names = (stream.removeprefix("runs/") for stream in streams)
        unhashed = (name for name in names if not name.startswith("~"))  # See `make_stream_name`.
        return [JobVersion(name) for name in unhashed if name not in self._jobs]

    def _write_versions(self, record: StoredVersions) -> bool:
        if record.versions == self._stored.versions:
            return True
        return self._write(replace(record, calendars=self._stored.calendars))

    def _write(self, record: StoredVersions) -> bool:
        if record == self._stored:
            return True
        data = to_builtins(record)
        streams = self._list_streams() if self._state.configured else ()
        self._writes = [self._state.write(WriteKind.MANIFEST, each, data, keep=RECORDS_KEPT) for each in streams]
        if all(self._writes):
            self._stored = record
        return all(self._writes)
