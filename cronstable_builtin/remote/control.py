"""The commands ``pause``, ``resume``, ``drain`` and ``undrain``."""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime, tzinfo
from typing import Final

import click

from cronstable.cli.registry import FAILED, OK
from cronstable.cli.schedule_tools import read_clock, read_iso
from cronstable.cli.terminal import convert_times, format_time, is_terminal, sanitize, show_json
from cronstable.cron.lengths import parse_length
from cronstable.model.job import Json
from cronstable.model.printable import format_count
from cronstable_builtin.answers.actions import DrainedJson, PausedJson
from cronstable_builtin.answers.jobs import JobJson
from cronstable_builtin.remote.client import ErrorResponse, NodeClient, NodeError, build_job_path, to_object, to_rows
from cronstable_builtin.remote.node_options import EPILOG, JOB, is_pattern, node_options, reason_option, tag_option
from cronstable_builtin.remote.overlap import Declined, can_ask
from cronstable_builtin.remote.pause_effects import list_effects, name_blocked, name_kept
from cronstable_builtin.remote.polling import poll
from cronstable_builtin.remote.selection import Selection
from cronstable_builtin.remote.time_of_day import choose_shown_zone, find_next, get_job_zone, parse_time_of_day

MAX_OTHER_ANSWERS: Final = 150
"""How often in a row another node may answer while ``--wait`` looks for the drained one behind a load balancer."""
_SINGLE_UNIT: Final = re.compile(r"(\d+(?:\.\d+)?)\s*(min|[smhdw]?)", re.IGNORECASE)
"""The spellings that only ``--for`` accepts: no unit, ``min``, a space before the unit, and upper case."""

_jobs_argument = click.argument("jobs", metavar="[JOB]...", nargs=-1, type=JOB)
_all_option = click.option("--all", "is_all", is_flag=True, help="Select every job.")
_strict_option = click.option("--strict", is_flag=True, help="Exit with 1 if the cluster's leader has not confirmed.")
_json_option = click.option("--json", "as_json", is_flag=True, help="Print the response as JSON.")


@click.command("pause", epilog=EPILOG)
@_jobs_argument
@node_options
@_all_option
@tag_option
@click.option("--for", "length", metavar="LENGTH", help="The length of the pause, such as 90s, 1h30m or 2d.")
@click.option("--until", metavar="T", help="The end of the pause: a time of day, or a date and time.")
@click.option("--note", "--reason", "note", metavar="TEXT", help="A reason to show with the pause.")
@click.option("--protect", is_flag=True, help="Let only a token without `jobs` shorten or resume this pause.")
@click.option("-y", "--yes", is_flag=True, help="Ask no question. With --all: replace the jobs' own pauses too.")
@_strict_option
@_json_option
def pause_command(
    jobs: tuple[str, ...],
    node: NodeClient,
    is_all: bool,
    length: str | None,
    until: str | None,
    note: str | None,
    strict: bool,
    as_json: bool,
    tags: tuple[str, ...] = (),
    protect: bool = False,
    yes: bool = False,
) -> int:
    """Skip the scheduled runs of each JOB for a while, in the whole cluster.

    JOB is a name, or a pattern with * and ?. A paused job can still be started manually. In a cluster, the command
    waits for the leader's confirmation, and says so if there is none. Skipped times are not caught up, so a warning
    names those of a job with `onMissed: run-all`.

    A pause takes the place of a job's earlier one. If that would last longer, a warning names it, and a terminal asks.
    With --all, a job keeps its own pause.

    A pause lasts one hour by default and at most 30 days. T is in the job's time zone, and 23:00 means the next 23:00.
    For several jobs, give T an offset, as in 23:00Z.

    \b
    cronstable pause sync --for 2h --note 'maintenance' --url http://node-a:8080
    cronstable pause sync --until 23:00
    cronstable pause 'backup-*' sync --until 2026-12-01T06:00:00Z
    cronstable pause --all --protect --strict && ./migrate

    Exit code: 0 on success, 1 if the request fails or a job is unknown, 2 for wrong usage.
    """
    if length is not None and until is not None:
        raise click.UsageError("--for and --until cannot be used together")
    body: dict[str, Json] = {} if note is None else {"note": note}
    if protect:
        body["protect"] = True
    if length is not None:
        body["durationSeconds"] = _parse_for(length)
    selection = _select(node, jobs, tags, is_all)
    zone = choose_shown_zone(_fetch_shown_entry(node, jobs, selection))
    if until is not None:
        moment, is_local = _parse_until(node, None if selection else jobs[0], until)
        body["until"] = moment.astimezone(UTC).isoformat()
        if is_local:
            zone = moment.tzinfo
    response, accepted = _send(node, "pause", jobs, selection, body, yes=yes)
    paused = to_object(response.get("paused"))
    end = format_time(paused.get("until"), zone) if paused else ""
    text = f"paused {_name_jobs(jobs, response)}"
    if end:
        text += f" until {end}"
    if length is None and until is None and is_terminal():
        text += " (one hour; --for sets another length)"
    _print(response, as_json, text)
    _show_other_pauses(response, "pause", accepted)
    if not as_json:
        _show_effects(node, Selection(jobs, tags), response)
    return _choose_exit_code(response, strict=strict)


