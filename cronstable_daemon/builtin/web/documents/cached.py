"""Caches the bodies of GET /jobs and GET /status, which are large and often polled."""

import asyncio
from collections.abc import Callable
from operator import attrgetter
from typing import Final

import anyio.lowlevel
from msgspec import Struct

from cronstable.api import HealthJudge, HostSnapshot, Job, Seconds, make_judge
from cronstable_daemon.builtin.web.documents.admission import (
    add_retries,
    describe_admission,
    find_retries,
    find_waiting,
)
from cronstable_daemon.builtin.web.documents.cluster_runs import (
    add_job_runs,
    describe_start_nodes,
    get_coverage,
    get_job_runs,
    list_members,
)
from cronstable_daemon.builtin.web.documents.encoding import dumps
from cronstable_daemon.builtin.web.documents.health import describe_health
from cronstable_daemon.builtin.web.documents.job_state import add_states
from cronstable_daemon.builtin.web.documents.jobs import describe_job_parts
from cronstable_daemon.builtin.web.documents.maintenance import find_next_postponement
from cronstable_daemon.builtin.web.documents.removed_jobs import add_removed
from cronstable_daemon.builtin.web.documents.sla import find_first_breach
from cronstable_daemon.builtin.web.limits.details import hide_details
from cronstable_daemon.builtin.web.server.responses import CachedBody, compute_etag
from cronstable_daemon.builtin.web.server.routes import JSON
from cronstable_daemon.http_api.jobs import JobHeadJson, JobJson, JobTailJson

MAX_COUNTDOWN_AGE: Final[Seconds] = 0.2
"""Seconds for which a body is reused if only its countdowns have changed."""
ENTRIES_PER_TURN: Final = 20
"""Number of job entries encoded in a row before the event loop runs other work."""
CHECKS_PER_TURN: Final = 500
"""The same for entries that are only checked for a change."""

# Tuples compare their items by identity first, so comparing the unchanged parts of two snapshots is cheap.
_get_status_inputs = attrgetter("next_fires", "live", "waiting")
_get_run_inputs = attrgetter(
    *("history", "last_runs", "paused", "muted", "maintenance", "reboot_pending", "retries", "late", "queued"),
    *("resources", "scopes"),
)
_get_repair_inputs = attrgetter("undone", "blocked_jobs", "alerts", "stopped_jobs")
_get_cluster_inputs = attrgetter("election_configured", "cluster", "slots", "blocked", "drained", "stopping")


class _CachedJob(Struct, frozen=True):
    """A job's encoded JSON before and after its countdown, and the inputs that it was built from."""

    inputs: object
    before: bytes
    after: bytes


class JobsDocument:
    """The body of GET /jobs. A job's entry is encoded again only when the job changes.

    The entity tag ignores the countdowns. Otherwise it would differ in every response.
    """

    def __init__(self, *, words: bool, details: bool = True, node: str | None = None) -> None:
        self._details = details
        self._node = node
        self._words = words
        self._entries: dict[str, _CachedJob] = {}
        self._jobs: object = None
        self._inputs: object = None
        self._etag = ""
        self._cached: CachedBody | None = None
        self._rendered_at = 0.0
        self._lock = asyncio.Lock()

    async def render(self, snapshot: HostSnapshot, wall: float) -> CachedBody:
        """Return the job list with countdowns from the Unix time ``wall``."""
        judge = make_judge(snapshot, self._node)
        snapshot = add_removed(snapshot)
        inputs = (
            _get_status_inputs(snapshot),
            _get_run_inputs(snapshot),
            _get_repair_inputs(snapshot),
            _get_cluster_inputs(snapshot),
            _get_shared_inputs(snapshot),
            wall // 60,  # A pause that begins and ends between two requests changes only `sla.late_at`.
        )
        async with self._lock:
            # Jobs are compared by identity, because equal mappings can differ in order.
            if snapshot.jobs is not self._jobs or inputs != self._inputs:
                await self._update_entries(snapshot, judge)
                self._etag = compute_etag(self._join_entries(snapshot, wall=0))
                self._jobs = snapshot.jobs
                self._inputs = inputs
                self._cached = None
            if self._cached is None or _are_countdowns_stale(self._rendered_at, wall):
                headers = {"Content-Type": JSON, "ETag": self._etag, "Vary": "Accept-Encoding"}
                self._cached = CachedBody(self._join_entries(snapshot, wall), headers)
                self._rendered_at = wall
            return self._cached

    def _join_entries(self, snapshot: HostSnapshot, wall: float) -> bytes:
        """Return the JSON array of the cached entries, each with its countdown from ``wall``."""
        pieces: list[bytes] = []
        for name, entry in self._entries.items():
            due = snapshot.next_fires.get(name)
            countdown = b"null" if due is None else b'%r,"next_timestamp":%d' % (round(due - wall, 6), due)
            pieces += (b",", entry.before, countdown, entry.after)
        return b"[%b]" % b"".join(pieces[1:])  # without the first comma

    async def _update_entries(self, snapshot: HostSnapshot, judge: HealthJudge) -> None:
        """Encode the jobs whose inputs have changed, and drop the entries of the jobs that are gone."""
        entries: dict[str, _CachedJob] = {}
        encoded = 0
        coverage = get_coverage(snapshot)
        members = list_members(snapshot)
        waiting_by_job = find_waiting(snapshot, self._node)
        retries_by_job = find_retries(snapshot, self._node)
        for count, (name, job) in enumerate(snapshot.jobs.items(), start=1):
            if count % CHECKS_PER_TURN == 0:
                await anyio.lowlevel.checkpoint()
            runs = get_job_runs(snapshot, job, self._node)
            retries = retries_by_job.get(name, ())
            scopes = snapshot.scopes.get(name, ())
            waiting = waiting_by_job.get(name, ())
            health = describe_health(judge, job, snapshot.node_name)
            start_nodes = describe_start_nodes(job, members, snapshot.node_name)
            inputs = (_collect_inputs(snapshot, job), runs, coverage, scopes, waiting, retries, health, start_nodes)
            entry = self._entries.get(name)
            if entry is None or entry.inputs != inputs:
                encoded += 1
                if encoded % ENTRIES_PER_TURN == 0:
                    await anyio.lowlevel.checkpoint()
                before, after = describe_job_parts(snapshot, job, words=self._words)
                add_job_runs(after, job, runs, coverage)
                after |= describe_admission(scopes, waiting) | health | start_nodes
                add_retries(after, retries)
                _add_states(before, after)
                if not self._details:
                    before, after = hide_details(before, JobHeadJson), hide_details(after, JobTailJson)
                entry = _encode_job(inputs, before, after)
            entries[name] = entry
        self._entries = entries


