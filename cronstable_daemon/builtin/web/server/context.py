"""Services that all request handlers share."""

import gzip
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final, NoReturn

import anyio
from aiohttp import web
from msgspec import Struct

from cronstable.api import (
    Actor,
    ClusterPolicy,
    Command,
    Done,
    Host,
    HostSnapshot,
    Job,
    NoSuchJob,
    Refused,
    RunRecord,
    StartRun,
    drop_outranked,
    merge_rows,
)
from cronstable_daemon.builtin.web.documents.cluster_runs import get_coverage, get_job_runs, list_members
from cronstable_daemon.builtin.web.documents.conditions import NAMED_JOBS, describe_left_out
from cronstable_daemon.builtin.web.documents.encoding import dumps
from cronstable_daemon.builtin.web.documents.removed_jobs import make_stand_in
from cronstable_daemon.builtin.web.server.auth import AccessControl, Caller
from cronstable_daemon.builtin.web.server.bodies import decode_body
from cronstable_daemon.builtin.web.server.responses import (
    ApiError,
    CachedBody,
    accepts_gzip,
    fail,
    fail_field,
    respond_encoded,
)
from cronstable_daemon.builtin.web.server.routes import Query, allow_text
from cronstable_daemon.builtin.web.settings import WebSettings
from cronstable_daemon.http_api.common import Answer, RefusalJson
from cronstable_daemon.http_api.refusal_codes import Code, CodedJson, Refusal

COMMAND_TIMEOUT: Final = 30.0
"""Seconds that a command may take before the request fails with 504."""
RENDER_TIMEOUT: Final = 20.0
"""Seconds that building a response body in a thread may take before the request fails with 504."""
MIN_GZIP_BYTES: Final = 1024
MAX_REASON: Final = 500
MAX_RUNS: Final = 10_000
NODE: Final = Query("node", "Show only the runs of this node", allow_text())


class ManualStarts(Struct):
    """The starts of all callers. ``pending`` counts those that the daemon has not answered yet."""

    pending: int = 0
    locks: dict[str, anyio.Lock] = {}  # by job


