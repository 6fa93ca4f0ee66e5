"""Imports and runs one of our subcommands, or one of a plugin."""

import difflib
import os
import pkgutil
import signal
import sys
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import click

from cronstable_daemon.cli.help_text import put_examples_first
from cronstable_daemon.cli.registry import COMMANDS
lazy from cronstable.plugin.errors import PluginError
lazy from cronstable.plugin.manager import load_factory, load_plugins

INTERRUPTED: Final = 130


def invoke(name: str, arguments: Sequence[str]) -> int:
    """Run the subcommand ``name`` and return its exit code. For an unknown name, suggest a similar one."""
    try:
        code = _find_and_run(name, arguments)
    except KeyboardInterrupt:
        code = INTERRUPTED
    command = COMMANDS.get(name)
    if code == INTERRUPTED and command is not None and command.ends_by_sigint:
        with suppress(OSError):  # The reader may have been interrupted too.
            sys.stdout.flush()
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        signal.raise_signal(signal.SIGINT)
    return code


def _find_and_run(name: str, arguments: Sequence[str]) -> int:
    if name in COMMANDS:
        return _run(pkgutil.resolve_name(COMMANDS[name].target), name, arguments)

    plugins = load_plugins(os.environ)
    if name not in plugins.cli_commands:
        hint = plugins.explain_missing("command", name)
        if hint is None and name == "validate":
            hint = "use `cronstable --validate-config -c PATH`"
        if hint is None:
            near = difflib.get_close_matches(name, [*COMMANDS, *plugins.cli_commands], n=1)
            hint = f"did you mean {near[0]!r}?" if near else "'cronstable --help' lists the commands"
        print(f"cronstable: there is no command {name!r}; {hint}", file=sys.stderr)
        return 2
    provided = plugins.cli_commands[name]
    try:
        command = load_factory(provided.descriptor.target, provided)
    except PluginError as error:
        print(f"cronstable: {error}", file=sys.stderr)
        return 1
    return _run(command, name, arguments)


def _run(command: object, name: str, arguments: Sequence[str]) -> int:
    if not isinstance(command, click.Command):
        print(f"cronstable: {name} is not a click command", file=sys.stderr)
        return 1
    if not _forwards_options(command):
        # Subcommands inherit this. A command that has its own -h keeps it.
        command.context_settings = {"help_option_names": ["--help", "-h"], **command.context_settings}
    command = put_examples_first(command)
    try:
        result = command.main(list(arguments), prog_name=f"cronstable {name}", standalone_mode=False)
    except click.exceptions.Exit as stop:
        return stop.exit_code
    except click.Abort:
        return INTERRUPTED
    except click.ClickException as error:
        error.show(sys.stderr)
        return error.exit_code
    return result if isinstance(result, int) else 0


def _forwards_options(command: click.Command) -> bool:
    """Return True if the command or a subcommand accepts unknown options, for example for another program."""
    children = command.commands.values() if isinstance(command, click.Group) else ()
    forwards = command.context_settings.get("ignore_unknown_options", command.ignore_unknown_options)
    return bool(forwards) or any(map(_forwards_options, children))
