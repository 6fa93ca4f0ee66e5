"""Loads as much of a configuration as can run, for ``--keep-going``. The lifecycle's README has the reasons."""

from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from functools import partial
from typing import Final, Protocol

from msgspec import Struct, field
from msgspec.structs import replace

from cronstable.config.files import Reader, Source, is_crontab
from cronstable.config.model import Config, LoadResult
from cronstable.config.schema import compose
from cronstable.model.finding import Finding, ProblemKind, Severity
from cronstable.model.printable import format_count
from cronstable.plugin.manager import Plugins
from cronstable_daemon.loading.file_parts import TopKeys, remove_jobs
from cronstable_daemon.loading.salvage import SalvagingReader

_FILE_LEFT_OUT: Final = "the jobs of this file are left out"
_JOB_LEFT_OUT: Final = "this job is left out"
_FILE_NOT_APPLIED: Final = "the file's last valid version stays in force until a restart"
_UNOPENED_TEXT: Final = "defaults:\n"
"""Stands for a YAML file that cannot be opened. The jobs of a file that includes it are then left out too."""


class SectionMemory(Protocol):
    """Keeps the top-level keys of the last configuration whose files could all be opened, also through a reboot."""

    def read(self) -> Set[str] | None: ...
    def write(self, sections: Set[str]) -> None: ...


class _Plan(Struct):
    """What one load does with each file that has errors. ``texts`` has each file's text, so that it is read once."""

    texts: dict[str, str] = field(default_factory=dict)
    outdated: set[str] = field(default_factory=set)  # the files that have their last valid text
    left_out: set[str] = field(default_factory=set)
    has_unopened_yaml: bool = False
    skipped_jobs: dict[str, set[int]] = field(default_factory=dict)
    errors: list[Finding] = field(default_factory=list)  # those of all rounds
    faults: list[Finding] = field(default_factory=list)  # one for each file or job, with what became of it

    def note(self, errors: Sequence[Finding], effect: str) -> None:
        """Record one of the errors that have this effect. A misspelled key explains why another one is missing."""
        shown = next((error for error in errors if error.kind is ProblemKind.UNKNOWN_KEY), errors[0])
        if more := len(errors) - 1:
            effect = f"and {format_count(more, 'more error')}; {effect}"
        self.faults.append(replace(shown, message=f"{shown.message} ({effect})"))


class _PlannedReader(Reader, kw_only=True):
    """Presents the files as the plan has changed them."""

    plan: _Plan
    keys: TopKeys

    def read_text(self, path: str) -> str:
        if path not in self.plan.texts:
            self.plan.texts[path] = super().read_text(path)
        return self.plan.texts[path]

    def parse_text(self, path: str, text: str) -> Source:
        source = super().parse_text(path, text)
        if path in self.plan.left_out:
            # If the jobs cannot be removed, the next round has the same errors, and ends the load.
            return remove_jobs(source, text, self.keys) or super().parse_text(path, text)
        return replace(source, skipped_jobs=frozenset(self.plan.skipped_jobs.get(path, ())))


