"""Builds the jobs of a file by applying defaults, parsing schedules and checking names and commands."""

from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from types import MappingProxyType
from typing import Final, overload

from msgspec import Struct, field

from cronstable.config.calendars import Calendars, FreeDays
from cronstable.config.document import Map, Seq, YamlDocument
from cronstable.config.job_options import DROPPABLE_LISTS, FileDefaults, JobSettings, OptionsBuilder
from cronstable.config.leader_jobs import excuse_on_follower, follows_leader, is_unrunnable
from cronstable.config.merge import Layer, deep_merge, list_environment, locate, locate_variable
from cronstable.config.model import Findings
from cronstable.config.own_host import follow_hostname
from cronstable.config.pasted import name_character
from cronstable.config.problems import MachineProblem, excuse_disabled
from cronstable.config.schema import ComposedSchema
from cronstable.config.validation.conversion import UNWRITTEN
from cronstable.config.validation.validate import Validation
from cronstable.cron.exclusions import UNREAD_HORIZON
from cronstable.cron.expression import Schedule, ScheduleError
from cronstable.cron.forms import parse_schedule
from cronstable.cron.lengths import DAY
from cronstable.cron.lint import Remark
from cronstable.cron.monthly import review_months
from cronstable.model.finding import Finding, Problem, Severity
from cronstable.model.job import Job, JobOptions, Json
from cronstable.model.printable import is_printable
lazy from cronstable.config.validation.params import check_arguments
lazy from cronstable.config.validation.retries import check_retries
lazy from cronstable.config.validation.runners import parse_runner

_MACHINE_KEYS: Final = (("user",), ("group",), ("env_file",))
_IDENTITY: Final = frozenset({"name", "command", "schedule"})
_CALENDAR_KEYS: Final = frozenset({"except", "onlyOn"})
_NO_OWN_KEYS: Final = Layer(YamlDocument(""), ())
"""The first layer of a crontab's job."""

type _CalendarNames = tuple[tuple[str, ...], tuple[str, ...]]
"""The names in ``except``, and those in ``onlyOn``."""


class _Action(Struct, frozen=True):
    """What a job runs: a command, or a runner with its settings. ``command`` is then the runner's summary."""

    command: str | tuple[str, ...]
    runner: str | None = None
    settings: object = None


