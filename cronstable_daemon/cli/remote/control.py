"""The commands ``pause``, ``resume``, ``drain`` and ``undrain``. ``mute.py`` uses the public helpers."""

import math
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime, tzinfo
from typing import Final

import click

from cronstable.cron.lengths import parse_seconds
from cronstable.model.job import Json
from cronstable.model.printable import format_count
from cronstable_daemon.cli.registry import FAILED, OK
from cronstable_daemon.cli.remote.client import ErrorResponse, NodeClient, NodeError, build_job_path, to_object, to_rows
from cronstable_daemon.cli.remote.node_options import EPILOG, JOB, is_pattern, node_options, reason_option, tag_option
from cronstable_daemon.cli.remote.overlap import Declined, can_ask
from cronstable_daemon.cli.remote.pause_effects import list_effects, name_blocked, name_kept
from cronstable_daemon.cli.remote.polling import poll
from cronstable_daemon.cli.remote.selection import Selection
from cronstable_daemon.cli.remote.time_of_day import choose_shown_zone, find_next, get_job_zone, parse_time_of_day
from cronstable_daemon.cli.schedule_tools import read_clock, read_iso
from cronstable_daemon.cli.terminal import convert_times, format_time, is_terminal, sanitize, show_json
from cronstable_daemon.http_api.actions import ChangeJson, DrainedJson, PausedJson
from cronstable_daemon.http_api.jobs import JobJson

MAX_OTHER_ANSWERS: Final = 150
"""How often in a row another node may answer while ``--wait`` looks for the drained one behind a load balancer."""
_ENDING_VERBS: Final = ("resume", "unmute")

jobs_argument = click.argument("jobs", metavar="[JOB]...", nargs=-1, type=JOB)
all_option = click.option("--all", "is_all", is_flag=True, help="Select every job.")
_strict_option = click.option("--strict", is_flag=True, help="Exit with 1 unless the cluster has confirmed.")
json_option = click.option("--json", "as_json", is_flag=True, help="Print the response as JSON.")


@click.command("pause", epilog=EPILOG)
@jobs_argument
@node_options
@all_option
@tag_option
@click.option("--for", "length", metavar="LENGTH", help="The length of the pause, such as 90s, 1h30m or 2d.")
@click.option("--until", metavar="T", help="The end of the pause: a time of day, or a date and time.")
@click.option("--note", "--reason", "note", metavar="TEXT", help="A reason to show with the pause.")
@click.option("--protect", is_flag=True, help="Let only a token without `jobs` shorten or resume this pause.")
@click.option("-y", "--yes", is_flag=True, help="Ask no question. With --all: replace the jobs' own pauses too.")
@_strict_option
@json_option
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
    waits for the leader's confirmation, and says so if there is none. For an `EveryNode` or `PreferLeader` job, it
    waits for all nodes. Skipped times are not caught up, so a warning names those of a job with `onMissed: run-all`.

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
    body: dict[str, Json] = {} if note is None else {"note": note}
    if protect:
        body["protect"] = True
    body |= read_length(length, until)
    selection = select(node, jobs, tags, is_all)
    end_keys, zone = read_end(node, jobs, selection, until)
    response, accepted = send(node, PausedJson, "pause", jobs, selection, body | end_keys, yes=yes)
    paused = to_object(response.get("paused"))
    end = format_time(paused.get("until"), zone) if paused else ""
    text = f"paused {name_jobs(jobs, response)}"
    if end:
        text += f" until {end}"
    show_answer(response, as_json, text + name_default(length, until))
    show_others(response, "pause", accepted)
    if not as_json:
        _show_effects(node, Selection(jobs, tags), response)
    return choose_exit_code(response, strict=strict)


def read_length(length: str | None, until: str | None) -> dict[str, Json]:
    """Return the key of a request for ``--for``, if that is given."""
    if length is not None and until is not None:
        raise click.UsageError("--for and --until cannot be used together")
    return {} if length is None else {"durationSeconds": _parse_for(length)}


def read_end(
    node: NodeClient, jobs: Sequence[str], selection: dict[str, Json], until: str | None
) -> tuple[dict[str, Json], tzinfo | None]:
    """Return the key of a request for ``--until``, if that is given, and the zone in which to show the end."""
    zone = choose_shown_zone(_fetch_shown_entry(node, jobs, selection))
    if until is None:
        return {}, zone
    moment, is_local = _parse_until(node, None if selection else jobs[0], until)
    return {"until": moment.astimezone(UTC).isoformat()}, moment.tzinfo if is_local else zone


def name_default(length: str | None, until: str | None) -> str:
    """Return the words that tell a terminal of the default length, if that applies."""
    is_default = length is None and until is None
    return " (one hour; --for sets another length)" if is_default and is_terminal() else ""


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


