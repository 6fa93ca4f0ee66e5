"""Reads the idempotency key, the scheduled time and the parameters of a request to start, cancel or repair."""

import json
from collections.abc import Sequence
from datetime import datetime
from typing import Final, cast

import msgspec
from aiohttp import web

from cronstable.api import CancelRun, DismissOccurrences, Job, Json, RerunJobs, RerunOccurrence, StartRun
from cronstable_daemon.builtin.web.server.declining import may_decline
from cronstable_daemon.builtin.web.server.responses import (
    FIRST_YEAR,
    LAST_YEAR,
    fail,
    fail_field,
    fail_time,
    parse_flag,
)
from cronstable_daemon.builtin.web.server.routes import Query
from cronstable_daemon.http_api.requests import RerunStepJson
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
_PARAMS_EXAMPLE: Final = '{"REGION": "us"}'


async def parse_start(request: web.Request, time_header: str | None, job: Job | None) -> StartRun:
    """Return the command that a request describes, or fail with 400. The body's time wins over ``time_header``."""
    raw = await request.read()
    scheduled_at = _parse_time("scheduledAt", _find_in_body(raw, "scheduledAt", '"2026-01-01T00:00:00Z"'))
    if scheduled_at is None and time_header:
        scheduled_at = _parse_time(time_header, request.headers.get(time_header))
    takes_params = job is not None and bool(job.options.params)
    params = _find_in_body(raw, "params", _PARAMS_EXAMPLE) if takes_params else None
    name = request.match_info["name"]
    force = parse_flag(request, FORCE.name)
    return StartRun(
        name,
        _parse_key(request),
        scheduled_at,
        _parse_params(params),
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
    body = await _read_object(request, ("runs", "pending", "reason"))
    runs = body.get("runs")
    pending = body.get("pending", False)
    if not isinstance(runs, list) or not all(isinstance(run, str) for run in runs):
        fail_field("runs", "a list of run ids")
    if not isinstance(pending, bool):
        fail_field("pending", "true or false")
    return CancelRun(request.match_info["name"], all_nodes, tuple(map(str, runs)), pending)


async def parse_rerun(request: web.Request) -> RerunOccurrence:
    """Return the command that a request describes, or fail with 400. A misspelt key must not repeat the wrong time."""
    body = await _read_object(request, ("scheduledAt", "node", "force", "dryRun", "reason"))
    force = body.get("force", False)
    dry_run = body.get("dryRun", False)
    if not (isinstance(force, bool) and isinstance(dry_run, bool)):
        fail(400, "force and dryRun must be true or false")
    scheduled_at = _parse_time("scheduledAt", body.get("scheduledAt"))
    return RerunOccurrence(request.match_info["name"], scheduled_at, force, dry_run, _parse_node(body))


async def parse_reruns(request: web.Request) -> RerunJobs:
    """Return the command that a request describes, or fail with 400."""
    body = await _read_object(request, ("occurrences", "dryRun", "reason"))
    items = body.get("occurrences")
    dry_run = body.get("dryRun", False)
    if not (isinstance(items, list) and isinstance(dry_run, bool)):
        fail(400, 'occurrences must be a list such as [{"job": "backup"}], and dryRun true or false')
    return RerunJobs(tuple(map(parse_occurrence, items)), dry_run)


async def parse_rerun_step(request: web.Request) -> RerunStepJson:
    """Return the body of POST /rerun/step without its ``reason``, or fail with 400."""
    body = await _read_object(request, ("occurrences", "paused", "cursor", "reason"))
    body.pop("reason", None)
    try:
        read_cursor(msgspec.convert(body, RerunStepJson))
    except (msgspec.ValidationError, UnicodeError) as error:
        fail(400, f"send a step of GET /audit/repair-plan, or an unchanged item of `next`: {error}")
    # The converted copy has lost any misspelt key, which `parse_occurrence` must refuse.
    return cast("RerunStepJson", body)


def parse_occurrence(item: object) -> RerunOccurrence:
    """Return the command for an item of ``occurrences``, or fail with 400."""
    fields = _check_object("an occurrence", item, ("job", "scheduledAt", "node"))
    job = fields.get("job")
    if not isinstance(job, str):
        fail(400, "each occurrence needs the name of a job")
    return RerunOccurrence(job, _parse_time("scheduledAt", fields.get("scheduledAt")), node=_parse_node(fields))


def _parse_node(body: dict[str, Json]) -> str | None:
    node = body.get("node")
    if node is None:
        return None
    if not isinstance(node, str) or not node:
        fail_field("node", "the name of a node")
    return node


async def parse_dismissal(request: web.Request) -> DismissOccurrences:
    """Return the command that a request describes, or fail with 400."""
    body = await _read_object(
        request, ("scheduledAt", "from", "to", "node", "reason", "succeeded", "onlyUnknown", "incident", "dryRun")
    )
    at, first, last = (_parse_time(key, body.get(key)) for key in ("scheduledAt", "from", "to"))
    incident = body.get("incident", False)
    if not isinstance(incident, bool):
        fail(400, "incident must be true or false")
    has_range = first is not None or last is not None
    if incident and at is None and not has_range:
        first = last = 0  # Only the incident is dismissed, and no occurrence.
    elif at is not None and not has_range:
        first = last = at
    elif at is not None or first is None or last is None:
        fail(400, "give either scheduledAt, or from and to")
    reason = body.get("reason", "")
    dry_run = body.get("dryRun", False)
    succeeded = body.get("succeeded", False)
    if not (isinstance(reason, str) and isinstance(dry_run, bool) and isinstance(succeeded, bool)):
        fail_field("reason", "text, and succeeded and dryRun true or false")
    only_unknown = body.get("onlyUnknown", False)
    if not isinstance(only_unknown, bool):
        fail(400, "onlyUnknown must be true or false")
    return DismissOccurrences(
        request.match_info["name"], first, last, reason, dry_run, succeeded, incident, _parse_node(body), only_unknown
    )


async def _read_object(request: web.Request, keys: Sequence[str]) -> dict[str, Json]:
    try:
        body: Json = json.loads(await request.read() or b"{}")
    except ValueError, RecursionError:
        body = None
    return _check_object("the body", body, keys)


def _check_object(subject: str, value: object, keys: Sequence[str]) -> dict[str, Json]:
    if not isinstance(value, dict) or not value.keys() <= {*keys}:
        fail(400, f"{subject} must be a JSON object with no other keys than {', '.join(keys[:-1])} and {keys[-1]}")
    return value


def _parse_key(request: web.Request) -> str | None:
    # The IETF draft puts the key in quotes, and most clients do not.
    keys = {text.strip().strip('"') for text in request.headers.getall(KEY_HEADER, ())}
    if len(keys) > 1 or not all(1 <= len(key) <= MAX_KEY_LENGTH for key in keys):
        fail(400, f"{KEY_HEADER} must be one value of 1 to {MAX_KEY_LENGTH} characters")
    return next(iter(keys), None)


def _find_in_body(raw: bytes, key: str, example: str) -> Json:
    """Return the body's value for ``key``. Other content is ignored, because webhooks send their own payloads."""
    try:
        body: Json = json.loads(raw)
    except ValueError, RecursionError:
        if key.encode() in raw:
            fail(400, f'a body with {key} must be JSON, such as {{"{key}": {example}}}')
        return None
    return body.get(key) if isinstance(body, dict) else None


def _parse_params(value: Json) -> tuple[tuple[str, str], ...]:
    """Return the names and values as text. A fraction is refused, because parsing may have changed its digits."""
    if value is None:
        return ()
    if not isinstance(value, dict) or not all(isinstance(each, str | int) for each in value.values()):
        fail(400, f"params must map names to text, whole numbers, true or false, such as {_PARAMS_EXAMPLE}")
    return tuple((name, each if isinstance(each, str) else json.dumps(each)) for name, each in value.items())


def _parse_time(name: str, value: Json) -> int | None:
    if value is None:
        return None
    try:
        moment = datetime.fromisoformat(value.strip().upper()) if isinstance(value, str) else None
    except ValueError:
        moment = None
    if moment is None or moment.tzinfo is None or not FIRST_YEAR <= moment.year <= LAST_YEAR:
        fail_time(name)
    return int(moment.timestamp())
