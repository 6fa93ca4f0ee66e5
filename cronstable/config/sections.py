"""Loads the top-level sections of a configuration, such as ``cluster``, ``state`` and ``web``."""

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Final

from msgspec import Struct, field, structs

from cronstable.config import backends
from cronstable.config.backends import Selection
from cronstable.config.calendars import SECTION as CALENDARS
from cronstable.config.document import Map, YamlDocument
from cronstable.config.files import Source
from cronstable.config.interpolate import Interpolator
from cronstable.config.model import ClusterConfig, Findings, StateConfig
from cronstable.config.plugin_failures import describe_plugin_failure
from cronstable.config.problems import MachineProblem
from cronstable.config.report_sections import check_destination, check_reporters
from cronstable.config.schema import ComposedSchema, fill_defaults
from cronstable.config.validation.conversion import NULLS
from cronstable.config.validation.secrets import check_secrets
from cronstable.config.validation.validate import Validation, Validator
from cronstable.model.finding import KeyPath, Problem
from cronstable.model.job import Json
from cronstable.plugin.descriptors import ElectionBackend, Section, StateStoreBackend
from cronstable.plugin.errors import InvalidSettings
from cronstable.plugin.hints import REQUIRED_PLUGINS
from cronstable.plugin.manager import PluginInfo, Plugins
lazy from cronstable.config.validation.required_plugins import check_required_plugins

_NOT_SECTIONS: Final = frozenset({"jobs", "defaults", "include", "maintenance", CALENDARS})


def report_in_file(
    findings: Findings, composed: ComposedSchema, source: Source, problems: Iterable[Problem], plugin: str | None
) -> None:
    """Record problems whose paths start at the top of a file. Without a ``plugin``, a key's owner has found them."""
    for problem in problems:
        line, column, _ = source.document.locate(problem.path)
        findings.add_problem(problem, source.path, line, column, plugin or composed.find_owner(problem.path))


