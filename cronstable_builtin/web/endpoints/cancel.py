"""POST /jobs/{name}/cancel."""

from __future__ import annotations

from typing import Final

from aiohttp import web

from cronstable.api import Cancelled, CancelReport, CancelRun, Json
from cronstable_builtin.web.server.context import ApiContext
from cronstable_builtin.web.server.responses import parse_flag, respond_json
from cronstable_builtin.web.server.routes import Query, post

_ALL_NODES: Final = Query("allNodes", "Include other nodes if each node runs the job for itself", {"type": "boolean"})


class CancelEndpoint:
    """The handler that cancels a job's runs."""

    def __init__(self, context: ApiContext) -> None:
        self._context = context

    @post(
        "/jobs/{name}/cancel", "Cancel the active runs of a job", "Cancelled", 400, 404, 409, 503, query=(_ALL_NODES,)
    )
    async def _cancel(self, request: web.Request) -> web.Response:
        name = request.match_info["name"]
        done = await self._context.run_command(request, CancelRun(name, parse_flag(request, _ALL_NODES.name)))
        details = _describe(done.cancelled, self._context.host.snapshot().node_name) if done.cancelled else {}
        return respond_json({"cancelled": name, "instances": done.detail, **details})


def _describe(report: CancelReport, own_node: str) -> dict[str, Json]:
    """Return the optional fields of the response. ``nodes`` is left out if only local runs were cancelled."""
    fields: dict[str, Json] = {}
    if any(each.node != own_node or each.retry or each.waiting for each in report.nodes):
        fields["nodes"] = [*map(_describe_node, report.nodes)]
    if report.unconfirmed:
        fields["unconfirmed"] = [*report.unconfirmed]
    if report.note is not None:
        fields["note"] = report.note
    return fields


def _describe_node(each: Cancelled) -> Json:
    waiting: dict[str, Json] = {"waiting": each.waiting} if each.waiting else {}
    return {"node": each.node, "instances": each.runs, "retry": each.retry, **waiting}
