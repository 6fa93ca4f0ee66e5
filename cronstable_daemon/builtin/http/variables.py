"""Keeps the values of ``${VAR}`` out of a body's template, and finds those that can break the body.

Jinja2 parses the template with a marker in place of each value. The values are then put into the parsed tree.
"""

import json
import re
from ast import literal_eval
from collections.abc import Iterator
from contextlib import suppress
from typing import Final, Literal

from jinja2 import Environment, nodes
from msgspec import Struct

from cronstable.api import ExpandedText, InvalidSettings, Problem, Severity

type Syntax = Literal["json", "form", "xml", "text"]

_WORD: Final = re.compile(r"\w*")
_JSON_SPECIAL: Final = re.compile(r'["\\\x00-\x1f]')
_JSON_ESCAPE: Final = re.compile(r"\\.", re.DOTALL)
_FORM_SPECIAL: Final = re.compile(r"[&+]|%(?![0-9A-Fa-f]{2})")
_XML_SPECIAL: Final = re.compile(r"[<&]")
_PLACEHOLDER: Final = re.compile(
    r"\{\{-?\s*(name|occurrence_id|scheduled_at|attempt|run_id|environment|secrets|params)\b"
)
_SYNTAX_NAMES: Final = {"json": "JSON", "form": "form", "xml": "XML"}


class Body(Struct, frozen=True):
    """A body's template. ``variables`` has the marker, name and value of each ``${VAR}`` in ``source``."""

    source: str
    variables: tuple[tuple[str, str, str], ...] = ()

    def __repr__(self) -> str:
        return "Body(...)"  # The values may be secret.

    def restore(self, text: str) -> str:
        """Replace the markers in ``text`` by their values."""
        for marker, _, value in self.variables:
            text = text.replace(marker, value)
        return text


def mark_variables(text: str) -> Body:
    """Replace each value that came from a variable by a marker, which is a name to Jinja2."""
    prefix = "Variable"
    while prefix in text:
        prefix += "X"
    source = ""
    variables: list[tuple[str, str, str]] = []
    position = 0
    expansions = text.variables if isinstance(text, ExpandedText) else ()
    for name, start, end in expansions:
        marker = f"{prefix}{len(variables)}_{name}_"
        variables.append((marker, name, text[start:end]))
        source += text[position:start] + marker
        position = end
    return Body(source + text[position:], tuple(variables))


def parse_template(body: Body, environment: Environment) -> nodes.Template:
    """Return the template's tree with the values in it. Raise ``TemplateSyntaxError`` or ``InvalidSettings``.

    Within a tag and outside quotes, a value has to be part of the code. Only a word or a literal is accepted there.
    """
    source = body.source
    names_in_tags = []
    if body.variables:
        names_in_tags = [token for _, kind, token in environment.lex(source) if kind == "name"]
    for marker, name, value in body.variables:
        if any(marker in token for token in names_in_tags):
            if not _is_word_or_literal(value):
                message = f"the variable {name} is inside a template tag, and its value would be evaluated"
                raise InvalidSettings([Problem(("body",), message, hint=f'put it in quotes: "${{{name}}}"')])
            source = source.replace(marker, value)
    tree = environment.parse(source)
    for data in tree.find_all(nodes.TemplateData):
        data.data = body.restore(data.data)
    for constant in tree.find_all(nodes.Const):
        if isinstance(constant.value, str):
            constant.value = body.restore(constant.value)
    return tree


def _is_word_or_literal(value: str) -> bool:
    if _WORD.fullmatch(value) or _is_json(value):
        return True
    with suppress(ValueError, SyntaxError, TypeError, RecursionError, MemoryError):  # It is no literal.
        return "#" not in value and "\\" not in value and literal_eval(value) is not None
    return False


def _is_json(value: str) -> bool:
    try:
        json.loads(value)
    except ValueError, RecursionError:
        return False
    return True


def check_variables(body: Body, syntax: Syntax, environment: Environment) -> Iterator[Problem]:
    """Warn about values that are sent unchanged although they can break the body. Messages never quote a value."""
    fixed = "".join(token for _, kind, token in environment.lex(body.source) if kind == "data")
    for marker, name, value in body.variables:
        before, found, _ = fixed.partition(marker)
        if found and _PLACEHOLDER.search(value):
            message = f"the variable {name} has a {{{{ placeholder }}}}, which is sent as text"
            yield Problem(("body",), message, Severity.ADVISORY, hint="write the template in `body` itself")
        elif found and _can_break(syntax, before, value):
            message = f"the value of the variable {name} is not escaped, and can break the {_SYNTAX_NAMES[syntax]} body"
            hint = f"write {{{{ secrets.{name} }}}}, and add `{name}: {{fromEnvVar: {name}}}` to `secrets`"
            yield Problem(("body",), message, Severity.ADVISORY, hint=hint)


def _can_break(syntax: Syntax, before: str, value: str) -> bool:
    """Return True if ``value`` can break the body's syntax after the text ``before``. A whole document passes."""
    match syntax:
        case "json" if _JSON_ESCAPE.sub("", before).count('"') % 2:  # within a string
            return _JSON_SPECIAL.search(value) is not None
        case "json":
            return bool(value.strip()) and not value.isdigit() and not _is_json(value)
        case "form":
            return "=" in before.rpartition("&")[2] and _FORM_SPECIAL.search(value) is not None
        case "xml" if before.rfind("<") > before.rfind(">"):  # within a tag
            return any(character in value for character in "<&\"'")
        case "xml":
            return bool(before.strip()) and _XML_SPECIAL.search(value) is not None
    return False
