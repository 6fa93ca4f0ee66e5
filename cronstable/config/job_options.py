"""Builds ``JobOptions`` from a job's keys and runs the checks that JSON Schema cannot express."""

import hashlib
import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, tzinfo
from types import MappingProxyType
from typing import Any, Final

from msgspec import Struct, field

from cronstable.config.envfile import EnvFileError, parse_env_file
from cronstable.config.inherited_reporters import check_inheritance, inherit_reporters
from cronstable.config.merge import Layer, deep_merge, list_environment
from cronstable.config.problems import HostProblem, LookupProblem, classify_read_error
from cronstable.config.report_sections import check_observer, check_reporters
from cronstable.config.shell_text import hint_at_home
from cronstable.config.validation.accounts import check_accounts, is_other_user
from cronstable.config.validation.conversion import Rule
from cronstable.config.validation.run_results import check_output_texts, check_skip_codes, has_exit_codes
from cronstable.config.validation.secrets import check_secret_file
from cronstable.config.validation.zone_names import check_known_zone, explain_unknown_zone
from cronstable.config.zones import find_local_zone, find_zone
from cronstable.model.finding import Problem, ProblemKind, Severity
from cronstable.model.job import JobOptions, Json, get_alert_policy
from cronstable.model.job_keys import FAILS_WHEN_FIELDS, JOB_KEYS
from cronstable.model.policies import ClusterPolicy, ConcurrencyPolicy, FailsWhen, OnMissed
from cronstable.plugin.descriptors import JsonSchema
from cronstable.plugin.hints import REPORTING_KEYS
from cronstable.plugin.manager import Plugins
from cronstable.system.text_files import read_leniently
lazy from cronstable.config.validation.params import check_declarations, note_possible_secrets

DROPPABLE_LISTS: Final = ("except", "onlyOn", "tags")
"""The job keys whose inherited list ``[]`` drops."""
_FIELD_BY_KEY: Final = {name: key.field for name, key in JOB_KEYS.items() if key.field is not None}
_THRESHOLDS: Final = ("maxTimeSinceSuccessSeconds", "lateAfterSeconds", "maxRuntimeSeconds", "minRuntimeSeconds")

type _Pairs = tuple[tuple[str, str], ...]


def digest(keys: Mapping[str, Json] | Sequence[Mapping[str, Json]]) -> bytes:
    """Hash job keys and their values into a short cache key."""
    return hashlib.blake2b(repr(keys).encode("utf-8", "surrogatepass"), digest_size=16).digest()


def _drop_defaults(schema: JsonSchema, section: Json) -> Json:
    """Remove the keys that have their default value, so that writing one does not change the job-set ID."""
    if not isinstance(section, dict):
        return section
    defaults = {key: child["default"] for key, child in schema.get("properties", {}).items() if "default" in child}
    return {key: value for key, value in section.items() if key not in defaults or value != defaults[key]}


class FileDefaults(Struct):
    """The merged defaults of a file. ``layers`` are their sources, highest priority first. ``key`` is their hash.

    ``levels`` has the valid keys of each layer, in the order of the merge.
    """

    merged: Mapping[str, Json] = field(default_factory=dict)
    layers: tuple[Layer, ...] = ()
    key: bytes = b""
    levels: tuple[Mapping[str, Json], ...] = ()

    def put_over(self, below: FileDefaults) -> FileDefaults:
        """Return these defaults merged over those that have a lower priority."""
        if not below.layers:
            return self
        merged = deep_merge(below.merged, self.merged)
        levels = (*below.levels, *self.levels)
        return FileDefaults(merged, (*self.layers, *below.layers), digest(levels), levels)


class JobSettings(Struct, frozen=True):
    """A job's options and time zone. The paths of ``problems`` are relative to the job."""

    options: JobOptions
    zone: tzinfo
    problems: tuple[Problem, ...] = ()


