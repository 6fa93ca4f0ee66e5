"""Checks and parses the section of a job that has a runner instead of a command."""

from collections.abc import Iterator, Mapping
from typing import Final

from msgspec import Struct

from cronstable.config.job_options import OptionsBuilder
from cronstable.config.merge import list_environment
from cronstable.config.plugin_failures import describe_plugin_failure
from cronstable.config.problems import LookupProblem, classify_read_error
from cronstable.config.schema import fill_defaults
from cronstable.config.shell_text import hint_at_home
from cronstable.config.validation.run_results import has_exit_codes
from cronstable.config.validation.secrets import check_secrets
from cronstable.model.finding import Problem, Severity
from cronstable.model.job import JobOptions, Json
from cronstable.model.policies import ClusterPolicy, ConcurrencyPolicy
from cronstable.plugin.descriptors import RunnerBackend
from cronstable.plugin.errors import InvalidSettings
from cronstable.system.text_files import read_leniently

PROCESS_KEYS: Final = ("shell", "user", "group", "workingDirectory", "priority", "env_file", "monitorResources")
"""The keys that need a local process. They are ignored if they come from ``defaults``."""
_CONTAINER_KEYS: Final = {"user": "user", "workingDirectory": "working_dir", "memoryLimit": "mem_limit"}
"""Compose's names for such keys. A remedy names one if the runner has it."""


class ParsedRunner(Struct, frozen=True):
    """A job's runner. ``summary`` is shown in place of a command."""

    name: str
    summary: str
    settings: object


def parse_runner(
    job: Mapping[str, Json], options: JobOptions, builder: OptionsBuilder
) -> tuple[ParsedRunner, list[Problem]]:
    """Parse the runner among a job's own keys, and return it with its problems."""
    name, *others = [key for key in (*builder.plugins.runners, "command") if key in job]
    provided, section = builder.plugins.runners[name], job[name]
    backend = provided.descriptor
    problems = [Problem((name,), f"the job also has `{other}`", hint="keep only one of them") for other in others]
    problems += _check_process_keys(backend, job)
    problems += _check_ignored_keys(backend, job)
    problems += _check_skip_codes(backend, job)
    problems += _check_options(backend, options)
    problems += check_secrets(section, builder.job_rule.props[name], (name,), builder.environ, builder.watched)
    problems += _check_config_files(name, section, builder)
    try:
        filled = fill_defaults(backend.schema, section if isinstance(section, dict) else {})
        settings = filled if backend.parse is None else backend.parse(filled)
        problems += () if backend.check is None else backend.check(settings, options)
        return ParsedRunner(name, name if backend.describe is None else backend.describe(settings), settings), problems
    except InvalidSettings as error:
        problems += describe_plugin_failure((name,), provided.plugin, error)
        # The job is loaded even so if only a share hangs. Its runs then fail with this error.
        return ParsedRunner(name, name, InvalidSettings(error.problems)), problems
    except Exception as error:  # noqa: BLE001 - a plugin can raise anything, and the text may quote a secret
        problems += describe_plugin_failure((name,), provided.plugin, error)
    return ParsedRunner(name, name, None), problems


def _check_config_files(name: str, section: Json, builder: OptionsBuilder) -> Iterator[Problem]:
    for key, rule in builder.job_rule.props[name].props.items():
        if rule.config_file and isinstance(section, dict) and isinstance(path := section.get(key), str):
            builder.watched[path] = None
            try:
                read_leniently(path)
            except OSError as error:
                hint = hint_at_home(path) or "name a file that the daemon's user can read"
                message = f"{path} cannot be read: {error.strerror}"
                kind = classify_read_error(error)
                yield LookupProblem((name, key), message, hint=hint, kind=kind, subject=f"the file {path}")


def _check_process_keys(backend: RunnerBackend, job: Mapping[str, Json]) -> Iterator[Problem]:
    def refuse(key: str, hint: str) -> Problem:
        if (own := _CONTAINER_KEYS.get(key)) in backend.schema.get("properties", {}):
            hint = f"write `{backend.name}.{own}` in its place"
        return Problem((key,), f"needs a local process, and `{backend.name}` starts none", hint=hint)

    if job.get("memoryLimit") is not None:
        yield refuse("memoryLimit", f"remove it, and limit the memory where `{backend.name}` does the work")
    for key in PROCESS_KEYS:
        if job.get(key) is not None and job[key] is not False:
            yield refuse(key, f"remove `{key}`, or set it where `{backend.name}` does the work")
    entries = list_environment(job).get("environment")
    for entry in entries if isinstance(entries, list) and not backend.secret_variables else ():
        if isinstance(entry, dict) and "fromFile" in entry:
            hint = f"remove the entry, and provide the secret {_say_where_secrets_go(backend)}"
            path = ("environment", str(entry["key"]), "fromFile")
            yield Problem(path, f"`{backend.name}` takes no secret variable", hint=hint)


def _check_ignored_keys(backend: RunnerBackend, job: Mapping[str, Json]) -> Iterator[Problem]:
    for dotted, hint in backend.ignored_keys.items():
        value: object = job
        path = tuple(dotted.split("."))
        for key in path:
            value = value.get(key) if isinstance(value, Mapping) else None
        if value not in (None, []):
            yield Problem(path, f"has no effect with `{backend.name}`", Severity.ADVISORY, hint=hint)


def _check_skip_codes(backend: RunnerBackend, job: Mapping[str, Json]) -> Iterator[Problem]:
    if job.get("skipExitCodes") and not has_exit_codes(backend):
        hint = "remove it, and let the work succeed when it has nothing to do"
        yield Problem(("skipExitCodes",), f"needs exit codes, and `{backend.name}` has none", hint=hint)


def _say_where_secrets_go(backend: RunnerBackend) -> str:
    has_key = "secrets" in backend.schema.get("properties", {})
    return f"in `{backend.name}.secrets`" if has_key else f"where `{backend.name}` does the work"


def _check_options(backend: RunnerBackend, options: JobOptions) -> Iterator[Problem]:
    if backend.durable and options.cluster_policy is ClusterPolicy.EVERY_NODE:
        message = f"`{backend.name}` names a run after its occurrence, so the runs of all nodes would collide"
        yield Problem(("clusterPolicy",), message, hint="write `clusterPolicy: Leader` or `PreferLeader` in this job")
    if backend.durable:
        for name in options.secret_params:
            message = f"`{backend.name}` stores the parameters of a run, so none can be secret"
            if backend.secret_variables:
                message = f"another daemon may follow a run of `{backend.name}`, and could not mask a secret parameter"
            yield Problem(("params", name, "secret"), message, hint="pass the name of a secret that the run looks up")
    if backend.cancellable:
        return
    for key, ends_runs, instead in (
        ("executionTimeout", options.execution_timeout is not None, "null"),
        ("concurrencyPolicy", options.concurrency_policy is ConcurrencyPolicy.REPLACE, "Forbid"),
        ("onLeaseLost", options.raw.get("onLeaseLost", "continue") != "continue", "continue"),
    ):
        if ends_runs:
            yield Problem((key,), f"`{backend.name}` cannot end a run", hint=f"write `{key}: {instead}` in this job")
