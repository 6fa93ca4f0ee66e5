"""Lists the subcommands that installed plugins add."""

import os

from cronstable.plugin.descriptors import IMPORT_PREFIX, CliCommand
from cronstable.plugin.manager import load_plugins


def list_plugin_commands() -> dict[str, CliCommand]:
    """Return the commands by name, without importers."""
    # The built-in plugins list their commands in the registry, so they need not be loaded.
    provided = load_plugins(os.environ, builtins=()).cli_commands
    return {name: command.descriptor for name, command in provided.items() if not name.startswith(IMPORT_PREFIX)}
