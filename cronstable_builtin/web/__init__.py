"""The HTTP API and the dashboard. Start at ``service.py``, and see README.md.

This module registers the plugin. aiohttp is imported only when the service is created.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from pathlib import Path

from cronstable.api import Json, JsonSchema, Problem, ServiceProvider, Severity, hookimpl
from cronstable_builtin.web.settings import parse


def schema() -> JsonSchema:
    """Return the JSON Schema of the ``web`` section."""
    document: dict[str, Json] = json.loads(Path(__file__).with_name("schema.json").read_text("utf-8"))
    return document


@hookimpl
def cronstable_services() -> Iterable[ServiceProvider]:
    """Provide the service that the ``web`` section configures."""
    yield ServiceProvider(
        name="web", section="web", factory="cronstable_builtin.web.service:make", schema=schema(), parse=parse
    )


@hookimpl
def cronstable_check_config(config: Mapping[str, Json]) -> Iterable[Problem]:
    """Report a ``socketMode`` without a socket."""
    web = config.get("web")
    if isinstance(web, Mapping) and web.get("socketMode") is not None and "unix:" not in str(web.get("listen")).lower():
        hint = "add a unix:// address to `listen`; `authTokens` protect the other addresses"
        yield Problem(("web", "socketMode"), "has no effect without a Unix socket", Severity.ADVISORY, hint=hint)
