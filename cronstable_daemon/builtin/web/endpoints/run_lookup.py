"""Finds the run whose output a request asks for, and the node that ran it."""

from contextlib import aclosing
from typing import Final

from aiohttp import web

from cronstable.api import Host, HostSnapshot, Job, JobRuns, Line, LiveRun, RunRecord
from cronstable_daemon.builtin.web.documents.cluster_runs import get_job_runs, list_members
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.builtin.web.server.context import MAX_RUNS, ApiContext
from cronstable_daemon.builtin.web.server.responses import fail
from cronstable_daemon.builtin.web.server.routes import Query, allow_text
from cronstable_daemon.http_api.logs import LogLineJson

MAX_ID_LENGTH: Final = 100
_MAX_DECISIONS: Final = 10_000

RUN: Final = Query("run", "A run id (default: the active or latest run)", allow_text(1, MAX_ID_LENGTH))


def parse_run(request: web.Request, host: Host, snapshot: HostSnapshot, job: Job) -> str | None:
    """Return the value of ``?run=``. Fail with 400, or with 404 for a run of another job."""
    run = request.query.get("run")
    if run is not None and not 0 < len(run) <= MAX_ID_LENGTH:
        fail(400, "run must be the id of a run")
    if run is not None and is_run_of_other_job(host, snapshot, run, job.name):
        fail(404, f"{run!r} is not a run of the job {job.name!r}")
    return run


def _list_runs_to_repair(snapshot: HostSnapshot, job: Job) -> list[RunRecord]:
    rows: list[RunRecord] = []
    for by_job in (snapshot.undone, snapshot.blocked_jobs):
        for series_of_node in by_job.get(job.name, {}).values():
            rows += (series.row for series in series_of_node if series.row is not None)
    return [row for row in rows if row.key.run_id]


def is_run_of_other_job(host: Host, snapshot: HostSnapshot, run: str, job: str) -> bool:
    """Return True if ``run`` is known to belong to a job other than ``job``."""
    sources = (snapshot.live, snapshot.history)
    if any(entry.key.run_id == run for by_job in sources for entry in by_job.get(job, ())):
        return False
    for by_job in sources:
        keys = (entry.key for entries in by_job.values() for entry in entries)
        if any(key.run_id == run and key.job != job for key in keys):
            return True
    other_jobs = (name for name in snapshot.jobs if name != job)
    return any(decision.run_id == run for name in other_jobs for decision in host.decisions(name, _MAX_DECISIONS))


async def find_newest_run(snapshot: HostSnapshot, job: Job, node: str | None) -> tuple[str, str | None]:
    """Return the id of the job's newest run, which may be empty, and why a run may have been missed.

    Stored logs outlast a history that is only in memory.
    """
    newest = _find_newest_row(get_job_runs(snapshot, job, node), snapshot)
    if newest or node is not None or snapshot.run_logs is None:
        return newest, None
    async with aclosing(snapshot.run_logs.open_all(job.name, ())) as stored:
        async for run, log in stored:
            problem = None if run else log.problem  # An empty id stands for runs that cannot be listed.
            return run, problem
    return "", None


def _find_newest_row(runs: JobRuns, snapshot: HostSnapshot) -> str:
    """Return the id of the newest active run, preferably this node's, or else of the last run."""
    silent = {member.name for member in list_members(snapshot) if member.status == "silent"}
    active = [(node, run) for node, run in runs.running if node not in silent]
    if active:
        own = [(node, run) for node, run in active if node == snapshot.node_name]
        _, newest = (own or active)[-1]
        return newest.key.run_id
    last = None if runs.last is None else runs.last.run
    history = [row for row in runs.history if row.key.run_id and not row.confirmed]
    if last is not None and last.confirmed:  # Nothing ran for it, so it has no output.
        last = max(history, key=get_start, default=last)
    unended = [run for _, run in _list_unended(runs)]
    if not unended and (last is None or not last.interrupted):
        return "" if last is None else last.key.run_id
    # A lost node's run has no row for a while, and then gets it after the rows of newer runs.
    known: list[LiveRun | RunRecord] = [] if last is None else [last]
    known += [*history, *unended]
    started = (run for run in known if run.key.run_id)
    return max(started, key=get_start).key.run_id


def get_start(run: LiveRun | RunRecord) -> float:
    """Return the time by which runs are sorted: the start, or else the scheduled time."""
    return run.started_at or run.key.scheduled_at or 0


def _list_unended(runs: JobRuns) -> list[tuple[str, LiveRun]]:
    return [*runs.running] if runs.lost is None else [*runs.running, runs.lost]


async def find_origin(
    context: ApiContext, snapshot: HostSnapshot, job: Job, run: str, wanted: str | None
) -> tuple[str | None, float | None]:
    """Return the node and the start of a run, if they are known. Fail with 404 if it did not run on ``wanted``."""
    node, entry = await find_run(context, snapshot, job, run, wanted)
    return node, None if entry is None else entry.started_at


async def find_run(
    context: ApiContext, snapshot: HostSnapshot, job: Job, run: str, wanted: str | None
) -> tuple[str | None, LiveRun | RunRecord | None]:
    """Like ``find_origin``, but return the active run or its row in place of the start."""
    if not run:
        return wanted, None
    known = _list_in_memory(snapshot, job)
    if all(entry.key.run_id != run for _, entry in known):
        known = [(row.node, row) for row in await context.list_runs(snapshot, job, wanted, MAX_RUNS)]
    for name, entry in known:
        if entry.key.run_id == run:
            node = name or snapshot.node_name
            if wanted not in (None, node):
                fail(404, f"the run {run!r} ran on {node}, not on {wanted}")
            return node, entry
    return wanted, None


def _list_in_memory(snapshot: HostSnapshot, job: Job) -> list[tuple[str | None, LiveRun | RunRecord]]:
    """Return each run of the job that is known without reading the store, with its node."""
    runs = get_job_runs(snapshot, job)
    rows = [row for part in (runs, *runs.nodes.values()) for row in part.history]
    if runs.last is not None:
        rows.append(runs.last.run)
        if runs.last.judged is not None:
            rows.append(runs.last.judged)
    rows += _list_runs_to_repair(snapshot, job)
    return [*_list_unended(runs), *((row.node, row) for row in rows)]


def describe_line(line: Line) -> LogLineJson:
    """Return a line of output as the API shows it."""
    fields: LogLineJson = {
        "stream": line.stream,
        "line": line.text,
        "number": line.number,
        "at": format_time(line.at),
    }
    if (reason := line.cut_reason) is not None:
        fields["cut"] = reason
    return fields
