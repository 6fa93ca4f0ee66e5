"""Loads the installed plugins and a test's configuration, with the daemon's loaders."""

import os
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from msgspec import structs

from cronstable.config import load
from cronstable.config.model import LoadResult
from cronstable.plugin.hints import FIRST_PARTY
from cronstable.plugin.manager import PluginInfo, Plugins, load_plugins

LOADED_AT: Final = 1_798_761_600


def load_installed(has_tested: Callable[[Plugins], bool]) -> Plugins:
    """Load the plugins without those in CRONSTABLE_DISABLED_PLUGINS, unless the tested one is then missing."""
    plugins = load_plugins(os.environ)
    if has_tested(plugins):
        return plugins
    return load_plugins({})  # A site may keep a plugin out of its daemons until the plugin passes its tests.


def drop_other_checks(plugins: Plugins, tested: PluginInfo | None) -> Plugins:
    """Remove the checks of all third-party plugins but ``tested``. They could refuse a configuration of the kit.

    Their keys stay, because a harness may use them. So does a rule that supplies schedules, which such a job needs.
    The checks of this project's plugins stay too. They judge only their own keys.
    """

    def is_kept(plugin: PluginInfo) -> bool:
        return plugin == tested or plugin.distribution in FIRST_PARTY

    rules = {}
    for name, rule in plugins.rules.items():
        if is_kept(rule.plugin) or rule.descriptor.schedule_key:
            rules[name] = rule
    return structs.replace(
        plugins,
        validators=plugins.validators.select(is_kept),
        job_validators=plugins.job_validators.select(is_kept),
        observers={name: each for name, each in plugins.observers.items() if is_kept(each.plugin)},
        rules=rules,
    )


def name_files(config: str | Mapping[str, str]) -> Mapping[str, str]:
    """Return the texts of a configuration by file name. A single text is a YAML file."""
    return {"cronstable.yaml": config} if isinstance(config, str) else config


def load_texts(
    config: str | Mapping[str, str], plugins: Plugins, environ: Mapping[str, str], *, offline: bool = False
) -> LoadResult:
    """Write the configuration into a temporary directory, and load that. Findings have relative file names."""
    with TemporaryDirectory() as directory:
        for name, text in name_files(config).items():
            path = Path(directory, name)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text, encoding="utf-8")
        result = load(directory, plugins=plugins, environ=environ, hostname="node", now=LOADED_AT, offline=offline)
    findings = (structs.replace(each, file=os.path.relpath(each.file, directory)) for each in result.findings)
    return structs.replace(result, findings=tuple(findings))


def explain_missing(kind: str, name: str, installed: Iterable[str], plugins: Plugins) -> str:
    """Say what to do about a name that no usable plugin has."""
    lines = [
        f"There is no {kind} {name!r}, only {', '.join(installed)}.",
        "Correct the name in the harness, or install your plugin with `pip install -e .`",
    ]
    return "\n".join([*lines, *plugins.list_warnings()])