class JobCollector(Struct):
    """Collects the jobs of all files. ``unscheduled`` names those that wait for a plugin to supply their schedule.

    ``shared`` is the section ``sharedDefaults``. Set it and ``never_leads`` before the first job is added.
    ``unrunnable`` is as in ``Config.unrunnable_jobs``.
    """

    options: OptionsBuilder
    composed: ComposedSchema
    findings: Findings
    now: int
    calendars: Calendars
    unscheduled: dict[str, None] = field(default_factory=dict)
    shared: FileDefaults = field(default_factory=FileDefaults)
    never_leads: bool = False
    unrunnable: list[str] = field(default_factory=list)
    _files: list[tuple[YamlDocument, FileDefaults]] = field(default_factory=list)
    _origins: dict[str, tuple[int, int]] = field(default_factory=dict)  # indexes into `_files`, and into its jobs
    _jobs: dict[str, Job] = field(default_factory=dict)
    _places: dict[str, tuple[str, int]] = field(default_factory=dict)
    _disabled: dict[str, Layer] = field(default_factory=dict)
    _pinned: list[tuple[JobOptions, tuple[Layer, ...], Problem]] = field(default_factory=list)
    _calendar_uses: dict[_CalendarNames, list[tuple[str, JobOptions, tuple[Layer, ...]]]] = field(default_factory=dict)

    @property
    def jobs(self) -> Iterable[Job]:
        """The usable jobs, in file order."""
        return self._jobs.values()

    @property
    def by_name(self) -> Mapping[str, Job]:
        """A live view of the usable jobs."""
        return MappingProxyType(self._jobs)

    @property
    def documents(self) -> list[YamlDocument]:
        """The YAML files, included ones first."""
        return [document for document, _ in self._files]

    def replace(self, job: Job) -> None:
        """Put ``job`` in place of the job of its name."""
        self._jobs[job.name] = job

    def supply_schedule(self, job: Job) -> None:
        """Replace one of the ``unscheduled`` jobs. Its schedule gets the job's own calendars, and is then checked."""
        schedule = job.schedule
        problems = []
        inherited = [each for each in schedule.calendars if each.only_on]
        own = self.calendars.select(job.options.calendars, job.options.only_on)
        calendars = [*own, *(each for each in inherited if each not in own)]
        if len(calendars) > len(schedule.calendars):
            schedule = schedule.with_calendars(calendars)
            problems += self._review_calendars(schedule, may_never_fire=True)
        problems += _check_sla(schedule, job.options)
        if "onFailure" in job.options.raw:
            problems += check_retries(job.name, schedule, job.options)
        del self.unscheduled[job.name]
        self.replace(replace(job, schedule=schedule))
        if job.options.enabled:
            for problem in problems:
                self.report_at(job.name, problem, "cronstable")

    def list_written_keys(self, name: str) -> Iterable[str]:
        """Return the keys that a YAML job has itself."""
        origin = self._find_origin(name)
        return () if origin is None else origin[0].keys()

    def list_layers(self, name: str) -> Sequence[Layer]:
        """Return a job's own keys and the defaults that it inherits, highest priority first."""
        origin = self._find_origin(name)
        return (_NO_OWN_KEYS, *self.shared.layers) if origin is None else origin[1]

    def list_unused_defaults(self) -> list[Layer]:
        """Return the ``defaults`` sections that no job inherits."""
        used, unused = set[str](), {}
        for document, defaults in self._files:
            if document.root and document.root.get("jobs"):
                used.update(layer.document.file for layer in defaults.layers if layer.prefix == ("defaults",))
            elif document.root and document.root.get("defaults"):
                unused[document.file] = Layer(document, ("defaults",))
        return [layer for file, layer in unused.items() if file not in used]

    def report_once(self, layer: Layer, problem: Problem) -> None:
        """Report a problem whose path starts at ``layer``. Further places with the same message are only counted."""
        path = (*layer.prefix, *problem.path)
        self.findings.add_once(replace(problem, path=path), layer.document.file, *layer.document.locate(path)[:2])

    def report_at(self, name: str, problem: Problem, owner: str) -> None:
        """Report a problem of a usable job. The problem's path starts at the job."""
        job, origin = self._jobs[name], self._find_origin(name)
        problem = problem if job.options.enabled else excuse_disabled(problem)
        if origin is not None:
            self._report(origin[1], problem, owner)
        elif self.is_in_shared_defaults(problem):
            self._report(self.shared.layers, problem, owner)
        else:
            file, _, line = job.source.rpartition(":")
            self.findings.add_problem(replace(problem, path=()), file, int(line), 1, owner)

    def is_in_shared_defaults(self, problem: Problem) -> bool:
        """Return True if ``sharedDefaults`` has the job key that the problem is about."""
        return bool(problem.path) and problem.path[0] in self.shared.merged

    def _find_origin(self, name: str) -> tuple[Mapping[str, Json], tuple[Layer, ...]] | None:
        """Return a YAML job as it is written, with its layers."""
        if name not in self._origins:
            return None
        file, i = self._origins[name]
        document, defaults = self._files[file]
        own = Layer(document, ("jobs", i))
        return own.keys, (own, *defaults.layers)

    def add_file(self, document: YamlDocument, checked: Validation, defaults: FileDefaults) -> None:
        """Add the jobs of a YAML file and report their problems. A disabled job is added without its invalid keys."""
        self._files.append((document, defaults))
        for i, job in _enumerate_jobs(document):
            invalid_keys = checked.invalid_keys.get(i, ())
            usable: Mapping[str, Json] = job
            if invalid_keys:
                usable = {key: value for key, value in job.items() if key not in invalid_keys}
            own = {key: value for key, value in usable.items() if key not in _IDENTITY}
            for key in DROPPABLE_LISTS:
                listed = own.get(key)
                if isinstance(listed, Seq) and listed.at == UNWRITTEN:
                    del own[key]  # All its lines are commented out. Only `[]` drops the inherited list.
            prepared = self.options.prepare(own, defaults)
            complete = not invalid_keys or not prepared.options.enabled
            problems = [*prepared.problems, *self._add(document, i, usable, prepared, complete=complete)]
            if not problems and _CALENDAR_KEYS.isdisjoint(prepared.options.raw):
                continue
            layers = (Layer(document, ("jobs", i)), *defaults.layers)
            self.report_options(prepared.options, layers, problems)
            self._note_calendars(str(job.get("name")), prepared.options, layers)
            if added := self._jobs.get(str(job.get("name"))):
                self.note_unrunnable(added, problems)

    def note_unrunnable(self, job: Job, problems: Iterable[Problem]) -> None:
        """Add the job to ``unrunnable`` if these problems of its keys call for that."""
        if not self.never_leads and is_unrunnable(job, problems, self.findings):
            self.unrunnable.append(job.name)

    def report_options(self, options: JobOptions, layers: tuple[Layer, ...], problems: Iterable[Problem]) -> None:
        """Report the problems of a job's keys, each in the layer that has the key."""
        if self.never_leads and follows_leader(options):
            problems = excuse_on_follower(problems)
        for problem in problems if options.enabled else map(excuse_disabled, problems):
            if options.on_nodes and (problem.path[:1] in _MACHINE_KEYS or _is_variable_file(problem)):
                self._pinned.append((options, layers, problem))
            else:
                self._report(layers, problem)

    def _note_calendars(self, name: str, options: JobOptions, layers: tuple[Layer, ...]) -> None:
        names = options.calendars, options.only_on
        if any(names):
            self._calendar_uses.setdefault(names, []).append((name, options, layers))

    def keep_former_name(self, node: str, hostname: str) -> None:
        """Adapt the jobs to a renamed server that keeps its former name as ``node``."""
        follow = partial(follow_hostname, node=node, hostname=hostname)
        self._pinned = [(follow(options), layers, problem) for options, layers, problem in self._pinned]
        for job in self._jobs.values():
            self._jobs[job.name] = replace(job, options=follow(job.options))

    def check_pinned(self, node: str) -> None:
        """Report the missing accounts and files of the pinned jobs that run on ``node``."""
        for options, layers, problem in self._pinned:
            if options.runs_on(node):
                self._report(layers, problem)

    def apply_calendars(self) -> None:
        """Give the jobs the calendars that they name. Call this last, because any file can define a calendar."""
        self.calendars.add_working_days()
        for names, uses in self._calendar_uses.items():
            usable = tuple(self.calendars.select(*names))
            mistakes = [*self._check_names(*names)]
            free_days = FreeDays(self.now)
            reviews: dict[Hashable, list[Problem]] = {}  # A review can search two years, and jobs share schedules.
            for name, options, layers in uses:
                for key, item, problem in mistakes:
                    self._report_item(layers, key, item, problem if options.enabled else excuse_disabled(problem))
                if (job := self._jobs.get(name)) is None or job.options is not options:
                    continue
                schedule = job.schedule.with_calendars(usable)
                self._jobs[name] = Job(
                    name, job.command, schedule, options, job.source, job.runner, job.runner_settings
                )
                if not options.enabled:
                    continue
                times = schedule.resolved, schedule.day_match, schedule.zone
                if times not in reviews:
                    reviews[times] = self._review_calendars(schedule, may_never_fire=not free_days.has_one(schedule))
                for problem in (*reviews[times], *_check_sla(schedule, options)):
                    self.report_at(name, problem, "cronstable")

    def _check_names(self, excepted: Sequence[str], only_on: Sequence[str]) -> Iterator[tuple[str, str, Problem]]:
        """Yield each problem with its key and its item."""
        for key, names in (("except", excepted), ("onlyOn", only_on)):
            for name in names:
                if (problem := self.calendars.check_reference(name)) is not None:
                    yield key, name, problem
        if only_on and (problem := self.calendars.check_only_on(only_on)) is not None:
            yield "onlyOn", only_on[0], problem

    def _review_calendars(self, schedule: Schedule, *, may_never_fire: bool) -> list[Problem]:
        """Return the most serious advisory about the times that the calendars leave."""
        if any(each.horizon == UNREAD_HORIZON for each in schedule.calendars):
            return []
        remarks = [*schedule.review_calendars(self.now)] if may_never_fire else []
        return _to_problems(remarks or review_months(schedule, self.now))

    def _report_item(self, layers: Sequence[Layer], key: str, name: str, problem: Problem) -> None:
        """Report a problem at the item ``name`` of ``except`` or ``onlyOn``, in the layer that lists it."""
        for layer in layers:
            names = layer.keys.get(key)
            if isinstance(names, list) and name in names:
                self._report([layer], replace(problem, path=(key, names.index(name))))
                return

    def add_jobs(self, jobs: Iterable[Job]) -> None:
        """Add the jobs of a crontab and report duplicate names."""
        for job in jobs:
            file, _, line = job.source.rpartition(":")
            self._displace_disabled(job.name, (file, int(line)))
            first = self._places.get(job.name)
            if first is None:
                self._places[job.name] = (file, int(line))
            else:
                message = f"there is another job `{job.name}` in {first[0]}:{first[1]}"
                hint = "rename one of the files" if job.name.endswith(f":{line}") else "give each job a unique name"
                self.findings.add(Finding(file, int(line), 1, (), message, hint=hint))
            self._jobs.setdefault(job.name, job)
            self._note_calendars(job.name, job.options, self.shared.layers)

    def _add(
        self, document: YamlDocument, i: int, job: Mapping[str, Json], prepared: JobSettings, *, complete: bool
    ) -> list[Problem]:
        """Add the job if it is usable. Return the problems of its schedule and command."""
        name, options = job.get("name"), prepared.options
        line = document.locate(("jobs", i))[0]
        if isinstance(name, str):
            complete &= self._reserve_name(document, i, name, line, enabled=options.enabled)
        schedule, problems = self._read_schedule(job, prepared)
        if complete and schedule is not None:
            problems += _check_retries(str(name), schedule, options)
        action, found = self._read_action(job, options)
        if complete and isinstance(name, str) and schedule is not None:
            if self._waits_for_schedule(job):
                self.unscheduled[name] = None
            if action is not None:
                source = f"{document.file}:{line}"
                self._jobs[name] = Job(name, action.command, schedule, options, source, action.runner, action.settings)
                self._origins[name] = (len(self._files) - 1, i)
        return problems + found

    def _waits_for_schedule(self, job: Mapping[str, Json]) -> bool:
        """Return True if the job has no ``schedule``, but a key from which a plugin supplies one."""
        return job.get("schedule") is None and not self.composed.schedule_keys.isdisjoint(job)

    def _read_schedule(self, job: Mapping[str, Json], prepared: JobSettings) -> tuple[Schedule | None, list[Problem]]:
        """Return the job's schedule, or None if it is missing or invalid, and the schedule's problems."""
        if self._waits_for_schedule(job):
            return Schedule.parse("@manual", job_name="", zone=prepared.zone), []
        name, written = job.get("name"), job.get("schedule")
        if written is None:
            return None, []
        try:
            schedule = parse_schedule(written, job_name=name if isinstance(name, str) else "", zone=prepared.zone)
        except ScheduleError as error:
            return None, [Problem(("schedule", *error.path), str(error), hint=error.hint)]
        return schedule, _to_problems(schedule.review(self.now if prepared.options.enabled else None, thorough=False))

    def _read_action(self, job: Mapping[str, Json], options: JobOptions) -> tuple[_Action | None, list[Problem]]:
        """Return what the job runs, or None if its command is missing or invalid, and the problems found."""
        if self.composed.runners.isdisjoint(job):
            return _read_command(job.get("command"), options)

        runner, problems = parse_runner(job, options, self.options)
        return _Action(runner.summary, runner.name, runner.settings), [_name_job(each, job) for each in problems]

    def _reserve_name(self, document: YamlDocument, i: int, name: str, line: int, *, enabled: bool) -> bool:
        """Reserve the name for this job. Report it and return False if it is invalid or taken."""
        if enabled:
            self._displace_disabled(name, (document.file, line))
        first = self._places.get(name)
        problem = _check_name(name) if first is None else _describe_duplicate(name, document.file, first)
        if problem is not None:
            self._report([Layer(document, ("jobs", i))], problem if enabled else excuse_disabled(problem))
            return False
        self._places[name] = (document.file, line)
        if not enabled:
            self._disabled[name] = Layer(document, ("jobs", i))
        return True

    def _displace_disabled(self, name: str, place: tuple[str, int]) -> None:
        """Drop an earlier disabled job of this name in favour of the enabled job at ``place``."""
        layer = self._disabled.pop(name, None)
        if layer is not None:
            self._report([layer], excuse_disabled(_describe_duplicate(name, layer.document.file, place)))
            del self._places[name]
            self._jobs.pop(name, None)
            self._origins.pop(name, None)
            self.unscheduled.pop(name, None)

    def _report(self, layers: Sequence[Layer], problem: Problem, owner: str | None = None) -> None:
        layers, path = locate_variable(layers, problem.path)
        layer, line, column = locate(layers, path)
        path = (*layer.prefix, *path)
        owner = owner or self.composed.find_owner(path)
        self.findings.add_problem(replace(problem, path=path), layer.document.file, line, column, owner)


