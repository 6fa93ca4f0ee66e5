"""The ``http`` runner, which sends a request instead of running a command. Start at ``runner.py``.

This module has the schema and the hook. The others are imported only if a job uses the runner.
"""

from collections.abc import Iterable
from typing import Any, Final

from cronstable.api import JobOptions, JsonSchema, Problem, RunnerBackend, Section, build_tls_schema, hookimpl
from cronstable.builtin.sections import choice, define, flag, mapping, seconds, secret, string
lazy from cronstable_daemon.builtin.http.settings import list_warnings, parse

_STATUS: Final[JsonSchema] = {"type": "integer", "minimum": 200, "maximum": 599}
_TEXT_OR_SECRET: Final[JsonSchema] = {**secret("Text or a secret"), "type": ["string", "object"]}

_HTTP: Final = mapping(
    "Send an HTTP request instead of running a command.",
    {"url": "https://app.example.org/tasks/cleanup"},
    required=["url"],
    url={**_TEXT_OR_SECRET, "description": "The URL, as text or as a secret."},
    method=choice("The HTTP method.", "POST", "GET", "PUT", "PATCH", "DELETE", "HEAD", "OPTIONS"),
    headers=define(
        "object",
        "Headers, each as text or as a secret.",
        {"Accept": "text/plain"},
        additionalProperties=_TEXT_OR_SECRET,
    ),
    body=string("The body, as a Jinja2 template.", '{"due": "{{ scheduled_at }}"}', contentMediaType="text/x-jinja2"),
    contentType=string("The media type of the body.", "text/plain", default="application/json"),
    secrets=define(
        "object",
        "Secrets for the body, by name.",
        {"key": {"fromEnvVar": "KEY"}},
        additionalProperties=secret("A secret"),
    ),
    tls=build_tls_schema("A private CA or a client certificate."),
    timeout=seconds("Seconds until the answer must be complete.", 300, exclusiveMinimum=0, default=60),
    keepAlive=flag(
        "Reuse connections while runs wait for the same server with the same `tls`. A burst is then faster, but a run "
        "fails if the server closes the connection just as it begins.",
        False,
    ),
    proxyFromEnvironment=flag("Use the proxy that HTTPS_PROXY, HTTP_PROXY, ALL_PROXY and NO_PROXY name.", False),
    quoteIdempotencyKey=flag("Send the Idempotency-Key in quotes, as a structured header.", False),
    expectedStatus={
        **_STATUS,
        **define(["integer", "array"], "The statuses that mean success. By default, any 2xx.", [200, 202]),
        "items": _STATUS,
        "minItems": 1,
    },
)


def _parse_http(section: Section) -> object:
    return parse(section)


def _check_http(settings: Any, options: JobOptions) -> Iterable[Problem]:
    return list_warnings(settings, options)


@hookimpl
def cronstable_runners() -> Iterable[RunnerBackend]:
    """Provide the job key ``http``."""
    yield RunnerBackend(
        name="http",
        factory="cronstable_daemon.builtin.http.runner:HttpRunner",
        schema={"$id": "https://cronstable.dev/schema/http", **_HTTP},
        parse=_parse_http,
        check=_check_http,
        describe=str,
        durable=False,
        ignored_keys={
            "successExitCodes": "list the statuses that count as a success in `http.expectedStatus`",
            "failsWhen.nonzeroReturn": "list the statuses that count as a success in `http.expectedStatus`",
            "killTimeout": "remove it; a timeout or a cancel closes the connection at once",
        },
        lifespan="cronstable_daemon.builtin.http.connections:share_connections",
    )
