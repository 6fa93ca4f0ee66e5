"""The hook of ``cronstable import systemd``."""

from collections.abc import Iterable

from cronstable.api import CliCommand, hookimpl


@hookimpl
def cronstable_cli_commands() -> Iterable[CliCommand]:
    """Register ``cronstable import systemd``."""
    yield CliCommand(
        name="import systemd",
        help="Print systemd timers and their services as YAML.",
        target="cronstable_systemd.command:systemd_command",
    )
