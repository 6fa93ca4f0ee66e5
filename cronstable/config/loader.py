"""Loads a configuration from a path and collects all findings. Loading blocks, so keep it off the event loop."""

import os.path
from collections import defaultdict
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Final

from msgspec import Struct, field, structs

from cronstable.config import log_stores
from cronstable.config.backends import Selection, read_never_lead
from cronstable.config.calendars import SECTION as CALENDARS
from cronstable.config.calendars import Calendars
from cronstable.config.document import Map, YamlDocument
from cronstable.config.fault_reporters import get_reporters, list_refusal_reporters
from cronstable.config.files import Reader, Source, list_includes
from cronstable.config.gaps import drop_unfounded, list_gaps, list_unset_variables
from cronstable.config.interpolate import Interpolator
from cronstable.config.job_options import FileDefaults, OptionsBuilder, digest
from cronstable.config.jobs import JobCollector, MergedJobs
from cronstable.config.leader_jobs import check_fixed_leader, list_account_files
from cronstable.config.limits import MAX_DEFAULTS, MAX_INCLUDE_DEPTH, MAX_JOBS, TOO_MANY_JOBS
from cronstable.config.maintenance import SECTION as MAINTENANCE
from cronstable.config.maintenance import WindowCollector
from cronstable.config.merge import Layer, deep_merge, list_environment
from cronstable.config.model import Config, Findings, LoadAborted, LoadResult
from cronstable.config.named_variables import pass_named_variables
from cronstable.config.own_host import find_own_host
from cronstable.config.plugin_uses import list_uses
from cronstable.config.problems import excuse_disabled
from cronstable.config.schema import compose
from cronstable.config.sections import SectionLoader, report_in_file
from cronstable.config.typed_variables import TypedVariables
from cronstable.config.validation import all_jobs, no_effect, peers, set_up
from cronstable.config.validation.alerts import check_alerts
from cronstable.config.validation.host_zone import check_host_zone
from cronstable.config.validation.notify import check_min_nodes, read_min_duration, read_min_nodes
from cronstable.config.validation.validate import Validation, Validator
from cronstable.config.validation.variables import VariableChecks
from cronstable.config.zones import LOCALTIME, find_local_zone, list_zone_files
from cronstable.model.finding import Finding, KeyPath, Problem, Severity
from cronstable.model.fingerprint import compute_job_set_id
from cronstable.model.job import Job, Json
from cronstable.model.job_rules import NO_RULES, JobRules
from cronstable.model.maintenance import NO_WINDOWS, WindowSet
from cronstable.plugin.descriptors import Section
from cronstable.plugin.hints import SHARED_DEFAULTS
from cronstable.plugin.manager import Plugins
from cronstable.system.node_files import locate_default_store
lazy from cronstable.config.crontabs.jobs import CrontabJobs
lazy from cronstable.config.validation.admission import RuleBuilder
lazy from cronstable.config.validation.imported_jobs import check_imported_jobs
lazy from cronstable.config.validation.maintenance import check_windows
lazy from cronstable.config.validation.unknown_keys import add_plugin_hint, name_plugin_user

_UNKNOWN_SCHEDULE: Final = "@daily"
"""Takes the place of a schedule with an unset variable in offline validation, so that other jobs find their parent."""


