"""``cronstable schema``, which prints the JSON Schema of the configuration."""

import json

import click

from cronstable.config import compose_schema
from cronstable.config.typed_variables import allow_variables
from cronstable_daemon.cli.loading import warn
from cronstable_daemon.loading.loaders import load_plugins_and_warn


@click.command("schema")
@click.option("--indent", default=2, show_default=True, help="Spaces per level. 0 prints one line.")
@click.option("--json", is_flag=True, expose_value=False, help="Print JSON, which is the default.")
def schema_command(indent: int) -> int:
    """Print the JSON Schema of the configuration, as composed from the plugins that are installed here.

    \b
    cronstable schema > cronstable.schema.json

    Point your editor's YAML support at it to have keys completed and checked.
    """
    schema = allow_variables(compose_schema(load_plugins_and_warn(warn)))
    print(json.dumps(schema, indent=indent or None))
    return 0
