"""The table of built-in subcommands, and the constants that they share. It loads no plugin and no library."""

from enum import Enum
from importlib import import_module
from typing import Final, NamedTuple

from cronstable.plugin.builtins import BUILTIN_COMMANDS, is_installed

OK: Final = 0
FAILED: Final = 1
USAGE: Final = 2

DEFAULT_CONFIG: Final = "/etc/cronstable.d"

COMPLETE_VARIABLE: Final = "_CRONSTABLE_COMPLETE"
"""The variable through which a shell asks for completions (click's convention)."""


class Task(Enum):
    """The groups in which ``--help`` lists the subcommands. The daily ones come first."""

    SEE = "see what happened"
    WORK = "start, repair and stop work"
    WRITE = "write jobs"
    OPERATE = "operate nodes"
    PLAN = "plan schedules"


class Subcommand(NamedTuple):
    """A built-in subcommand. ``target`` names its click command as ``module:attribute``.

    ``--help`` lists the commands of a task in the order of ``place``.
    With ``ends_by_sigint``, Ctrl-C ends the process by that signal. A shell leaves a loop only then.
    """

    task: Task
    place: int
    help: str
    target: str
    ends_by_sigint: bool = False


_LOCAL_COMMANDS: Final = {
    "next": Subcommand(
        Task.SEE, 7, "list the next times an expression or a job is due", "cronstable_daemon.cli.next_runs:next_command"
    ),
    "init": Subcommand(
        Task.WRITE, 1, "write a commented starter configuration", "cronstable_daemon.cli.init:init_command"
    ),
    "import": Subcommand(
        Task.WRITE, 2, "convert a crontab or other schedules to YAML", "cronstable_daemon.cli.importers:import_command"
    ),
    "switch": Subcommand(
        Task.WRITE,
        9,
        "move imported lines out of cron, or back",
        "cronstable_daemon.cli.crontab_import.switch:switch_command",
    ),
    "explain": Subcommand(
        Task.WRITE,
        3,
        "explain a cron expression in plain words",
        "cronstable_daemon.cli.schedule_tools:explain_command",
    ),
    "schema": Subcommand(
        Task.WRITE, 5, "print the JSON Schema of the configuration", "cronstable_daemon.cli.schema:schema_command"
    ),
    "test-alert": Subcommand(
        Task.WRITE,
        7,
        "send a sample through each reporter",
        "cronstable_daemon.cli.alert_test.command:alert_test_command",
    ),
    "state": Subcommand(
        Task.OPERATE,
        4,
        "inspect, check, back up or migrate a state store",
        "cronstable_daemon.cli.state.commands:state_command",
    ),
    "plugins": Subcommand(
        Task.OPERATE, 5, "list the installed plugins and their health", "cronstable_daemon.cli.plugins:plugins_command"
    ),
    "completion": Subcommand(
        Task.OPERATE,
        6,
        "print the completion script for bash, zsh or fish",
        "cronstable_daemon.cli.completion:completion_command",
    ),
}


def list_commands() -> dict[str, Subcommand]:
    """Return the built-in subcommands by name. One of a built-in plugin replaces the host's of the same name."""
    commands = dict(_LOCAL_COMMANDS)
    for module in filter(is_installed, BUILTIN_COMMANDS):
        commands |= import_module(module).COMMANDS
    return commands
