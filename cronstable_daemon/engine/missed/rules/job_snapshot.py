"""The job-set snapshot: a stored record of the jobs that are in force, and since when."""

import hashlib
from collections.abc import Collection, Iterable, Mapping
from typing import Final

from msgspec import Struct, to_builtins
from msgspec.structs import replace

from cronstable.model.clock import EpochSeconds
from cronstable.model.fingerprint import identify_schedule
from cronstable.model.job import Job, Json, is_every_node
from cronstable_daemon.engine.missed.rules.schedules import ScheduleRecord
from cronstable_daemon.engine.occurrences.ranges import TimeRange
from cronstable_daemon.model.decoding import decode_as

ID_BYTES: Final = 5
MAX_JOBS: Final = 120_000
"""The most jobs in a snapshot. With the other limits here, it keeps the record below 1 MiB."""
SCHEDULE_BYTES: Final = 512 * 1024
"""The most bytes for schedules. Each job in the snapshot takes ``ID_BYTES`` of them away."""
MAX_EARLY_JOBS: Final = 500
MAX_EARLY_RANGES: Final = 4


def identify_job(job: Job) -> bytes:
    """Return a short hash of what determines a job's occurrences: its name, its schedule, and who runs it."""
    return hash_definition(job.name, identify_schedule(job), is_every_node(job))


def hash_definition(name: str, schedule: str, on_every_node: bool) -> bytes:
    """Return the hash of ``identify_job`` for a job that is not loaded. ``identify_schedule`` gives ``schedule``."""
    text = f"{name}|{schedule}|{on_every_node}"
    return hashlib.blake2b(text.encode("utf-8", "surrogatepass"), digest_size=ID_BYTES).digest()


class SavedWait(Struct, frozen=True, array_like=True):
    """An attempt that was waiting for an admission rule when a daemon of release 2.2 stopped."""

    job: str
    at: EpochSeconds
    attempt: int
    is_late: bool
    deadline: float | None


class Absence(Struct, frozen=True, array_like=True):
    """Since when a job has been left out. ``is_proven``: no later time has started, because the stop was orderly."""

    after: EpochSeconds
    is_proven: bool


class _Stored(Struct, rename="camel"):
    """The stored form of ``JobSetSnapshot``. Each entry of ``jobs`` is a time, and the joined hashes of its jobs."""

    at: float
    began: int
    running_since: int
    jobs: list[tuple[int, bytes]]
    through: int | None = None
    early: list[tuple[bytes, tuple[TimeRange, ...]]] = []
    set_back: TimeRange | None = None
    waits: tuple[SavedWait, ...] = ()
    schedules: ScheduleRecord = ScheduleRecord()
    stopped_at: int | None = None
    left_out: list[tuple[Absence, bytes]] = []
    pinned_stopped_at: int | None = None
    windows: dict[str, int] = {}