class StatusDocument:
    """The body of GET /status in one format, cached until a job changes or the countdowns are too old."""

    def __init__(self, encode: Callable[[HostSnapshot, float], bytes]) -> None:
        self._encode = encode
        self._inputs: object = None
        self._body = b""
        self._rendered_at = 0.0

    def render(self, snapshot: HostSnapshot, wall: float) -> bytes:
        """Return the status of all jobs with countdowns from the Unix time ``wall``."""
        inputs = snapshot.jobs, _get_status_inputs(snapshot)
        if inputs != self._inputs or _are_countdowns_stale(self._rendered_at, wall):
            self._body = self._encode(snapshot, wall)
            self._inputs = inputs
            self._rendered_at = wall
        return self._body


def _are_countdowns_stale(rendered_at: float, wall: float) -> bool:
    """Return True if a body is too old, or if the clock was set back since it was rendered."""
    return not 0 <= wall - rendered_at < MAX_COUNTDOWN_AGE


def _add_states(before: JobHeadJson, after: JobTailJson) -> None:
    whole: JobJson = {**before, "scheduled_in": None, **after}
    add_states(whole)  # `whole` shares its `nodes` with `after`.
    after["state"] = whole["state"]


def _encode_job(inputs: object, before: JobHeadJson, after: JobTailJson) -> _CachedJob:
    """Encode a job's JSON object as two halves with a gap for the countdown."""
    head = dumps(before).removesuffix(b"}") + b',"scheduled_in":'
    tail = b"," + dumps(after).removeprefix(b"{")
    return _CachedJob(inputs, head, tail)


def _get_shared_inputs(snapshot: HostSnapshot) -> object:
    """Return a value that changes when the other nodes share something new for GET /jobs."""
    coverage = get_coverage(snapshot)
    members = () if coverage.source == "local" else list_members(snapshot)
    states = [(each.name, each.status, each.never_leads, each.waiting, each.retries) for each in members]
    version = None if snapshot.cluster_runs is None else snapshot.cluster_runs.version
    return version, coverage, states


def _collect_inputs(snapshot: HostSnapshot, job: Job) -> object:
    """Return every value that a job's entry in GET /jobs depends on, except its countdown."""
    name = job.name
    view = snapshot.cluster
    by_job = (snapshot.history, snapshot.last_runs, snapshot.paused, snapshot.muted, snapshot.late, snapshot.slots)
    active_runs = [(run, snapshot.resources.get(run.key.run_id)) for run in snapshot.live.get(name, ())]
    has_schedule_ended = name in snapshot.next_fires and snapshot.next_fires[name] is None
    placement = None if view is None else (view.distribution, view.owners, view.available_owners)
    return (
        job,
        *[values.get(name) for values in by_job],
        *active_runs,
        name in snapshot.reboot_pending,
        name in snapshot.queued,
        has_schedule_ended,
        find_first_breach(snapshot, job),
        snapshot.maintenance.get(name),
        find_next_postponement(snapshot, job),
        snapshot.election_configured,
        placement,
    )
