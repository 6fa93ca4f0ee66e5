"""Loads the ``maintenance`` sections of all files, and gives each job its windows."""

import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, tzinfo
from fnmatch import translate
from typing import Any, Final

from msgspec import Struct, field, structs

from cronstable.config.files import Source
from cronstable.config.job_options import FileDefaults, digest
from cronstable.config.jobs import JobCollector
from cronstable.config.validation.messages import find_close_match, quote
from cronstable.config.zones import find_local_zone, find_zone
from cronstable.cron.expression import Schedule, ScheduleError
from cronstable.cron.forms import parse_schedule
from cronstable.model.finding import KeyPath, Problem, Severity
from cronstable.model.job import Job, Json
from cronstable.model.job_rules import JobRules
from cronstable.model.maintenance import Window, WindowSet
from cronstable.model.printable import is_printable

SECTION: Final = "maintenance"
_WRITE_ZONE: Final = "give the window a `timezone`"


class WrittenWindow(Struct):
    """An item that has passed the schema. ``covered`` names its jobs, with their descendants."""

    source: Source
    index: int
    keys: Mapping[str, Any]
    defaults: FileDefaults
    covered: frozenset[str] = frozenset()

    @property
    def place(self) -> str:
        """The file and the line."""
        return f"{self.source.path}:{self.source.document.locate((SECTION, self.index))[0]}"


