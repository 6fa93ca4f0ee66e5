"""``cronstable plugins``, which lists the installed plugins and their health."""

import json
import os
import sys
from contextlib import redirect_stdout

import click
from msgspec.structs import replace

from cronstable.plugin.errors import FactoryError
from cronstable.plugin.factories import list_defects
from cronstable.plugin.hookspecs import CHECK_CONFIG, CHECK_JOBS
from cronstable.plugin.manager import PluginHealth, Plugins, load_plugins
from cronstable.system.clock import SystemClock
from cronstable_daemon.cli.terminal import BAD, GOOD, WARNING, Cell, sanitize, show_table

_VALIDATORS = {CHECK_CONFIG: "config validator", CHECK_JOBS: "job validator"}


@click.command("plugins")
@click.option("--json", "as_json", is_flag=True, help="Print a JSON list.")
def plugins_command(as_json: bool) -> None:
    """List the installed plugins. Their factories are imported too. The exit code is 0 even if a plugin is broken.

    \b
    cronstable plugins
    cronstable plugins --json

    CRONSTABLE_DISABLED_PLUGINS disables plugins (names separated by commas). CRONSTABLE_TRACE_PLUGINS=1 shows on stderr
    how each plugin was loaded.
    """
    clock = SystemClock()
    with redirect_stdout(sys.stderr):  # A module that prints must not spoil the JSON.
        plugins = load_plugins(os.environ, timer=lambda: clock.now().boot)
        healths = tuple(_add_defects(health, plugins) for health in plugins.health)
    if as_json:
        click.echo(json.dumps([_to_json(health) for health in healths], indent=2))
    else:
        _print_table(healths)
    for name in plugins.unknown_disabled:
        click.echo(f"CRONSTABLE_DISABLED_PLUGINS names {name!r}, but no such plugin is installed", err=True)


def _add_defects(health: PluginHealth, plugins: Plugins) -> PluginHealth:
    errors = list_defects(plugins, health.plugin, with_commands=True)
    texts = [f"{error.target} {error.failure}" if isinstance(error, FactoryError) else str(error) for error in errors]
    return replace(health, ok=False, error="; ".join(dict.fromkeys(texts))) if texts else health


def _to_json(health: PluginHealth) -> dict[str, object]:
    """Return a plugin's entry for ``--json``. Scripts rely on these keys, so never rename or remove one."""
    return {
        "name": health.plugin.name,
        "distribution": health.plugin.distribution,
        "version": health.plugin.version,
        "module": health.plugin.module,
        "builtin": health.plugin.builtin,
        "ok": health.ok,
        "disabled": health.disabled,
        "error": health.error,
        "hooks": list(health.hooks),
        "provides": list(health.provides),
    }


def _print_table(healths: tuple[PluginHealth, ...]) -> None:
    rows = []
    for health in healths:
        plugin = health.plugin
        if health.error is not None:
            state = Cell(f"broken: {sanitize(health.error)}", BAD)
        elif health.disabled:
            state = Cell("disabled", WARNING)
        else:
            state = Cell("ok", GOOD)
        validators = [label for hook, label in _VALIDATORS.items() if hook in health.hooks]
        provides = ", ".join([*health.provides, *validators])
        rows.append([Cell(plugin.name, "bold"), Cell(f"{plugin.distribution} {plugin.version}"), state, Cell(provides)])
    show_table(["plugin", "distribution", "health", "provides"], rows, flexible="health")
