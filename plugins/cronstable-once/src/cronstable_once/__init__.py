"""Runs a job once across servers, without a daemon: the command ``cronstable once``, and ``Once`` for Python."""

from collections.abc import Iterable

from cronstable.api import CliCommand, hookimpl
lazy from cronstable_once.claim import Run
lazy from cronstable_once.guard import Once
lazy from cronstable_once.times import CallRefused

__all__ = ["CallRefused", "Once", "Run"]


@hookimpl
def cronstable_cli_commands() -> Iterable[CliCommand]:
    """Register ``cronstable once``."""
    yield CliCommand(
        name="once",
        help="Run a command on only one of the servers that call it for a scheduled time.",
        target="cronstable_once.command:once_command",
    )
