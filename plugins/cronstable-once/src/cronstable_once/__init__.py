"""Runs a job once across servers, without a daemon: the command ``cronstable once``, and ``Once`` for Python."""

from collections.abc import Iterable
from importlib import import_module
from typing import TYPE_CHECKING

from cronstable.api import CliCommand, hookimpl

if TYPE_CHECKING:
    from cronstable_once.claim import Run
    from cronstable_once.guard import Once
    from cronstable_once.times import CallRefused
else:

    def __getattr__(name: str) -> object:
        """Import a public name on first use, because every cronstable command loads this module for its hook."""
        module = {"CallRefused": "times", "Once": "guard", "Run": "claim"}.get(name)
        if module is None:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(import_module(f"{__name__}.{module}"), name)


__all__ = ["CallRefused", "Once", "Run"]


@hookimpl
def cronstable_cli_commands() -> Iterable[CliCommand]:
    """Register ``cronstable once``."""
    yield CliCommand(
        name="once",
        help="Run a command on only one of the servers that call it for a scheduled time.",
        target="cronstable_once.command:once_command",
    )
