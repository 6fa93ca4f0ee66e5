"""Renders request bodies from sandboxed templates, escaping values for JSON."""

import html
import json
import re
from collections.abc import Iterable, Mapping
from typing import Final

from jinja2 import ChainableUndefined, Template, TemplateError, TemplateSyntaxError, Undefined, meta
from jinja2.sandbox import ImmutableSandboxedEnvironment

from cronstable.api import Json

_MAX_ERROR_LENGTH: Final = 200
_MARKDOWN: Final = re.compile(r"[*_~`\\$|]|\][(:\[]|:[a-z+][\w+-]*:|^ {0,3}([#=+-]|\d+[.)] )|^( {4}|\t)", re.MULTILINE)
"""Emphasis, code, escapes, formulas, tables, links, emoji, and the starts of headings, lists and indented code."""
_INNER_UNDERSCORE: Final = re.compile(r"(?<=[A-Za-z0-9])_(?=[A-Za-z0-9])")
"""An underscore inside a word, which Markdown leaves alone."""
_SLACK_MARKUP: Final = re.compile(r"<(?![\w .,'\[\]-]*>)[^<>\n]*>?|&(?=#?\w+;)")
"""An entity, or anything in angle brackets but plain words, such as ``<module>``."""


class BodyError(Exception):
    """A template failed to render a valid body. The message contains no variable's value."""


class _JsonText(str):
    """The JSON of a value that is no string, or nothing for None. Its final form depends on the text before it."""

    __slots__ = ()

    def __str__(self) -> str:
        return self  # Jinja2 converts each value with `str`, which would drop the type.


class Body:
    """A compiled body template. Undefined variables render as empty strings.

    With ``as_json``, the result must be valid JSON. Strings are escaped, except for the output of ``tojson``.
    A list or a mapping is JSON, which is escaped too if it stands between quotes.
    """

    def __init__(self, text: str, *, as_json: bool) -> None:
        self._as_json = as_json
        self._template: Template = _build_environment(as_json=as_json).from_string(text)

    def render(self, variables: Mapping[str, Json]) -> str:
        """Return the rendered body, or raise ``BodyError``."""
        try:
            text = _join(self._template.generate(variables))
        except Exception as error:  # noqa: BLE001 - a template can raise whatever its expressions raise
            cause = f"{type(error).__name__}: {error}" if isinstance(error, TemplateError) else type(error).__name__
            raise BodyError(cause[:_MAX_ERROR_LENGTH]) from None
        if self._as_json and text.strip():
            try:
                json.loads(text)
            except ValueError as error:
                raise BodyError(f"the result is not valid JSON: {error}") from None
        return text


def find_syntax_error(text: str) -> str | None:
    """Describe the template's syntax error, or return None if it compiles."""
    try:
        _build_environment(as_json=False).from_string(text)
    except TemplateSyntaxError as error:
        where = f" in line {error.lineno} of it" if "\n" in text.strip() else ""
        return f"the template is not valid{where}: {error.message}"
    return None


def find_variables(text: str) -> set[str]:
    """Return the variables that a valid template reads."""
    return meta.find_undeclared_variables(_build_environment(as_json=False).parse(text))


def render_default(variables: Mapping[str, Json], *, as_json: bool) -> str:
    """Return the body to send when there is no template or the template fails."""
    message = variables.get("short_message", variables["message"])
    if not as_json:
        return f"{variables['subject']}\n\n{message}".rstrip()
    subject = _format_subject(str(variables["subject"]))
    body = _format_message(str(message).rstrip(), variables.get("url"))
    return json.dumps({"text": _break_mentions(f"{subject}\n\n{body}".rstrip())})


def _format_subject(subject: str) -> str:
    if _MARKDOWN.search(_INNER_UNDERSCORE.sub("", subject)) is None:
        return html.escape(subject, quote=False)
    code = _escape_code(subject).replace("`", "'")
    return f"`{code}`"


def _format_message(message: str, url: Json) -> str:
    """Return the message as a code block if a chat's Markdown would change it, so that its commands can be pasted."""
    if _MARKDOWN.search(message) is None:
        return html.escape(message, quote=False)
    # A link in a code block cannot be clicked.
    link = f"details: {url}"
    lines = message.split("\n")
    before = ""
    if url and link in lines:
        lines.remove(link)
        before = html.escape(link, quote=False) + "\n"
    code = _escape_code("\n".join(lines))
    return f"{before}```\n{code}\n```"


def _escape_code(text: str) -> str:
    """Keep text from ending its code block, and from being markup in Slack.

    Only what Slack would read is escaped, because Mattermost shows the escapes in a code block.
    """
    text = _SLACK_MARKUP.sub(lambda match: html.escape(match[0], quote=False), text)
    return re.sub(r"`(?=`)", "`\u200b", text)


def _break_mentions(text: str) -> str:
    """Keep job output from mentioning people. Mail addresses stay unchanged.

    Mattermost and Discord react to a bare ``@name``, unless a zero-width space follows the ``@``.
    """
    return re.sub(r"(?<![A-Za-z0-9])@(?=\w)|@(?=(?:everyone|here)\b)", "@\u200b", text)


def _build_environment(*, as_json: bool) -> ImmutableSandboxedEnvironment:
    return ImmutableSandboxedEnvironment(
        undefined=ChainableUndefined, finalize=_escape_json if as_json else _blank_none, keep_trailing_newline=True
    )


def _join(pieces: Iterable[str]) -> str:
    text = ""
    for piece in pieces:
        if not isinstance(piece, _JsonText):
            text += piece
        elif re.sub(r"\\.", "", text).count('"') % 2:
            text += json.dumps(piece)[1:-1]
        else:
            text += piece or ("null" if text.rstrip().endswith(":") else "")
    return text


def _blank_none(value: object) -> object:
    return "" if value is None else value


def _escape_json(value: object) -> object:
    if isinstance(value, Undefined):
        return ""
    if hasattr(value, "__html__"):
        # ``tojson`` marks its output as safe, and it is already JSON.
        return value
    if isinstance(value, str):
        return json.dumps(value)[1:-1]
    return _JsonText("" if value is None else json.dumps(value, default=str))
