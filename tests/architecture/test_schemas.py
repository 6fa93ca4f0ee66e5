"""Checks the schemas of the project's own plugins, which the host trusts at start."""

from jsonschema import Draft202012Validator

from cronstable.config.schema import compose
from cronstable.plugin import hints
from cronstable.plugin.manager import load_plugins


def test_the_schemas_of_all_plugins_match_the_meta_schema() -> None:
    composed = compose(plugins := load_plugins({}))
    with_commands = {each.plugin.distribution for each in plugins.cli_commands.values()}
    for (kind, _), distribution in hints.PROVIDERS.items():
        assert distribution in (with_commands if kind == "command" else composed.owners.values())
    Draft202012Validator.check_schema(composed.schema)
