"""Loads the ``calendars`` sections of all files through the plugins' calendar sources, and ``workingDay``."""

import os.path
from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Final

from msgspec import Struct, field

from cronstable.config import working_days
from cronstable.config.document import YamlDocument
from cronstable.config.interpolate import resolve_path
from cronstable.config.limits import MAX_EXCLUSIONS
from cronstable.config.model import Findings
from cronstable.config.plugin_failures import describe_plugin_failure
from cronstable.config.problems import classify, prefix_paths
from cronstable.config.validation.messages import find_close_match, quote
from cronstable.cron.clock_changes import find_reached_wall, to_instant
from cronstable.cron.exclusions import UNREAD_HORIZON, NamedCalendar, Outside, find_horizon, name_outside
from cronstable.cron.expression import Schedule
from cronstable.cron.lengths import DAY
from cronstable.model.finding import KeyPath, Problem, ProblemKind, Severity
from cronstable.model.job import Json
from cronstable.model.printable import is_printable
from cronstable.plugin.bugs import describe_bug
from cronstable.plugin.calendar_source import CalendarDates
from cronstable.plugin.errors import FactoryError, InvalidSettings, PluginError
from cronstable.plugin.hints import CALENDAR_SOURCE
from cronstable.plugin.manager import Plugins, load_factory
from cronstable.system.text_files import read_leniently

SECTION: Final = "calendars"
_MAX_NAME_LENGTH: Final = 100
_DAYS_TRIED: Final = 10


class _CalendarContext(Struct, frozen=True):
    """A ``CalendarContext``."""

    name: str
    now: float
    _directory: str
    _watched: dict[str, None]

    def resolve_path(self, path: str) -> str:
        return resolve_path(self._directory, path)

    def read_text(self, path: str, limit: int) -> str:
        path = self.resolve_path(path)
        self._watched[path] = None
        return read_leniently(path, limit)