def _fetch_shown_entry(node: NodeClient, jobs: Sequence[str], selection: dict[str, Json]) -> JobJson:
    """Fetch the entry of a single job for the text on a terminal. It is empty in each other case."""
    if is_terminal() and not selection:
        with suppress(NodeError):  # A token may be allowed to pause jobs, but not to view them.
            return node.get(JobJson, build_job_path(jobs[0]))
    return to_object(None)


def _show_effects(node: NodeClient, selection: Selection, response: PausedJson) -> None:
    """Name the other jobs that a pause stops, and the needed occurrences that it skips."""
    if blocked := name_blocked(response):
        click.echo(f"cronstable: {sanitize(blocked)}", err=True)
    with suppress(click.ClickException):  # A token may be allowed to pause jobs, but not to view them.
        for text in list_effects(node, selection, to_object(response.get("paused"))):
            click.echo(f"cronstable: {sanitize(text)}", err=True)


def _choose_exit_code(response: PausedJson, *, strict: bool) -> int:
    return FAILED if strict and response.get("confirmed") is False else OK


@click.command("resume", epilog=EPILOG)
@_jobs_argument
@node_options
@reason_option
@_all_option
@tag_option
@click.option("-y", "--yes", is_flag=True, help="With --all: end the jobs' own pauses too, without a question.")
@_strict_option
@_json_option
def resume_command(
    jobs: tuple[str, ...],
    tags: tuple[str, ...],
    node: NodeClient,
    is_all: bool,
    strict: bool,
    as_json: bool,
    yes: bool = False,
) -> int:
    """Resume each JOB, in the whole cluster. JOB is a name, or a pattern with * and ?.

    After `pause --all`, --all ends only that pause, and each job keeps its own pause. Otherwise --all ends every pause.
    Before it ends a pause of another caller, a terminal asks. A script gets a warning.

    \b
    cronstable resume sync --url http://node-a:8080
    cronstable resume --all

    Exit code: 0 even if a job was not paused, 1 if the request fails or a job is unknown, 2 for wrong usage.
    """
    selection = _select(node, jobs, tags, is_all)
    entry = _fetch_shown_entry(node, jobs, selection)
    response, accepted = _send(node, "resume", jobs, selection, {}, yes=yes or not is_all)
    text = f"resumed {_name_jobs(jobs, response)}"
    if entry and not entry.get("paused"):
        text = f"{jobs[0]} was not paused"
    _print(response, as_json, text)
    _show_other_pauses(response, "resume", accepted)
    return _choose_exit_code(response, strict=strict)