class SectionLoader(Struct):
    """Collects the sections of all files. ``documents`` has the file of each, and ``watched`` their secret files."""

    plugins: Plugins
    environ: Mapping[str, str]
    hostname: str
    findings: Findings
    validator: Validator
    watched: dict[str, None]
    cluster: ClusterConfig | None = None
    state: StateConfig | None = None
    sections: dict[str, Section] = field(default_factory=dict)
    settings: dict[str, object] = field(default_factory=dict)
    documents: dict[str, YamlDocument] = field(default_factory=dict)
    unset: dict[str, list[KeyPath]] = field(default_factory=dict)  # the unset variables by file, and only offline
    guessed: dict[str, list[KeyPath]] = field(default_factory=dict)  # those of them that have got a stand-in
    unparsed_cluster: ClusterConfig | None = None  # offline, if the backend has refused an unset variable

    @property
    def names(self) -> set[str]:
        """The top-level sections in force. The default store counts as ``state``."""
        return set(self.documents) if self.state is None else {*self.documents, "state"}

    @property
    def written_cluster(self) -> ClusterConfig | None:
        """The ``cluster`` section, even if its backend could not read its own keys."""
        return self.cluster or self.unparsed_cluster

    @property
    def knows_cluster(self) -> bool:
        """False if there is a ``cluster`` section, but not even its backend is known."""
        return self.written_cluster is not None or "cluster" not in self.documents

    def select_backends(self, root: Map) -> dict[str, Selection]:
        """Select the backends of the file's ``cluster`` and ``state`` sections, if it has them."""
        selections = {}
        for key, select in (("cluster", backends.select_election), ("state", backends.select_store)):
            section = root.get(key)
            if isinstance(section, str) and section in NULLS:
                section = Map()
            if not isinstance(section, Map):
                continue
            chosen = section.get("backend", backends.DEFAULT_BACKENDS[key])
            if isinstance(chosen, str):
                # An unset variable is reported when the file is interpolated.
                interpolator = Interpolator(self.environ, "")
                selections[key] = select(section, interpolator.expand(chosen, ()), self.plugins)
                if interpolator.problems and self.findings.offline:
                    selections[key].problems[:] = [MachineProblem((key,), "", subject=f"the other keys of `{key}`")]
                elif interpolator.problems:
                    selections[key].problems.clear()
        return selections

    def load(self, source: Source, root: Map, checked: Validation, selections: Mapping[str, Selection]) -> None:
        """Add the sections of a file that has been validated and interpolated."""
        schemas = self.validator.schema["properties"]
        for key, value in root.items():
            if key in _NOT_SECTIONS or key not in schemas:
                continue
            if key == REQUIRED_PLUGINS:
                self._check_required_plugins(source, value)
                continue
            first = self.documents.setdefault(key, source.document)
            if first is not source.document:
                message = (
                    f"`{key}` is configured in {first.file}:{first.locate((key,))[0]} already; it can be given once"
                )
                self._report(source, [Problem((key,), message)])
                continue
            if key in self.validator.composed.defaults_sections:
                continue  # Its values are checked in each job that inherits them.
            selection = selections.get(key)
            if isinstance(value, dict) and selection is not None and isinstance(selection.backend, ElectionBackend):
                self._report(source, backends.check_election_mode(value, selection.backend))
                self._report(source, backends.check_never_lead(value, selection.backend))
            if not isinstance(value, dict) or any(path[:1] == (key,) for path in checked.invalid_paths):
                continue
            problems = self._check_section(key, value)
            self._report(source, problems)
            if selection is not None:
                usable = {k: value.get(k, v) for k, v in selection.usable.items()}
                if isinstance(selection.backend, ElectionBackend):
                    self._load_cluster(source, usable, selection.backend)
                elif selection.backend is not None and not selection.problems:
                    self._load_state(source, usable, selection.backend)
            elif not any(map(self.findings.is_error, problems)):
                section = self.sections[key] = fill_defaults(schemas[key], value)
                self._load_service(source, key, section)

    def add_default_store(self, locate: Callable[[Mapping[str, str]], str | None]) -> None:
        """Use the store that ``locate`` names, if no file has ``state`` or ``cluster``. Call this after all files."""
        provided = self.plugins.state_stores.get(backends.DEFAULT_BACKENDS["state"])
        if provided is None or not self.documents.keys().isdisjoint(("state", "cluster")):
            return
        if (path := locate(self.environ)) is None:
            return
        schema = self.validator.schema["properties"]["state"]
        # Another plugin may have replaced the store, and need other keys.
        with suppress(InvalidSettings):
            state = backends.parse_state({"path": path}, provided.descriptor, schema)
            self.state = structs.replace(state, is_default=True)

    def _check_section(self, key: str, section: dict[str, Json]) -> list[Problem]:
        """Check the secrets and reporters of a top-level section."""
        rule, watched = self.validator.rule.props[key], self.watched
        if key == "notify":
            return list(
                check_reporters(section, rule, key, self.plugins, self.environ, watched, offline=self.findings.offline)
            )
        if key == "heartbeat":
            return check_destination(section, rule, (key,), self.environ, watched)[1]
        return check_secrets(section, rule, (key,), self.environ, watched)

    def _load_cluster(self, source: Source, section: dict[str, Json], backend: ElectionBackend) -> None:
        schema = self.validator.schema["properties"]["cluster"]
        paths = (service.descriptor.section for service in self.plugins.services.values())
        services = {path.removeprefix("cluster.") for path in paths if path.startswith("cluster.")}
        try:
            self.cluster = backends.parse_cluster(section, backend, schema, self.hostname, services)
        except Exception as error:  # noqa: BLE001 - a plugin's failure becomes a finding
            owner = self.plugins.election_backends[backend.name].plugin
            self._report_invalid(source, ("cluster", backend.name), error, owner)
            unparsed = replace(backend, parse=None)
            self.unparsed_cluster = backends.parse_cluster(section, unparsed, schema, self.hostname, services)
            return
        for key, value in self.cluster.service_sections.items():
            if isinstance(value, Mapping):
                self._load_service(source, f"cluster.{key}", value)

    def _load_service(self, source: Source, section: str, value: Mapping[str, Json]) -> None:
        """Parse the settings of the service or log store that owns ``section``, if there is one."""
        service = self.plugins.find_section_owner(section)
        if service is None:
            return
        try:
            parse = service.descriptor.parse
            settings = parse(value) if parse is not None else value
        except Exception as error:  # noqa: BLE001 - a plugin's failure becomes a finding
            self._report_invalid(source, tuple(section.split(".")), error, service.plugin)
            return
        if settings is not None:
            self.settings[section] = settings

    def _load_state(self, source: Source, section: dict[str, Json], backend: StateStoreBackend) -> None:
        try:
            schema = self.validator.schema["properties"]["state"]
            self.state = backends.parse_state(section, backend, schema)
        except Exception as error:  # noqa: BLE001 - a plugin's failure becomes a finding
            owner = self.plugins.state_stores[backend.name].plugin
            prefix = ("state",) if backend.schema is None else ("state", backend.name)
            self._report_invalid(source, prefix, error, owner)

    def _report_invalid(self, source: Source, prefix: KeyPath, error: Exception, owner: PluginInfo) -> None:
        """Report the problems that a plugin has found in its section.

        If it has refused a value with an unset variable, the other problems may only follow from that. So may any
        problem of a section with a stand-in, because the plugin may have compared it with another key.
        """
        problems = describe_plugin_failure(prefix, owner, error)
        unset = [path for path in self.unset.get(source.path, ()) if path[: len(prefix)] == prefix]
        is_refused = any(path[: len(problem.path)] == problem.path for path in unset for problem in problems)
        if is_refused or any(path in self.guessed[source.path] for path in unset):
            subject = f"the other keys of `{'.'.join(map(str, prefix))}`"
            problems = [MachineProblem(prefix, "", subject=subject)]
        self._report(source, problems, owner.distribution)

    def _check_required_plugins(self, source: Source, entries: Json) -> None:
        if isinstance(entries, list):
            self._report(source, check_required_plugins(entries, self.plugins))

    def _report(self, source: Source, problems: Iterable[Problem], plugin: str | None = None) -> None:
        report_in_file(self.findings, self.validator.composed, source, problems, plugin)