class OptionsBuilder(Struct):
    """Builds job options, and caches the time zones and files that it reads.

    ``watched`` collects the files that options refer to. ``env_names`` maps each ``env_file`` to its variable names.
    """

    environ: Mapping[str, str]
    job_rule: Rule
    watched: dict[str, None]
    plugins: Plugins
    offline: bool
    env_names: dict[str, frozenset[str]] = field(default_factory=dict)
    _cache: dict[bytes, JobSettings] = field(default_factory=dict)
    _raw_cache: dict[bytes, tuple[Mapping[str, Json], tuple[Problem, ...]]] = field(default_factory=dict)
    _zones: dict[str, tzinfo | None] = field(default_factory=dict)
    _env_problems: dict[str, list[Problem]] = field(default_factory=dict)
    _secret_problems: dict[str, Problem | None] = field(default_factory=dict)
    _local: tzinfo | None = None

    def is_used(self, key: str) -> bool:
        """Return True if a job has this key of a plugin, itself or from its defaults."""
        return any(key in raw for raw, _ in self._raw_cache.values())

    def list_raw_keys(self) -> list[Mapping[str, Json]]:
        """Return each distinct ``JobOptions.raw`` with its ``user``, which may be None. Invalid jobs count too."""
        all_options = (settings.options for settings in self._cache.values())
        distinct = {(id(each.raw), _guess_user(each)): each.raw for each in all_options}
        return [{**raw, "user": user} for (_, user), raw in distinct.items()]

    def prepare(self, keys: Mapping[str, Json], defaults: FileDefaults) -> JobSettings:
        """Return the options for a job's keys (without name, command and schedule). Equal keys share one object."""
        key = defaults.key + digest(keys)
        if key not in self._cache:
            keys = list_environment(keys)
            merged = deep_merge(defaults.merged, keys) if defaults.merged else keys
            for name in DROPPABLE_LISTS:
                if keys.get(name) == []:
                    # Other lists add to the inherited one. An empty list can only mean to drop it.
                    merged = {**merged, name: []}
            self._cache[key] = self._prepare(_tie_to_server(merged), (*defaults.levels, keys))
        return self._cache[key]

    def resolve_defaults(self, defaults: FileDefaults) -> Mapping[str, Json]:
        """Return the merged defaults with the reporters that a job would inherit."""
        return {**defaults.merged, **inherit_reporters(defaults.merged, defaults.levels, self.job_rule)}

    def _prepare(self, merged: Mapping[str, Json], levels: Sequence[Mapping[str, Json]]) -> JobSettings:
        fields: dict[str, object] = {_FIELD_BY_KEY[key]: value for key, value in merged.items() if key in _FIELD_BY_KEY}
        user = merged.get("user")
        fields["has_other_user"] = isinstance(user, str | int) and is_other_user(user)
        fields["hides_params_by_name"] = True
        for name in self.plugins.runners.keys() & merged.keys():
            backend = self.plugins.runners[name].descriptor
            fields["hides_params_by_name"] = not backend.durable  # A durable runner can keep no parameter secret.
            fields.setdefault("capture_stdout", backend.capture_stdout)
            merged = {**merged, name: _drop_defaults(backend.schema, merged[name])}
            if not has_exit_codes(backend):
                merged.pop("skipExitCodes", None)  # It is refused in the job, and ignored if it comes from `defaults`.
        fields["is_stdout_implied"] = "captureStdout" not in merged and not fields.get("capture_stdout")
        if "concurrencyPolicy" in merged:
            fields["concurrency_policy"] = ConcurrencyPolicy(str(merged["concurrencyPolicy"]))
        if "clusterPolicy" in merged:
            fields["cluster_policy"] = ClusterPolicy(str(merged["clusterPolicy"]))
        fails_when = merged.get("failsWhen")
        if isinstance(fails_when, dict):
            fields["fails_when"] = _read_fails_when(fails_when)
        environment = merged.get("environment")
        entries = []
        if isinstance(environment, list):
            entries = [each for each in environment if isinstance(each, dict)]
        fields["environment"], fields["secret_files"] = _split_variables(entries)
        fields["masked_variables"] = tuple(str(each["key"]) for each in entries if each.get("is_masked"))
        directory = fields.get("working_directory")
        # With a `user`, each run looks up the home on its own node.
        if isinstance(directory, str) and fields.get("user") is None:
            fields["working_directory"] = self._expand_home(directory)
        if hooks := inherit_reporters(merged, levels, self.job_rule):
            fields["merged_hooks"] = {key: merged[key] for key in hooks}
        raw, problems = self._share_raw({k: v for k, v in merged.items() if k not in _FIELD_BY_KEY} | hooks)
        problems += tuple(check_inheritance(merged, hooks, levels, self.environ))
        fields["raw"] = raw
        options = JobOptions(**fields)  # type: ignore[arg-type]  # the schema has checked each of them
        zone, unknown = self._find_zone(options)
        return JobSettings(options, zone, (*unknown, *self._check(options), *self._check_variables(entries), *problems))

    def _share_raw(self, keys: dict[str, Json]) -> tuple[Mapping[str, Json], tuple[Problem, ...]]:
        """Return a shared read-only view of the keys that have no ``JobOptions`` field, and their problems."""
        key = digest(keys)
        known = self._raw_cache.get(key)
        if known is None:
            known = self._raw_cache[key] = (MappingProxyType(keys), tuple(self._check_raw(keys)))
        return known

    def _check_raw(self, keys: Mapping[str, Json]) -> Iterator[Problem]:
        for hook in REPORTING_KEYS:
            value, rule = keys.get(hook), self.job_rule.get_child(hook)
            if isinstance(value, dict) and rule is not None:
                yield from check_reporters(
                    value, rule, hook, self.plugins, self.environ, self.watched, offline=self.offline
                )
        for provided in self.plugins.observers.values():
            key = provided.descriptor.key
            if key in keys and (rule := self.job_rule.get_child(key)) is not None:
                yield from check_observer(provided, keys[key], rule, self.environ, self.watched)
        alert = keys.get("alert")
        if isinstance(alert, dict) and alert.get("enabled") is not False and not alert.get("report"):
            hint = "add `report` with a reporter such as `mail`"
            yield Problem(("alert",), "has no reporter, so alerts are only logged", Severity.ADVISORY, hint=hint)
        if keys.get("onLate") and not _has_threshold(keys.get("sla")):
            hint = f"add `sla` with one of {', '.join(_THRESHOLDS)}"
            yield Problem(("onLate",), "has no effect without an `sla` threshold", hint=hint)

    def _expand_home(self, directory: str) -> str:
        if directory != "~" and not directory.startswith("~/"):
            return directory
        return self.environ.get("HOME", "~") + directory[1:]

    def _find_zone(self, options: JobOptions) -> tuple[tzinfo, list[Problem]]:
        name = options.timezone
        if name is not None:
            if name not in self._zones:
                self._zones[name] = find_zone(name)
            zone = self._zones[name]
            if zone is not None:
                return zone, check_known_zone(name)
            return UTC, [explain_unknown_zone(name)]
        if options.utc:
            return UTC, []
        self._local = self._local or find_local_zone(self.environ)
        return self._local, []

    def _check(self, options: JobOptions) -> list[Problem]:
        problems: list[Problem] = []
        if options.env_file is not None:
            problems += self._check_env_file(options.env_file)
        problems += check_accounts(options)
        problems += _check_after_failures(options)
        problems += check_output_texts(options)
        problems += check_skip_codes(options)
        if options.params:
            problems += check_declarations(options.params)
            problems += note_possible_secrets(options)
        if options.on_nodes and options.cluster_policy is not ClusterPolicy.EVERY_NODE:
            message = f"needs `clusterPolicy: EveryNode`, because with `{options.cluster_policy}` any node may lead"
            hint = (
                "add that to run it on each of these nodes; for one run among several machines, replace `onNodes` and "
                "`command` with `ssh: {hosts: [...], command: ...}`"
            )
            problems.append(Problem(("onNodes",), message, hint=hint))
        exclusive = options.concurrency_policy in (ConcurrencyPolicy.FORBID, ConcurrencyPolicy.REPLACE)
        if options.cluster_scoped and not exclusive:
            message = f"`cluster` has no effect while concurrencyPolicy is `{options.concurrency_policy}`"
            problems.append(Problem(("concurrencyScope",), message, hint="set concurrencyPolicy to Forbid or Replace"))
        return problems

    def _check_variables(self, entries: Sequence[Mapping[str, Json]]) -> Iterator[Problem]:
        """Yield the problems of ``environment``. Their paths have the variable's name in place of an index."""
        for entry in entries:
            name, file = str(entry["key"]), entry.get("fromFile")
            path = ("environment", name)
            # The schema checked the names before variables were expanded, so check them again.
            if not name or "=" in name or "\0" in name or "\0" in str(entry.get("value")):
                yield Problem(path, "the name is empty or contains `=`, or the entry has a NUL")
            elif file is None and "value" not in entry:
                yield Problem(path, "`value` is missing", hint=_hint_at_value(name))
            elif file is not None and "value" in entry:
                yield Problem(path, "has both `value` and `fromFile`", hint="keep only one of them")
            elif file == "":
                yield Problem((*path, "fromFile"), "`fromFile` is empty")
            elif file is not None and (problem := self._check_secret_file(str(file))) is not None:
                yield replace(problem, path=(*path, "fromFile"))

    def _check_secret_file(self, path: str) -> Problem | None:
        if path not in self._secret_problems:
            self.watched[path] = None
            self._secret_problems[path] = check_secret_file((), path, is_variable=True)
        return self._secret_problems[path]

    def _check_env_file(self, path: str) -> list[Problem]:
        if path not in self._env_problems:
            self.watched[path] = None
            self._env_problems[path] = self._read_env_file(path)
        return self._env_problems[path]

    def _read_env_file(self, path: str) -> list[Problem]:
        remarks: list[str] = []
        try:
            self.env_names[path] = frozenset(parse_env_file(read_leniently(path), remarks.append))
        except EnvFileError as error:
            return [HostProblem(("env_file",), f"env_file {path}, {error}", kind=ProblemKind.MALFORMED_ENV_FILE)]
        except OSError as error:
            message = f"env_file {path} cannot be read: {error.strerror}"
            kind, subject = classify_read_error(error), f"the env_file {path}"
            return [LookupProblem(("env_file",), message, hint=hint_at_home(path), kind=kind, subject=subject)]
        return [Problem(("env_file",), f"env_file {path}, {remark}", Severity.ADVISORY) for remark in remarks]


