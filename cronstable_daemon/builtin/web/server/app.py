"""The aiohttp application: its routes and the middleware for access control, errors and timeouts."""

from collections.abc import Iterable, Mapping
from functools import partial
from typing import Final, cast

import anyio
from aiohttp import web
from aiohttp.typedefs import Handler
from msgspec import Struct

from cronstable.api import Host
from cronstable_daemon.builtin.web.documents import openapi
from cronstable_daemon.builtin.web.documents.encoding import dumps
from cronstable_daemon.builtin.web.documents.node_load import NodeLoad
from cronstable_daemon.builtin.web.endpoints.action_list import ActionListEndpoint
from cronstable_daemon.builtin.web.endpoints.actions import ActionEndpoints
from cronstable_daemon.builtin.web.endpoints.cancel import CancelEndpoint
from cronstable_daemon.builtin.web.endpoints.control import ControlEndpoints
from cronstable_daemon.builtin.web.endpoints.dashboard import Dashboard
from cronstable_daemon.builtin.web.endpoints.definitions import DefinitionEndpoints
from cronstable_daemon.builtin.web.endpoints.leadership import LeadershipLog
from cronstable_daemon.builtin.web.endpoints.log_pages import LogPageEndpoints
from cronstable_daemon.builtin.web.endpoints.log_streams import LogStreamEndpoints
from cronstable_daemon.builtin.web.endpoints.metrics import MetricsEndpoint
from cronstable_daemon.builtin.web.endpoints.periods import PeriodEndpoints
from cronstable_daemon.builtin.web.endpoints.planning import ScheduleEndpoints
from cronstable_daemon.builtin.web.endpoints.queries import QueryEndpoints
from cronstable_daemon.builtin.web.endpoints.rerun_steps import RerunStepEndpoint
from cronstable_daemon.builtin.web.limits.details import has_details, hide_details, hide_encoded
from cronstable_daemon.builtin.web.limits.host import limit_host
from cronstable_daemon.builtin.web.limits.job_limit import JobLimit
from cronstable_daemon.builtin.web.server.auth import AccessControl, Caller, is_cross_site, is_dashboard_behind_proxy
from cronstable_daemon.builtin.web.server.certificates import CertificateExpiryReader
from cronstable_daemon.builtin.web.server.connection import Connection
from cronstable_daemon.builtin.web.server.connection_limit import compute_max_connections
from cronstable_daemon.builtin.web.server.context import ApiContext
from cronstable_daemon.builtin.web.server.declining import StandbyGuard, decline_unless_ready, needs_this_node
from cronstable_daemon.builtin.web.server.event_log import EventLog, EventSource, LimitedEvents
from cronstable_daemon.builtin.web.server.responses import (
    ApiError,
    fail,
    respond_encoded,
    respond_error,
    respond_with_etag,
)
from cronstable_daemon.builtin.web.server.route_rights import (
    ALL_JOBS_NEEDED,
    FOR_USERS,
    SELF_FILTERING,
    TOKEN_NEEDED,
    choose_scope,
)
from cronstable_daemon.builtin.web.server.routes import JSON, Endpoint, Route, collect_routes, get
from cronstable_daemon.builtin.web.server.streams import StreamSender
from cronstable_daemon.builtin.web.server.tls_contexts import TlsContexts
from cronstable_daemon.builtin.web.server.users import find_uid
from cronstable_daemon.builtin.web.settings import WebSettings
from cronstable_daemon.http_api.common import RefusalJson
from cronstable_daemon.http_api.node import OpenApiJson
from cronstable_daemon.http_api.refusal_codes import Code

MAX_BODY: Final = 64 * 1024
"""Maximum size of a request body in bytes. A larger body gets 413."""
LARGE_RESPONSE: Final = 128 * 1024
READ_TIMEOUT: Final = 10.0
"""Seconds for a request body to arrive."""
WRITE_TIMEOUT: Final = 30.0
"""Seconds for a client to read its response before it is disconnected."""
_MAY_VIEW: Final = web.RequestKey("may_view", bool)