class WindowCollector(Struct):
    """Collects the windows of all files. ``usable`` holds those without an error, with their items, after ``apply``."""

    job_set: JobCollector
    environ: Mapping[str, str]
    usable: dict[Window, WrittenWindow] = field(default_factory=dict)
    _written: dict[str, WrittenWindow] = field(default_factory=dict)  # by name

    def add_file(self, source: Source, section: Sequence[Json], defaults: FileDefaults, bad: Iterable[KeyPath]) -> None:
        """Note the windows of a file. ``bad`` locates the errors that were already reported."""
        broken = {path[1] for path in bad if len(path) > 1 and path[0] == SECTION}
        for index, keys in enumerate(section):
            if index in broken or not isinstance(keys, dict) or not keys.keys() >= {"name", "schedule", "for"}:
                continue
            item = WrittenWindow(source, index, keys, defaults)
            name = str(keys["name"])
            if not (name.strip() and is_printable(name)):
                self.report(item, Problem(("name",), "must be printable text", hint="write a name such as `database`"))
            elif (first := self._written.setdefault(name, item)) is not item:
                message = f"there is another window {quote(name)} in {first.place}"
                self.report(item, Problem(("name",), message, hint="give each window a unique name"))

    def apply(self, rules: JobRules) -> None:
        """Give the jobs their windows. Call this last, because a window covers the jobs and children of any file."""
        if not self._written:
            return
        by_file: dict[str, list[Job]] = {}
        for job in self.job_set.jobs:
            by_file.setdefault(job.source.rpartition(":")[0], []).append(job)
        by_job: dict[str, list[int]] = {}
        for name, item in self._written.items():
            own_jobs = by_file.get(item.source.path, [])
            item.covered = _add_descendants(self._select(item, own_jobs), rules)
            zone = self._find_zone(item, own_jobs)
            if zone is None or (schedule := self._read_schedule(name, item, zone)) is None:
                continue
            for covered in item.covered:
                by_job.setdefault(covered, []).append(len(self.usable))
            self.usable[_make_window(name, item, schedule)] = item
        windows = list(self.usable)
        sets = {key: WindowSet(windows[index] for index in key) for key in set(map(tuple, by_job.values()))}
        jobs = self.job_set.by_name
        for name, indexes in by_job.items():
            self.job_set.replace(replace(jobs[name], windows=sets[tuple(indexes)]))

    def report(self, item: WrittenWindow, problem: Problem) -> None:
        """Report a problem whose path starts at the item."""
        path = (SECTION, item.index, *problem.path)
        line, column, _ = item.source.document.locate(path)
        self.job_set.findings.add_problem(replace(problem, path=path), item.source.path, line, column, "cronstable")

    def _select(self, item: WrittenWindow, own_jobs: Sequence[Job]) -> set[str]:
        """Return the jobs that the item names. Report each pattern or tag that names none."""
        if item.keys.keys().isdisjoint(("jobs", "tags")):
            root = item.source.document.root
            has_jobs = root is not None and root.get("jobs")
            if not (has_jobs or item.source.removed_keys):
                hint = 'add `jobs: ["*"]` for all jobs, or name some with `jobs` or `tags`'
                self.report(item, Problem((), "the window covers no job, because this file has none", hint=hint))
            return {job.name for job in own_jobs}
        jobs = self.job_set.by_name
        selected: set[str] = set()
        for index, pattern in enumerate(item.keys.get("jobs", ())):
            # A job's name may itself have a character such as `[`.
            found = [pattern] if pattern in jobs else list(filter(re.compile(translate(pattern)).match, jobs))
            selected.update(found)
            if not found and pattern != "*":
                self._warn(
                    item, ("jobs", index), f"no job matches {quote(pattern)}", find_close_match(pattern, [*jobs])
                )
        for index, tag in enumerate(item.keys.get("tags", ())):
            found = [job.name for job in jobs.values() if tag in job.options.tags]
            selected.update(found)
            if not found:
                known = sorted({each for job in jobs.values() for each in job.options.tags})
                self._warn(item, ("tags", index), f"no job has the tag {quote(tag)}", find_close_match(tag, known))
        return selected

    def _warn(self, item: WrittenWindow, path: KeyPath, message: str, meant: str | None) -> None:
        if not self.job_set.findings.has_errors:  # An error may have left the job out.
            hint = f"did you mean `{meant}`?" if meant else "correct it, or remove it"
            self.report(item, Problem(path, message, Severity.ADVISORY, hint=hint))

    def _find_zone(self, item: WrittenWindow, own_jobs: Sequence[Job]) -> tzinfo | None:
        """Return the window's own zone, that of the file's defaults, or the one that all its jobs have."""
        defaults = item.defaults.merged
        if "timezone" in item.keys:
            if (zone := find_zone(item.keys["timezone"])) is None:
                hint = "write a name of the IANA database such as Europe/Berlin, or UTC"
                self.report(item, Problem(("timezone",), f"unknown timezone {quote(item.keys['timezone'])}", hint=hint))
            return zone
        if "defaults" in item.source.removed_keys and item.covered:
            message = "the window's time zone is unknown, because this file's `defaults` are left out"
            self.report(item, Problem((), message, hint=_WRITE_ZONE))
            return None
        zones = {str(job.schedule.zone): job.schedule.zone for job in own_jobs if job.schedule.timed}
        if len(zones) == 1:
            return zones.popitem()[1]
        if isinstance(name := defaults.get("timezone"), str):
            return find_zone(name) or UTC  # An unknown name is reported for the jobs.
        if defaults.get("utc") is False:
            return find_local_zone(self.environ)
        if not zones:
            return self._find_covered_zone(item)
        message = f"the jobs of this file have several time zones: {', '.join(sorted(zones))}"
        self.report(item, Problem((), message, hint=_WRITE_ZONE))
        return None

    def _find_covered_zone(self, item: WrittenWindow) -> tzinfo:
        """Return the commonest zone of the covered jobs, for a window in a file of its own.

        Several zones are no error, because another team's new job must not take the window away.
        """
        jobs = self.job_set.by_name
        schedules = [jobs[name].schedule for name in sorted(item.covered) if name in jobs]
        counts = Counter(str(each.zone) for each in schedules if each.timed)
        if not counts:
            return UTC
        [(name, _)] = counts.most_common(1)
        if len(counts) > 1:
            message = f"its jobs have several time zones, so the window has the commonest one, {name}"
            self.report(item, Problem((), message, Severity.ADVISORY, hint=_WRITE_ZONE))
        return next(each.zone for each in schedules if str(each.zone) == name)

    def _read_schedule(self, name: str, item: WrittenWindow, zone: tzinfo) -> Schedule | None:
        try:
            schedule = parse_schedule(item.keys["schedule"], job_name=name, zone=zone)
        except ScheduleError as error:
            message = str(error).removeprefix(f"job {name!r}: ")
            self.report(item, Problem(("schedule", *error.path), message, hint=error.hint))
            return None
        if schedule.reboot or not schedule.timed:
            hint = "write a cron expression, or `{at: 2027-03-01T10:00}` for a single window"
            self.report(item, Problem(("schedule",), "a window cannot begin at @reboot or @manual", hint=hint))
            return None
        # A window whose beginning has passed may still be open.
        for remark in schedule.review(self.job_set.now - int(item.keys["for"]), thorough=False):
            severity = Severity.NOTE if remark.is_note else Severity.ADVISORY
            self.report(item, Problem(("schedule",), remark.message, severity, hint=remark.hint))
        return schedule


def _add_descendants(names: Collection[str], rules: JobRules) -> frozenset[str]:
    """Add the jobs that wait for any of these, whether for a success or a failure."""
    children: dict[str, list[str]] = {}
    for child in rules.scopes:
        for parent in rules.list_parents(child):
            children.setdefault(parent, []).append(child)
    found = set(names)
    queue = [name for name in children if name in found]
    for name in queue:
        queue += [child for child in children.get(name, ()) if child not in found]
        found.update(children.get(name, ()))
    return frozenset(found)


def _make_window(name: str, item: WrittenWindow, schedule: Schedule) -> Window:
    covers_all = "*" in item.keys.get("jobs", ())
    window = Window(name, schedule, int(item.keys["for"]), item.keys.get("pause", True), covers_all, item.place)
    identity: dict[str, Json] = {
        "times": [schedule.resolved, schedule.day_match, str(schedule.zone)],
        "jobs": None if covers_all else [*sorted(item.covered)],
    }
    return structs.replace(window, digest=digest(identity).hex())
