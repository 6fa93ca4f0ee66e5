"""The endpoints that pause and mute jobs, and that drain this node."""

import fnmatch
from dataclasses import replace
from datetime import datetime
from functools import partial
from typing import Final

from aiohttp import web

from cronstable.api import (
    Done,
    Drain,
    HostSnapshot,
    MuteJobs,
    Pause,
    PauseJobs,
    Resume,
    ResumeJobs,
    Undrain,
    UnmuteJobs,
)
from cronstable_daemon.builtin.web.documents.jobs import describe_pause, join_names
from cronstable_daemon.builtin.web.documents.maintenance import explain_kept_mutes, explain_kept_pauses
from cronstable_daemon.builtin.web.documents.pauses import describe_effects
from cronstable_daemon.builtin.web.endpoints.job_tags import find_tagged
from cronstable_daemon.builtin.web.endpoints.pause_parts import run_in_parts
from cronstable_daemon.builtin.web.server.bodies import read_body
from cronstable_daemon.builtin.web.server.context import ApiContext, get_count
from cronstable_daemon.builtin.web.server.responses import fail, fail_with, respond_json
from cronstable_daemon.builtin.web.server.routes import get, post
from cronstable_daemon.http_api.actions import ChangeJson, DrainedJson, MutedJson, PausedJson
from cronstable_daemon.http_api.field_refusals import MAX_PAUSE_SECONDS, refuse_end
from cronstable_daemon.http_api.refusal_codes import Code
from cronstable_daemon.http_api.requests import (
    MAX_NOTE_LENGTH,
    DrainJson,
    LengthJson,
    MuteJobsJson,
    PauseJobsJson,
    PauseJson,
    ReasonJson,
    ResumeJobsJson,
)

DEFAULT_PAUSE_SECONDS: Final = 3600


class ControlEndpoints:
    """Handlers of the commands that concern the whole cluster."""

    def __init__(self, context: ApiContext) -> None:
        self._context = context

    @post("/jobs/{name}/pause", "Skip a job's scheduled runs for a while", PausedJson, 400, 404, 409, body=PauseJson)
    async def _pause(self, request: web.Request) -> web.Response:
        _, job = self._context.find_job(request)
        body = await read_body(request, PauseJson)
        pause, alias = self._parse_pause(request, job.name, body, protect=body.get("protect", False))
        done = await self._context.run_command(request, pause, alias)
        return self._respond_paused(request, done, pause)

    @post("/jobs/{name}/resume", "End the pause of a job, if it has one", PausedJson, 404, 409, body=ReasonJson)
    async def _resume(self, request: web.Request) -> web.Response:
        name = request.match_info["name"]
        done = await self._context.run_command(request, Resume(name))
        change = self._describe_change(request, done, None, noun="pause", has_count=False)
        kept = explain_kept_pauses(self._context.host.snapshot(), [name])
        return respond_json(PausedJson(paused=None, **_add_window(change, kept)))

    @post("/pause", "Pause several jobs, or all", PausedJson, 400, 404, 409, body=PauseJobsJson)
    async def _pause_jobs(self, request: web.Request) -> web.Response:
        body = await read_body(request, PauseJobsJson)
        jobs, patterns = _parse_selection(body)
        pause, alias = self._parse_pause(request, job="", body=body, protect=body.get("protect", False))
        command = PauseJobs(jobs, patterns, pause.until, pause.note, pause.since, pause.by, pause.channel)
        done = await self._run_for_jobs(request, body, replace(command, protect=pause.protect), alias)
        return self._respond_paused(request, done, pause, has_count=True)

    @post("/resume", "Resume several jobs, or all", PausedJson, 400, 404, 409, body=ResumeJobsJson)
    async def _resume_jobs(self, request: web.Request) -> web.Response:
        body = await read_body(request, ResumeJobsJson)
        done = await self._run_for_jobs(request, body, ResumeJobs(*_parse_selection(body)), alias="")
        change = self._describe_change(request, done, None, noun="pause", has_count=True)
        snapshot = self._context.host.snapshot()
        kept = explain_kept_pauses(snapshot, _list_selected(snapshot, body))
        return respond_json(PausedJson(paused=None, **_add_window(change, kept)))

    @post("/mute", "Suppress the messages about the failures of jobs", MutedJson, 400, 404, 409, body=MuteJobsJson)
    async def _mute(self, request: web.Request) -> web.Response:
        body = await read_body(request, MuteJobsJson)
        jobs, patterns = _parse_selection(body)
        mute, alias = self._parse_pause(request, job="", body=body)
        command = MuteJobs(jobs, patterns, mute.until, mute.note, mute.since, mute.by, mute.channel)
        done = await self._run_for_jobs(request, body, command, alias)
        change = self._describe_change(request, done, mute, noun="mute", has_count=True)
        return respond_json(MutedJson(muted=describe_pause(mute), **change))

    @post("/unmute", "End mutes, and report what still fails", MutedJson, 400, 404, 409, body=ResumeJobsJson)
    async def _unmute(self, request: web.Request) -> web.Response:
        body = await read_body(request, ResumeJobsJson)
        done = await self._run_for_jobs(request, body, UnmuteJobs(*_parse_selection(body)), alias="")
        change = self._describe_change(request, done, None, noun="mute", has_count=True)
        snapshot = self._context.host.snapshot()
        kept = explain_kept_mutes(snapshot, _list_selected(snapshot, body))
        return respond_json(MutedJson(muted=None, **_add_window(change, kept)))

    async def _run_for_jobs(
        self, request: web.Request, body: ResumeJobsJson, command: PauseJobs | ResumeJobs, alias: str
    ) -> Done:
        """Run the command with the ``dryRun``, the ``keepOthers`` and the ``tags`` of the body."""
        command = replace(command, dry_run=body.get("dryRun", False), keep_others=body.get("keepOthers", False))
        if command.keep_others and not body.get("all"):
            fail(400, 'keepOthers needs "all": true')
        run = partial(self._context.run_command, request, alias=alias)
        if not (tags := body.get("tags")):
            return await run(command)
        names = find_tagged(self._context.host.snapshot(), tags, command.jobs + command.patterns)
        return await run_in_parts(replace(command, jobs=tuple(names), patterns=()), run)

    def _respond_paused(
        self, request: web.Request, done: Done, pause: Pause, *, has_count: bool = False
    ) -> web.Response:
        state = describe_pause(replace(pause, protected_until=pause.until) if pause.protect else pause)
        change = self._describe_change(request, done, pause, noun="pause", has_count=has_count)
        return respond_json(PausedJson(paused=state, **change))

    def _describe_change(
        self, request: web.Request, done: Done, begun: Pause | None, *, noun: str, has_count: bool
    ) -> ChangeJson:
        """Return what a command has done to the pauses or mutes. ``begun`` is None if it has ended them."""
        snapshot = self._context.host.snapshot()
        if begun is None:
            by = join_names(self._context.identify_caller(request).name, alias="")
            answer = ChangeJson(**describe_effects(snapshot, done, None, by, noun))
        else:
            answer = ChangeJson(**describe_effects(snapshot, done, begun.until, begun.by, noun))
        if has_count:
            answer["count"] = get_count(done)
        if done.confirmed is not None:
            answer["confirmed"] = done.confirmed
        if done.message is not None:
            answer["message"] = done.message
        return answer

    @get("/drain/status", "Tell whether this node is drained and idle", DrainedJson)
    async def _get_drain(self, request: web.Request) -> web.Response:
        return self._respond_drained(Done())

    @post("/drain", "Hand leadership over and stop competing for it", DrainedJson, 400, 409, 503, body=DrainJson)
    async def _drain(self, request: web.Request) -> web.Response:
        body = await read_body(request, DrainJson)
        return self._respond_drained(await self._context.run_command(request, Drain(body.get("force", False))))

    @post("/undrain", "Let this node compete for leadership again", DrainedJson, body=ReasonJson)
    async def _undrain(self, request: web.Request) -> web.Response:
        return self._respond_drained(await self._context.run_command(request, Undrain()))

    def _respond_drained(self, done: Done) -> web.Response:
        snapshot = self._context.host.snapshot()
        running = sum(map(len, snapshot.live.values()))
        is_idle = not (running or snapshot.queued or self._context.starts.pending)
        answer = DrainedJson(node=snapshot.node_name, drained=snapshot.drained, running=running, idle=is_idle)
        if done.message is not None:
            answer["message"] = done.message
        return respond_json(answer)

    def _parse_pause(
        self, request: web.Request, job: str, body: LengthJson, *, protect: bool = False
    ) -> tuple[Pause, str]:
        """Return the pause that a request body describes, and the name that it gives the caller. Fail with 400."""
        now = self._context.wall
        duration = body.get("durationSeconds")
        moment = body.get("until")
        if duration is not None and moment is not None:
            fail(400, "durationSeconds and until cannot be used together")
        until = now + (duration or DEFAULT_PAUSE_SECONDS) if moment is None else _parse_until(moment, now)
        caller = self._context.identify_caller(request)
        alias = body.get("by") or ""
        # Without a token, there is no label that could stand beside the alias.
        by = join_names(caller.name, alias) if caller.authenticated else join_names(alias or caller.name, alias="")
        note = body.get("note") or body.get("reason") or ""
        return Pause(job, until, note[:MAX_NOTE_LENGTH], since=now, by=by, channel="api", protect=protect), alias