class JobSetSnapshot(Struct, frozen=True):
    """The jobs of the daemon that wrote the record at wall time ``at``.

    ``since``: by job, the time since which it has been in force without a break. Downtime is no break.
    ``began``: the time of the first snapshot. The store does not know which jobs were in force before.
    ``running_since``: the time since which the daemon had been scheduling without a gap.
    ``through``: set by an orderly stop. All occurrences up to it have a run or a row, and no later one has started.
    ``early``: by job, future times that were handled while the clock was ahead.
    ``set_back``: set if a daemon's clock showed a time before ``began`` at its start. The range goes from that start to
    the time of the snapshot that it found. The clock was probably wrong, so the times in ``since`` are kept. While
    such a time lies in the future, the job counts from the beginning of the range.
    ``waits``: the waiting attempts of release 2.2, which the next daemon resumes. ``through`` does not cover them.
    ``schedules``: when the jobs were due, for a next daemon that has other schedules.
    ``stopped_at``: set from the beginning of an orderly stop, but not in an election. A later occurrence without a row
    has not started. Unlike ``through``, it says nothing about earlier ones.
    ``left_out``: the jobs of ``since`` that the daemon lacked, because their file had errors. ``through`` and
    ``running_since`` do not apply to them.
    ``pinned_stopped_at``: like ``stopped_at``, but set in an election. It holds only for the jobs with ``onNodes``.
    ``windows``: the length of each maintenance window that pauses, by its digest.
    """

    at: float
    began: EpochSeconds
    running_since: EpochSeconds
    since: Mapping[bytes, EpochSeconds]
    through: EpochSeconds | None
    early: Mapping[bytes, tuple[TimeRange, ...]]
    set_back: TimeRange | None = None
    waits: tuple[SavedWait, ...] = ()
    schedules: ScheduleRecord = ScheduleRecord()
    stopped_at: EpochSeconds | None = None
    left_out: Mapping[bytes, Absence] = {}
    pinned_stopped_at: EpochSeconds | None = None
    windows: Mapping[str, int] = {}

    def get_stop(self, *, is_pinned: bool) -> EpochSeconds | None:
        """Return the time after which a job's occurrences without a row have not started, if that is known."""
        if is_pinned and self.pinned_stopped_at is not None:
            return self.pinned_stopped_at
        return self.stopped_at

    def add_left_out(self, stored: JobSetSnapshot, known_names: Collection[str]) -> JobSetSnapshot:
        """Return this snapshot with the jobs of the last daemon that have none of the ``known_names``."""
        schedules = stored.schedules.remove(known_names)
        replaced = set(self.since)
        for name in known_names:
            if (definition := stored.schedules.get_definition(name)) is not None:
                replaced.update(hash_definition(name, definition, on_every_node) for on_every_node in (True, False))
        since = {job: at for job, at in stored.since.items() if job not in replaced}
        absence = Absence(stored.through or stored.running_since, is_proven=stored.through is not None)
        left_out = {job: stored.left_out.get(job, absence) for job in since}
        return replace(self, since={**self.since, **since}, schedules=self.schedules.add(schedules), left_out=left_out)

    def encode(self) -> Mapping[str, Json]:
        """Return the record. Jobs with the same ``since`` share one entry."""
        jobs = _join_ids(self.since)
        early = list(self.early.items())
        times = self.at, self.began, self.running_since
        stored = _Stored(*times, jobs, self.through, early, self.set_back, self.waits, self.schedules, self.stopped_at)
        stored.left_out = _join_ids(self.left_out)
        stored.pinned_stopped_at = self.pinned_stopped_at
        stored.windows = dict(self.windows)
        record: Mapping[str, Json] = to_builtins(stored)
        return record

    @classmethod
    def decode(cls, record: Mapping[str, Json] | None) -> JobSetSnapshot | None:
        """Parse a stored snapshot. Return None if it is missing or damaged."""
        if record is None:
            return None
        # Up to release 2.8, only `through` recorded a stop.
        found = decode_as(_Stored, {"stoppedAt": record.get("through"), **record})
        if found is None:
            return None
        since, left_out = _split_ids(found.jobs), _split_ids(found.left_out)
        times = found.at, found.began, found.running_since
        early = dict(found.early)
        return cls(
            *times,
            since,
            found.through,
            early,
            found.set_back,
            found.waits,
            found.schedules,
            found.stopped_at,
            left_out,
            found.pinned_stopped_at,
            found.windows,
        )


def _join_ids[T](by_job: Mapping[bytes, T]) -> list[tuple[T, bytes]]:
    """Return each value with the joined hashes of the jobs that have it."""
    groups: dict[T, list[bytes]] = {}
    for job, value in by_job.items():
        groups.setdefault(value, []).append(job)
    return [(value, b"".join(ids)) for value, ids in groups.items()]


def _split_ids[T](groups: Iterable[tuple[T, bytes]]) -> dict[bytes, T]:
    return {ids[i : i + ID_BYTES]: value for value, ids in groups for i in range(0, len(ids), ID_BYTES)}
