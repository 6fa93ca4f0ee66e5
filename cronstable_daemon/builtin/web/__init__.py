"""The HTTP API and the dashboard. Start at ``service.py``, and see README.md.

This module registers the plugin. aiohttp is imported only when the service is created.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from cronstable.api import Job, Json, JsonSchema, Problem, ServiceProvider, Severity, hookimpl
from cronstable_daemon.builtin.web.limits.unmatched import check_token_patterns
from cronstable_daemon.builtin.web.settings import parse


def schema() -> JsonSchema:
    """Return the JSON Schema of the ``web`` section."""
    document: dict[str, Json] = json.loads(Path(__file__).with_name("schema.json").read_text("utf-8"))
    return document


@hookimpl
def cronstable_services() -> Iterable[ServiceProvider]:
    """Provide the service that the ``web`` section configures."""
    yield ServiceProvider(
        name="web", section="web", factory="cronstable_daemon.builtin.web.service:make", schema=schema(), parse=parse
    )


@hookimpl
def cronstable_check_config(config: Mapping[str, Json]) -> Iterable[Problem]:
    """Report a ``socketMode`` without a socket, and access that is wider than it may seem."""
    if not isinstance(web := config.get("web"), Mapping):
        return
    yield from _check_access(web)
    if web.get("socketMode") is not None and "unix:" not in str(web.get("listen")).lower():
        hint = "add a unix:// address to `listen`; `authTokens` protect the other addresses"
        yield Problem(("web", "socketMode"), "has no effect without a Unix socket", Severity.ADVISORY, hint=hint)


@hookimpl
def cronstable_check_jobs(jobs: Sequence[Job], sections: Mapping[str, Mapping[str, Json]]) -> Iterable[Problem]:
    """Report a token's pattern that matches no job."""
    return check_token_patterns(sections.get("web", {}), jobs)


def _check_access(web: Mapping[str, Json]) -> Iterable[Problem]:
    metrics = web.get("metrics")
    has_public_metrics = isinstance(metrics, dict) and metrics.get("public") and metrics.get("enabled") is not False
    if has_public_metrics and _has_limited_token(web):
        message = "the metrics show the names and results of all jobs, also to tokens that are limited to some `jobs`"
        hint = "remove `public`, and give Prometheus a token with the scope `view`"
        yield Problem(("web", "metrics", "public"), message, Severity.ADVISORY, hint=hint)


def _has_limited_token(web: Mapping[str, Json]) -> bool:
    tokens = web.get("authTokens")
    if not isinstance(tokens, list):
        return False
    return any(isinstance(token, dict) and token.get("jobs") for token in tokens)
