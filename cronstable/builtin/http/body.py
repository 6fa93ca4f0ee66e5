"""Renders the body of a request from a sandboxed template. A mistake fails the run, so no wrong body is sent."""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import lru_cache
from typing import Final

from jinja2 import StrictUndefined, Template, Undefined, UndefinedError, meta
from jinja2.sandbox import ImmutableSandboxedEnvironment

from cronstable.api import Problem, StartRefused, StartRequest
from cronstable.builtin.templating import check_syntax

VARIABLES: Final = ("name", "occurrence_id", "scheduled_at", "attempt", "run_id", "environment", "secrets")


@lru_cache(maxsize=256)
def check_body(text: str) -> tuple[Problem, ...]:
    """Return the syntax errors and unknown variables of a template."""
    if problems := check_syntax({"body": text}, ["body"]):
        return tuple(problems)
    unknown = meta.find_undeclared_variables(ImmutableSandboxedEnvironment().parse(text)).difference(VARIABLES)
    return tuple(Problem(("body",), f"unknown variable `{name}`", allowed=VARIABLES) for name in sorted(unknown))


def render_body(text: str, content_type: str, request: StartRequest, secrets: Mapping[str, str]) -> bytes:
    """Return the body, or raise ``StartRefused``. For a JSON type, values are escaped and the result is checked."""
    as_json = content_type.partition(";")[0].strip().lower().endswith(("/json", "+json"))
    try:
        body = _compile(text, as_json).render(
            name=request.occurrence.job,
            occurrence_id=request.occurrence.id,
            scheduled_at=request.variables.get("CRONSTABLE_SCHEDULED_AT", ""),
            attempt=request.occurrence.attempt,
            run_id=request.variables.get("CRONSTABLE_RUN_ID", ""),
            environment=request.variables,
            secrets=secrets,
        )
        if as_json and body.strip():
            json.loads(body)
        return body.encode()
    except json.JSONDecodeError as error:
        raise StartRefused(f"`body` is not valid JSON ({error}); correct it, or set `contentType`") from None
    except Exception as error:  # noqa: BLE001 - a template can raise whatever its expressions raise
        cause = error if isinstance(error, UndefinedError) else type(error).__name__
        raise StartRefused(f"the template `body` failed: {cause}") from None


@lru_cache(maxsize=256)
def _compile(text: str, as_json: bool) -> Template:
    return ImmutableSandboxedEnvironment(
        undefined=StrictUndefined, finalize=_escape if as_json else None, keep_trailing_newline=True
    ).from_string(text)


def _escape(value: object) -> object:
    # The output of ``tojson`` has ``__html__``, and is JSON already.
    if isinstance(value, Undefined) or hasattr(value, "__html__"):
        return value
    return json.dumps(value)[1:-1] if isinstance(value, str) else json.dumps(value)
