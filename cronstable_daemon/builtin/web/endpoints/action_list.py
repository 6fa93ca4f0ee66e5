"""GET /actions: who has done what, when and why."""

import math
from typing import Final

from aiohttp import web

from cronstable.api import Action
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.builtin.web.endpoints.job_tags import echo_tags, resolve_tags
from cronstable_daemon.builtin.web.endpoints.periods import ANY_SINCE, PERIOD, parse_period
from cronstable_daemon.builtin.web.server.context import ApiContext
from cronstable_daemon.builtin.web.server.responses import fail, mark_truncated, parse_limit
from cronstable_daemon.builtin.web.server.routes import Query, allow_numbers, get
from cronstable_daemon.http_api.actions import ActionJson, ActionsJson
from cronstable_daemon.http_api.refusal_codes import Code

DEFAULT_LIMIT: Final = 100
MAX_LIMIT: Final = 10_000

_LIMIT: Final = Query("limit", "Return only the newest N entries", allow_numbers())


class ActionListEndpoint:
    """The handler that reads the record of actions."""

    def __init__(self, context: ApiContext) -> None:
        self._context = context

    @get("/actions", "List who has done what, when and why", ActionsJson, 400, 404, query=(*PERIOD, ANY_SINCE, _LIMIT))
    async def _get_actions(self, request: web.Request) -> web.Response:
        first, last = parse_period(request, self._context.wall, default_length=None)
        limit = min(parse_limit(request) or DEFAULT_LIMIT, MAX_LIMIT)
        jobs = resolve_tags(request, self._context.host.snapshot())
        record = (await self._context.refresh_runs()).actions
        if record is None:
            fail(404, "this host keeps no record of actions", Code.WRONG_NODE)
        # Another node's clock may be ahead, so only `to` leaves out later actions.
        before = last + 1 if "to" in request.query else math.inf
        selections = [jobs] if jobs else []
        found, problems = await record.read(first, before, limit + 1, *selections)
        response = await self._context.respond_from_thread(
            lambda: ActionsJson(actions=[*map(_describe, found[:limit])], problems=[*problems], **echo_tags(request))
        )
        return mark_truncated(response, len(found) > limit)


def _describe(action: Action) -> ActionJson:
    return {
        "at": format_time(action.at),
        "node": action.node,
        "action": action.kind,
        "forced": action.forced,
        "jobs": [*action.jobs],
        "patterns": [*action.patterns],
        "detail": action.detail,
        "caller": action.by.label,
        "by": action.by.alias,
        "reason": action.by.reason,
        "outcome": action.outcome,
        "result": action.result,
        "tokens": [*action.tokens],
    }