class Calendars(Struct):
    """Collects the calendars of all files. ``usable`` holds those without an error, by name."""

    plugins: Plugins
    findings: Findings
    watched: dict[str, None]
    now: float
    usable: dict[str, NamedCalendar] = field(default_factory=dict)
    _places: dict[str, str] = field(default_factory=dict)
    _working: dict[str, tuple[YamlDocument, Mapping[str, Any]]] = field(default_factory=dict)
    _outsides: dict[tuple[str, ...], Outside] = field(default_factory=dict)

    def add_file(self, document: YamlDocument, section: Mapping[str, Json], invalid: Iterable[KeyPath]) -> None:
        """Load the calendars of a file. ``invalid`` locates the errors that were already reported."""
        broken = {path[1] for path in invalid if len(path) > 1 and path[0] == SECTION}
        for name, keys in section.items():
            place = f"{document.file}:{document.locate((SECTION, name))[0]}"
            problem = self._check_name(name)
            self._places.setdefault(name, place)
            if problem is None and keys == {}:
                hint = "add one of " + ", ".join(f"`{key}`" for key in (*self.plugins.calendar_sources, "workingDay"))
                missing = (
                    None if self.plugins.calendar_sources else self.plugins.explain_missing(CALENDAR_SOURCE, "dates")
                )
                problem = Problem((), "the calendar is empty", hint=missing or hint)
            if problem is not None:
                self._report(document, (name,), [problem], "cronstable")
            elif name not in broken and isinstance(keys, dict):
                self._load(document, name, keys)

    def add_working_days(self) -> None:
        """Build the calendars with ``workingDay``. Call this after the last file, which may define their holidays."""
        today = datetime.fromtimestamp(self.now, UTC).date()
        for name, (document, keys) in self._working.items():
            excepted = keys.get("except", ())
            problems = [*self._check_excepted(excepted)]
            try:
                rule = working_days.read_working_day(keys)
            except InvalidSettings as error:
                problems += error.problems
            else:
                if not problems and all(each in self.usable for each in excepted):
                    self.usable[name] = rule.make_calendar(name, [self.usable[each] for each in excepted])
                    problems += working_days.check_months(self.usable[name], today)
            self._report(document, (name,), problems, "cronstable")

    def _check_excepted(self, names: Sequence[str]) -> Iterable[Problem]:
        for i, name in enumerate(names):
            if name in self._working:
                message = f"the calendar {quote(name)} has `workingDay` itself"
                yield Problem(("except", i), message, hint="name only calendars with holidays or other dates")
            elif (problem := self.check_reference(name)) is not None:
                yield replace(problem, path=("except", i))

    def select(self, excepted: Sequence[str], only_on: tuple[str, ...]) -> list[NamedCalendar]:
        """Return the calendars for a job's ``except`` and ``onlyOn``."""
        found = [self.usable[name] for name in excepted if name in self.usable]
        if not only_on:
            return found
        if only_on not in self._outsides:
            # Without its calendar, the job must be due on no day, and not on each.
            sources = [self.usable.get(name) or NamedCalendar(name, (), UNREAD_HORIZON) for name in only_on]
            self._outsides[only_on] = Outside.of(sources)
        return [*found, self._outsides[only_on]]

    def check_only_on(self, names: Sequence[str]) -> Problem | None:
        """Return a problem if a calendar has the name under which the dates of this ``onlyOn`` are stored."""
        if (name := name_outside(names)) not in self._places:
            return None
        message = f"this `onlyOn` needs the name of the calendar {quote(name)} in {self._places[name]}"
        return Problem((), message, hint="rename that calendar")

    def check_reference(self, name: str) -> Problem | None:
        """Return the problem of an item of ``except`` or ``onlyOn``, or None if a file defines that calendar."""
        if name in self._places:
            return None
        meant = find_close_match(name[:_MAX_NAME_LENGTH], list(self._places))
        hint = f"did you mean `{meant}`?" if meant else "define it under the top-level key `calendars`"
        allowed = () if meant or len(self._places) > 12 else tuple(self._places)
        return Problem((), f"unknown calendar {quote(name)}", allowed=allowed, hint=hint)

    def _check_name(self, name: str) -> Problem | None:
        if name in self._places:
            message = f"there is another calendar {quote(name)} in {self._places[name]}"
            return Problem((), message, hint="define it once; the jobs of all files can use it")
        if not name.strip() or len(name) > _MAX_NAME_LENGTH or not is_printable(name):
            return Problem((), f"a calendar's name must have 1 to {_MAX_NAME_LENGTH} printable characters")
        return None

    def _load(self, document: YamlDocument, name: str, keys: Mapping[str, Json]) -> None:
        # The schema allows only the sources and the keys of a working day. A source may have the name of such a key.
        if any(key not in self.plugins.calendar_sources for key in keys):
            self._working[name] = document, keys
            return
        context = _CalendarContext(name, self.now, os.path.dirname(document.file), self.watched)
        calendars = [self._ask_source(document, key, value, context) for key, value in keys.items()]
        found = [calendar for calendar in calendars if calendar is not None]
        if len(found) < len(calendars):
            return
        if len(found) > 1:
            exclusions = tuple(entry for each in found for entry in each.exclusions)
            found = [NamedCalendar(name, exclusions, find_horizon(found))]
        self.usable[name] = found[0]

    def _ask_source(
        self, document: YamlDocument, key: str, value: Json, context: _CalendarContext
    ) -> NamedCalendar | None:
        source = self.plugins.calendar_sources[key]
        calendar = None
        try:
            dates = load_factory(source.descriptor.factory, source)(value, context)
            if not isinstance(dates, CalendarDates):
                raise PluginError(f"it returned a {type(dates).__name__}, not CalendarDates")
            if len(dates.exclusions) > MAX_EXCLUSIONS:
                message = f"excludes more than {MAX_EXCLUSIONS} dates and times"
                raise InvalidSettings([Problem((), message, hint="remove old entries, or join them into ranges")])
            calendar = NamedCalendar(context.name, tuple(dates.exclusions), dates.horizon)
            problems = [replace(problem, severity=Severity.ADVISORY) for problem in dates.advisories]
        except InvalidSettings as error:
            problems = list(error.problems)
            if problems and all(classify(problem).kind is ProblemKind.NO_ANSWER for problem in problems):
                calendar = NamedCalendar(context.name, (), UNREAD_HORIZON)
                hint = "the jobs with this calendar do not run until it is read; the daemon tries once a minute"
                problems = [replace(problem, severity=Severity.ADVISORY, hint=hint) for problem in problems]
            elif not any(problem.severity is Severity.ERROR for problem in problems):
                problems.append(Problem((), "cannot be used"))
        except (FactoryError, ImportError) as error:
            problems = describe_plugin_failure((), source.plugin, error)
        except (Exception, SystemExit) as error:  # noqa: BLE001  # third-party code can raise anything
            hint = f"report it to the authors of {source.plugin.distribution}"
            problems = [Problem((), f"plugin {source.plugin} failed: {describe_bug(error)}", hint=hint)]
        self._report(document, (context.name, key), problems, source.plugin.distribution)
        return calendar

    def _report(self, document: YamlDocument, prefix: KeyPath, problems: Iterable[Problem], owner: str) -> None:
        for problem in prefix_paths((SECTION, *prefix), problems):
            line, column, _ = document.locate(problem.path)
            self.findings.add_problem(problem, document.file, line, column, owner)


class FreeDays(Struct):
    """Caches which schedules are due on a day without exclusions, so that most jobs need no search of their own."""

    now: int
    _known: dict[Hashable, bool] = field(default_factory=dict)

    def has_one(self, schedule: Schedule) -> bool:
        """Return True if a plain cron line is due on such a day within two years. False means unknown."""
        if schedule.terms or not schedule.calendars:
            return False
        line = schedule.calendar
        key = (line.days, line.months, line.years, schedule.zone)
        if (known := self._known.get(key)) is None:
            known = self._known[key] = self._search(schedule)
        return known

    def _search(self, schedule: Schedule) -> bool:
        after, zone = self.now + DAY, schedule.zone
        for _ in range(_DAYS_TRIED):
            if (at := schedule.next_after(after)) is None or at > self.now + 730 * DAY:
                break
            after = at + DAY - 1
            midnight = find_reached_wall(at, zone) // DAY * DAY
            ends = (each.find_free_end(to_instant(midnight, zone), zone) for each in schedule.calendars)
            if all(end is None or end >= to_instant(midnight + DAY, zone) for end in ends):
                return True
        return False
