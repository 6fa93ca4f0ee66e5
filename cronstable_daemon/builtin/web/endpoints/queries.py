"""The GET endpoints for the status of jobs, the node, the state store and the cluster."""

from itertools import product
from typing import Final, Literal

from aiohttp import web

from cronstable.api import make_judge
from cronstable_daemon.builtin.web.documents import admission, cluster_runs, fleet_decisions, status
from cronstable_daemon.builtin.web.documents.activity import ActivityDocument
from cronstable_daemon.builtin.web.documents.cached import JobsDocument, StatusDocument
from cronstable_daemon.builtin.web.documents.cluster import describe_cluster, describe_fleet
from cronstable_daemon.builtin.web.documents.encoding import dumps
from cronstable_daemon.builtin.web.documents.handover import describe_handover
from cronstable_daemon.builtin.web.documents.health import (
    add_delay,
    count_nodes,
    describe_health,
    list_problems,
    summarize_health,
)
from cronstable_daemon.builtin.web.documents.job_state import add_states
from cronstable_daemon.builtin.web.documents.jobs import describe_job
from cronstable_daemon.builtin.web.documents.maintenance import list_window_troubles
from cronstable_daemon.builtin.web.documents.node_load import NodeLoad
from cronstable_daemon.builtin.web.documents.pauses import list_paused_ancestors
from cronstable_daemon.builtin.web.documents.removed_jobs import add_removed
from cronstable_daemon.builtin.web.documents.resources import describe_resources
from cronstable_daemon.builtin.web.documents.runs import describe_runs, encode_decisions
from cronstable_daemon.builtin.web.documents.state_store import describe_state
from cronstable_daemon.builtin.web.documents.summary import explain_not_ready
from cronstable_daemon.builtin.web.documents.trends import describe_trends
from cronstable_daemon.builtin.web.documents.troubles import list_troubles
from cronstable_daemon.builtin.web.server.context import MAX_RUNS, NODE, ApiContext
from cronstable_daemon.builtin.web.server.responses import (
    accepts,
    fail,
    has_etag,
    mark_truncated,
    parse_flag,
    parse_limit,
    respond_encoded,
    respond_error,
    respond_json,
    respond_with_etag,
)
from cronstable_daemon.builtin.web.server.routes import JSON, TEXT, Query, allow_numbers, allow_text, get
from cronstable_daemon.builtin.web.settings import ALL_SCOPES
from cronstable_daemon.http_api.cluster import ClusterJson, FleetJson, HandoverJson, MembersJson
from cronstable_daemon.http_api.common import ErrorJson
from cronstable_daemon.http_api.jobs import JobJson, JobsJson, StatusJson
from cronstable_daemon.http_api.node import (
    DocumentsJson,
    HealthJson,
    JobSetIdJson,
    NodeHistoryJson,
    NodeJson,
    RecordsJson,
    StateJson,
    WhoamiJson,
)
from cronstable_daemon.http_api.refusal_codes import Code
from cronstable_daemon.http_api.runs import DecisionsJson, RunsJson
from cronstable_daemon.http_api.summary import SummaryJson
from cronstable_daemon.http_api.trends import ActivityJson, ResourcesJson, TrendsJson

DEFAULT_LIMIT: Final = 100
MAX_PEER_DECISIONS: Final = 500
MAX_STORED_NAMES: Final = 10_000
MAX_PREFIX_LENGTH: Final = 512

_LIMIT = Query("limit", "Return only the newest N entries", allow_numbers())
_REMOVED = Query("removed", "Also find a removed job that is still running", {"type": "boolean"})
_FLEET = Query("fleet", "Include the decisions of the other nodes", {"type": "boolean"})
_WORDS = Query("words", "Include `schedule_words` for each job", {"type": "boolean"})
_PROBLEMS = Query("problems", "List what keeps a ready node from working", {"type": "boolean"})
_PREFIX = Query("prefix", "List only names with this prefix", allow_text(0, MAX_PREFIX_LENGTH))