class ApiContext:
    """Gives handlers access to the host, the settings and the caller of a request."""

    def __init__(
        self, host: Host, settings: WebSettings, guard: AccessControl, starts: ManualStarts | None = None
    ) -> None:
        self.host = host
        self.settings = settings
        self.guard = guard
        self.starts = starts or ManualStarts()

    @property
    def wall(self) -> float:
        """The current Unix time."""
        return self.host.clock.now().wall

    async def render_in_thread(self, render: Callable[[], bytes]) -> bytes:
        """Call ``render`` in a worker thread, so that a large body does not delay the start of jobs."""
        return await self.host.threads.run(render, timeout=RENDER_TIMEOUT, lane="web")

    async def respond_from_thread(self, build: Callable[[], Answer]) -> web.Response:
        """Build and encode a document in a worker thread, and return it as a JSON response."""
        return respond_encoded(await self.render_in_thread(lambda: dumps(build())))

    async def respond_compressed(self, request: web.Request, cached: CachedBody) -> web.Response:
        """Return a response with a cached body, compressed if it is large and the client accepts gzip."""
        if len(cached.body) < MIN_GZIP_BYTES or not accepts_gzip(request):
            return web.Response(body=cached.body, headers=cached.headers)
        if cached.gzipped is None:
            cached.gzipped = await self.render_in_thread(lambda: gzip.compress(cached.body, compresslevel=1, mtime=0))
        return web.Response(body=cached.gzipped, headers={**cached.headers, "Content-Encoding": "gzip"})

    def identify_caller(self, request: web.Request) -> Caller:
        """Return the sender of the request, or fail with 401 or 403."""
        return self.guard.find_caller(request)

    def find_job(self, request: web.Request) -> tuple[HostSnapshot, Job]:
        """Return a snapshot and the job named in the request path, or fail with 404."""
        snapshot = self.host.snapshot()
        name = request.match_info["name"]
        job = snapshot.jobs.get(name)
        if job is None:
            fail_unknown_job(name, snapshot)
        return snapshot, job

    async def find_job_or_removed(self, request: web.Request, *, must_run: bool = False) -> tuple[HostSnapshot, Job]:
        """Act like ``find_job``, but also accept a removed job whose run is active, or has ended since the removal."""
        snapshot = self.host.snapshot()
        name = request.match_info["name"]
        if name not in snapshot.jobs:
            snapshot, _ = await self.read_cluster(request)
            job = make_stand_in(name)
            runs = get_job_runs(snapshot, job)
            ended_elsewhere = any(row.node not in (None, snapshot.node_name) for row in runs.history)
            has_ended = name in snapshot.history or ended_elsewhere
            if runs.running or (has_ended and not must_run):
                return snapshot, job
        return self.find_job(request)

    async def refresh_runs(self, job: Job | None = None) -> HostSnapshot:
        """Fetch the other nodes' updates, and return a snapshot."""
        snapshot = self.host.snapshot()
        if snapshot.cluster_runs is not None and get_coverage(snapshot).source != "local":
            await snapshot.cluster_runs.refresh(None if job is None else job.name)
        if snapshot.histories is not None:
            await snapshot.histories.refresh()
        return self.host.snapshot()

    async def read_cluster(self, request: web.Request, job: Job | None = None) -> tuple[HostSnapshot, str | None]:
        """Fetch the other nodes' updates, and return a snapshot and the value of ``?node=``. Fail with 400 or 404."""
        snapshot = await self.refresh_runs(job)
        node = request.query.get("node")
        if node is None or node == snapshot.node_name:
            return snapshot, node
        if not node:
            fail_field("node", "the name of a node")
        names = [member.name for member in list_members(snapshot)]
        coverage = get_coverage(snapshot)
        # A node that has left the cluster is still known by its runs.
        histories = (get_job_runs(snapshot, each, node).history for each in snapshot.jobs.values())
        is_known = node in names or (coverage.source != "local" and any(histories))
        if not is_known:
            note = f" ({coverage.note})" if coverage.note else ""
            fail(404, f"there is no node {node!r}; known nodes: {', '.join(names)}{note}")
        # These three fields tell only of this node, and the request asks for another.
        return replace(snapshot, live={}, retries={}, queued=frozenset()), node

    async def list_runs(self, snapshot: HostSnapshot, job: Job, node: str | None, limit: int) -> Sequence[RunRecord]:
        """Return a job's latest stored and shared runs on all nodes or on ``node``, oldest first."""
        count = limit if node is None else MAX_RUNS
        stored = (await self.host.runs(job.name, count))[::-1]
        # A row without a node name is from this node.
        wanted = [row for row in stored if node in (None, row.node or snapshot.node_name)]
        if get_coverage(snapshot).source == "local":
            return wanted[-limit:]
        shared = get_job_runs(snapshot, job, node)
        per_node = job.options.cluster_policy is ClusterPolicy.EVERY_NODE
        named = (row if row.node else replace(row, node=snapshot.node_name) for row in wanted)
        rows = merge_rows(count + len(shared.history), named, shared.history, own_node="" if per_node else None)
        shown = drop_outranked(rows, shared.running, per_node=per_node)
        may_have_older = len(stored) == limit and limit < MAX_RUNS
        if len(shown) < limit and may_have_older:
            # Older rows take the place of the outranked skips.
            shown = await self.list_runs(snapshot, job, node, MAX_RUNS)
        return shown[-limit:]

    async def run_command(self, request: web.Request, command: Command, alias: str = "") -> Done:
        """Run a command on behalf of the caller, who calls itself ``alias``. Fail with 400, 404, 409, 503 or 504."""
        actor = Actor(self.identify_caller(request).name, "api", _find_reason(await request.read()), alias)
        is_start = isinstance(command, StartRun)
        if is_start:
            self.starts.pending += 1
        try:
            with anyio.fail_after(COMMAND_TIMEOUT):
                outcome = await self.host.do(command, actor)
        except TimeoutError:
            fail(504, f"no answer within {COMMAND_TIMEOUT:g} s; it may still take effect")
        finally:
            if is_start:
                self.starts.pending -= 1
        if isinstance(outcome, NoSuchJob):
            fail_unknown_job(outcome.job, self.host.snapshot())
        if isinstance(outcome, Refused):
            raise make_error(outcome)
        return outcome


def fail_unknown_job(name: str, snapshot: HostSnapshot, text: str | None = None) -> NoReturn:
    """Fail with 404, because a name or a pattern selects no job. Say if errors in the files may be the reason."""
    text = text or f"there is no job {name!r}"
    if snapshot.left_out_jobs is None:
        fail(404, text, Code.UNKNOWN_JOB, job=name)
    left_out = sorted(snapshot.left_out_jobs)[:NAMED_JOBS]
    fail(404, f"{text}: {describe_left_out(snapshot)}", Code.UNKNOWN_JOB, job=name, left_out=left_out)


def make_error(refused: Refused) -> ApiError:
    """Return the error that answers a refused command."""
    if refused.invalid:
        status = 400
    elif refused.temporary:
        status = 503
    else:
        status = 409
    fields = RefusalJson(**describe_code(refused))
    if refused.admission:
        fields["admission"] = refused.admission
    if refused.repeats:
        fields["repeats"] = True
    if refused.code in (Code.RUNNING_ELSEWHERE, Code.MAY_BE_RUNNING) and isinstance(refused.values["nodes"], list):
        fields["overlaps"] = refused.values["nodes"]
    return ApiError(status, refused.reason, fields)


def describe_code(refused: Refused) -> CodedJson:
    """Return the fields with the code and the values of a refused command."""
    return Refusal(refused.reason, refused.code, refused.values).to_fields()


def _find_reason(raw: bytes) -> str:
    """Return the ``reason`` in a body. Any other body is ignored, because webhooks send their own payloads."""
    body = decode_body(raw)
    reason = body.get("reason") if isinstance(body, dict) else None
    return reason[:MAX_REASON] if isinstance(reason, str) else ""


def get_count(done: Done) -> int:
    """Return the number of runs or jobs that a command has affected."""
    return done.detail if isinstance(done.detail, int) else 0
