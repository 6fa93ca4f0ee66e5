"""The loaded configuration and the findings collected while loading it."""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from dataclasses import replace
from functools import cached_property
from typing import Any, Final

from msgspec import Struct, field, structs

from cronstable.config.format import format_findings
from cronstable.config.limits import MAX_FINDINGS
from cronstable.config.problems import HostProblem, LookupProblem, MachineProblem, classify, note_skipped_check
from cronstable.cron.exclusions import UNREAD_HORIZON, NamedCalendar
from cronstable.model.clock import Seconds
from cronstable.model.finding import Finding, KeyPath, Problem, ProblemKind, Severity
from cronstable.model.job import SECRET_SOURCES, Job, Json
from cronstable.model.job_rules import NO_RULES, JobRules
from cronstable.model.maintenance import NO_WINDOWS, Window, WindowSet
from cronstable.model.printable import format_count
from cronstable.model.redaction import find_secret_sources
from cronstable.plugin.descriptors import ElectionBackend, Section, StateStoreBackend
from cronstable.plugin.manager import Provided
from cronstable.system.share_reads import NO_ANSWER, ShareReads

DEFAULT_CATCH_UP_WINDOW: Final[Seconds] = 600.0
_DISABLED: Final = " (the job is disabled)"
_TOLERATED: Final = " (the runs or messages that need it fail)"
_READ_AGAIN: Final = frozenset({"jobs", "defaults", "sharedDefaults", "notify", "heartbeat"})
"""The sections whose files are read for each run or message, so the daemon can start without them."""


class ClusterConfig(Struct, frozen=True):
    """The parsed ``cluster`` section.

    ``settings`` is the result of the backend's ``parse``, or its own section if it has no ``parse``.
    ``service_sections`` holds the keys that configure services, and ``section`` all other keys, with defaults filled
    in. ``connect_timeout`` is in seconds. ``elect_leader`` is always true for a lease backend.
    """

    backend: ElectionBackend
    node_name: str
    connect_timeout: float
    elect_leader: bool
    distribution: str
    settings: object
    section: Mapping[str, Json]
    service_sections: Mapping[str, Json] = field(default_factory=dict)
    never_leads: bool = False


class StateConfig(Struct, frozen=True):
    """The parsed ``state`` section.

    ``settings`` is the result of the store's ``parse``. ``section`` holds all keys, with defaults filled in. None turns
    off ``max_runs_per_job`` and garbage collection (``gc_grace``), and 0 turns off ``max_ops_per_second``.
    ``is_default``: the files have no ``state`` section, and the store is in the daemon's state directory.
    """

    backend: StateStoreBackend
    settings: object
    section: Mapping[str, Json]
    max_runs_per_job: int | None = 1000
    fail_closed: bool = False
    gc_grace: Seconds | None = 604_800.0
    max_ops_per_second: float = 0.0
    slot_ttl: Seconds = 30.0
    catch_up_window: Seconds = DEFAULT_CATCH_UP_WINDOW
    is_default: bool = False


class UnsetVariable(Struct, frozen=True):
    """A variable that this machine lacks. ``path`` leads from a job to the value that uses it."""

    path: KeyPath
    name: str


class Gap(Struct, frozen=True):
    """An error that an offline load has passed over, because it is this machine's or concerns a disabled job.

    ``path`` starts at ``job``, or at the top of the file if that is None. ``is_unset``: the value holds a ``${VAR}``.
    ``is_mistake``: it is wrong on every machine. ``is_guessed``: a valid stand-in has taken the place of the value.
    """

    finding: Finding
    job: str | None
    path: KeyPath
    is_unset: bool
    is_mistake: bool
    is_guessed: bool = False


class PluginUse(Struct, frozen=True):
    """A feature of a plugin, and the first place where the configuration uses it."""

    provided: Provided[Any]
    file: str
    line: int
    column: int
    path: KeyPath