def _list_selected(snapshot: HostSnapshot, body: ResumeJobsJson) -> list[str]:
    """Return the jobs that an accepted request selects."""
    jobs, patterns = _parse_selection(body)
    if tags := body.get("tags"):
        return find_tagged(snapshot, tags, jobs + patterns)
    matches = (name for pattern in patterns for name in fnmatch.filter(snapshot.jobs, pattern))
    return [*dict.fromkeys([*jobs, *matches])]


def _add_window(change: ChangeJson, kept: str | None) -> ChangeJson:
    """Add the warning that a maintenance window outlasts the command."""
    if kept is None:
        return change
    return {**change, "warning": "; ".join(filter(None, [change.get("warning"), kept])), "in_maintenance": True}


def _parse_selection(body: ResumeJobsJson) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the names and the patterns in a request body, or fail with 400."""
    jobs = tuple(body.get("jobs", ()))
    patterns = tuple(body.get("patterns", ()))
    is_all = body.get("all", False)
    names_some = bool(jobs or patterns or body.get("tags"))
    if is_all == names_some:  # both, or neither
        fail(400, 'give either "jobs" and "patterns", or "all": true; "tags" go with the former, or alone')
    return ((), ("*",)) if is_all else (jobs, patterns)


def _parse_until(value: str, now: float) -> float:
    try:
        moment = datetime.fromisoformat(value.upper())
    except ValueError:
        moment = None
    if moment is None or moment.tzinfo is None:
        fail_with(400, refuse_end("until"))
    until = moment.timestamp()
    if not 1 <= until - now <= MAX_PAUSE_SECONDS:
        text = f"until must be in the future, by at most {MAX_PAUSE_SECONDS} seconds"
        fail(400, text, Code.BAD_PAUSE_END, max_seconds=MAX_PAUSE_SECONDS)
    return until
