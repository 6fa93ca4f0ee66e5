"""Lists the subcommands that installed plugins add."""

import os

from cronstable.cli.registry import list_commands
from cronstable.plugin.descriptors import CliCommand
from cronstable.plugin.manager import load_plugins


def list_plugin_commands() -> dict[str, CliCommand]:
    """Return the commands by name, without importers and without those that a built-in command hides."""
    # The built-in plugins list their commands in the registry, so they need not be loaded.
    provided = load_plugins(os.environ, builtins=()).cli_commands
    builtin = list_commands()
    commands = {}
    for name in provided:
        is_importer = " " in name
        is_hidden = name in builtin and not builtin[name].replaceable
        if not (is_importer or is_hidden):
            commands[name] = provided[name].descriptor
    return commands