class Config(Struct, frozen=True, dict=True):
    """A valid configuration.

    ``jobs`` are in file order, included files first. ``sections`` holds other top-level sections such as ``web``, and
    ``settings`` their parsed form for services.
    ``section_files`` names the file of each section. ``file_keys`` has the top-level keys of each file and its
    includes, with ``jobs`` only if there is a job. ``empty_files`` hold nothing but white space and comments.
    ``job_variables`` has the name of each ``${VAR}`` in a job or in ``defaults``.
    ``job_name_variables`` has those in a job's name.
    ``unset_variables`` has, by job, those that an offline load has lacked, even if they have a default.
    ``shared_reporters`` is the ``report`` block of the alert in ``sharedDefaults``.

    ``faults`` are the errors that ``--keep-going`` has passed over. ``lacks_jobs``: they have left out some jobs, whose
    names may be unknown. ``lacks_edits``: a file with errors is in force with its last valid text.
    ``unrunnable_jobs`` names the enabled jobs that follow the leader, and whose runs would all fail here.
    """

    jobs: tuple[Job, ...]
    cluster: ClusterConfig | None
    sections: Mapping[str, Section]
    settings: Mapping[str, object]
    logging: Mapping[str, Json] | None
    job_set_id: str
    state: StateConfig | None = None
    calendars: tuple[NamedCalendar, ...] = ()
    rules: JobRules = NO_RULES
    section_files: Mapping[str, str] = field(default_factory=dict)
    file_keys: Mapping[str, Set[str]] = field(default_factory=dict)
    empty_files: Set[str] = frozenset()
    min_nodes: int = 0  # ``notify.minNodes``
    min_problem_duration: float = 0.0  # ``notify.minDuration``, in seconds
    gaps: tuple[Gap, ...] = ()
    job_variables: Set[str] = frozenset()
    job_name_variables: Set[str] = frozenset()
    unset_variables: Mapping[str, Sequence[UnsetVariable]] = {}
    plugin_uses: tuple[PluginUse, ...] = ()
    shared_reporters: Section = {}
    faults: tuple[Finding, ...] = ()
    lacks_jobs: bool = False
    lacks_edits: bool = False
    own_host: str | None = None  # this machine's name in ``importedFrom``, which may be a former host name
    unrunnable_jobs: tuple[str, ...] = ()
    windows: tuple[Window, ...] = ()  # those of all ``maintenance`` sections
    site_windows: WindowSet = NO_WINDOWS  # those with ``jobs: ["*"]``

    def name_node(self, hostname: str) -> str:
        """Return the node's name. Outside a cluster, a renamed server keeps the one that its imported jobs have."""
        return (self.own_host or hostname) if self.cluster is None else self.cluster.node_name

    @property
    def catch_up_window(self) -> Seconds:
        """``state.catchUpWindow``. A daemon without a store has the default too, which then covers only a freeze."""
        return DEFAULT_CATCH_UP_WINDOW if self.state is None else self.state.catch_up_window

    @property
    def lacks_env_file(self) -> bool:
        """True if ``--keep-going`` has passed over an ``env_file``. Its variables' names are part of the job-set ID."""
        return any(fault.path[-1:] == ("env_file",) for fault in self.faults)

    @property
    def is_partly_usable(self) -> bool:
        """True if some jobs are left out or will fail, and the others run as the files say."""
        # An edit that does not apply is an ordinary failed reload, which may keep the next daemon from starting.
        return bool(self.faults) and not self.lacks_edits

    def explain_faults(self) -> str | None:
        """Say which parts of the configuration cannot be used, or return None."""
        lines = filter(None, (format_findings(self.faults), self.explain_unread_calendars()))
        return "\n".join(lines) or None

    def explain_unread_calendars(self) -> str | None:
        """Say which calendars keep their jobs from running because a file has never answered, or return None."""
        names = ", ".join(calendar.name for calendar in self.calendars if calendar.horizon == UNREAD_HORIZON)
        return f"the jobs with the calendar {names} do not run, because {NO_ANSWER}" if names else None

    @cached_property
    def secret_sources(self) -> list[Mapping[str, Json]]:
        """The secrets of the sections outside the jobs."""
        stores = [each.section for each in (self.cluster, self.state) if each is not None]
        return list(find_secret_sources([self.sections, *stores, _list_tokens(self.sections.get("web"))]))


def _list_tokens(web: Mapping[str, Json] | None) -> list[Json]:
    """Return the sources of ``web.authTokens``. They stand beside a label and scopes, so their shape hides them."""
    tokens = None if web is None else web.get("authTokens")
    if not isinstance(tokens, list | tuple):
        return []
    entries = [each for each in tokens if isinstance(each, Mapping)]
    return [{key: each[key] for key in each.keys() & SECRET_SOURCES} for each in entries]


