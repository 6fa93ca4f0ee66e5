"""The endpoints that start a run, repeat or dismiss an occurrence, and stop the daemon."""

from contextlib import nullcontext
from dataclasses import replace
from typing import Final

import anyio
from aiohttp import web

from cronstable.api import (
    ConcurrencyPolicy,
    Decided,
    Done,
    HostSnapshot,
    Job,
    OccurrenceStatus,
    Reason,
    Refused,
    Rerun,
    RerunJobs,
    RerunOccurrence,
    RunFinished,
    Series,
    Shutdown,
    Verdict,
    because,
)
from cronstable_daemon.builtin.web.documents.admission import list_hidden_descendants
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.builtin.web.documents.maintenance import warn_of_start
from cronstable_daemon.builtin.web.endpoints.overlap import ON_OVERLAP, check_overlap
from cronstable_daemon.builtin.web.endpoints.start_request import (
    FORCE,
    KEY_HEADER,
    MAX_KEY_LENGTH,
    ON_REPEAT,
    parse_dismissal,
    parse_rerun,
    parse_reruns,
    parse_start,
)
from cronstable_daemon.builtin.web.server.context import ApiContext, describe_code, make_error
from cronstable_daemon.builtin.web.server.declining import decline_unless_ready, may_decline
from cronstable_daemon.builtin.web.server.event_log import EventLog
from cronstable_daemon.builtin.web.server.responses import ApiError, respond_json
from cronstable_daemon.builtin.web.server.routes import Query, allow_text, post
from cronstable_daemon.http_api.actions import (
    DismissedJson,
    DismissedSeriesJson,
    RefusedRerunJson,
    RerunBatchJson,
    RerunItemJson,
    RerunsJson,
    RerunTargetJson,
    ShuttingDownJson,
    StartedJson,
    StartWarningJson,
)
from cronstable_daemon.http_api.refusal_codes import Code
from cronstable_daemon.http_api.requests import DismissJson, ReasonJson, RerunJobsJson, RerunJson, StartJson

SLOT_TIMEOUT: Final = 5.0
"""Seconds that a manual start waits for a refusal, as when another node has the job's slot."""
_KEY: Final = Query(
    KEY_HEADER, "Requests with the same key start one run", allow_text(1, MAX_KEY_LENGTH), location="header"
)