def _tie_to_server(merged: Mapping[str, Json]) -> Mapping[str, Json]:
    """Give an imported ``EveryNode`` job its server as ``onNodes``, unless it has that key."""
    origin = merged.get("importedFrom")
    if not isinstance(origin, dict) or not origin.get("host"):
        return merged
    if "onNodes" in merged or merged.get("clusterPolicy") != ClusterPolicy.EVERY_NODE:
        return merged
    return {**merged, "onNodes": [origin["host"]]}


def _guess_user(options: JobOptions) -> str | int | None:
    """Return the job's user. If that key is lost to a typo, a directory such as ``~ann`` still names the user."""
    directory = options.working_directory or ""
    if options.user is not None or not directory.startswith("~"):
        return options.user
    return directory[1:].partition("/")[0] or None


def _read_fails_when(section: Mapping[str, Any]) -> FailsWhen:
    flags = {name: bool(section[key]) for key, name in FAILS_WHEN_FIELDS.items() if key in section}
    texts = section.get("outputContains")
    return FailsWhen(**flags, output_contains=tuple(texts or ()), retries_stderr=flags.get("produces_stderr", False))


def _check_after_failures(options: JobOptions) -> Iterator[Problem]:
    if (policy := get_alert_policy(options)) is None or policy.after_failures == 1:
        return
    path, hint = ("alert", "afterFailures"), "remove it, or give such a job `alert: {afterFailures: 1}`"
    if options.on_missed is OnMissed.RUN_ALL:
        yield Problem(path, "would hide failed occurrences, and `onMissed: run-all` needs each one", hint=hint)
    elif options.only_if_last_succeeded:
        yield Problem(path, "is never reached, because `onlyIfLastSucceeded` stops the job at one failure", hint=hint)


def _split_variables(entries: Sequence[Mapping[str, Json]]) -> tuple[_Pairs, _Pairs]:
    """Return the variables with a value, and those with a file. If a name has both, its last entry counts."""
    last = {str(entry["key"]): entry for entry in entries}
    files = {name: str(entry["fromFile"]) for name, entry in last.items() if "fromFile" in entry}
    values = ((sys.intern(str(entry["key"])), str(entry["value"])) for entry in entries if "value" in entry)
    return tuple(pair for pair in values if pair[0] not in files), tuple(files.items())


def _hint_at_value(name: str) -> str:
    return f'give it a text, "" to empty it, "${{{name}}}" to pass on that of the daemon, or `fromFile` for a secret'


def _has_threshold(sla: Json) -> bool:
    return isinstance(sla, dict) and any(sla.get(name) for name in _THRESHOLDS)
