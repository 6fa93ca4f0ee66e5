"""Parses and checks a job's ``monitor`` section, and renders its address templates."""

import re
from collections.abc import Iterator, Mapping
from functools import lru_cache
from typing import Final
from urllib.parse import quote, urlsplit, urlunsplit

from msgspec import Struct, structs
lazy from jinja2 import Template, TemplateSyntaxError, meta
lazy from jinja2.sandbox import ImmutableSandboxedEnvironment

from cronstable.api import Json, Problem, SecretSource

_TRUE: Final = frozenset({"true", "yes", "on", "y", "1"})
_FALSE: Final = frozenset({"false", "no", "off", "n", "0"})
_SCHEMES: Final = ("http://", "https://")
_SIGNAL_DEFAULTS: Final = {"start": True, "success": True, "fail": True, "log": False}


class Monitor(Struct, frozen=True):
    """A job's check-ins. ``signals`` maps ``start``, ``success``, ``fail`` and ``log`` to a switch or a template."""

    url: SecretSource | None
    method: str
    signals: Mapping[str, bool | str]
    until_repaired: bool = False
    use_proxy: bool = False

    def __repr__(self) -> str:
        # A template can be a whole address, which is a secret.
        return "Monitor(...)"


class RunVariables(Struct, frozen=True):
    """The variables of an address template. The result is None at the start of a run."""

    name: str
    run_id: str
    run_uuid: str
    attempt: int
    exit_code: int | None = None
    exit_status: int | None = None
    duration: float | None = None
    fail_reason: str | None = None
    fail_text: str | None = None


def parse_monitor(keys: Mapping[str, Json]) -> Monitor | None:
    """Parse the ``monitor`` key of a job's raw options. Return None if it is missing."""
    section = keys.get("monitor")
    if not isinstance(section, dict):
        return None
    return Monitor(
        url=SecretSource.of(section.get("url")),
        method=str(section.get("method", "POST")),
        signals={key: _parse_signal(section.get(key, default)) for key, default in _SIGNAL_DEFAULTS.items()},
        until_repaired=section.get("untilRepaired") is True,
        use_proxy=section.get("proxyFromEnvironment") is True,
    )


def _parse_signal(value: Json) -> bool | str:
    if not isinstance(value, str):
        return value is True
    # A quoted "false" is a switch, not a template.
    text = value.strip()
    if text.lower() in _TRUE:
        return True
    if text.lower() in _FALSE:
        return False
    return text


def check_monitor(section: dict[str, Json]) -> Iterator[Problem]:
    """Yield the problems of a ``monitor`` section. They never quote a template, which may contain a secret."""
    monitor = parse_monitor({"monitor": section})
    assert monitor is not None
    templates = {key: text for key, text in monitor.signals.items() if isinstance(text, str)}
    needs_url = all(text and not text.startswith(_SCHEMES) for text in templates.values())
    if needs_url and "url" not in section:
        yield Problem((), "the key `url` is missing", hint="add `url`, or give each check-in a whole address")
    for key, text in templates.items():
        problem = _check_template(key, text) if text else None
        if problem is not None:
            yield problem


def _check_template(key: str, text: str) -> Problem | None:
    path = (key,)
    known = RunVariables.__struct_fields__
    if not text.startswith(("/", "?", *_SCHEMES)):
        hint = "write true, false, an addition to `url` such as /complete or ?status=up, or a whole https:// address"
        return Problem(path, "is neither a switch nor an address", hint=hint)
    try:
        unknown = meta.find_undeclared_variables(_compile(text).environment.parse(text)).difference(known)
    except TemplateSyntaxError as error:
        return Problem(path, f"the template is not valid: {error.message}")
    return Problem(path, f"unknown variable `{min(unknown)}`", allowed=known) if unknown else None


def render_template(text: str, run: RunVariables) -> str:
    """Render an address template. Every value is percent-encoded."""
    return _compile(text).render(structs.asdict(run))


@lru_cache(maxsize=256)
def _compile(text: str) -> Template:
    environment = ImmutableSandboxedEnvironment(finalize=_encode)
    # The filter would encode a value twice.
    environment.filters["urlencode"] = lambda value: value
    return environment.from_string(text)


def _encode(value: object) -> str:
    return "" if value is None else quote(str(value), safe="", errors="replace")


def join_url(base: str | None, address: str) -> str | None:
    """Return ``address`` if it is whole, or else add its path and query to ``base``. Return None without a base.

    A query parameter of ``address`` replaces one with the same name in ``base``.
    """
    if address.startswith(_SCHEMES):
        return address
    if base is None:
        return None
    parts = urlsplit(base.strip())
    path, _, query = address.partition("?")
    replaced = re.findall(r"(?:^|&)([^=&]+)", query)
    kept = [pair for pair in parts.query.split("&") if pair.partition("=")[0] not in replaced]
    path = parts.path.rstrip("/") + path if path else parts.path
    return urlunsplit((parts.scheme, parts.netloc, path, "&".join(filter(None, (*kept, query))), ""))