def load(
    path: str,
    *,
    plugins: Plugins,
    environ: Mapping[str, str],
    hostname: str,
    now: float,
    offline: bool = False,
    make_reader: Callable[[Findings], Reader] = Reader,
    withheld: Container[str] = frozenset(),
    keep_going: bool = False,
    env_names: dict[str, frozenset[str]] | None = None,
    read_former_hosts: Callable[[], Sequence[str]] = tuple,
    locate_store: Callable[[Mapping[str, str]], str | None] = locate_default_store,
) -> LoadResult:
    """Load the file or directory ``path`` and its includes. Invalid input gives findings, never an exception.

    ``environ`` supplies ``${VAR}`` values and secrets. ``hostname`` is the default node name. ``now`` is the Unix time,
    for warnings about dates. ``offline`` turns what this machine lacks into notes and ``Config.gaps``. No
    daemon may run such a result. ``make_reader`` can select a part of the files. ``withheld`` names variables that the
    caller has left out of ``environ``. They count as unset even where they have a default.

    ``keep_going`` is as in ``Findings``. ``env_names`` keeps the variable names of each ``env_file`` between loads, so
    that the job-set ID stays the same while such a file is missing. ``read_former_hosts`` returns the names under which
    this machine has imported crontabs. ``locate_store`` returns the path of the default store, given ``environ``.
    """
    findings = Findings(offline, keep_going)
    reader = make_reader(findings)
    composed = compose(plugins)
    if composed.conflicts:
        for message in composed.conflicts:
            findings.add(Finding(path, 0, 0, (), message))
        return LoadResult(None, findings.sorted(), ())
    validator = Validator(composed)
    env_names = {} if env_names is None else env_names
    options = OptionsBuilder(environ, validator.job_rule, reader.watched, plugins, offline, env_names)
    calendars = Calendars(plugins, findings, reader.watched, now)
    job_set = JobCollector(options, composed, findings, int(now), calendars)
    variables = VariableChecks(job_set, environ)
    top = SectionLoader(plugins, environ, hostname, findings, validator, reader.watched)
    loader = _Loader(
        plugins, environ, hostname, findings, reader, validator, options, job_set, calendars, variables, withheld, top
    )
    try:
        for entry in reader.list_files(path):
            source = reader.read(entry)
            if source is not None:
                loader.check_file(source, ())
        loader.load_files()
        top.add_default_store(locate_store)
        return loader.finish(path, find_own_host(job_set.jobs, hostname, read_former_hosts))
    except LoadAborted:
        return LoadResult(None, findings.sorted(), tuple(reader.watched))


class _CheckedFile(Struct, frozen=True):
    """A YAML file that has been validated and interpolated. ``invalid`` and ``unset`` have not been reported yet."""

    source: Source
    root: Map
    checked: Validation
    selections: Mapping[str, Selection]
    defaults: FileDefaults
    invalid: list[Problem]
    unset: list[Problem]