def _enumerate_jobs(document: YamlDocument) -> Iterator[tuple[int, Map]]:
    jobs = document.root.get("jobs") if document.root is not None else None
    if not isinstance(jobs, list):
        return iter(())
    return ((i, job) for i, job in enumerate(jobs) if isinstance(job, Map))


def _is_variable_file(problem: Problem) -> bool:
    return isinstance(problem, MachineProblem) and problem.path[:1] == ("environment",)


def _name_job(problem: Problem, job: Mapping[str, Json]) -> Problem:
    """Add the job's name to a problem with an inherited key. Its position in ``defaults`` does not show the job."""
    if not problem.path or problem.path[0] in job or not isinstance(job.get("name"), str):
        return problem
    return replace(problem, message=f"job `{job['name']}`: {problem.message}")


def _check_name(name: str) -> Problem | None:
    if not name.strip().strip("\u200b\u200c\u200d\u2060"):
        return Problem(("name",), "must not be empty")
    if not is_printable(name):
        hint = f"remove {name_character(next(c for c in name if not is_printable(c)))}"
        return Problem(("name",), "has control characters in it", hint=hint)
    return None


def _describe_duplicate(name: str, file: str, other: tuple[str, int]) -> Problem:
    where = f"line {other[1]}" if other[0] == file else f"{other[0]}:{other[1]}"
    return Problem(("name",), f"there is another job `{name}` in {where}", hint="give each job a unique name")


