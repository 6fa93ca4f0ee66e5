"""A record of the jobs' schedules. After an edit, it shows which earlier times were due under the old one too."""

import hashlib
from base64 import b64encode
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from datetime import tzinfo
from functools import cached_property
from itertools import islice
from typing import Annotated, Final

from msgspec import Meta, Struct

from cronstable.cron.expression import Schedule
from cronstable.cron.lint import get_zone_name
from cronstable.model.clock import EpochSeconds
from cronstable.model.fingerprint import identify_schedule, read_schedule
from cronstable.model.job import Job
from cronstable.model.policies import OnMissed
from cronstable_daemon.engine.occurrences.ranges import TimeRange, clip, subtract
from cronstable_daemon.model.schedule_edits import find_common, list_excluded

NAME_DIGITS: Final = 8
WEEK: Final = 7 * 86_400
MAX_COMMON_RANGES: Final = 100
"""The most separate ranges that an edit leaves of one gap. Each may become a row."""


class FormerSchedule(Struct, frozen=True):
    """The schedule that a job had before an edit, and the times that its calendars ``excluded``.

    ``name`` is the job's name in the record.
    """

    definition: str
    schedule: Schedule
    excluded: Sequence[TimeRange] = ()
    name: str = ""

    def keep_due(self, job: Job, gaps: Sequence[TimeRange], edited_at: EpochSeconds) -> list[TimeRange]:
        """Return ``gaps`` without the times up to ``edited_at`` that only the job's present schedule has."""
        later = clip(gaps, edited_at)
        earlier = reversed(subtract(gaps, [*later, *self.excluded]))
        common = (each for gap in earlier for each in find_common(self.schedule, job.schedule, gap.after, gap.until))
        return [*sorted(TimeRange(*each) for each in islice(common, MAX_COMMON_RANGES)), *later]


class ScheduleRecord(Struct, frozen=True, omit_defaults=True, dict=True):
    """The schedules of a daemon's jobs, in a compact form for the job-set snapshot and the claim log.

    ``jobs``: by schedule, the joined hashes of the names of its jobs.
    ``excluded``: by calendar and time zone, the ranges of times that the calendar excludes.
    """

    jobs: dict[str, str] = {}
    excluded: dict[str, list[Annotated[list[int], Meta(min_length=2, max_length=2)]]] = {}

    @classmethod
    def record(cls, jobs: Iterable[Job], now: float, capacity: int) -> ScheduleRecord:
        """Describe as many jobs as fit into about ``capacity`` bytes. Those with ``onMissed`` come first."""
        names: dict[str, list[str]] = {}
        excluded: dict[str, list[list[int]]] = {}
        since = (int(now) // WEEK - 1) * WEEK  # the beginning of last week
        for job in sorted(jobs, key=lambda job: job.options.on_missed is OnMissed.SKIP):
            definition = identify_schedule(job)
            schedule = job.schedule
            keys = ((f"{each.name}|{get_zone_name(schedule)}", each) for each in schedule.calendars)
            dates = {key: list_excluded(each, schedule.zone, since) for key, each in keys if key not in excluded}
            capacity -= NAME_DIGITS
            if dates:
                capacity -= len(ascii(dates))
            if definition not in names:
                capacity -= len(definition) + 10
            if capacity < 0:
                break
            names.setdefault(definition, []).append(_hash_name(job.name))
            excluded |= dates
        return cls({definition: "".join(each) for definition, each in names.items()}, excluded)

    @cached_property
    def _by_name(self) -> dict[str, str]:
        """The schedule of each job, by the hash of its name."""
        by_name = {}
        for definition, hashes in self.jobs.items():
            for start in range(0, len(hashes), NAME_DIGITS):
                by_name[hashes[start : start + NAME_DIGITS]] = definition
        return by_name

    def get_definition(self, name: str) -> str | None:
        """Return the recorded schedule of a job."""
        return self._by_name.get(_hash_name(name))

    def remove(self, names: Iterable[str]) -> ScheduleRecord:
        """Return the record without these jobs."""
        removed = set(map(_hash_name, names))
        kept: dict[str, list[str]] = {}
        for name, definition in self._by_name.items():
            if name not in removed:
                kept.setdefault(definition, []).append(name)
        return ScheduleRecord({definition: "".join(each) for definition, each in kept.items()}, self.excluded)

    def add(self, other: ScheduleRecord) -> ScheduleRecord:
        """Return the record with the jobs of another one."""
        joined = {definition: self.jobs.get(definition, "") + names for definition, names in other.jobs.items()}
        return ScheduleRecord(self.jobs | joined, other.excluded | self.excluded)

    def find_former(
        self, job: Job, find_zone: Callable[[str], tzinfo | None], former_names: Sequence[str] = ()
    ) -> FormerSchedule | None:
        """Return the job's recorded schedule if the job has another schedule or name now, and it can be read."""
        recorded = (name for name in (job.name, *former_names) if _hash_name(name) in self._by_name)
        if (name := next(recorded, None)) is None:
            return None
        definition = self._by_name[_hash_name(name)]
        if name == job.name and definition == identify_schedule(job):
            return None
        if (found := read_schedule(definition, replace(job, name=name), find_zone)) is None:
            return None
        schedule, calendars = found
        keys = [f"{each}|{get_zone_name(schedule)}" for each in calendars]
        if not all(key in self.excluded for key in keys):
            return None
        excluded = [TimeRange(*each) for key in keys for each in self.excluded[key]]
        return FormerSchedule(definition, schedule, excluded, name)


def _hash_name(name: str) -> str:
    return b64encode(hashlib.sha256(name.encode("utf-8", "surrogatepass")).digest()).decode()[:NAME_DIGITS]