def _send(
    node: NodeClient, verb: str, jobs: Sequence[str], selection: dict[str, Json], body: dict[str, Json], *, yes: bool
) -> tuple[PausedJson, str | None]:
    """Send a pause or a resume. Return the answer, and the warning that the user has accepted before, if any."""
    path = f"/{verb}" if selection else build_job_path(jobs[0], f"/{verb}")

    def send(options: dict[str, Json]) -> tuple[PausedJson, str | None]:
        accepted = None
        if not yes and can_ask():
            accepted = _confirm_shortening(node, verb, (selection or {"jobs": [*jobs]}) | options)
        return _post(node, path, selection | options or None), accepted

    if selection.get("all") and not yes:
        try:
            return send(body | {"keepOthers": True})
        except ErrorResponse as error:
            if "unknown key 'keepOthers'" not in error.message:
                raise
            # A node before 2.9 cannot keep a pause. It has changed nothing yet.
    return send(body)


def _confirm_shortening(node: NodeClient, verb: str, body: dict[str, Json]) -> str | None:
    """Ask if the command would shorten or end another pause. Return the warning that the user has accepted."""
    try:
        plan = node.post(PausedJson, f"/{verb}", body | {"dryRun": True})
    except ErrorResponse:
        return None  # The node is older than 2.8, or the real request gets the same refusal.
    if not plan.get("shortens"):
        return None
    _warn(plan)
    if not click.confirm("Shorten it?" if verb == "pause" else "Resume anyway?", err=True):
        raise Declined("nothing was changed")
    return plan.get("warning")


def _show_other_pauses(response: PausedJson, verb: str, accepted: str | None) -> None:
    """Name the pauses that the command has ended or kept. The user has already seen the warning ``accepted``."""
    if response.get("warning") != accepted:
        _warn(response)
    if kept := name_kept(response, with_remedy=verb == "resume"):
        click.echo(f"cronstable: {convert_times(sanitize(kept), UTC)}", err=True)


def _post(node: NodeClient, path: str, body: dict[str, Json] | None) -> PausedJson:
    try:
        return node.post(PausedJson, path, body)
    except ErrorResponse as error:
        for key, option in (("tags", "--tag"), ("protect", "--protect")):
            if f"unknown key {key!r}" in error.message:
                raise NodeError(f"{node.label}: {option} needs version 2.8, so nothing was changed") from None
        raise


def _warn(response: PausedJson) -> None:
    if warning := response.get("warning"):
        click.echo(f"cronstable: warning: {convert_times(sanitize(warning), UTC)}", err=True)


def _select(node: NodeClient, jobs: Sequence[str], tags: Sequence[str], is_all: bool) -> dict[str, Json]:
    """Return the keys that select the jobs in a request, or nothing for a single job."""
    if tags and is_all:
        raise click.UsageError("give either --tag or --all")
    if tags:
        return {"tags": [*tags], "patterns": [*jobs]}
    if is_all and jobs:
        raise click.UsageError("give either JOB or --all")
    if is_all:
        return {"all": True}
    if not jobs:
        raise click.UsageError("Missing argument 'JOB', or --all.")
    patterns = [job for job in jobs if is_pattern(node, job)]
    if len(jobs) == 1 and not patterns:
        return {}
    return {"jobs": [job for job in jobs if job not in patterns], "patterns": [*patterns]}


def _name_jobs(jobs: Sequence[str], response: PausedJson) -> str:
    count = response.get("count")
    if count is None:
        return jobs[0]
    kept = sum(len(each.get("jobs", ())) for each in to_rows(response.get("keeps")))
    total = format_count(count + kept, "job")
    return f"{count} of {total}" if kept else total