class LoadResult(Struct):
    """The result of a load. ``config`` is None exactly if a finding is an error. ``watched`` is always set.

    ``unanswered`` has the paths that ``shares`` has stopped waiting for. ``stamps`` is as in ``Reader``.
    ``reporters`` has the ``report`` blocks that can tell of the errors of a start, best first.
    A daemon calls ``on_applied`` when it puts the configuration into force.
    """

    config: Config | None
    findings: tuple[Finding, ...] = ()
    watched: tuple[str, ...] = ()
    unanswered: tuple[str, ...] = ()
    shares: ShareReads = field(default_factory=ShareReads)
    stamps: Mapping[str, tuple[int, ...]] = {}
    reporters: tuple[Section, ...] = ()
    on_applied: Callable[[], None] = lambda: None


class LoadAborted(Exception):
    """Ends a load at a limit, after an error about it has been recorded."""


class Findings(Struct):
    """A set of findings. A mistake in defaults is recorded once, however many jobs inherit it.

    A value with an unset variable counts as unknown, and gets no further findings.
    If ``offline``, a ``MachineProblem`` becomes a note, and its value counts as unknown too.
    If ``keep_going``, a ``LookupProblem`` of jobs or reporters becomes an advisory, and is listed in ``faults``.
    """

    offline: bool = False
    keep_going: bool = False
    faults: dict[Finding, None] = field(default_factory=dict)
    passed_over: dict[Finding, bool] = field(default_factory=dict)  # each gap's finding, and its ``is_mistake``
    references: dict[tuple[str, KeyPath], list[str]] = field(default_factory=dict)  # the variables of each value
    _places: dict[str, dict[Finding, None]] = field(default_factory=dict)  # by the message of ``add_once``
    _unknown: set[tuple[str, KeyPath]] = field(default_factory=set)
    _above_unknown: set[tuple[str, KeyPath]] = field(default_factory=set)
    _found: dict[Finding, None] = field(default_factory=dict)
    _counts: Counter[Severity] = field(default_factory=Counter)
    _file_order: dict[str, int] = field(default_factory=dict)

    @property
    def has_errors(self) -> bool:
        """True if a finding is an error."""
        return self._counts[Severity.ERROR] > 0

    def add_file(self, file: str) -> None:
        """Give a file its place in the order of the findings, unless it has one."""
        self._file_order.setdefault(file, len(self._file_order))

    def add(self, finding: Finding) -> None:
        """Record a finding unless it is a duplicate. Raise ``LoadAborted`` if there are too many errors."""
        self.add_file(finding.file)
        severity = finding.severity
        if finding in self._found or self._counts[severity] > MAX_FINDINGS:
            return
        self._counts[severity] += 1
        if self._counts[severity] <= MAX_FINDINGS:
            self._found[finding] = None
            return
        kind = "advisories" if severity is Severity.ADVISORY else f"{severity}s"
        message = f"there are more than {MAX_FINDINGS} {kind}; the others are not shown"
        self._found[Finding(finding.file, finding.line, finding.column, (), message, severity)] = None
        if severity is Severity.ERROR:
            raise LoadAborted

    def add_problem(self, problem: Problem, file: str, line: int, column: int, owner: str) -> None:
        """Record a problem at a position. ``owner`` is the distribution whose schema or check found it."""
        problem = self._name_variables(classify(problem), file)
        finding = _locate(problem, file, line, column, owner)
        if self.offline:
            self._note_gap(problem, finding)
        if self.offline and isinstance(problem, MachineProblem):
            if "${" in problem.subject and self.is_unknown(file, problem.path):
                return  # Its variable is listed already.
            self._mark_unknown(file, problem.path)
            self.add_once(note_skipped_check(problem.path, problem.subject, problem.variable), file, line, column)
            return
        if problem.kind is ProblemKind.UNSET_VARIABLE:
            self._mark_unknown(file, problem.path)
        elif self.is_unknown(file, problem.path):
            return
        finding = structs.replace(finding, severity=_choose_severity(problem))
        if problem.is_excused:
            finding = structs.replace(finding, message=finding.message + _DISABLED)
        if self.is_tolerated(problem):
            finding = structs.replace(finding, message=finding.message + _TOLERATED)
            self.faults[finding] = None
            finding = structs.replace(finding, severity=Severity.ADVISORY)
        self.add(finding)

    def _note_gap(self, problem: HostProblem, finding: Finding) -> None:
        """Remember an error that an offline load passes over."""
        is_of_machine = isinstance(problem, MachineProblem)
        if problem.is_excused or (is_of_machine and problem.severity is Severity.ERROR):
            error = structs.replace(finding, severity=Severity.ERROR, allowed=(), owner="cronstable")
            self.passed_over[error] = not is_of_machine

    def is_tolerated(self, problem: Problem) -> bool:
        """Return True if the problem is an error that ``keep_going`` passes over."""
        problem = classify(problem)
        if not self.keep_going or _choose_severity(problem) is not Severity.ERROR:
            return False
        # A malformed ``env_file`` is wrong on every machine, but each run reads it again too.
        is_looked_up = isinstance(problem, LookupProblem) or problem.kind is ProblemKind.MALFORMED_ENV_FILE
        return is_looked_up and _is_read_again(problem)

    def add_references(self, file: str, references: Iterable[tuple[KeyPath, str]]) -> None:
        """Note the path and name of each ``${VAR}``, so that an error about such a value names its variables."""
        for path, name in references:
            self.references.setdefault((file, path), []).append(name)

    def _name_variables(self, problem: HostProblem, file: str) -> HostProblem:
        names = self.references.get((file, problem.path))
        if not names or problem.variable is not None:
            return problem
        if problem.severity is not Severity.ERROR and not problem.is_excused:
            return problem
        origin = "the value comes from the variable " + " and ".join(dict.fromkeys(names))
        return replace(problem, hint=f"{origin}; {problem.hint}" if problem.hint else origin)

    def add_once(self, problem: Problem, file: str, line: int, column: int) -> None:
        """Record a problem at its first position, and only count the others that have the same message."""
        finding = _locate(classify(problem), file, line, column)
        if problem.message not in self._places:
            self.add(finding)
        self._places.setdefault(problem.message, {})[finding] = None

    def remove(self, is_unwanted: Callable[[Finding], bool]) -> None:
        """Forget some advisories or notes."""
        self._found = {finding: None for finding in self._found if not is_unwanted(finding)}

    def is_error(self, problem: Problem) -> bool:
        """Return True if the problem rejects the configuration."""
        is_skipped = self.offline and isinstance(problem, MachineProblem)
        if is_skipped or self.is_tolerated(problem):
            return False
        return _choose_severity(classify(problem)) is Severity.ERROR

    def is_unknown(self, file: str, path: KeyPath) -> bool:
        """Return True if the value at ``path`` is unknown, or is a part or a container of an unknown value."""
        if not self._unknown:
            return False
        return (file, path) in self._above_unknown or any((file, path[:n]) in self._unknown for n in range(len(path)))

    def _mark_unknown(self, file: str, path: KeyPath) -> None:
        if path:
            self._unknown.add((file, path))
            # A whole job or section stays known.
            self._above_unknown.update((file, path[:n]) for n in range(3 if path[0] == "jobs" else 2, len(path) + 1))

    def sorted(self) -> tuple[Finding, ...]:
        """Return the findings sorted by file (in order of first appearance), line and column."""
        order = self._file_order
        return tuple(sorted(map(self._add_count, self._found), key=lambda f: (order[f.file], f.line, f.column)))

    def _add_count(self, finding: Finding) -> Finding:
        others = len(self._places.get(finding.message, ())) - 1
        if others < 1 or finding.kind is ProblemKind.SKIPPED_CHECK:
            return finding
        return structs.replace(finding, message=f"{finding.message} (and in {format_count(others, 'other place')})")


def _choose_severity(problem: HostProblem) -> Severity:
    """A job's file on a share that hangs must not stop the other jobs."""
    if problem.kind is ProblemKind.NO_ANSWER and _is_read_again(problem):
        return Severity.ADVISORY
    return problem.severity


def _is_read_again(problem: Problem) -> bool:
    return not _READ_AGAIN.isdisjoint(problem.path[:1])


def _locate(problem: HostProblem, file: str, line: int, column: int, owner: str = "cronstable") -> Finding:
    return Finding(
        file,
        line,
        column,
        problem.path,
        problem.message,
        problem.severity,
        problem.allowed,
        problem.hint,
        owner,
        problem.kind,
        problem.variable,
    )
