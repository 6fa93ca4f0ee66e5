"""The endpoints that return job definitions with their secrets masked."""

from collections.abc import Collection, Iterable
from typing import Final

from aiohttp import web

from cronstable.api import HostSnapshot, Job, NamedCalendar, sealing_key
from cronstable_daemon.builtin.web.documents.definitions import add_sections, describe_jobs
from cronstable_daemon.builtin.web.documents.encoding import dumps_with
from cronstable_daemon.builtin.web.server.context import ApiContext
from cronstable_daemon.builtin.web.server.responses import respond_encoded
from cronstable_daemon.builtin.web.server.routes import get
from cronstable_daemon.builtin.web.settings import CONTROL
from cronstable_daemon.http_api.jobs import DefinitionsJson

RENDER_TIMEOUT: Final = 30.0
"""Seconds allowed for rendering, enough for 10,000 definitions on a busy machine."""
NONCE_BYTES: Final = 16


class DefinitionEndpoints:
    """Handlers that return job definitions.

    A token with the ``control`` scope also gets a seal (an HMAC) of the masked values, to compare them with a local
    configuration. Only a holder of that token can guess a short value from its seal.
    """

    def __init__(self, context: ApiContext) -> None:
        self._context = context

    @get("/definitions", "List the definitions of all jobs, without secrets", DefinitionsJson)
    async def _get_all(self, request: web.Request) -> web.Response:
        snapshot = self._context.host.snapshot()
        # This can take seconds. A separate thread lane keeps it from delaying other requests.
        return await self._respond(request, snapshot, snapshot.jobs.values(), snapshot.calendars, lane="definitions")

    @get("/jobs/{name}/definition", "Get the definition of a job, without secrets", DefinitionsJson, 404)
    async def _get_one(self, request: web.Request) -> web.Response:
        snapshot, job = self._context.find_job(request)
        return await self._respond(request, snapshot, (job,), job.schedule.named_calendars, lane="web")

    async def _respond(
        self,
        request: web.Request,
        snapshot: HostSnapshot,
        jobs: Collection[Job],
        calendars: Iterable[NamedCalendar],
        *,
        lane: str,
    ) -> web.Response:
        caller = self._context.identify_caller(request)
        gets_seals = caller.authenticated and CONTROL in caller.scopes
        nonce = self._context.host.ids.token(NONCE_BYTES) if gets_seals else None
        key = None if nonce is None else sealing_key(caller.secret, nonce)
        head = DefinitionsJson(node_name=snapshot.node_name, job_set_id=snapshot.job_set_id, nonce=nonce, jobs=[])
        if caller.jobs:
            head["limited_to"] = [*caller.jobs]

        def encode() -> bytes:
            return dumps_with(add_sections(head, jobs, calendars), "jobs", describe_jobs(jobs, key))

        return respond_encoded(await self._context.host.threads.run(encode, timeout=RENDER_TIMEOUT, lane=lane))