def _check_retries(name: str, schedule: Schedule, options: JobOptions) -> list[Problem]:
    if "onFailure" not in options.raw or not options.enabled:
        return []

    return check_retries(name, schedule, options)


def _check_sla(schedule: Schedule, options: JobOptions) -> list[Problem]:
    """Warn of a limit that was probably meant for the whole time between two runs, as 32 days are for a month."""
    limits = options.raw.get("sla")
    if not isinstance(limits, dict) or not any(each.only_on for each in schedule.calendars):
        return []
    limit = limits.get("maxTimeSinceSuccessSeconds")
    if not isinstance(limit, int | float) or limit < 7 * DAY:
        return []
    message = f"counts only the time in `onlyOn`, so it takes {limit // DAY:.0f} of the calendar's days to pass"
    hint = "to hear of one day without a success, write `maxTimeSinceSuccessSeconds: 93600`"
    return [Problem(("sla", "maxTimeSinceSuccessSeconds"), message, Severity.NOTE, hint=hint)]


def _read_command(command: Json, options: JobOptions) -> tuple[_Action | None, list[Problem]]:
    if not isinstance(command, str | list):
        return None, []
    argv = command if isinstance(command, str) else tuple(str(word) for word in command)
    problems: list[Problem] = []
    if isinstance(argv, tuple) and options.params:
        problems += check_arguments(options.params, argv)
    if (message := _check_command(argv)) is not None:
        return None, [*problems, Problem(("command",), message)]
    return _Action(argv), problems


