"""Builds the JSON of a job from a host snapshot."""

import re
import shlex
from collections.abc import Sequence
from typing import cast

from cronstable.api import (
    ClusterPolicy,
    HostSnapshot,
    Job,
    JobHistory,
    Outcome,
    Pause,
    RowKind,
    RunRecord,
    describe,
    hrw_owner,
)
from cronstable_daemon.builtin.web.documents.cluster import SPREAD
from cronstable_daemon.builtin.web.documents.encoding import format_time, round_figure
from cronstable_daemon.builtin.web.documents.maintenance import describe_waits
from cronstable_daemon.builtin.web.documents.runs import (
    describe_confirmation,
    describe_miss,
    describe_run,
    sum_resources,
)
from cronstable_daemon.builtin.web.documents.sla import describe_sla
from cronstable_daemon.http_api.jobs import (
    CountdownJson,
    JobExtrasJson,
    JobHeadJson,
    JobJson,
    JobTailJson,
    ParamJson,
    PastOutcomeJson,
    PauseStateJson,
    SlotJson,
)


def describe_job(snapshot: HostSnapshot, job: Job, wall: float) -> JobJson:
    """Return the body of GET /jobs/{name}."""
    before, after = describe_job_parts(snapshot, job)
    countdown: CountdownJson = {"scheduled_in": compute_countdown(snapshot, job.name, wall)}
    if (at := snapshot.next_fires.get(job.name)) is not None:
        countdown["next_timestamp"] = at
    return {**before, **countdown, **after}


def describe_job_parts(snapshot: HostSnapshot, job: Job, *, words: bool = True) -> tuple[JobHeadJson, JobTailJson]:
    """Return a job's JSON fields before and after ``scheduled_in``, the only field that changes constantly.

    ``words`` adds the field ``schedule_words``.
    """
    options = job.options
    live = snapshot.live.get(job.name, ())
    history = snapshot.history.get(job.name, ())
    paused = snapshot.paused.get(job.name)
    before: JobHeadJson = {
        "name": job.name,
        "enabled": options.enabled,
        "schedule": job.schedule.text,
        "command": job.command if isinstance(job.command, str) else shlex.join(job.command),
        "captureStdout": options.capture_stdout,
        "captureStderr": options.capture_stderr,
        "utc": options.utc,
        "timezone": name_zone(job),
        "running": bool(live),
        "pids": [run.pid for run in live if run.pid],
    }
    if words:
        before["schedule_words"] = describe_job_schedule(snapshot, job)
    last = find_last_row(job, history)
    after: JobTailJson = {
        "never_fires": has_no_future_run(snapshot, job),
        "schedule_findings": [{"message": text} for text in job.schedule.findings()],
        "last_run": None if last is None else {**describe_run(last)},
        "failing": is_failing(snapshot, job),
        "history": describe_history(history),
        "paused": None if paused is None else describe_pause(paused),
        **_describe_optional_fields(snapshot, job),
    }
    return before, after


def compute_countdown(snapshot: HostSnapshot, name: str, wall: float) -> float | None:
    """Return the seconds until a job's next occurrence (negative if overdue), or None if it has none."""
    due = snapshot.next_fires.get(name)
    return None if due is None else round(due - wall, 6)


def has_no_future_run(snapshot: HostSnapshot, job: Job) -> bool:
    """Return True if the job's schedule has no future occurrence. ``@reboot`` and ``@manual`` return False."""
    if job.schedule.reboot or job.schedule.manual:
        return False
    if job.name in snapshot.next_fires:
        return snapshot.next_fires[job.name] is None
    return job.schedule.never_fires


def is_failing(snapshot: HostSnapshot, job: Job) -> bool:
    """Return True if the job is enabled and its last run failed. Skips and cancelled runs are ignored."""
    last = snapshot.last_runs.get(job.name)
    return job.options.enabled and last is not None and last.failing


def name_zone(job: Job) -> str | None:
    """Return the name of the job's time zone, or None for local time."""
    return job.options.timezone or ("UTC" if job.options.utc else None)


def find_last_row(job: Job, rows: Sequence[RunRecord]) -> RunRecord | None:
    """Return a job's newest row. A dismissal counts only if it is about the last run or skip."""
    if not rows:
        return None
    if rows[-1].kind is not RowKind.DISMISSAL:
        return rows[-1]
    dismissal = rows[-1]
    last = next((row for row in reversed(rows) if row.kind is not RowKind.DISMISSAL), None)
    if last is None:
        return dismissal
    lacks_time_to_compare = last.key.scheduled_at is None or dismissal.key.scheduled_at is None
    if lacks_time_to_compare and last.outcome is not Outcome.SUCCESS:
        return dismissal
    return dismissal if JobHistory(job, rows).is_dismissed(last) else last


def describe_history(records: Sequence[RunRecord]) -> list[PastOutcomeJson]:
    """Return the ``history`` field of a job."""
    return [
        {
            "outcome": row.outcome.value,
            "duration": round_figure(row.duration),
            **describe_miss(missed=row.missed),
            **describe_confirmation(row),
        }
        for row in records
    ]


