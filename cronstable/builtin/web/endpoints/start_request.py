"""Reads the idempotency key and the scheduled time of POST /jobs/{name}/start."""

from __future__ import annotations

import json
from datetime import datetime
from typing import Final

from aiohttp import web

from cronstable.api import Json, StartRun
from cronstable.builtin.web.server.responses import fail

KEY_HEADER: Final = "Idempotency-Key"
MAX_KEY_LENGTH: Final = 255


async def parse_start(request: web.Request, time_header: str | None) -> StartRun:
    """Return the command that a request describes, or fail with 400. The body's time wins over ``time_header``."""
    scheduled_at = _parse_time("scheduledAt", _find_time_in_body(await request.read()))
    if scheduled_at is None and time_header:
        scheduled_at = _parse_time(time_header, request.headers.get(time_header))
    return StartRun(request.match_info["name"], _parse_key(request), scheduled_at)


def _parse_key(request: web.Request) -> str | None:
    # The IETF draft puts the key in quotes, and most clients do not.
    keys = {text.strip().strip('"') for text in request.headers.getall(KEY_HEADER, ())}
    if len(keys) > 1 or not all(1 <= len(key) <= MAX_KEY_LENGTH for key in keys):
        fail(400, f"{KEY_HEADER} must be one value of 1 to {MAX_KEY_LENGTH} characters")
    return next(iter(keys), None)


def _find_time_in_body(raw: bytes) -> Json:
    """Return the body's ``scheduledAt``. Other content is ignored, because webhooks send their own payloads."""
    try:
        body: Json = json.loads(raw)
    except (ValueError, RecursionError):
        if b"scheduledAt" in raw:
            fail(400, 'a body with scheduledAt must be JSON, such as {"scheduledAt": "2026-01-01T00:00:00Z"}')
        return None
    return body.get("scheduledAt") if isinstance(body, dict) else None


def _parse_time(name: str, value: Json) -> int | None:
    if value is None:
        return None
    try:
        moment = datetime.fromisoformat(value.strip().upper()) if isinstance(value, str) else None
    except ValueError:
        moment = None
    if moment is None or moment.tzinfo is None or not 1970 <= moment.year <= 2099:
        fail(400, f"{name} must be a time from 1970 to 2099 with its offset, such as 2026-01-01T00:00:00Z")
    return int(moment.timestamp())
