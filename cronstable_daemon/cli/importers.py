"""``cronstable import``, whose subcommands come from the host and from plugins."""

import os

import click

from cronstable.plugin.descriptors import IMPORT_PREFIX
from cronstable.plugin.errors import PluginError
from cronstable.plugin.manager import load_factory, load_plugins
from cronstable_daemon.cli.crontab_import.command import crontab_command
from cronstable_daemon.cli.help_text import put_examples_first


def _list_importers() -> dict[str, str]:
    """Return the help line of each subcommand, without importing it."""
    provided = load_plugins(os.environ).cli_commands.items()
    found = {n.removeprefix(IMPORT_PREFIX): one.descriptor.help for n, one in provided if n.startswith(IMPORT_PREFIX)}
    return found | {"crontab": "Convert a classic crontab."}


class _ImporterGroup(click.Group):
    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted(_list_importers())

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        with formatter.section("Commands"):
            formatter.write_dl(sorted(_list_importers().items()))

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name == "crontab":
            return put_examples_first(crontab_command)
        try:
            return put_examples_first(_load(IMPORT_PREFIX + cmd_name))
        except click.ClickException:
            if ctx.resilient_parsing:  # shell completion
                return None
            raise


def _load(name: str) -> click.Command:
    plugins = load_plugins(os.environ)
    if (provided := plugins.cli_commands.get(name)) is None:
        hint = plugins.explain_missing("command", name) or f"choose one of {', '.join(sorted(_list_importers()))}"
        raise click.UsageError(f"there is no command {name!r}; {hint}")
    try:
        command = load_factory(provided.descriptor.target, provided)
    except PluginError as error:
        raise click.ClickException(str(error)) from None
    if not isinstance(command, click.Command):
        raise click.ClickException(f"{name} is not a click command")
    return command


@click.group("import", cls=_ImporterGroup)
def import_command() -> None:
    """Convert the configuration of another scheduler.

    \b
    cronstable import crontab --all --into /etc/cronstable.d
    cronstable import crontab --system /etc/cron.d/shop > shop.yaml
    """
