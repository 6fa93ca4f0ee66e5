"""Finds out whether the factories of a plugin can be imported. It calls none of them."""

from collections.abc import Iterator, Mapping
from typing import Any

from cronstable.plugin.descriptors import CliCommand, RunnerBackend
from cronstable.plugin.errors import FactoryError, PluginError
from cronstable.plugin.manager import PluginInfo, Plugins, Provided, load_factory


def find_import_error(provided: Provided[Any]) -> FactoryError | None:
    """Import all that a descriptor names. Return the first failure, or None."""
    match provided.descriptor:
        case CliCommand(target=target):
            targets = [target]
        case RunnerBackend(factory=factory, lifespan=str(lifespan)):
            targets = [factory, lifespan]
        case descriptor:
            targets = [descriptor.factory]
    try:
        for target in targets:
            load_factory(target, provided)
    except FactoryError as error:
        return error
    return None


def list_defects(plugins: Plugins, plugin: PluginInfo, *, with_commands: bool) -> Iterator[PluginError]:
    """Yield an error for each feature of a loaded plugin that cannot work."""
    tables: list[Mapping[str, Provided[Any]]] = [
        plugins.election_backends,
        plugins.state_stores,
        plugins.notifiers,
        plugins.services,
        plugins.runners,
        plugins.observers,
        plugins.calendar_sources,
        plugins.rules,
        plugins.log_stores,
    ]
    if with_commands:
        tables.append(plugins.cli_commands)
    for table in tables:
        own = (provided for provided in table.values() if provided.plugin == plugin)
        yield from filter(None, map(find_import_error, own))
    for name, notifier in plugins.notifiers.items():
        if notifier.plugin == plugin and (why := explain_missing_schema(plugins, name)):
            yield PluginError(why)


def explain_missing_schema(plugins: Plugins, name: str) -> str | None:
    """Return why no file can configure the installed notifier ``name``, or None. A fragment may declare its keys."""
    provided = plugins.notifiers.get(name)
    if provided is None or provided.descriptor.schema is not None:
        return None
    paths = (path for fragment in plugins.fragments for path in fragment.descriptor.schemas)
    if any(f".report.{name}." in f"{path}." for path in paths):
        return None
    return (
        f"the notifier `{name}` of plugin {provided.plugin} has no schema, so it cannot be configured; "
        "give its NotifierBackend a `schema`, even if it has no keys"
    )
