"""Lists the subcommands that installed plugins add."""

from __future__ import annotations

import os

from cronstable.cli.registry import list_commands
from cronstable.plugin.descriptors import CliCommand
from cronstable.plugin.manager import load_plugins


def list_plugin_commands() -> dict[str, CliCommand]:
    """Return the commands by name, without importers and without those that a built-in command hides."""
    # The built-in plugins list their commands in the registry, so they need not be loaded.
    provided, builtin = load_plugins(os.environ, builtins=()).cli_commands, list_commands()
    usable = (name for name in provided if " " not in name and (name not in builtin or builtin[name].replaceable))
    return {name: provided[name].descriptor for name in usable}