class _LimitedHandlers(Struct, frozen=True):
    """The handlers of one limited ``caller``, by method and path."""

    caller: Caller
    limit: JobLimit
    endpoints: Mapping[tuple[str, str], Endpoint]


class Api:
    """The HTTP API of one host. The caller must run the background tasks of ``events`` and ``load``."""

    def __init__(self, host: Host, settings: WebSettings, guard: AccessControl, tls_contexts: TlsContexts) -> None:
        self._host = host
        self._standby_guard = StandbyGuard(host)
        self._tls_contexts = tls_contexts
        self._guard = guard
        self._context = ApiContext(host, settings, guard)
        self.streams = StreamSender(host.clock, host.log, tls_contexts, compute_max_connections())
        self.events = EventLog(host)
        self.leadership = LeadershipLog(host)
        self.load = NodeLoad(host, settings.node_history)
        self._certificates = CertificateExpiryReader(host, settings.tls)
        self._metrics = MetricsEndpoint(self._context, self.streams, self._certificates)
        self._fixed_routes = tuple(self._list_routes(self._context, self.events))
        self._all_pages = tuple(Dashboard(self._context).list_routes())
        self.configure(settings)

    def configure(self, settings: WebSettings) -> None:
        """Apply ``settings`` to the following requests. The caller configures the guard."""
        self._settings = self._context.settings = settings
        self.load.configure(settings.node_history)
        self._certificates.configure(settings.tls)
        metrics = (self._metrics.make_route(),) if settings.metrics.enabled else ()
        self.routes = (*self._fixed_routes, *metrics)
        self.pages = self._all_pages if settings.ui else ()
        self._enabled_paths = frozenset(route.path for route in (*self.routes, *self.pages))
        self._answer_types = {route.path: route.response for route in self.routes if route.method == "GET"}
        self._openapi: bytes | None = None
        self._public_paths = frozenset(route.path for route in (*self.routes, *self.pages) if route.public)
        self._limited: dict[str, _LimitedHandlers] = {}  # by the caller's label

    def _list_routes(self, context: ApiContext, events: EventSource) -> Iterable[Route]:
        return collect_routes(
            QueryEndpoints(context, self.load),
            PeriodEndpoints(context),
            DefinitionEndpoints(context),
            LogStreamEndpoints(context, self.streams, events),
            LogPageEndpoints(context, self.streams),
            ScheduleEndpoints(context),
            ActionEndpoints(context, self.events),
            RerunStepEndpoint(context),
            ActionListEndpoint(context),
            CancelEndpoint(context),
            ControlEndpoints(context),
            self.leadership,
            self,
        )

    def _find_limited_handler(self, request: web.Request, path: str, caller: Caller) -> Handler:
        """Return the handler for a caller with ``jobs``. It is built on a host that has only those jobs."""
        handlers = self._limited.get(caller.label)
        if handlers is None or (handlers.caller.jobs, handlers.caller.is_user) != (caller.jobs, caller.is_user):
            handlers = self._limited[caller.label] = self._build_limited_handlers(caller)
        if (name := request.match_info.get("name")) is not None and name not in handlers.limit:
            fail(404, f"there is no job {name!r}", Code.UNKNOWN_JOB, job=name)
        method = "GET" if request.method == "HEAD" else request.method
        return handlers.endpoints[method, path]

    def _build_limited_handlers(self, caller: Caller) -> _LimitedHandlers:
        limit = JobLimit(caller.jobs, is_literal=caller.is_user)
        host = limit_host(self._host, limit, is_user=caller.is_user)
        context = ApiContext(host, self._settings, self._guard, self._context.starts)
        routes = self._list_routes(context, LimitedEvents(self.events, limit))
        return _LimitedHandlers(caller, limit, {(route.method, route.path): route.endpoint for route in routes})

    def _filter_for_stranger(self, request: web.Request, path: str, handler: Handler) -> Handler:
        """Return a handler whose JSON has only the fields that a caller without ``view`` may read."""
        if request.method not in ("GET", "HEAD"):
            return handler  # The caller has the right to the action, and so to its result.
        kind = self._answer_types.get(path)
        if kind is None or path in SELF_FILTERING or not has_details(kind):
            return handler
        return partial(self._respond_without_details, handler, kind)

    async def _respond_without_details(self, handler: Handler, kind: type, request: web.Request) -> web.Response:
        whole = cast("web.Response", await handler(request))
        if whole.status != 200 or whole.content_type != JSON:
            return whole
        body = cast("bytes", whole.body)
        # The handler's entity tag is a hash of the details too, so it is replaced.
        shown = await self._context.render_in_thread(lambda: hide_encoded(body, kind))
        return respond_with_etag(request, shown) if "ETag" in whole.headers else respond_encoded(shown)

    @get("/openapi.json", "Get this OpenAPI document", OpenApiJson, 304)
    async def _get_openapi(self, request: web.Request) -> web.Response:
        version = self._host.snapshot().version
        tokens = bool(self._settings.tokens)
        if self._openapi is None:
            self._openapi = await self._context.render_in_thread(
                lambda: dumps(openapi.build_document(self.routes, version, tokens=tokens))
            )
        return respond_with_etag(request, self._openapi)

    def create_application(self) -> web.Application:
        """Create the aiohttp application. It also has the disabled routes, because a reload may enable them."""
        app = web.Application(middlewares=[self._serve], client_max_size=MAX_BODY)
        for route in (*self._fixed_routes, self._metrics.make_route(), *self._all_pages):
            if route.method == "GET":
                app.router.add_get(route.pattern, route.endpoint)  # also adds HEAD
            else:
                app.router.add_route(route.method, route.pattern, route.endpoint)
            app.router.add_route("OPTIONS", route.pattern, _list_allowed_methods)
        app.on_response_prepare.append(self._add_common_headers)
        return app

    async def _add_common_headers(self, request: web.Request, response: web.StreamResponse) -> None:
        response.headers.setdefault("Cache-Control", "no-cache")
        response.headers.setdefault("X-Content-Type-Options", "nosniff")
        response.headers["Server"] = "cronstable"
        if response.status in (200, 304, 409):
            response.headers.update(self._settings.headers)

    @web.middleware
    async def _serve(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Check access, call the handler, and send its response or a JSON error."""
        connection = cast("Connection", request.protocol)
        connection.begin_request()
        if self._tls_contexts.is_outdated(request.transport):
            connection.close()  # takes effect after this response
        try:
            if self._guard.hosts.find_foreign_name(request) and request.path not in self._public_paths:
                await self._guard.hosts.look_up_names(self._host)
            handler = self._admit(request, handler)
            with self._guard.users.count_request(request):
                if request.can_read_body:
                    await _read_body(request)
                response = await handler(request)
        except Exception as error:  # noqa: BLE001 - every exception becomes an error response
            response = self._respond_to_error(request, error)
        if not response.prepared:
            connection.begin_response(WRITE_TIMEOUT, lambda: self._drop_slow_reader(request))
            await self._send(request, response)
        connection.end_request()
        return response

    async def _send(self, request: web.Request, response: web.StreamResponse) -> None:
        try:
            await response.prepare(request)
            if (response.content_length or 0) >= LARGE_RESPONSE:
                # An empty write sends the head. aiohttp would otherwise copy the whole body to join the two.
                await response.write(b"")
            await response.write_eof()
        except ConnectionError:
            self._host.log.debug("web: %s disconnected before its response", request.remote or "a client")

    def _drop_slow_reader(self, request: web.Request) -> None:
        if request.transport is not None:
            self._host.log.warning("web: %s does not read its response and is dropped", request.remote or "a client")
            request.transport.abort()

    def _respond_to_error(self, request: web.Request, error: Exception) -> web.Response:
        """Return the response for an exception. Unexpected exceptions are logged and hidden from the client."""
        match error:
            case ApiError():
                fields = error.fields
                if fields and not request.get(_MAY_VIEW):
                    fields = hide_details(fields, RefusalJson)
                response = respond_error(error.status, error.reason, fields)
                if error.status == 401 and is_dashboard_behind_proxy(request):
                    # After a 401, the browser would forget the proxy's password and ask for it again.
                    response.set_status(403)
                return response
            case web.HTTPMethodNotAllowed():
                allowed = ", ".join(sorted(error.allowed_methods))
                response = respond_error(405, f"{request.method} is not allowed here; allowed: {allowed}")
                response.headers["Allow"] = allowed
                return response
            case TimeoutError():
                return respond_error(504, "the request timed out")
            case web.HTTPNotFound():
                return respond_error(
                    404, f"there is no {request.path}", {"code": Code.NO_ROUTE, "values": {"path": request.path}}
                )
            case web.HTTPRequestEntityTooLarge():
                return respond_error(413, f"the body is larger than {MAX_BODY} bytes")
            case web.HTTPException():
                return respond_error(error.status, error.reason)
        self._host.log.error("web: %s %r failed", request.method, request.path, exc_info=error)
        return respond_error(500, "internal error; see the log of this node")

    def _admit(self, request: web.Request, usual: Handler) -> Handler:
        """Act like ``_check_access``, but fail with 421 if another node should answer."""
        resource = request.match_info.route.resource
        path = "" if resource is None else resource.canonical
        try:
            handler = self._check_access(request, path, usual)
        except ApiError:
            # A stopping node does not reload, so it may lack the caller's token.
            decline_unless_ready(self._host, request)
            raise
        if not needs_this_node(self._host, path, request.match_info.get("name")):
            decline_unless_ready(self._host, request)
        self._standby_guard.check(request, path)
        return handler

    def _check_access(self, request: web.Request, path: str, usual: Handler) -> Handler:
        """Fail with 401, 403 or 404, or return the handler for this caller."""
        headers = request.headers
        if is_cross_site(request.method, headers.get("Origin"), headers.get("Host"), self._settings.origins):
            fail(
                403,
                "requests from pages of other sites are refused; add this one to web.allowedOrigins",
            )
        if request.path in self._public_paths and find_uid(request) is None:
            return self._filter_for_stranger(request, path, usual)
        caller = self._guard.find_caller(request)
        request[_MAY_VIEW] = caller.may_view
        if caller.is_user and path not in FOR_USERS:
            fail(403, "this needs sudo; without it, you can only see, run, cancel, pause and resume your own jobs")
        self._guard.authorize(caller, choose_scope(request, path), token_needed=path in TOKEN_NEEDED)
        if path and path not in self._enabled_paths:
            raise web.HTTPNotFound
        cast("Connection", request.protocol).caller = caller
        if not path or request.method == "OPTIONS":
            return usual
        if caller.jobs and path in ALL_JOBS_NEEDED:
            fail(403, f"token {caller.label!r} is limited to some jobs, and this needs a token for all")
        handler = self._find_limited_handler(request, path, caller) if caller.jobs else usual
        return handler if caller.may_view else self._filter_for_stranger(request, path, handler)


async def _read_body(request: web.Request) -> None:
    try:
        with anyio.fail_after(READ_TIMEOUT):
            await request.read()
    except web.RequestPayloadError:
        fail(400, "the body does not match its headers")
    except TimeoutError:
        fail(408, f"the body did not arrive within {READ_TIMEOUT:g} s")


async def _list_allowed_methods(request: web.Request) -> web.Response:
    resource = request.match_info.route.resource
    methods = sorted({route.method for route in resource}) if resource is not None else []
    return web.Response(status=204, headers={"Allow": ", ".join(methods)})