@click.command("drain", epilog=EPILOG)
@node_options
@reason_option
@click.option("--wait", is_flag=True, help="Return only when the node has no active run.")
@click.option("--force", is_flag=True, help="Drain the node even if no other node can lead.")
@_json_option
def drain_command(node: NodeClient, wait: bool, force: bool, as_json: bool) -> None:
    """Make the given node hand leadership over and stop competing for it.

    Its runs finish, and its API stays up. It still starts EveryNode jobs and manual runs. The drain lasts until
    undrain or a restart.

    \b
    cronstable drain --wait --url http://node-a:8080

    Exit code: 0 on success, 1 if the node is the last candidate, its backend cannot drain or the request fails, 2 for
    wrong usage.
    """
    response = node.post(DrainedJson, "/drain", {"force": force})
    name = sanitize(response.get("node"))
    if wait and not response.get("idle"):
        click.echo(f"drained {name}; waiting for {_count_runs(response)}", err=True)
        response = response | _wait_until_idle(node, response.get("node"))
    activity = "is idle" if response.get("idle") else f"still has {_count_runs(response)}"
    _print(response, as_json, f"drained {name}, which {activity}")


def _wait_until_idle(node: NodeClient, name: str | None) -> DrainedJson:
    others = 0
    while others < MAX_OTHER_ANSWERS:
        answer = poll(lambda: node.get(DrainedJson, "/drain/status"))
        if answer.get("node") != name:
            others += 1
            continue
        others = 0
        if not answer.get("drained"):
            raise NodeError(f"{sanitize(name)} was undrained or restarted before it was idle")
        if answer.get("idle"):
            return answer
    raise NodeError(f"{node.label} does not lead to {sanitize(name)} any more; use that node's own address")


def _count_runs(response: DrainedJson) -> str:
    return format_count(response.get("running"), "run")


@click.command("undrain", epilog=EPILOG)
@node_options
@reason_option
@_json_option
def undrain_command(node: NodeClient, as_json: bool) -> None:
    """Let the given node compete for leadership again.

    \b
    cronstable undrain --url http://node-a:8080

    Exit code: 0 even if the node was not drained, 1 if the request fails, 2 for wrong usage.
    """
    response = node.post(DrainedJson, "/undrain")
    _print(response, as_json, f"undrained {sanitize(response.get('node'))}")


def _print(response: PausedJson | DrainedJson, as_json: bool, text: str) -> None:
    if as_json:
        show_json(response)
    else:
        click.echo(f"{text}; {convert_times(sanitize(message), UTC)}" if (message := response.get("message")) else text)


def _parse_for(text: str) -> float:
    """Convert the value of ``--for`` to seconds, or raise ``click.UsageError``."""
    if found := _SINGLE_UNIT.fullmatch(text.strip()):
        unit = found[2][:1].lower() or "s"
        seconds = parse_length(found[1] + unit)
    else:
        seconds = parse_length(text)
    if seconds is None:
        raise click.UsageError(f"--for: {text!r} is not a length (hint: 90s, 30m, 1h30m, 2d)")
    if text.strip().endswith("M"):
        click.echo(f"cronstable: warning: {text!r} means minutes; for a month, write 30d", err=True)
    return seconds


def _parse_until(node: NodeClient, job: str | None, text: str) -> tuple[datetime, bool]:
    """Return the end of a pause, and whether it depended on the zone or the day. ``job`` is None for several jobs."""
    wanted = parse_time_of_day(text) or read_iso(text)
    if wanted is None:
        raise click.UsageError(f"--until: {text!r} is not a time (hint: 23:00 or 2026-01-01T06:00)")
    if wanted.tzinfo is not None:
        zone: tzinfo | None = wanted.tzinfo
    elif job is not None:
        zone = get_job_zone(node.get(JobJson, build_job_path(job)))
    else:
        hint = wanted.isoformat("T", "seconds") if isinstance(wanted, datetime) else text
        raise click.UsageError(f"--until: several jobs may have several time zones (hint: {hint}Z is UTC)")
    if isinstance(wanted, datetime):
        return wanted.replace(tzinfo=zone), wanted.tzinfo is None
    return find_next(wanted, read_clock(click.get_current_context()), zone), True