class TolerantLoader:
    """Loads in rounds. Each round sets aside the files with errors, until the rest is valid.

    ``load`` is ``config.load`` with its other arguments.
    """

    def __init__(self, load: Callable[..., LoadResult], plugins: Plugins, memory: SectionMemory | None = None) -> None:
        self._load = load
        self._memory = memory
        self._keys = TopKeys.of(compose(plugins))
        self._in_force: Mapping[str, str] = {}  # the text of each file whose jobs all run
        self._env_names: dict[str, frozenset[str]] = {}
        self._has_started = False

    def __call__(self) -> LoadResult:
        plan = _Plan()
        make_reader = partial(_PlannedReader, plan=plan, keys=self._keys)
        load = partial(self._load, make_reader=make_reader, keep_going=True, env_names=self._env_names)
        first = result = load()
        while result.config is None:
            errors = [finding for finding in result.findings if finding.severity is Severity.ERROR]
            plan.errors += errors
            if not self._set_aside(plan, errors, is_first_round=result is first):
                return _refuse(first, plan, "an error may concern a section, or the jobs of other files")
            result = load()
        cluster = result.config.cluster
        if plan.errors and cluster is not None and cluster.elect_leader:
            # As leader, this node would keep the others from running the missing jobs.
            return _refuse(first, plan, "this node takes part in an election")
        has_start_errors = bool(plan.errors) and not self._has_started
        if has_start_errors and not result.config.jobs:
            return _refuse(first, plan, "the errors leave no job")
        if not self._has_all_sections(result.config, plan):
            return _refuse(first, plan, "a file that cannot be opened may hold a section")
        reporters = result.reporters
        if has_start_errors:
            # The only alert may be among the jobs that are left out. A pipe cannot be read for it again.
            reporters = self._load(make_reader=SalvagingReader, keep_going=True).reporters or reporters
        advisories = [replace(finding, severity=Severity.ADVISORY) for finding in plan.faults]
        return replace(
            result,
            config=_add_faults(result.config, plan),
            findings=(*advisories, *result.findings),
            watched=tuple(dict.fromkeys((*first.watched, *result.watched))),
            stamps={**result.stamps, **first.stamps},
            reporters=reporters,
            on_applied=partial(self._remember, plan),
        )

    def _has_all_sections(self, config: Config, plan: _Plan) -> bool:
        """Return False if an unopened file may hold a section. Without ``cluster``, all nodes would run all jobs."""
        sections = {key for keys in config.file_keys.values() for key in keys} - {"jobs", "defaults", "include"}
        if not plan.has_unopened_yaml:
            if self._memory is not None:
                self._memory.write(sections)
            return True
        last = None if self._memory is None else self._memory.read()
        return last is not None and last <= sections and bool(config.jobs)

    def _remember(self, plan: _Plan) -> None:
        self._has_started = True
        incomplete = {*plan.left_out, *plan.skipped_jobs}
        self._in_force = {path: text for path, text in plan.texts.items() if path not in incomplete}

    def _set_aside(self, plan: _Plan, errors: Iterable[Finding], *, is_first_round: bool) -> bool:
        """Leave out the jobs with errors, or use their file's last valid text. Return False if neither can help."""
        by_file: dict[str, list[Finding]] = {}
        for error in errors:
            by_file.setdefault(error.file, []).append(error)
        for path, found in by_file.items():
            if path in plan.outdated or path in plan.left_out:
                return False
            if path in self._in_force:
                if plan.texts.get(path) == self._in_force[path]:
                    return False  # The edit of another file must not stop this file's jobs.
                plan.texts[path] = self._in_force[path]
                plan.outdated.add(path)
                plan.note(found, _FILE_NOT_APPLIED)
            elif path not in plan.texts and not is_crontab(path):
                plan.texts[path] = _UNOPENED_TEXT
                plan.has_unopened_yaml = True
                plan.left_out.add(path)
                plan.note(found, _FILE_LEFT_OUT)
            elif not _skip_jobs(plan, path, found, is_first_round=is_first_round):
                plan.texts.setdefault(path, "")
                plan.left_out.add(path)
                plan.note(found, _FILE_LEFT_OUT)
        return True


def _skip_jobs(plan: _Plan, path: str, errors: Sequence[Finding], *, is_first_round: bool) -> bool:
    """Leave out only the jobs that have the errors, if the file's other jobs can be trusted. Return True if so.

    A mistake in one job may be a line that its neighbour lacks, such as ``user``. An unset variable is no such mistake.
    Nor is an error that shows only in a later round, such as a parent that is left out.
    """
    skipped = plan.skipped_jobs.get(path, set())
    by_job: dict[int, list[Finding]] = {}
    for error in errors:
        is_unset = error.kind is ProblemKind.UNSET_VARIABLE
        match error.path:
            case ("jobs", int(i), *_) if i not in skipped and (is_unset or not is_first_round):
                by_job.setdefault(i, []).append(error)
            case _:
                return False
    plan.skipped_jobs[path] = skipped | by_job.keys()
    for found in by_job.values():
        plan.note(found, _JOB_LEFT_OUT)
    return True


def _refuse(first: LoadResult, plan: _Plan, why: str) -> LoadResult:
    """Return the first round's result. Later rounds may have found errors that it did not reach."""
    note = Finding(plan.errors[-1].file, 0, 0, (), f"--keep-going does not apply, because {why}", Severity.NOTE)
    return replace(first, findings=tuple(dict.fromkeys((*first.findings, *plan.errors, note))))


def _add_faults(config: Config, plan: _Plan) -> Config:
    return replace(
        config,
        faults=(*plan.faults, *config.faults),
        lacks_jobs=bool(plan.left_out or plan.skipped_jobs),
        lacks_edits=bool(plan.outdated),
    )
