"""The endpoints that cancel all of a job's work, or some of its runs."""

from typing import Final

from aiohttp import web

from cronstable.api import Cancelled, CancelReport, CancelRun
from cronstable_daemon.builtin.web.endpoints.start_request import parse_cancel
from cronstable_daemon.builtin.web.server.context import ApiContext, get_count
from cronstable_daemon.builtin.web.server.responses import parse_flag, respond_json
from cronstable_daemon.builtin.web.server.routes import Query, post
from cronstable_daemon.http_api.actions import CancelledJson, CancelledOnNodeJson
from cronstable_daemon.http_api.requests import CancelRunsJson, ReasonJson

_ALL_NODES: Final = Query("allNodes", "Include other nodes if each node runs the job for itself", {"type": "boolean"})


class CancelEndpoint:
    """The handlers that cancel a job's runs."""

    def __init__(self, context: ApiContext) -> None:
        self._context = context

    @post(
        "/jobs/{name}/cancel",
        "Cancel the active runs of a job",
        CancelledJson,
        400,
        404,
        409,
        503,
        query=(_ALL_NODES,),
        body=ReasonJson,
    )
    async def _cancel(self, request: web.Request) -> web.Response:
        command = CancelRun(request.match_info["name"], parse_flag(request, _ALL_NODES.name))
        return await self._respond(request, command)

    @post(
        "/jobs/{name}/cancel/runs",
        "Cancel only the named runs of a job",
        CancelledJson,
        400,
        404,
        409,
        503,
        query=(_ALL_NODES,),
        body=CancelRunsJson,
    )
    async def _cancel_runs(self, request: web.Request) -> web.Response:
        command = await parse_cancel(request, all_nodes=parse_flag(request, _ALL_NODES.name))
        return await self._respond(request, command)

    async def _respond(self, request: web.Request, command: CancelRun) -> web.Response:
        done = await self._context.run_command(request, command)
        answer = CancelledJson(cancelled=command.job, instances=get_count(done))
        if done.cancelled:
            _add_report(answer, done.cancelled, self._context.host.snapshot().node_name)
        return respond_json(answer)


def _add_report(answer: CancelledJson, report: CancelReport, own_node: str) -> None:
    """Add the optional fields. ``nodes`` is left out if only local runs were cancelled."""
    if any(each.node != own_node or each.retry or each.waiting for each in report.nodes):
        answer["nodes"] = [*map(_describe_node, report.nodes)]
    if report.unconfirmed:
        answer["unconfirmed"] = [*report.unconfirmed]
    if report.note is not None:
        answer["note"] = report.note


def _describe_node(each: Cancelled) -> CancelledOnNodeJson:
    entry: CancelledOnNodeJson = {"node": each.node, "instances": each.runs, "retry": each.retry}
    if each.waiting:
        entry["waiting"] = each.waiting
    return entry
