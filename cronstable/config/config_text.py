"""Formats a configuration as YAML, for commands that import the jobs of another scheduler."""

import re
from collections.abc import Collection, Mapping
from typing import Final

lazy import yaml

_PLAIN: Final = re.compile(r"[A-Za-z_/][\w/.:@-]*", re.ASCII)
_NO_WRAPPING: Final = 1 << 30


def format_config(config: Mapping[str, object], *, verbatim: Collection[str] = ()) -> str:
    """Return YAML that loads as ``config``, which holds only JSON values.

    Text is quoted so that it keeps its type, and ``$`` is escaped. ``verbatim`` names the keys, at any depth, whose
    values the loader does not expand. For jobs with a command, pass ``("command", "shell")``.
    """

    class Dumper(yaml.SafeDumper):
        def ignore_aliases(self, data: object) -> bool:
            return True

        def increase_indent(self, flow: bool = False, indentless: bool = False) -> None:
            super().increase_indent(flow, False)

    Dumper.add_representer(str, lambda _, text: yaml.ScalarNode("tag:yaml.org,2002:str", text, style=_get_style(text)))
    return yaml.dump(_escape(config, verbatim), Dumper=Dumper, sort_keys=False, allow_unicode=True, width=_NO_WRAPPING)


def _get_style(text: str) -> str | None:
    if "\n" in text and text.replace("\n", "").isprintable():
        return "|"
    # PyYAML quotes the other words for booleans and null by itself.
    return None if _PLAIN.fullmatch(text) and text.lower() not in ("y", "n") else '"'


def _escape(value: object, verbatim: Collection[str]) -> object:
    if isinstance(value, Mapping):
        return {key: item if key in verbatim else _escape(item, verbatim) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [_escape(item, verbatim) for item in value]
    return re.sub(r"\$(?=[${])", "$$", value) if isinstance(value, str) else value