def choose_exit_code(response: ChangeJson, *, strict: bool) -> int:
    return FAILED if strict and response.get("confirmed") is False else OK


@click.command("resume", epilog=EPILOG)
@jobs_argument
@node_options
@reason_option
@all_option
@tag_option
@click.option("-y", "--yes", is_flag=True, help="With --all: end the jobs' own pauses too, without a question.")
@_strict_option
@json_option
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

    It does not end a maintenance window. To end one early, edit it in the files.

    \b
    cronstable resume sync --url http://node-a:8080
    cronstable resume --all

    Exit code: 0 even if a job was not paused, 1 if the request fails or a job is unknown, 2 for wrong usage.
    """
    selection = select(node, jobs, tags, is_all)
    entry = _fetch_shown_entry(node, jobs, selection)
    response, accepted = send(node, PausedJson, "resume", jobs, selection, {}, yes=yes or not is_all)
    text = f"resumed {name_jobs(jobs, response)}"
    if response.get("in_maintenance"):
        text += ", apart from the maintenance window"
    elif entry and not entry.get("paused"):
        text = f"{jobs[0]} was not paused"
    show_answer(response, as_json, text)
    show_others(response, "resume", accepted)
    return choose_exit_code(response, strict=strict)


def send[A: ChangeJson](
    node: NodeClient,
    kind: type[A],
    verb: str,
    jobs: Sequence[str],
    selection: dict[str, Json],
    body: dict[str, Json],
    *,
    yes: bool,
) -> tuple[A, str | None]:
    """Send the command ``verb``. Return the answer, and the warning that the user has accepted before, if any."""
    path = f"/{verb}" if selection else build_job_path(jobs[0], f"/{verb}")
    if selection.get("all") and not yes:
        body = body | {"keepOthers": True}
    accepted = None
    if not yes and can_ask():
        accepted = _confirm_shortening(node, kind, verb, (selection or {"jobs": [*jobs]}) | body)
    return node.post(kind, path, selection | body or None), accepted


def _confirm_shortening(node: NodeClient, kind: type[ChangeJson], verb: str, body: dict[str, Json]) -> str | None:
    """Ask if the command would shorten or end another pause. Return the warning that the user has accepted."""
    try:
        plan = node.post(kind, f"/{verb}", body | {"dryRun": True})
    except ErrorResponse:
        return None  # The real request gets the same refusal.
    if not plan.get("shortens"):
        return None
    _warn(plan)
    question = f"{verb.capitalize()} anyway?" if verb in _ENDING_VERBS else "Shorten it?"
    if not click.confirm(question, err=True):
        raise Declined("nothing was changed")
    return plan.get("warning")


def show_others(response: ChangeJson, verb: str, accepted: str | None) -> None:
    """Name the pauses or mutes that the command has ended or kept. The user has seen the warning ``accepted``."""
    if response.get("warning") != accepted:
        _warn(response)
    if kept := name_kept(response, remedy=verb if verb in _ENDING_VERBS else None):
        click.echo(f"cronstable: {convert_times(sanitize(kept), UTC)}", err=True)


def _warn(response: ChangeJson) -> None:
    if warning := response.get("warning"):
        click.echo(f"cronstable: warning: {convert_times(sanitize(warning), UTC)}", err=True)


def select(node: NodeClient, jobs: Sequence[str], tags: Sequence[str], is_all: bool) -> dict[str, Json]:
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


def name_jobs(jobs: Sequence[str], response: ChangeJson) -> str:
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
@json_option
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
    show_answer(response, as_json, f"drained {name}, which {activity}")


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
@json_option
def undrain_command(node: NodeClient, as_json: bool) -> None:
    """Let the given node compete for leadership again.

    \b
    cronstable undrain --url http://node-a:8080

    Exit code: 0 even if the node was not drained, 1 if the request fails, 2 for wrong usage.
    """
    response = node.post(DrainedJson, "/undrain")
    show_answer(response, as_json, f"undrained {sanitize(response.get('node'))}")


def show_answer(response: ChangeJson | DrainedJson, as_json: bool, text: str) -> None:
    if as_json:
        show_json(response)
    else:
        click.echo(f"{text}; {convert_times(sanitize(message), UTC)}" if (message := response.get("message")) else text)


def _parse_for(text: str) -> float:
    """Convert the value of ``--for`` to seconds, or raise ``click.UsageError``."""
    seconds = parse_seconds(text)
    if seconds is None or not math.isfinite(seconds):
        raise click.UsageError(f"--for: {text!r} is not a length (hint: 90s, 30m, 1h30m, 2d)")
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
