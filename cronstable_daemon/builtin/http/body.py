"""Renders the body of a request from a sandboxed template. A mistake fails the run, so no wrong body is sent."""

import json
import re
from collections.abc import Callable, Iterator, Mapping
from functools import cache, lru_cache, partial
from typing import Final
from urllib.parse import quote_plus, unquote

from jinja2 import StrictUndefined, Template, TemplateSyntaxError, Undefined, UndefinedError, meta, nodes
from jinja2.filters import do_mark_safe, do_urlencode
from jinja2.sandbox import ImmutableSandboxedEnvironment

from cronstable.api import InvalidSettings, Problem, Severity, StartRefused, StartRequest
from cronstable_daemon.builtin.http.charsets import is_known, parse_charset
from cronstable_daemon.builtin.http.variables import Body, Syntax, check_variables, parse_template

VARIABLES: Final = (
    "name",
    "occurrence_id",
    "scheduled_at",
    "attempt",
    "run_id",
    "environment",
    "secrets",
    "params",
    "description",
    "tags",
)

_SECRETS: Final = nodes.Name("secrets", "load")
_ESCAPED_BYTES: Final = re.compile(r"(%[89A-F][0-9A-F])+")
_NOT_ENCODABLE: Final = "has a character that its charset lacks"
_USE_UTF8: Final = "declare the charset utf-8"


@lru_cache(maxsize=256)
def check_body(body: Body, content_type: str, secrets: tuple[str, ...]) -> tuple[Problem, ...]:
    """Return the errors and warnings that show without a run, such as bad syntax and unknown names."""
    if not is_known(parse_charset(content_type)):
        return (Problem(("contentType",), "names an unknown charset", hint=_USE_UTF8),)
    environment = _create_environment("text", "utf-8")
    try:
        tree = parse_template(body, environment)
        environment.compile(parse_template(body, environment))  # finds unknown filters, but modifies the tree
    except TemplateSyntaxError as error:
        where = f" in line {error.lineno} of it" if "\n" in body.source.strip() else ""
        return (Problem(("body",), f"the template is not valid{where}: {error.message}"),)
    except InvalidSettings as error:
        return tuple(error.problems)
    problems = list(dict.fromkeys(check_variables(body, _find_syntax(content_type), environment)))
    for name in sorted(meta.find_undeclared_variables(tree).difference(VARIABLES)):
        problems.append(Problem(("body",), f"unknown variable `{name}`", allowed=VARIABLES))
    for name in sorted(_find_inserted_secrets(tree).difference(secrets)):
        problems.append(Problem(("body",), f"unknown secret `{name}`", hint="add it to `secrets`"))
    if all(kind == "data" for _, kind, _ in environment.lex(body.source)):
        problems += _check_fixed_text(body, content_type)
    return tuple(problems)


def _find_inserted_secrets(tree: nodes.Template) -> set[str]:
    """Return the secrets that a template always inserts. For any other secret, it may first test whether it exists."""
    names = set()
    for statement in tree.body:
        if isinstance(statement, nodes.Output):
            for node in statement.nodes:
                if isinstance(node, nodes.Getattr) and node.node == _SECRETS:
                    names.add(node.attr)
    return names


def _check_fixed_text(body: Body, content_type: str) -> Iterator[Problem]:
    text = body.restore(body.source)
    syntax = _find_syntax(content_type)
    try:
        _encode(text, syntax, parse_charset(content_type))
    except UnicodeError:
        yield Problem(("body",), _NOT_ENCODABLE, Severity.ADVISORY, hint=f"every run fails until you {_USE_UTF8}")
    if syntax == "json" and text.strip():
        try:
            json.loads(text)
        except (ValueError, RecursionError) as error:
            yield Problem(("body",), f"is not valid JSON ({error})", hint="correct it, or set `contentType`")


def render_body(body: Body, content_type: str, request: StartRequest, secrets: Mapping[str, str]) -> bytes:
    """Return the body, or raise ``StartRefused``. Values are escaped for JSON, forms and XML, and JSON is checked."""
    syntax = _find_syntax(content_type)
    charset = parse_charset(content_type)
    try:
        text = _compile(body, syntax, charset).render(
            name=request.occurrence.job,
            occurrence_id=request.variables.get("CRONSTABLE_OCCURRENCE_ID", request.occurrence.id),
            scheduled_at=request.variables.get("CRONSTABLE_SCHEDULED_AT", ""),
            attempt=request.occurrence.attempt,
            run_id=request.variables.get("CRONSTABLE_RUN_ID", ""),
            environment=request.variables,
            secrets=secrets,
            params=dict(request.params),
            description=request.options.description,
            tags=list(request.options.tags),
        )
        if syntax == "json" and text.strip():
            json.loads(text)
        return _encode(text, syntax, charset)
    except UnicodeError:
        raise StartRefused(f"`body` {_NOT_ENCODABLE}; {_USE_UTF8}") from None
    except json.JSONDecodeError as error:
        raise StartRefused(f"`body` is not valid JSON ({error}); correct it, or set `contentType`") from None
    except Exception as error:  # noqa: BLE001 - a template can raise whatever its expressions raise
        cause = error if isinstance(error, UndefinedError) else type(error).__name__
        raise StartRefused(f"the template `body` failed: {cause}") from None


def _encode(text: str, syntax: Syntax, charset: str) -> bytes:
    return text.encode(charset, "xmlcharrefreplace" if syntax == "xml" else "strict")


def _find_syntax(content_type: str) -> Syntax:
    media_type = content_type.partition(";")[0].strip().lower()
    if media_type.endswith(("/json", "+json")):
        return "json"
    if media_type.endswith(("/xml", "+xml")):
        return "xml"
    return "form" if media_type == "application/x-www-form-urlencoded" else "text"


@lru_cache(maxsize=2048)
def _compile(body: Body, syntax: Syntax, charset: str) -> Template:
    environment = _create_environment(syntax, charset)
    return environment.from_string(parse_template(body, environment))


@cache
def _create_environment(syntax: Syntax, charset: str) -> ImmutableSandboxedEnvironment:
    escapes: dict[Syntax, Callable[[object], object]] = {"form": partial(_escape_form, charset), "json": _escape_json}
    environment = ImmutableSandboxedEnvironment(
        undefined=StrictUndefined,
        finalize=escapes.get(syntax),
        autoescape=syntax == "xml",
        keep_trailing_newline=True,
    )
    if syntax == "form":
        environment.filters["urlencode"] = partial(_urlencode, charset)
        environment.filters["tojson"] = json.dumps
    return environment


def _escape_json(value: object) -> object:
    # The output of ``tojson`` and ``safe`` has ``__html__``.
    if isinstance(value, Undefined) or hasattr(value, "__html__"):
        return value
    return json.dumps(value)[1:-1] if isinstance(value, str) else json.dumps(value)


def _urlencode(charset: str, value: str) -> object:
    # Jinja2's filter always writes UTF-8.
    text = _ESCAPED_BYTES.sub(lambda found: quote_plus(unquote(found[0]), encoding=charset), do_urlencode(value))
    return do_mark_safe(text)


def _escape_form(charset: str, value: object) -> object:
    return value if hasattr(value, "__html__") else quote_plus(str(value), encoding=charset)
