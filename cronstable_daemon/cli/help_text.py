r"""Arranges a command's ``--help``: one sentence, the examples, and then the rest.

The examples are the paragraph of the docstring that begins with ``\b`` and ``cronstable``. The text after ``\f`` is
only for the manual, except for the exit codes. A command without examples keeps its help as it is.
"""

import copy
import inspect
import re
import textwrap
from typing import Final

import click

_EXAMPLES: Final = re.compile(r"\x08\n *(?:sudo )?cronstable ")
_END_OF_SENTENCE: Final = re.compile(r"(?<=\.)\s+(?=[A-Z])")
_MORE: Final = "The details are in docs/reference/commands.md."


def put_examples_first(command: click.Command) -> click.Command:
    """Return the command, or a copy of it, whose help and whose subcommands' help begin with their examples."""
    arranged = _arrange(command.help or "")
    if arranged is None:
        return command
    command = copy.copy(command)
    command.help = arranged
    if isinstance(command, click.Group):
        command.commands = {name: put_examples_first(child) for name, child in command.commands.items()}
    return command


def _arrange(docstring: str) -> str | None:
    """Return the help text for a docstring, or None if it has no examples."""
    brief, _, details = inspect.cleandoc(docstring).partition("\f")
    paragraphs = brief.strip("\n").split("\n\n")
    hidden = details.strip("\n").split("\n\n")
    examples = next((each for each in paragraphs + hidden if _EXAMPLES.match(each)), None)
    if examples is None or examples is paragraphs[0]:
        return None
    summary, *rest = _END_OF_SENTENCE.split(paragraphs[0], maxsplit=1)
    rest += [each for each in paragraphs[1:] if each is not examples]
    if details:
        rest += [each for each in hidden if each.startswith("Exit code")]
        rest.append(_MORE)
    lines = textwrap.dedent(examples.removeprefix("\b\n"))
    return "\n\n".join([summary, f"\b\nExamples:\n{lines}", *rest])