def join_names(caller: str, alias: str) -> str:
    """Return the ``by`` of a pause, such as ``ops (as ann)``.

    The stored history has only this one field for the token's label and the name that the caller gave.
    A label that contains the separator gets a further space there.
    """
    escaped = re.sub(r" \((?= *as )", " ( ", caller)
    return escaped if alias in ("", caller) else f"{escaped} (as {alias})"


def describe_pause(pause: Pause) -> PauseStateJson:
    """Return the JSON object for a job's pause. This splits the two names that ``join_names`` has joined."""
    escaped, separator, alias = pause.by.partition(" (as ")
    caller = re.sub(r" \( (?= *as )", " (", escaped)
    state: PauseStateJson = {
        "since": format_time(pause.since),
        "until": format_time(pause.until),
        "note": pause.note,
        "by": caller + separator + alias,
        "channel": pause.channel,
    }
    if pause.protected_until:
        state["protected_until"] = format_time(pause.protected_until)
    if alias.endswith(")"):
        state["by"] = alias.removesuffix(")")
        state["caller"] = caller
    return state


def describe_job_schedule(snapshot: HostSnapshot, job: Job) -> str:
    """Describe a job's schedule in words. The node's configuration decides how often ``@reboot`` runs."""
    if not job.schedule.text:
        return "removed"
    if snapshot.election_configured and job.options.cluster_policy is not ClusterPolicy.EVERY_NODE:
        return describe(job.schedule, once_per="job set")
    if snapshot.state is None or snapshot.state.is_default or job.options.at_each_start:
        return describe(job.schedule, once_per="start")
    return describe(job.schedule, once_per="boot")


def _describe_optional_fields(snapshot: HostSnapshot, job: Job) -> JobExtrasJson:
    options = job.options
    live = snapshot.live.get(job.name, ())
    entry: JobExtrasJson = {}
    schedule = job.schedule
    if schedule.resolved != schedule.text and not schedule.text.startswith("@"):
        entry["schedule_resolved"] = schedule.resolved
    sampled = [snapshot.resources[run.key.run_id] for run in live if run.key.run_id in snapshot.resources]
    if sampled:
        entry["running_resources"] = {**sum_resources(sampled), "instances": len(sampled)}
    if job.name in snapshot.reboot_pending:
        entry["rebootPending"] = True
    if job.name in snapshot.queued:
        entry["queued"] = True
    entry |= describe_waits(snapshot, job)
    if (mute := snapshot.muted.get(job.name)) is not None:
        entry["muted"] = describe_pause(mute)
    limits = options.raw.get("sla")
    if isinstance(limits, dict):
        entry["sla"] = describe_sla(snapshot, job, limits)
    if options.on_nodes:
        entry["onNodes"] = [*options.on_nodes]
    if options.calendars:
        entry["except"] = [*options.calendars]
    if only_on := [name for each in schedule.calendars for name in each.only_on]:
        entry["onlyOn"] = only_on
    if options.raw.get("concurrencyScope") == "cluster":
        entry["concurrencyScope"] = "cluster"
        entry["slot"] = _describe_slot(snapshot, job)
    return entry | _describe_definition(job) | _describe_placement(snapshot, job)


def _describe_slot(snapshot: HostSnapshot, job: Job) -> SlotJson:
    slot = snapshot.slots.get(job.name)
    if slot is None:
        return {"held": False, "holder": None, "refs": 0}
    return {"held": slot.held, "holder": slot.holder, "refs": slot.refs}


def _describe_definition(job: Job) -> JobExtrasJson:
    """Return the job's description, tags, parameters, and runner or priority, where it has them."""
    options = job.options
    entry: JobExtrasJson = {}
    if options.description:
        entry["description"] = options.description
    if options.tags:
        entry["tags"] = [*options.tags]
    if options.params:
        defaults = options.mask_params(options.fill_params(()).items())
        entry["params"] = [
            cast("ParamJson", {"name": name, **options.params[name], "default": default}) for name, default in defaults
        ]
        for param in entry["params"]:
            if param["name"] in options.secret_params:
                param["secret"] = True
    if job.runner is not None:
        entry["runner"] = job.runner
    elif options.priority != "normal":
        entry["priority"] = options.priority
    return entry


def _describe_placement(snapshot: HostSnapshot, job: Job) -> JobExtrasJson:
    """Return the job's policy in a cluster, and its owner if the cluster spreads the jobs."""
    if not snapshot.election_configured:
        return {}
    policy = job.options.cluster_policy
    view = snapshot.cluster
    entry: JobExtrasJson = {"clusterPolicy": policy.value}
    if view is not None and view.distribution == SPREAD and policy is not ClusterPolicy.EVERY_NODE:
        owners = view.available_owners if policy is ClusterPolicy.PREFER_LEADER else view.owners
        entry["clusterOwner"] = hrw_owner(job.name, owners)
    return entry