class ActionEndpoints:
    """Handlers that run commands on the host."""

    def __init__(self, context: ApiContext, events: EventLog) -> None:
        self._context = context
        self._events = events

    @post(
        "/jobs/{name}/start",
        "Start a job on this node now",
        StartedJson,
        400,
        404,
        409,
        503,
        body=StartJson,
        query=(_KEY, ON_OVERLAP, ON_REPEAT, FORCE),
    )
    async def _start(self, request: web.Request) -> web.Response:
        try:
            return await self._start_here(request)
        except ApiError as error:
            # The stop may have begun during the request. After a 504, unlike these two, the run may have started.
            if error.status in (409, 503):
                decline_unless_ready(self._context.host, request)
            raise

    async def _start_here(self, request: web.Request) -> web.Response:
        name = request.match_info["name"]
        job = self._context.host.snapshot().jobs.get(name)
        command = await parse_start(request, self._context.settings.scheduled_at_header, job)
        warning, refusal = await check_overlap(self._context.host, request)
        warning = _add_warning(warning, warn_of_start(self._context.host.snapshot(), name))
        is_keyed = command.idempotency_key is not None or command.scheduled_at is not None
        if refusal is not None and not is_keyed:
            raise make_error(refusal)
        if is_keyed:
            # The run on the other node may be that of an earlier delivery, which only the key can show.
            command = replace(command, refusal=refusal)
            done = await self._context.run_command(request, command)
            started = StartedJson(started=name, run_id=str(done.detail), duplicate=done.duplicate)
            if done.idempotency_scope is not None:
                started["idempotency_scope"] = done.idempotency_scope
            return respond_json(
                started if done.duplicate else StartedJson(**started, **_add_warning(warning, done.message))
            )
        has_state = self._context.host.snapshot().state is not None
        needs_slot = job is not None and has_state and _needs_cluster_slot(job)
        # With a slot, start one run of a job at a time, because a refusal event has no run id.
        one_at_a_time = self._context.starts.locks.setdefault(name, anyio.Lock()) if needs_slot else nullcontext()
        async with one_at_a_time:
            last_event = self._events.last
            refused = None
            done = await self._context.run_command(request, command)
            # A stop before the spawn drops the run. A balancer can then still give it to another node.
            if needs_slot or may_decline(request):
                refused = await self._wait_for_refusal(name, done.detail, last_event, is_only_start=needs_slot)
        if refused is not None:
            raise make_error(refused)
        return respond_json(StartedJson(started=name, run_id=str(done.detail), **_add_warning(warning, done.message)))

    async def _wait_for_refusal(
        self, job: str, run_id: object, last_event: int, *, is_only_start: bool
    ) -> Refused | None:
        """Return the refusal of the run, or None if it started, is queued, or the wait timed out."""
        with anyio.move_on_after(SLOT_TIMEOUT):
            async for event in self._events.follow(last_event):
                if isinstance(event, RunFinished) and event.record.key.run_id == run_id:
                    return None
                if not isinstance(event, Decided) or event.record.job != job:
                    continue
                decision = event.record.decision
                if decision.verdict is not Verdict.SKIP and event.record.run_id == run_id:
                    return None
                # The refusal may be that of another start. Only a stop refuses all that have not been spawned.
                if not is_only_start and decision.reason is not Reason.STOPPING:
                    continue
                if decision.verdict is Verdict.SKIP and event.record.scheduled_at is None:
                    if holder := decision.evidence.get("holder"):
                        text = f"{holder} runs the job, and its concurrencyScope is cluster"
                        return Refused(text, code=Code.SLOT_HELD, values={"node": str(holder)})
                    code = Code.WRONG_NODE if decision.reason is Reason.STOPPING else Code.OTHER
                    detail = decision.evidence.get("detail") if decision.reason is Reason.STORE_UNAVAILABLE else None
                    return Refused(f"not started: {detail or because(decision.reason.value)}", code=code)
        return None

    @post(
        "/jobs/{name}/rerun", "Repeat an occurrence and its descendants", RerunsJson, 400, 404, 409, 503, body=RerunJson
    )
    async def _rerun(self, request: web.Request) -> web.Response:
        return respond_json(await rerun_one(self._context, request, await parse_rerun(request)))

    @post("/rerun", "Repeat the failed occurrences of several jobs", RerunBatchJson, 400, 404, body=RerunJobsJson)
    async def _rerun_jobs(self, request: web.Request) -> web.Response:
        return respond_json(await rerun_batch(self._context, request, await parse_reruns(request)))

    @post("/jobs/{name}/dismiss", "Give up or confirm occurrences", DismissedJson, 400, 404, 409, 503, body=DismissJson)
    async def _dismiss(self, request: web.Request) -> web.Response:
        command = await parse_dismissal(request)
        done = await self._context.run_command(request, command)
        answer: DismissedJson = {
            "job": command.job,
            "dry_run": command.dry_run,
            "count": sum(each.count for each in done.dismissed),
            "dismissed": [*map(_describe_dismissed, done.dismissed)],
            "blocks": [*done.blocked],
        }
        if command.succeeded:
            answer["started"] = [*map(_describe_rerun, done.reruns)]
        if done.detail:
            answer["incident"] = str(done.detail)
        if done.message:
            answer["warning"] = done.message
        return respond_json(answer)

    @post("/shutdown", "Stop the daemon as SIGTERM does", ShuttingDownJson, body=ReasonJson)
    async def _shut_down(self, request: web.Request) -> web.Response:
        await self._context.run_command(request, Shutdown())
        return respond_json(ShuttingDownJson(shuttingDown=True))


