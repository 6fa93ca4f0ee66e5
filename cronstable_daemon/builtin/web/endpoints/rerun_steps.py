"""The endpoint through which the command line and the dashboard work through a repair plan."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

import anyio
from aiohttp import web

from cronstable.api import RerunJobs
from cronstable_daemon.builtin.web.documents.rerun_steps import judge_progress, judge_start, list_refused
from cronstable_daemon.builtin.web.endpoints.actions import rerun_batch, rerun_one
from cronstable_daemon.builtin.web.endpoints.start_request import parse_occurrence, parse_rerun_step
from cronstable_daemon.builtin.web.server.context import ApiContext
from cronstable_daemon.builtin.web.server.responses import ApiError, respond_json
from cronstable_daemon.builtin.web.server.routes import post
from cronstable_daemon.http_api.actions import RerunProgressJson, RerunsJson
from cronstable_daemon.http_api.requests import RerunOccurrenceJson, RerunStepJson
from cronstable_daemon.http_api.rerun_steps import read_cursor

DRY_RUNS_AT_ONCE: Final = 20


class RerunStepEndpoint:
    """Runs the commands whose results ``documents/rerun_steps.py`` judges."""

    def __init__(self, context: ApiContext) -> None:
        self._context = context

    @post(
        "/rerun/step",
        "Start or follow a step of a repair plan",
        RerunProgressJson,
        400,
        404,
        409,
        503,
        body=RerunStepJson,
    )
    async def _advance(self, request: web.Request) -> web.Response:
        step = await parse_rerun_step(request)
        if (started := read_cursor(step).started) is not None:
            dry_run = await self._dry_run(request, step["occurrences"][0])
            return respond_json(judge_progress(step, started, dry_run))
        command = RerunJobs(tuple(map(parse_occurrence, step["occurrences"])))
        batch = await rerun_batch(self._context, request, command)
        dry_runs = await self._dry_run_all(request, list_refused(step, batch))
        return respond_json(judge_start(step, batch, dry_runs))

    async def _dry_run(self, request: web.Request, occurrence: RerunOccurrenceJson) -> RerunsJson:
        return await rerun_one(self._context, request, replace(parse_occurrence(occurrence), dry_run=True))

    async def _dry_run_all(self, request: web.Request, occurrences: Sequence[RerunOccurrenceJson]) -> list[RerunsJson]:
        """The dry runs overlap, because each can wait seconds for the leader."""
        waiting = iter(occurrences)
        found: list[RerunsJson] = []

        async def work() -> None:
            for occurrence in waiting:
                with suppress(ApiError):  # The caller already has a refusal to show.
                    found.append(await self._dry_run(request, occurrence))

        async with anyio.create_task_group() as tasks:
            for _ in occurrences[:DRY_RUNS_AT_ONCE]:
                tasks.start_soon(work)
        return found
