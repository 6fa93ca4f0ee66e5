"""Lists the features of plugins that a configuration uses, and imports them for validation.

Calendar sources and admission rules are not listed, because each load calls their factories.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from msgspec.structs import replace

from cronstable.config.document import YamlDocument
from cronstable.config.jobs import JobCollector
from cronstable.config.merge import locate
from cronstable.config.model import Config, Findings, LoadResult, PluginUse
from cronstable.config.plugin_failures import describe_plugin_failure
from cronstable.model.finding import KeyPath
from cronstable.model.job import Job
from cronstable.plugin.descriptors import ServiceProvider
from cronstable.plugin.hints import REPORTING_KEYS
from cronstable.plugin.manager import Plugins, Provided
lazy from cronstable.plugin.factories import find_import_error

type _Keys = Iterator[tuple[Provided[Any], KeyPath]]
"""Features, each with the path of the key that selects it."""


def list_uses(
    config: Config, job_set: JobCollector, documents: Mapping[str, YamlDocument], node: str, root: str
) -> tuple[PluginUse, ...]:
    """Return the first use of each feature on ``node``. ``documents`` holds the file of each top-level section.

    A feature that needs no key is placed at ``root``, the path of the configuration.
    """
    plugins = job_set.options.plugins
    uses = {id(provided): PluginUse(provided, root, 0, 0, ()) for provided in _list_always_used(plugins)}
    for provided, path in _list_section_keys(config, plugins):
        document = documents[str(path[0])]
        uses[id(provided)] = PluginUse(provided, document.file, *document.locate(path)[:2], path)
    for job in _list_distinct_jobs(config, node):
        for provided, path in _list_job_keys(job, plugins):
            if id(provided) not in uses:
                layer, line, column = locate(job_set.list_layers(job.name), path)
                uses[id(provided)] = PluginUse(provided, layer.document.file, line, column, (*layer.prefix, *path))
    return tuple(uses.values())


def import_used(result: LoadResult, *, offline: bool) -> LoadResult:
    """Import what a valid configuration uses. Return the result with a finding for each failure."""
    if result.config is None or not result.config.plugin_uses:
        return result

    findings = Findings(offline)
    for use in result.config.plugin_uses:
        if _is_builtin_service(use.provided):
            continue
        if (error := find_import_error(use.provided)) is not None:
            for problem in describe_plugin_failure(use.path, use.provided.plugin, error):
                findings.add_problem(problem, use.file, use.line, use.column, use.provided.plugin.distribution)
    known = {finding.message for finding in result.findings}  # The load may have skipped the same library.
    new = [finding for finding in findings.sorted() if finding.message not in known]
    return replace(result, config=None if findings.has_errors else result.config, findings=(*result.findings, *new))


def _is_builtin_service(provided: Provided[Any]) -> bool:
    """Such a service needs only the host's libraries, and the web server's import would double a validation's time."""
    return provided.plugin.builtin and isinstance(provided.descriptor, ServiceProvider)


def _list_always_used(plugins: Plugins) -> list[Provided[Any]]:
    """The built-in ones are left out. They need only the host's libraries, and would slow every validation."""
    features: list[Provided[Any]] = [each for each in plugins.services.values() if not each.descriptor.section]
    features += [each for each in plugins.observers.values() if not each.descriptor.key]
    return [each for each in features if not each.plugin.builtin]


def _list_section_keys(config: Config, plugins: Plugins) -> _Keys:
    if config.cluster is not None:
        yield plugins.election_backends[config.cluster.backend.name], ("cluster", "backend")
    if config.state is not None and not config.state.is_default:
        yield plugins.state_stores[config.state.backend.name], ("state", "backend")
    for section in config.settings:
        if (owner := plugins.find_section_owner(section)) is not None:
            yield owner, tuple(section.split("."))
    yield from _list_reporters("notify", config.sections.get("notify"), plugins)


def _list_distinct_jobs(config: Config, node: str) -> Iterator[Job]:
    """Yield the jobs that can run on ``node``, but only one of those that share the keys of plugins."""
    seen = set[int]()
    for job in config.jobs:
        options = job.options
        if id(options.raw) in seen:
            continue
        if options.enabled and options.runs_on(node):
            seen.add(id(options.raw))
            yield job


def _list_job_keys(job: Job, plugins: Plugins) -> _Keys:
    raw = job.options.raw
    if job.runner is not None:
        yield plugins.runners[job.runner], (job.runner,)
    for key in REPORTING_KEYS:
        yield from _list_reporters(key, raw.get(key), plugins)
    for observer in plugins.observers.values():
        if raw.get(observer.descriptor.key) is not None:
            yield observer, (observer.descriptor.key,)


def _list_reporters(key: str, section: object, plugins: Plugins) -> _Keys:
    if not isinstance(section, Mapping) or section.get("enabled") is False:
        return
    report = section.get("report")
    if not isinstance(report, Mapping):
        return
    for name, settings in report.items():
        if name in plugins.notifiers and settings is not None:
            yield plugins.notifiers[name], (key, "report", name)