async def rerun_one(context: ApiContext, request: web.Request, command: RerunOccurrence) -> RerunsJson:
    """Run the command, and return the body of POST /jobs/{name}/rerun."""
    done = await context.run_command(request, command)
    return _describe_plan(context.host.snapshot(), command, done, dry_run=command.dry_run)


async def rerun_batch(context: ApiContext, request: web.Request, batch: RerunJobs) -> RerunBatchJson:
    """Run the command, and return the body of POST /rerun."""
    done = await context.run_command(request, batch)
    snapshot = context.host.snapshot()
    reruns: list[RerunsJson] = []
    left_out: list[RefusedRerunJson] = []
    for command, outcome in zip(batch.occurrences, done.outcomes, strict=True):
        if isinstance(outcome, Refused):
            facts = describe_code(outcome)
            left_out.append({**_name_job(command), "reason": outcome.reason, "temporary": outcome.temporary, **facts})
        elif isinstance(outcome, Done) and outcome.reruns:
            reruns.append(_describe_plan(snapshot, command, outcome, dry_run=batch.dry_run))
    return RerunBatchJson(dry_run=batch.dry_run, reruns=reruns, left_out=left_out)


def _add_warning(overlap: StartWarningJson, warning: str | None) -> StartWarningJson:
    """Add a warning about a start to the fields that warn of an overlap."""
    text = "; ".join(each for each in (overlap.get("warning"), warning) if each)
    return overlap | {"warning": text} if text else overlap


def _name_job(command: RerunOccurrence) -> RerunTargetJson:
    return {"job": command.job, "node": command.node} if command.node else {"job": command.job}


def _describe_plan(snapshot: HostSnapshot, command: RerunOccurrence, done: Done, *, dry_run: bool) -> RerunsJson:
    plan: RerunsJson = {**_name_job(command), "dry_run": dry_run, "occurrences": [*map(_describe_rerun, done.reruns)]}
    if done.spared:
        plan["spared"] = [*map(_describe_rerun, done.spared)]
    if done.message:
        plan["refusal"] = done.message
    if done.refusal is not None:
        plan = {**plan, **describe_code(done.refusal)}
    if done.repeats:
        plan["repeats"] = True
    warnings = []
    if repeats := _warn_of_repeats(done):
        warnings.append(repeats)
    if hidden := list_hidden_descendants(snapshot, command.job):
        warnings.append(f"it may also start {', '.join(hidden)}, which your token does not reach")
    if window := warn_of_start(snapshot, command.job):
        warnings.append(window)
    if warnings:
        plan["warning"] = "; ".join(warnings)
    return plan


def _describe_rerun(rerun: Rerun) -> RerunItemJson:
    at = format_time(rerun.scheduled_at)
    item: RerunItemJson = {"job": rerun.job, "scheduled_at": at, "attempt": rerun.attempt, "status": rerun.status.value}
    if rerun.detail:
        item["detail"] = rerun.detail
    if rerun.standing:
        item["standing"] = str(rerun.standing)
    if rerun.text:
        item["text"] = rerun.text
    if rerun.cause:
        item["cause"] = rerun.cause
    return item


def _describe_dismissed(series: Series) -> DismissedSeriesJson:
    first, last = format_time(series.first), format_time(series.last)
    return {"first": first, "last": last, "count": series.count, "cause": str(series.cause), "text": series.text}


def _warn_of_repeats(done: Done) -> str | None:
    """Name the descendants that a rerun repeats although they have or may have succeeded."""
    doubtful = (OccurrenceStatus.SUCCESS, OccurrenceStatus.UNKNOWN, OccurrenceStatus.INTERRUPTED)
    descendants = done.reruns[1:]
    names = [*dict.fromkeys(each.job for each in descendants if each.status in doubtful)]
    return f"it also repeats work that has or may have succeeded: {', '.join(names)}" if names else None


def _needs_cluster_slot(job: Job) -> bool:
    """Return True if a run on another node can keep ``job`` from starting."""
    exclusive = job.options.concurrency_policy in (ConcurrencyPolicy.FORBID, ConcurrencyPolicy.REPLACE)
    return exclusive and job.options.raw.get("concurrencyScope") == "cluster"
