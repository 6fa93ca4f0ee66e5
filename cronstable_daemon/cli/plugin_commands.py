"""Lists the subcommands that installed plugins add."""

import os

from cronstable.plugin.descriptors import IMPORT_PREFIX, CliCommand
from cronstable.plugin.manager import load_plugins


def list_plugin_commands() -> dict[str, CliCommand]:
    """Return the commands by name, without importers."""
    provided = load_plugins(os.environ).cli_commands
    return {name: command.descriptor for name, command in provided.items() if not name.startswith(IMPORT_PREFIX)}