def _to_problems(remarks: Iterable[Remark]) -> list[Problem]:
    return [
        Problem(("schedule",), each.message, Severity.NOTE if each.is_note else Severity.ADVISORY, hint=each.hint)
        for each in remarks
    ]


def _check_command(command: str | tuple[str, ...]) -> str | None:
    empty = not command.strip() if isinstance(command, str) else not (command and command[0])
    if empty:
        return "there is no command to run"
    if "\0" in command if isinstance(command, str) else any("\0" in word for word in command):
        return "contains a NUL character"
    return None


class MergedJobs(Sequence[dict[str, Json]]):
    """The jobs of a file, for plugin checks. Defaults are merged on access, because most checks ignore jobs."""

    def __init__(self, jobs: Sequence[Json], defaults: Mapping[str, Json]) -> None:
        self._jobs = jobs
        self._defaults = defaults

    def __len__(self) -> int:
        return len(self._jobs)

    def __iter__(self) -> Iterator[dict[str, Json]]:
        return map(self._merge, self._jobs)

    @overload
    def __getitem__(self, index: int) -> dict[str, Json]: ...
    @overload
    def __getitem__(self, index: slice) -> list[dict[str, Json]]: ...
    def __getitem__(self, index: int | slice) -> dict[str, Json] | list[dict[str, Json]]:
        if isinstance(index, slice):
            return list(map(self._merge, self._jobs[index]))
        return self._merge(self._jobs[index])

    def _merge(self, job: Json) -> dict[str, Json]:
        return deep_merge(self._defaults, list_environment(job)) if isinstance(job, dict) else {}