class QueryEndpoints:
    """Handlers that report the daemon's current state."""

    def __init__(self, context: ApiContext, load: NodeLoad) -> None:
        self._context = context
        self._host = context.host
        self._load = load
        self._jobs = {
            (words, details): JobsDocument(words=words, details=details)
            for words, details in product((False, True), repeat=2)
        }
        self._activity = ActivityDocument()
        self._status_json = StatusDocument(lambda snapshot, wall: dumps(status.describe_status(snapshot, wall)))
        self._status_text = StatusDocument(lambda snapshot, wall: status.format_status(snapshot, wall).encode())

    @get("/version", "Get the daemon's version", None, media=(TEXT,))
    async def _get_version(self, request: web.Request) -> web.Response:
        return web.Response(text=self._host.snapshot().version)

    @get("/status", "Get one status line per job", StatusJson, media=(TEXT, JSON))
    async def _get_status(self, request: web.Request) -> web.Response:
        snapshot = self._host.snapshot()
        wall = self._context.wall
        snapshot = add_removed(snapshot, own_only=True)
        if accepts(request, JSON):
            return respond_encoded(self._status_json.render(snapshot, wall))
        return web.Response(body=self._status_text.render(snapshot, wall), content_type=TEXT, charset="utf-8")

    @get("/summary", "Get job counts, the next run and the cluster status", SummaryJson, 400, 404, query=(NODE,))
    async def _get_summary(self, request: web.Request) -> web.Response:
        snapshot, node = await self._context.read_cluster(request)
        summary = cluster_runs.summarize_cluster(snapshot, self._context.wall, node)
        summary |= summarize_health(snapshot, node) | count_nodes(snapshot)
        summary = add_delay(summary, snapshot, self._context.wall)
        summary["troubles"] = [*list_window_troubles(snapshot), *list_troubles(summary)]
        return respond_json(admission.add_admission(summary, snapshot, node))

    @get("/jobs", "List all jobs", JobsJson, 304, 400, 404, query=(_WORDS, NODE))
    async def _get_jobs(self, request: web.Request) -> web.Response:
        words = parse_flag(request, "words")
        details = self._context.identify_caller(request).may_view
        snapshot, node = await self._context.read_cluster(request)
        document = self._jobs[words, details] if node is None else JobsDocument(words=words, details=details, node=node)
        cached = await document.render(snapshot, self._context.wall)
        if has_etag(request, etag := cached.headers["ETag"]):
            return web.Response(status=304, headers={"ETag": etag, "Vary": "Accept-Encoding"})
        return await self._context.respond_compressed(request, cached)

    @get("/jobs/{name}", "Get one job", JobJson, 400, 404, query=(NODE, _REMOVED))
    async def _get_job(self, request: web.Request) -> web.Response:
        if parse_flag(request, "removed"):
            _, job = await self._context.find_job_or_removed(request, must_run=True)
        else:
            _, job = self._context.find_job(request)
        snapshot, node = await self._context.read_cluster(request, job)
        runs = cluster_runs.get_job_runs(snapshot, job, node)
        coverage = cluster_runs.get_coverage(snapshot)
        entry = describe_job(snapshot, job, self._context.wall)
        waiting = admission.find_waiting(snapshot, node).get(job.name, ())
        entry |= admission.describe_admission(snapshot.scopes.get(job.name, ()), waiting)
        entry |= describe_health(make_judge(snapshot, node), job, snapshot.node_name)
        entry |= cluster_runs.describe_start_nodes(job, cluster_runs.list_members(snapshot), snapshot.node_name)
        if hidden := admission.list_hidden_descendants(snapshot, job.name):
            entry["hidden_descendants"] = hidden
        if pauses := list_paused_ancestors(snapshot, job.name):
            entry["paused_ancestors"] = pauses
        cluster_runs.add_job_runs(entry, job, runs, coverage)
        admission.add_retries(entry, admission.find_retries(snapshot, node).get(job.name, ()))
        add_states(entry)
        return respond_json(entry)

    @get("/jobs/{name}/runs", "List a job's latest runs and skips", RunsJson, 400, 404, query=(_LIMIT, NODE))
    async def _get_runs(self, request: web.Request) -> web.Response:
        _, job = await self._context.find_job_or_removed(request)
        limit = min(parse_limit(request) or DEFAULT_LIMIT, MAX_RUNS)
        snapshot, node = await self._context.read_cluster(request)
        runs = await self._context.list_runs(snapshot, job, node, limit + 1)
        response = await self._context.respond_from_thread(
            lambda: describe_runs(job.name, runs[-limit:], snapshot.node_name)
        )
        return mark_truncated(response, len(runs) > limit)

    @get(
        "/jobs/{name}/decisions",
        "Explain why a job ran or was skipped",
        DecisionsJson,
        400,
        404,
        query=(_LIMIT, _FLEET),
    )
    async def _get_decisions(self, request: web.Request) -> web.Response:
        snapshot, job = await self._context.find_job_or_removed(request)
        limit = parse_limit(request) or DEFAULT_LIMIT
        all_nodes = parse_flag(request, "fleet")
        others = await fleet_decisions.ask_peers(snapshot.fleet, job.name, limit) if all_nodes else ()
        found = self._host.decisions(job.name, limit + 1)
        records = found[:limit]
        truncated = len(found) > limit or any(len(peer.decisions) >= min(limit, MAX_PEER_DECISIONS) for peer in others)

        def render() -> bytes:
            if all_nodes:
                return fleet_decisions.encode(job.name, snapshot.node_name, records, snapshot.fleet, others)
            return encode_decisions(job.name, records)

        return mark_truncated(respond_encoded(await self._context.render_in_thread(render)), truncated)

    @get(
        "/jobs/{name}/resources", "Get the CPU and memory use of a job's runs", ResourcesJson, 400, 404, query=(_LIMIT,)
    )
    async def _get_resources(self, request: web.Request) -> web.Response:
        snapshot, job = self._context.find_job(request)
        history = [record for record in snapshot.history.get(job.name, ()) if record.resources is not None]
        limit = parse_limit(request)
        recent = history[-limit:] if limit else history
        response = await self._context.respond_from_thread(lambda: describe_resources(snapshot, job, recent))
        return mark_truncated(response, len(recent) < len(history))

    @get("/jobs/{name}/trends", "Get a job's run statistics for recent time windows", TrendsJson, 404)
    async def _get_trends(self, request: web.Request) -> web.Response:
        snapshot, job = self._context.find_job(request)
        records = await self._host.runs(job.name, MAX_RUNS + 1)
        wall = self._context.wall
        response = await self._context.respond_from_thread(
            lambda: describe_trends(job.name, snapshot, records[:MAX_RUNS], wall)
        )
        return mark_truncated(response, len(records) > MAX_RUNS)

    @get("/node", "Get this node's CPU and memory use", NodeJson)
    async def _get_node(self, request: web.Request) -> web.Response:
        return respond_json(NodeJson(node_name=self._host.snapshot().node_name, resources=await self._load.describe()))

    @get("/node/history", "Get the history of this node's CPU and memory use", NodeHistoryJson)
    async def _get_node_history(self, request: web.Request) -> web.Response:
        return respond_json(NodeHistoryJson(node_name=self._host.snapshot().node_name, **self._load.describe_history()))

    @get("/state", "Get the status of the state store", StateJson, 404)
    async def _get_state(self, request: web.Request) -> web.Response:
        if (state := self._host.snapshot().state) is None:
            fail(404, "there is no state section in the configuration", Code.WRONG_NODE)
        return respond_json(describe_state(state))

    @get(
        "/state/documents", "List the document names in the state store", DocumentsJson, 400, 404, 504, query=(_PREFIX,)
    )
    async def _get_documents(self, request: web.Request) -> web.Response:
        return await self._list_stored(request, "documents")

    @get("/state/records", "List the stream names in the state store", RecordsJson, 400, 404, 504, query=(_PREFIX,))
    async def _get_records(self, request: web.Request) -> web.Response:
        return await self._list_stored(request, "streams")

    async def _list_stored(self, request: web.Request, kind: Literal["streams", "documents"]) -> web.Response:
        prefix = request.query.get("prefix", "")
        if len(prefix) > MAX_PREFIX_LENGTH:
            fail(400, f"prefix is longer than {MAX_PREFIX_LENGTH} characters")
        if self._host.snapshot().state is None:
            fail(404, "there is no state section in the configuration", Code.WRONG_NODE)
        if (names := await self._host.stored(kind, prefix)) is None:
            fail(504, "the state store does not answer")
        shown = [*names[:MAX_STORED_NAMES]]
        total = len(names)
        answer = (
            RecordsJson(streams=shown, total=total)
            if kind == "streams"
            else DocumentsJson(documents=shown, total=total)
        )
        return mark_truncated(respond_json(answer), total > MAX_STORED_NAMES)

    @get("/activity", "List the recent runs of all jobs", ActivityJson, 304, 400, 404, query=(_LIMIT, NODE))
    async def _get_activity(self, request: web.Request) -> web.Response:
        snapshot, node = await self._context.read_cluster(request)
        snapshot = cluster_runs.widen_days(cluster_runs.widen(snapshot, node), node)
        limit = parse_limit(request)
        now = self._host.clock.now()
        body = await self._context.render_in_thread(lambda: self._activity.render(snapshot, limit, now))
        return respond_with_etag(request, body)

    @get("/cluster", "Get this node's view of the cluster", ClusterJson)
    async def _get_cluster(self, request: web.Request) -> web.Response:
        return respond_json(describe_cluster(self._host.snapshot()))

    @get("/members", "List the nodes of the cluster", MembersJson)
    async def _get_members(self, request: web.Request) -> web.Response:
        snapshot, _ = await self._context.read_cluster(request)
        return respond_json(cluster_runs.describe_members(snapshot))

    @get("/handover", "List the recent late starts and skips around changes of leader", HandoverJson)
    async def _get_handover(self, request: web.Request) -> web.Response:
        snapshot, _ = await self._context.read_cluster(request)
        return respond_json(describe_handover(snapshot))

    @get("/fleet", "Get the job status of every node", FleetJson, 304)
    async def _get_fleet(self, request: web.Request) -> web.Response:
        return respond_with_etag(request, dumps(describe_fleet(self._host.snapshot())))

    @get("/job-set-id", "Get the ID of the job set", JobSetIdJson, media=(TEXT, JSON))
    async def _get_job_set_id(self, request: web.Request) -> web.Response:
        snapshot = self._host.snapshot()
        if accepts(request, JSON):
            return respond_json(JobSetIdJson(job_set_id=snapshot.job_set_id, jobs=len(snapshot.jobs)))
        return web.Response(text=snapshot.job_set_id)

    @get("/whoami", "Get the caller's label and scopes", WhoamiJson)
    async def _get_caller(self, request: web.Request) -> web.Response:
        caller = self._context.identify_caller(request)
        answer = WhoamiJson(
            authenticated=caller.authenticated,
            label=caller.label,
            scopes=sorted(caller.scopes),
            allScopes=caller.scopes == ALL_SCOPES,
        )
        if caller.jobs:
            answer["jobs"] = [*caller.jobs]
        if caller.user:
            answer["user"] = caller.user
        if caller.refusal is not None:
            answer["refusal"] = ErrorJson(error=caller.refusal.text, **caller.refusal.to_fields())
            if not self._context.guard.has_tokens:
                answer["noTokens"] = True
        return respond_json(answer)

    @get("/healthz", "Check that the daemon is alive", HealthJson, public=True)
    async def _get_health(self, request: web.Request) -> web.Response:
        return respond_json(HealthJson(status="ok"))

    @get("/readyz", "Check that the daemon is ready to run jobs", HealthJson, 400, 503, query=(_PROBLEMS,), public=True)
    async def _get_readiness(self, request: web.Request) -> web.Response:
        snapshot = self._host.snapshot()
        if (reason := explain_not_ready(snapshot)) is not None:
            return respond_error(503, reason)
        problems = list_problems(snapshot) if parse_flag(request, "problems") else []
        return respond_json(HealthJson(status="ready", problems=problems) if problems else HealthJson(status="ready"))