class _Loader(Struct, dict=True):
    """The state of one call to ``load``. ``top`` loads the top-level sections.

    All files are checked before the first job is built, because any file can have ``sharedDefaults``.
    """

    plugins: Plugins
    environ: Mapping[str, str]
    hostname: str
    findings: Findings
    reader: Reader
    validator: Validator
    options: OptionsBuilder
    job_set: JobCollector
    calendars: Calendars
    variables: VariableChecks
    withheld: Container[str]
    top: SectionLoader
    _done: dict[int, FileDefaults] = field(default_factory=dict)
    _files: list[_CheckedFile | Source] = field(default_factory=list)  # in the order of their jobs; crontabs are bare
    _referenced: set[str] = field(default_factory=set)  # the name of each `${VAR}`
    _job_variables: set[str] = field(default_factory=set)
    _job_name_variables: set[str] = field(default_factory=set)
    _file_keys: dict[str, set[str]] = field(default_factory=dict)
    _includes: defaultdict[str, list[str]] = field(default_factory=lambda: defaultdict(list))  # by including file
    _empty_files: set[str] = field(default_factory=set)
    _job_count: int = 0

    @cached_property
    def windows(self) -> WindowCollector:
        """The ``maintenance`` sections."""
        return WindowCollector(self.job_set, self.environ)

    def finish(self, path: str, own_host: str | None) -> LoadResult:
        """Run the checks that span all files and return the result."""
        self.job_set.apply_calendars()
        self._apply_log_store()
        pass_named_variables(self.job_set, self._referenced)
        node = self._name_node(own_host)
        self.job_set.check_pinned(node)
        self._check_imported_jobs(node, own_host)
        # A job that takes the times of its parents has no schedule yet, and so gets no advisory about its zone.
        check_host_zone(self.job_set, self._list_enabled_yaml_jobs(), self.environ)
        self.variables.check(self._list_enabled_yaml_jobs())
        rules = self._build_rules(path)
        self._apply_windows(rules)
        if not self.findings.has_errors:
            self._check_effects()
            check_alerts(self.job_set, self.plugins)
            all_jobs.check_all_jobs(self.job_set, self.plugins, path, self._list_sections(), self.top.documents)
        all_jobs.warn_of_unseen_crontabs(self.job_set, self.plugins)
        self.reader.warn_of_ignored_crontabs()
        if "state" not in self.top.names and self.top.knows_cluster:
            set_up.check_jobs_without_state(self.job_set, self.top.written_cluster)
        if self.top.cluster is not None and peers.has_peers(self.top.cluster) and not self.findings.has_errors:
            set_up.check_peer_cluster(self.job_set, self.top.cluster, self.top.state, self.top.documents)
        self._advise_of_unrunnable_jobs()
        self._watch_accounts()
        self._watch_zones()
        gaps = tuple(list_gaps(self.job_set, self.top.unset, self.top.guessed))
        drop_unfounded(self.job_set, gaps)
        findings = self.findings.sorted()
        watched = tuple(self.reader.watched)
        reporters = self._list_refusal_reporters(node)
        if self.findings.has_errors:
            return LoadResult(None, findings, watched, stamps=self.reader.stamps, reporters=reporters)
        self.reader.clear_cache()
        jobs = tuple(self.job_set.jobs)
        config = Config(
            jobs=jobs,
            cluster=self.top.written_cluster,
            sections=self.top.sections,
            settings=self.top.settings,
            logging=self.top.sections.pop("logging", None),
            job_set_id=compute_job_set_id(jobs, self._get_env_file_names),
            state=self.top.state,
            calendars=tuple(self.calendars.usable.values()),
            rules=rules,
            section_files={key: document.file for key, document in self.top.documents.items()},
            job_variables=self._job_variables,
            job_name_variables=self._job_name_variables,
            file_keys=self._file_keys,
            empty_files=self._empty_files,
            min_nodes=read_min_nodes(self.top.sections.get("notify", {})),
            min_problem_duration=read_min_duration(self.top.sections.get("notify", {})),
            gaps=gaps,
            unset_variables=list_unset_variables(self.job_set, self.environ) if self.findings.offline else {},
            shared_reporters=get_reporters(self.job_set.shared.merged.get("alert")),
            faults=tuple(self.findings.faults),
            own_host=own_host,
            unrunnable_jobs=tuple(self.job_set.unrunnable),
            windows=tuple(self.windows.usable),
            site_windows=WindowSet(each for each in self.windows.usable if each.covers_all) or NO_WINDOWS,
        )
        uses = list_uses(config, self.job_set, self.top.documents, node, path)
        config = structs.replace(config, plugin_uses=uses)
        return LoadResult(config, findings, watched, stamps=self.reader.stamps, reporters=reporters)

    def _apply_windows(self, rules: JobRules) -> None:
        self.windows.apply(rules)
        if self.windows.usable and not self.findings.has_errors:
            check_windows(self.windows, self.top.cluster or self.top.unparsed_cluster, self.top.state)

    def _advise_of_unrunnable_jobs(self) -> None:
        for name in self.job_set.unrunnable[:1]:
            for problem in check_fixed_leader(self.top.cluster):
                self.job_set.report_at(name, problem, "cronstable")

    def _name_node(self, own_host: str | None) -> str:
        """Return the name that ``Config.name_node`` will give, and adapt the jobs if it is a former host name."""
        if self.top.cluster is not None:
            return self.top.cluster.node_name
        if own_host is not None and own_host != self.hostname:
            self.job_set.keep_former_name(own_host, self.hostname)
        return own_host or self.hostname

    def _check_imported_jobs(self, node: str, own_host: str | None) -> None:
        if any(job.options.imported_from or not job.options.utc for job in self._list_enabled_yaml_jobs()):
            check_imported_jobs(self.job_set, self.top.cluster, node, own_host, find_local_zone(self.environ))

    def _list_sections(self) -> Mapping[str, Section]:
        """Return the sections as ``cronstable_check_jobs`` gets them."""
        if (cluster := self.top.cluster) is None:
            return self.top.sections
        in_force: Section = {"nodeName": cluster.node_name, "electLeader": cluster.elect_leader}
        return {**self.top.sections, "cluster": {**cluster.section, **in_force}}

    def _list_refusal_reporters(self, node: str) -> tuple[Section, ...]:
        job_keys = [*map(self.options.resolve_defaults, self._done.values()), *self.options.list_raw_keys()]
        notify = self.top.sections.get("notify", {})
        return list_refusal_reporters(notify, self.job_set.shared.merged, job_keys, {node, self.hostname})

    def _apply_log_store(self) -> None:
        sections = [each.descriptor.section for each in log_stores.list_log_stores(self.plugins, self.top.settings)]
        for section in sections[1:]:
            problem = Problem((section,), f"`{sections[0]}` is a log store too", hint="keep only one of the two")
            self.job_set.report_once(Layer(self.top.documents[section], ()), problem)
        if sections:
            for job in log_stores.capture_stdout(self.job_set.jobs):
                self.job_set.replace(job)

    def _list_enabled_yaml_jobs(self) -> list[Job]:
        return [job for job in self.job_set.jobs if job.options.enabled and not job.options.from_crontab]

    def _check_effects(self) -> None:
        """Report the keys that can have no effect."""
        documents = self.top.documents
        no_effect.check_jobs(self.job_set, self._list_enabled_yaml_jobs(), self.top.names, self.plugins)
        if self.top.cluster is not None and self.top.cluster.elect_leader:
            set_up.check_elected_starts(self.job_set)
        if "notify" in documents:
            root = Layer(documents["notify"], ())
            jobs = self.job_set.by_name.values()
            for problem in no_effect.check_notify(root.keys["notify"], jobs, self.top.names, self.plugins):
                self.job_set.report_once(root, problem)
            if self.top.knows_cluster:
                for problem in check_min_nodes(root.keys["notify"], self.top.written_cluster, documents):
                    self.job_set.report_once(root, problem)

    def _watch_accounts(self) -> None:
        """Watch the local accounts, so that a leader that loses a job's user gives way before the job is due."""
        if self.findings.keep_going and self.top.cluster is not None and self.top.cluster.elect_leader:
            self.reader.watched.update(dict.fromkeys(list_account_files(self.job_set.jobs)))

    def _watch_zones(self) -> None:
        """Watch the files of the jobs' time zones, so that new rules cause a reload."""
        jobs = self.job_set.jobs
        schedules = [*(job.schedule for job in jobs), *(window.schedule for window in self.windows.usable)]
        for name in sorted({getattr(schedule.zone, "key", "") for schedule in schedules}):
            self.reader.watched.update(dict.fromkeys(list_zone_files(name)))
        if any(job.options.timezone is None and not job.options.utc for job in jobs):
            self.reader.watched[LOCALTIME] = None

    def _build_rules(self, path: str) -> JobRules:
        """Build the admission rules that the configuration uses. Build none after an error: jobs may be missing."""
        providers = []
        for provided in self.plugins.rules.values():
            keys = provided.descriptor.keys
            is_always_on = not keys
            has_section = not keys.isdisjoint(self.top.sections)
            if is_always_on or has_section or any(map(self.options.is_used, provided.descriptor.job_keys)):
                providers.append(provided)
        if not providers or self.findings.has_errors:
            return NO_RULES

        cluster = self.top.cluster
        has_state = "state" in self.top.names
        election = cluster.backend.capabilities if cluster is not None and cluster.elect_leader else None
        builder = RuleBuilder(self.job_set, path, self.top.sections, self.top.documents, election, has_state)
        return builder.build(providers)

    def _get_env_file_names(self, job: Job) -> frozenset[str]:
        return self.options.env_names.get(job.options.env_file or "", frozenset())

    def check_file(self, source: Source, parents: tuple[str, ...]) -> FileDefaults:
        """Validate and interpolate a file and its includes. Return the defaults that an including file inherits.

        Only a file without jobs passes on its defaults. ``parents`` is the chain of including files.
        """
        done = self._done.get(id(source))
        if done is not None:
            return done
        document, root = source.document, source.document.root
        self._file_keys[source.path] = set(root or ()) - {"jobs"}
        if source.is_empty:
            self._empty_files.add(source.path)
        if root is None:
            self.findings.add_file(source.path)
            self._files.append(source)
            return self._done.setdefault(id(source), FileDefaults())
        self._count_jobs(source, len(_list_jobs(root)))
        typed = self._expand_typed(source)
        selections = self.top.select_backends(root)
        checked = self.validator.check(document, {key: selection.usable for key, selection in selections.items()})
        for selection in selections.values():
            self._report(source, selection.problems)
        invalid = [self._explain(typed.mask(each), root) for each in checked.problems]
        if not checked.complete:
            self._report(source, invalid)
            raise LoadAborted
        unset = self._interpolate(source, root, checked, typed.interpolator)
        defaults = self._load_defaults(source, root, checked, parents, unset)
        self.findings.add_file(source.path)
        self._files.append(_CheckedFile(source, root, checked, selections, defaults, invalid, unset))
        has_jobs = root.get("jobs") or "jobs" in source.removed_keys
        inherited = self._done[id(source)] = FileDefaults() if has_jobs else defaults
        return inherited

    def load_files(self) -> None:
        """Build the jobs and sections of all checked files."""
        self.job_set.shared = self._find_shared_defaults()
        clusters = (file.root.get("cluster") for file in self._files if isinstance(file, _CheckedFile))
        self.job_set.never_leads = any(read_never_lead(each) for each in clusters)
        # A job can inherit an unset variable from a later file, and must get no error about that value.
        for file in self._files:
            if isinstance(file, _CheckedFile):
                self._report_checks(file)
        for file in self._files:
            if isinstance(file, _CheckedFile):
                self._load_yaml(file)
            elif file.crontab is not None:
                self._load_crontab(file, file.crontab)
        self._files.clear()

    def _find_shared_defaults(self) -> FileDefaults:
        """Return the first ``sharedDefaults``. A second one is reported like any repeated section."""
        if SHARED_DEFAULTS in self.validator.composed.defaults_sections:
            for file in self._files:
                if isinstance(file, _CheckedFile) and SHARED_DEFAULTS in file.root:
                    return _read_defaults(file.source.document, SHARED_DEFAULTS, file.checked)
        return FileDefaults()

    def _load_crontab(self, source: Source, text: str) -> None:
        jobs = list(CrontabJobs(source.path, text, self.job_set))
        self._count_jobs(source, len(jobs))
        self.job_set.add_jobs(jobs)

    def _report_checks(self, file: _CheckedFile) -> None:
        """Report what the schema has found in a file, and its unset variables."""
        defaults = file.defaults.put_over(self.job_set.shared)
        unset = (problem for problem in file.unset if not _is_in_jobs(problem, file.source.skipped_jobs))
        self._report(file.source, [_excuse_if_disabled(each, file.root, defaults) for each in (*file.invalid, *unset)])

    def _load_yaml(self, file: _CheckedFile) -> None:
        source, root, checked = file.source, file.root, file.checked
        defaults = file.defaults.put_over(self.job_set.shared)
        for i, job in enumerate(_list_jobs(root) if source.skipped_jobs else ()):
            if i in source.skipped_jobs and isinstance(job, Map):
                checked.invalid_keys[i] = set(job)  # A job without usable keys is neither added nor checked.
        self.job_set.add_file(source.document, checked, defaults)
        for included in self._includes[source.path]:
            self._file_keys[source.path] |= self._file_keys[included]
        self.top.load(source, root, checked, file.selections)
        if isinstance(section := root.get(CALENDARS), dict):
            unusable = [*checked.invalid_paths, *(problem.path for problem in file.unset)]
            self.calendars.add_file(source.document, section, unusable)
        if isinstance(windows := root.get(MAINTENANCE), list):
            bad = [*checked.invalid_paths, *(problem.path for problem in (*file.invalid, *file.unset))]
            self.windows.add_file(source, windows, defaults, bad)
        invalid = (_excuse_if_disabled(problem, root, defaults) for problem in file.invalid)
        if all(problem.severity is Severity.ADVISORY for problem in invalid):
            self._run_plugin_checks(source, root, defaults, checked)

    def _count_jobs(self, source: Source, count: int) -> None:
        self._job_count += count
        if count:
            self._file_keys[source.path].add("jobs")
        if self._job_count > MAX_JOBS:
            self._abort(source, Problem(("jobs",), TOO_MANY_JOBS))

    def _abort(self, source: Source, problem: Problem) -> None:
        self._report(source, [problem])
        raise LoadAborted

    def _explain(self, problem: Problem, root: Map) -> Problem:
        problem = add_plugin_hint(problem, self.plugins, self.validator.composed)
        return name_plugin_user(problem, _list_jobs(root))

    def _expand_typed(self, source: Source) -> TypedVariables:
        verbatim = {name: runner.descriptor.verbatim for name, runner in self.plugins.runners.items()}
        directory = os.path.dirname(source.path)
        interpolator = Interpolator(self.environ, directory, verbatim, self.validator.rule, self.withheld)
        typed = TypedVariables(source.document, interpolator)
        typed.expand(source.document.root)
        self.findings.add_references(source.path, interpolator.references)
        if self.findings.offline:
            self.top.guessed[source.path] = typed.guessed
        return typed

    def _interpolate(self, source: Source, root: Map, checked: Validation, interpolator: Interpolator) -> list[Problem]:
        defaults_sections = self.validator.composed.defaults_sections
        if checked.interpolate_sections:
            for key, value in root.items():
                if key in defaults_sections and isinstance(value, Map):
                    interpolator.expand_job(value, (key,))
                elif key != "jobs":
                    interpolator.expand_section(key, root)
        jobs = _list_jobs(root)
        for i in checked.jobs_to_interpolate:
            job = jobs[i]
            assert isinstance(job, Map)
            interpolator.expand_job(job, ("jobs", i))
        self.findings.add_references(source.path, interpolator.references)
        self.variables.add_file(source.path, interpolator.references)
        for path, name in interpolator.references:
            self._referenced.add(name)
            if path[0] == "jobs" or path[0] in defaults_sections:
                self._job_variables.add(name)
            if path[0] == "jobs" and path[2:] == ("name",):
                self._job_name_variables.add(name)
        for remark in interpolator.remarks:
            self.job_set.report_once(Layer(source.document, ()), remark)
        self.top.unset[source.path] = [problem.path for problem in interpolator.problems if self.findings.offline]
        for path in self.top.unset[source.path]:
            match path:
                case ("jobs", int(i), "schedule", *_) if isinstance(job := jobs[i], Map):
                    job["schedule"] = _UNKNOWN_SCHEDULE
        return interpolator.problems

    def _load_defaults(
        self, source: Source, root: Map, checked: Validation, parents: tuple[str, ...], unset: Sequence[Problem]
    ) -> FileDefaults:
        """Load the included files and merge this file's defaults over theirs."""
        merged: Mapping[str, Json] = {}
        layers: tuple[Layer, ...] = ()
        levels: tuple[Mapping[str, Json], ...] = ()
        chain = (*parents, os.path.realpath(source.path))
        for i, path in list_includes(root):
            if any(problem.path == ("include", i) for problem in unset):
                continue
            target = os.path.join(os.path.dirname(source.path), path)
            inherited = self._include(source, i, target, chain)
            merged = deep_merge(merged, inherited.merged)
            layers = (*inherited.layers, *layers)
            levels += inherited.levels
            if len(layers) > MAX_DEFAULTS:
                message = f"this file inherits more than {MAX_DEFAULTS} `defaults` sections"
                self._abort(source, Problem(("include", i), message, hint="include each file once"))
        included = FileDefaults(merged, layers, levels=levels)
        return _read_defaults(source.document, "defaults", checked).put_over(included)

    def _include(self, source: Source, i: int, target: str, chain: tuple[str, ...]) -> FileDefaults:
        path: KeyPath = ("include", i)
        if len(chain) > MAX_INCLUDE_DEPTH:
            message = f"includes are nested more than {MAX_INCLUDE_DEPTH} levels deep"
            self._abort(source, Problem(path, message, hint="list the files in one `include`"))
        if "\0" in target:
            self._report(source, [Problem(path, "the path contains a NUL character")])
            return FileDefaults()
        if os.path.realpath(target) in chain:
            names = [os.path.basename(name) for name in (*chain[chain.index(os.path.realpath(target)) :], target)]
            self._report(source, [Problem(path, f"the files include each other: {' -> '.join(names)}")])
            return FileDefaults()
        if not os.path.isfile(target):
            self.reader.watched[target] = None
            reason = "is a directory; name the files in it" if os.path.isdir(target) else "does not exist"
            self._report(source, [Problem(path, f"the included file {target} {reason}")])
            return FileDefaults()
        if (included := self.reader.read(target)) is None:
            return FileDefaults()
        may_lack_defaults = included.removed_keys and "jobs" not in included.removed_keys
        if may_lack_defaults and not source.removed_keys:
            self._report(source, [Problem(path, f"the included file {target} has errors, so its defaults are unknown")])
        self._includes[source.path].append(included.path)
        return self.check_file(included, chain)

    def _run_plugin_checks(self, source: Source, root: Map, defaults: FileDefaults, checked: Validation) -> None:
        """Run the plugins' ``cronstable_check_config`` hooks on the parts of a file that passed the schema."""
        hidden = {"jobs", "include", *(path[0] for path in checked.invalid_paths)}
        config: dict[str, Json] = {key: value for key, value in root.items() if key not in hidden}
        for key in config.keys() & self.top.sections.keys():
            config[key] = dict(self.top.sections[key])
        jobs = _list_jobs(root)
        valid = [i for i in range(len(jobs)) if i not in checked.invalid_keys]
        config["jobs"] = MergedJobs([jobs[i] for i in valid], defaults.merged)  # type: ignore[assignment]  # a lazy list
        for plugin, problem in self.plugins.check_config(config):
            self._report(source, [_excuse_if_disabled(_renumber(problem, valid), root, defaults)], plugin.distribution)

    def _report(self, source: Source, problems: Iterable[Problem], plugin: str | None = None) -> None:
        report_in_file(self.findings, self.validator.composed, source, problems, plugin)


