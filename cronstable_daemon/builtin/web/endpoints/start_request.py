"""Reads the idempotency key, the scheduled time and the parameters of a request to start, cancel or repair."""

import json
from collections.abc import Mapping
from datetime import datetime
from typing import Final

import msgspec
from aiohttp import web

from cronstable.api import CancelRun, DismissOccurrences, Job, RerunJobs, RerunOccurrence, StartRun
from cronstable_daemon.builtin.web.server.bodies import find_field, read_body
from cronstable_daemon.builtin.web.server.declining import may_decline
from cronstable_daemon.builtin.web.server.responses import fail, fail_time, parse_flag
from cronstable_daemon.builtin.web.server.routes import Query
from cronstable_daemon.http_api.field_refusals import FIRST_YEAR, LAST_YEAR
from cronstable_daemon.http_api.requests import (
    PARAMS_EXAMPLE,
    CancelRunsJson,
    DismissJson,
    RerunJobsJson,
    RerunJson,
    RerunOccurrenceJson,
    RerunStepJson,
    StartJson,
)
from cronstable_daemon.http_api.rerun_steps import read_cursor

KEY_HEADER: Final = "Idempotency-Key"
MAX_KEY_LENGTH: Final = 255
FORCE: Final = Query("force", "Start even if an admission rule objects, as for a full pool", {"type": "boolean"})
"""A query parameter, because a webhook's own payload could have a key of that name."""
ON_REPEAT: Final = Query(
    "onRepeat",
    "What to do if the scheduled time has succeeded or is in progress",
    {"type": "string", "enum": ["warn", "refuse"], "default": "warn"},
)


async def parse_start(request: web.Request, time_header: str | None, job: Job | None) -> StartRun:
    """Return the command that a request describes, or fail with 400. The body's time wins over ``time_header``."""
    raw = await request.read()
    scheduled_at = _parse_time("scheduledAt", find_field(raw, StartJson, "scheduledAt", '"2026-01-01T00:00:00Z"'))
    if scheduled_at is None and time_header:
        scheduled_at = _parse_time(time_header, request.headers.get(time_header))
    takes_params = job is not None and bool(job.options.params)
    params = find_field(raw, StartJson, "params", PARAMS_EXAMPLE) if takes_params else None
    name = request.match_info["name"]
    force = parse_flag(request, FORCE.name)
    return StartRun(
        name,
        _parse_key(request),
        scheduled_at,
        _list_params(params or {}),
        force,
        wants_refusal(request, ON_REPEAT),
        outlasts_stop=may_decline(request),
    )


def wants_refusal(request: web.Request, query: Query, default: str = "warn") -> bool:
    """Return True if a query parameter asks for a refusal in place of a warning, or fail with 400."""
    wish = request.query.get(query.name, default)
    if wish not in ("warn", "refuse"):
        fail(400, f"{query.name} must be warn or refuse, not {wish[:80]!r}")
    return wish == "refuse"


async def parse_cancel(request: web.Request, *, all_nodes: bool) -> CancelRun:
    """Return the command that cancels the runs which a request names, or fail with 400."""
    body = await read_body(request, CancelRunsJson)
    return CancelRun(request.match_info["name"], all_nodes, tuple(body["runs"]), body.get("pending", False))


async def parse_rerun(request: web.Request) -> RerunOccurrence:
    """Return the command that a request describes, or fail with 400."""
    body = await read_body(request, RerunJson)
    return RerunOccurrence(
        request.match_info["name"],
        _parse_time("scheduledAt", body.get("scheduledAt")),
        body.get("force", False),
        body.get("dryRun", False),
        body.get("node"),
    )


async def parse_reruns(request: web.Request) -> RerunJobs:
    """Return the command that a request describes, or fail with 400."""
    body = await read_body(request, RerunJobsJson)
    return RerunJobs(tuple(map(parse_occurrence, body["occurrences"])), body.get("dryRun", False))


async def parse_rerun_step(request: web.Request) -> RerunStepJson:
    """Return the body of POST /rerun/step without its ``reason``, or fail with 400."""
    body = await read_body(request, RerunStepJson)
    body.pop("reason", None)
    try:
        read_cursor(body)
    except (msgspec.ValidationError, UnicodeError) as error:
        fail(400, f"send a step of GET /audit/repair-plan, or an unchanged item of `next`: {error}")
    return body


def parse_occurrence(item: RerunOccurrenceJson) -> RerunOccurrence:
    """Return the command for an item of ``occurrences``, or fail with 400."""
    return RerunOccurrence(item["job"], _parse_time("scheduledAt", item.get("scheduledAt")), node=item.get("node"))


async def parse_dismissal(request: web.Request) -> DismissOccurrences:
    """Return the command that a request describes, or fail with 400."""
    body = await read_body(request, DismissJson)
    at = _parse_time("scheduledAt", body.get("scheduledAt"))
    first = _parse_time("from", body.get("from"))
    last = _parse_time("to", body.get("to"))
    incident = body.get("incident", False)
    has_range = first is not None or last is not None
    if incident and at is None and not has_range:
        first = last = 0  # Only the incident is dismissed, and no occurrence.
    elif at is not None and not has_range:
        first = last = at
    elif at is not None or first is None or last is None:
        fail(400, "give either scheduledAt, or from and to")
    return DismissOccurrences(
        request.match_info["name"],
        first,
        last,
        body.get("reason", ""),
        body.get("dryRun", False),
        body.get("succeeded", False),
        incident,
        body.get("node"),
        body.get("onlyUnknown", False),
    )


def _parse_key(request: web.Request) -> str | None:
    # The IETF draft puts the key in quotes, and most clients do not.
    keys = {text.strip().strip('"') for text in request.headers.getall(KEY_HEADER, ())}
    if len(keys) > 1 or not all(1 <= len(key) <= MAX_KEY_LENGTH for key in keys):
        fail(400, f"{KEY_HEADER} must be one value of 1 to {MAX_KEY_LENGTH} characters")
    return next(iter(keys), None)


def _list_params(params: Mapping[str, str | int]) -> tuple[tuple[str, str], ...]:
    """Return the names and values as text."""
    return tuple((name, each if isinstance(each, str) else json.dumps(each)) for name, each in params.items())


def _parse_time(name: str, value: str | None) -> int | None:
    if value is None:
        return None
    try:
        moment = datetime.fromisoformat(value.strip().upper())
    except ValueError:
        fail_time(name)
    if moment.tzinfo is None or not FIRST_YEAR <= moment.year <= LAST_YEAR:
        fail_time(name)
    return int(moment.timestamp())
