"""The body of GET /schedule/next. ``cronstable next`` builds the same from files."""

import heapq
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import islice

from msgspec import Struct

from cronstable.api import Job, Pause, RuleScope
from cronstable_daemon.builtin.web.documents.admission import list_parents
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.builtin.web.documents.jobs import name_zone
from cronstable_daemon.builtin.web.documents.planning import is_scheduled
from cronstable_daemon.http_api.maintenance import find_postponement
from cronstable_daemon.http_api.schedules import ComingStartJson, ComingStartsJson


class Timetable(Struct, frozen=True):
    """Some jobs, with what can keep them from starting on time."""

    jobs: Mapping[str, Job]
    scopes: Mapping[str, Sequence[RuleScope]]
    paused: Mapping[str, Pause]

    def list_starts(self, after: int, until: int | None, count: int) -> ComingStartsJson:
        """Return the first ``count`` starts of all jobs that are later than ``after``, and not later than ``until``."""
        jobs = [job for job in self.jobs.values() if is_scheduled(job)]
        # The merge asks each job for one time, and then only the job whose time it has taken.
        due = list(islice(heapq.merge(*(_iterate_times(job, after, until) for job in jobs)), count + 1))
        zones = Counter(map(name_zone, jobs))
        return {
            "from": format_time(after),
            "timezone": max(zones, key=zones.__getitem__, default="UTC"),
            "starts": [self._describe_start(self.jobs[name], at) for at, name in due[:count]],
            "more": len(due) > count,
        }

    def _describe_start(self, job: Job, at: int) -> ComingStartJson:
        start: ComingStartJson = {"job": job.name, "at": format_time(at)}
        pause = self.paused.get(job.name)
        if pause is not None and at < pause.until:
            start["paused_until"] = format_time(pause.until)
        elif postponed := find_postponement(job, at):
            start["postponed"] = postponed
        if parents := list_parents(self.scopes.get(job.name, ())):
            start["parents"] = parents
        if job.options.on_nodes:
            start["onNodes"] = [*job.options.on_nodes]
        return start


def _iterate_times(job: Job, after: int, until: int | None) -> Iterator[tuple[int, str]]:
    at = job.schedule.next_after(after)
    while at is not None and (until is None or at <= until):
        yield at, job.name
        at = job.schedule.next_after(at)
