"""Sandboxed Jinja2 templates for reports. Imported only to check a template or to create a reporter."""

from collections.abc import Iterable, Mapping
from typing import Final

from jinja2 import ChainableUndefined, Template, TemplateError, TemplateSyntaxError, meta
from jinja2.sandbox import ImmutableSandboxedEnvironment

from cronstable.api import Host, Json, Problem, Section

_MAX_CAUSE_LENGTH: Final = 200


class Templates:
    """The compiled templates of one reporter section.

    Undefined variables and None render as empty text. With ``html``, values are escaped. The constructor raises
    ``TemplateSyntaxError``, so check the templates with ``check_syntax`` first.
    """

    def __init__(self, texts: Mapping[str, str], *, html: bool = False) -> None:
        environment = _create_environment(html=html)
        self._templates: dict[str, Template] = {key: environment.from_string(text) for key, text in texts.items()}

    def render(self, key: str, variables: Mapping[str, Json], host: Host, fallback: str) -> str:
        """Render the template ``key``. Return ``fallback`` if it is missing or fails, and log a failure."""
        if key not in self._templates:
            return fallback
        try:
            return self._templates[key].render(variables)
        except Exception as error:  # noqa: BLE001 - a template can raise whatever its expressions raise
            cause = f"{type(error).__name__}: {error}" if isinstance(error, TemplateError) else type(error).__name__
            host.log.error(
                "%s %s: the template `%s` failed, plain text is sent instead: %s",
                "job" if variables.get("schedule") else "node",
                variables.get("name"),
                key,
                cause[:_MAX_CAUSE_LENGTH],
            )
            return fallback


def check_syntax(section: Section, keys: Iterable[str]) -> list[Problem]:
    """Return a problem for each template at ``keys`` that has a syntax error."""
    environment = _create_environment(html=False)
    problems = []
    for key in keys:
        text = section.get(key)
        if isinstance(text, str):
            try:
                environment.from_string(text)
            except TemplateSyntaxError as error:
                where = f" in line {error.lineno} of it" if "\n" in text.strip() else ""
                problems.append(Problem((key,), f"the template is not valid{where}: {error.message}"))
    return problems


def find_variables(text: str) -> set[str]:
    """Return the variables that a valid template reads."""
    return meta.find_undeclared_variables(_create_environment(html=False).parse(text))


def _create_environment(*, html: bool) -> ImmutableSandboxedEnvironment:
    return ImmutableSandboxedEnvironment(
        autoescape=html, undefined=ChainableUndefined, finalize=_replace_none, keep_trailing_newline=True
    )


def _replace_none(value: object) -> object:
    return "" if value is None else value
