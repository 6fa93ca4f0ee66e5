"""Each command's help begins with examples that the command accepts."""

import pkgutil
import re
import shlex

import click
import pytest

from cronstable_daemon.cli.help_text import put_examples_first
from cronstable_daemon.cli.main import _build_parser
from cronstable_daemon.cli.plugin_commands import list_plugin_commands
from cronstable_daemon.cli.registry import COMMANDS


def walk(name, command):
    yield name, command
    if isinstance(command, click.Group):
        context = click.Context(command)
        for child in command.list_commands(context):
            yield from walk(f"{name} {child}", command.get_command(context, child))


@pytest.fixture(scope="module")
def commands():
    """The commands and subcommands of this repository by their full names."""
    tables = (COMMANDS | list_plugin_commands()).items()
    ours = {name: each.target for name, each in tables if not each.target.startswith("cronstable_extras")}
    return dict(pair for name in ours for pair in walk(name, put_examples_first(pkgutil.resolve_name(ours[name]))))


def parse(commands, example):
    """Parse the call of cronstable in a shell's line with the command's own parser."""
    words = shlex.split(re.split(r" (?:>|&&|\|) ", example.partition("cronstable ")[2])[0], comments=True)
    if words[0].startswith("-"):
        _build_parser().parse_args(words)
        return
    length = 2 if isinstance(commands[words[0]], click.Group) else 1
    commands[" ".join(words[:length])].make_context("cronstable", words[length:])


def test_each_help_begins_with_one_sentence_and_examples_that_parse(commands, monkeypatch):
    monkeypatch.setenv("PGHOST", "db")  # An example of `try` passes it on.
    for kind in (click.Path, click.File):  # The files of the examples do not exist.
        monkeypatch.setattr(kind, "convert", lambda _, value, *__: value)
    helps = {name: command.help for name, command in commands.items()} | {"": _build_parser().description}
    assert [name for name, text in helps.items() if "examples:\n" not in text.lower()] == []
    for name, text in helps.items():
        summary, examples, *_ = text.split("\n\n")
        heading, *lines = examples.lstrip("\b\n").replace("\\\n", "").splitlines()
        assert (". " in summary, heading.lower()) == (False, "examples:"), name
        for line in lines:
            assert f"cronstable {name}" in line
            parse(commands, line)


@pytest.mark.parametrize(
    ("docstring", "expected"),
    [
        (None, None),
        ("Do it. Twice.\n\n\b\nA table", "Do it. Twice.\n\n\b\nA table"),
        ("Do it. Twice.\n\nMore.\n\n\b\ncronstable a", "Do it.\n\n\b\nExamples:\ncronstable a\n\nTwice.\n\nMore."),
        (
            "Do it.\n\n\f\nDetails.\n\n\b\ncronstable a\n\nExit code: 0.",
            "Do it.\n\n\b\nExamples:\ncronstable a\n\nExit code: 0.\n\nThe details are in docs/reference/commands.md.",
        ),
    ],
)
def test_only_a_help_with_examples_is_arranged(docstring, expected):
    command = click.Command("a", help=docstring)
    assert (put_examples_first(command).help, command.help) == (expected, docstring)