def _read_defaults(document: YamlDocument, section: str, checked: Validation) -> FileDefaults:
    """Return the valid keys of a file's ``defaults`` or ``sharedDefaults``."""
    assert document.root is not None
    written = document.root.get(section)
    if not isinstance(written, dict):
        return FileDefaults()
    paths = (*checked.invalid_paths, *(problem.path for problem in checked.problems))
    bad = {path[1] for path in paths if len(path) > 1 and path[0] == section}
    valid = list_environment({key: value for key, value in written.items() if key not in bad})
    return FileDefaults(valid, (Layer(document, (section,)),), digest(valid), levels=(valid,))


def _list_jobs(root: Map) -> list[Json]:
    jobs = root.get("jobs")
    return jobs if isinstance(jobs, list) else []


def _is_in_jobs(problem: Problem, indexes: Container[int]) -> bool:
    match problem.path:
        case ("jobs", int(i), *_):
            return i in indexes
    return False


def _renumber(problem: Problem, indexes: Sequence[int]) -> Problem:
    """Translate the problem's index among the selected jobs into the job's index in its file."""
    match problem.path:
        case ("jobs", int(i), *rest) if 0 <= i < len(indexes):
            return replace(problem, path=("jobs", indexes[i], *rest))
    return problem


def _excuse_if_disabled(problem: Problem, root: Map, defaults: FileDefaults) -> Problem:
    """Return the problem as an advisory if it concerns only disabled jobs."""
    match problem.path:
        case ("jobs", int(i), *_):
            jobs = _list_jobs(root)[i : i + 1]
        case ("defaults", *keys) if keys != ["enabled"]:
            jobs = _list_jobs(root)
        case _:
            jobs = []
    default = defaults.merged.get("enabled")
    are_disabled = all(isinstance(job, dict) and job.get("enabled", default) is False for job in jobs)
    return excuse_disabled(problem) if jobs and are_disabled else problem
