"""``cronstable rerun``, which repeats occurrences together with their descendants."""

from collections import Counter
from collections.abc import Mapping, Sequence
from datetime import UTC, tzinfo

import click
from msgspec import Struct

from cronstable.model.job import Json
from cronstable_daemon.cli.registry import FAILED, OK
from cronstable_daemon.cli.remote.client import NodeClient, NodeError, build_job_path, to_object, to_rows
from cronstable_daemon.cli.remote.date_check import resolve_moment
from cronstable_daemon.cli.remote.node_options import EPILOG, JOB, is_pattern, node_options, reason_option, tag_option
from cronstable_daemon.cli.remote.overlap import Declined, can_ask
from cronstable_daemon.cli.remote.refusals import word_refusal
from cronstable_daemon.cli.remote.repair.listed_plans import omit_shown
from cronstable_daemon.cli.remote.repair.rerun_list import rerun_listed
from cronstable_daemon.cli.remote.repair.rerun_plans import (
    RerunEnds,
    describe_status,
    format_batch,
    format_plans,
    list_distinct,
    list_undone,
    name_row,
    post_batch,
    select_again,
    wait_for_ends,
)
from cronstable_daemon.cli.remote.repair.rerun_selection import list_requested, select_jobs
from cronstable_daemon.cli.remote.selection import Selection
from cronstable_daemon.cli.remote.start_options import read_node_time
from cronstable_daemon.cli.remote.time_of_day import TimeArgument, choose_shown_zone, parse_moment
from cronstable_daemon.cli.schedule_tools import format_rfc3339
from cronstable_daemon.cli.terminal import is_terminal, sanitize, show_json
from cronstable_daemon.http_api.actions import RerunBatchJson, RerunsJson
from cronstable_daemon.http_api.common import Answer
from cronstable_daemon.http_api.jobs import JobJson


class RerunOptions(Struct, frozen=True):
    """The options of the command."""

    moment: TimeArgument | None
    ran_on: str | None
    to_repair: bool
    dry_run: bool
    force: bool
    wait: bool
    yes: bool
    as_json: bool

    @property
    def shows_plan(self) -> bool:
        return self.dry_run or (not self.yes and can_ask())


@click.command("rerun", epilog=EPILOG)
@click.argument("jobs", metavar="[JOB]...", nargs=-1, type=JOB)
@node_options
@tag_option
@reason_option
@click.option("--to-repair", is_flag=True, help="Work through what `audit --to-repair` lists, and wait for the end.")
@click.option("--scheduled-at", "when", metavar="T", help="Rerun the occurrence of this time, not the newest.")
@click.option("--node", "ran_on", metavar="NAME", help="For an EveryNode job, the node that is to rerun it.")
@click.option("--dry-run", is_flag=True, help="List the occurrences, and rerun nothing.")
@click.option("--force", is_flag=True, help="Also rerun what was dismissed, or has or may have succeeded.")
@click.option("--wait", is_flag=True, help="Wait until all have ended, and print how.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask first.")
@click.option("--json", "as_json", is_flag=True, help="Print the response as JSON, or with --wait the last statuses.")
def rerun_command(
    jobs: tuple[str, ...], tags: tuple[str, ...], node: NodeClient, when: str | None, ran_on: str | None, **flags: bool
) -> int:
    """Rerun the newest occurrence of each JOB, and then the jobs that come after it.

    The leader starts each as a further attempt of its occurrence, in order and within its pool. If the occurrence has a
    pending retry, that retry starts now. Otherwise the command is refused while one of them is in progress. A
    descendant that was dismissed or has succeeded is not rerun. A terminal lists the occurrences and asks first.

    \f
    With a pattern or several jobs, the command leaves out each that has or may have succeeded, was skipped on purpose
    or would be refused. --force takes only a single name.

    --to-repair reruns all that is to repair, of each JOB or of all jobs: oldest first, and parents first. It leaves out
    what may have succeeded or is paused. Ctrl-C cancels no run, and the same command goes on from there.

    \b
    cronstable rerun --to-repair
    cronstable rerun orders --wait
    cronstable rerun orders --scheduled-at 2026-11-30T02:00:00Z --dry-run
    cronstable rerun 'sync-*' export
    cronstable rerun backup --node node-b

    Exit code: 0 on success, 1 if a request fails or nothing can be rerun, 2 for wrong usage. With --wait, it is also 1
    if one of these jobs has still not succeeded, unless a parent's success rules it out. With --to-repair, it
    is 1 if anything is still to repair at the end, and 3 if the list is empty but incomplete.
    """
    options = RerunOptions(None if when is None else parse_moment(when), ran_on, **flags)
    selection = Selection(jobs, tags)
    if options.to_repair:
        if options.force or when is not None or ran_on is not None:
            raise click.UsageError("--to-repair follows the list, so it takes no --force, --scheduled-at or --node")
        return rerun_listed(node, selection, dry_run=options.dry_run, asks=options.shows_plan, as_json=options.as_json)
    if not (jobs or tags):
        raise click.UsageError("name a JOB, or give --to-repair or --tag")
    if len(jobs) == 1 and not tags and not is_pattern(node, jobs[0]):
        return rerun_one(node, jobs[0], options)
    if options.force:
        raise click.UsageError("--force can do work twice, so it takes the name of a single job")
    return _rerun_several(node, selection, options)


def rerun_one(node: NodeClient, job: str, options: RerunOptions) -> int:
    """Rerun one occurrence of a job with its descendants, and return the exit code."""
    path = build_job_path(job, "/rerun")
    body: dict[str, Json] = {"force": options.force}
    needs_zone = options.moment is not None or is_terminal()
    entry = to_object(node.get(JobJson, build_job_path(job)) if needs_zone else None)
    zone = choose_shown_zone(entry)
    if options.ran_on is not None:
        body["node"] = options.ran_on
    if options.moment is not None:
        at, _ = resolve_moment(node, job, entry, options.moment, read_node_time(node))
        body["scheduledAt"] = format_rfc3339(at)
    shown = ""
    if options.shows_plan:
        plan = node.post(RerunsJson, path, body | {"dryRun": True})
        refusal = plan.get("refusal")
        shown = format_plans([plan], "the rerun covers" if refusal else "would rerun", zone)
        _show_plan(plan, shown, options)
        if refusal:
            raise NodeError(word_refusal(refusal, plan, zone=zone))
        if not _confirm([plan], options):
            return OK
        body |= select_again(plan)
    response = node.post(RerunsJson, path, body)
    _show_start(response, [response], omit_shown(format_plans([response], "rerunning", zone), shown), options)
    if not options.wait:
        return OK
    ended = wait_for_ends(node, response, zone)
    return _show_ends(ended, [ended], zone, options)


def _rerun_several(node: NodeClient, selection: Selection, options: RerunOptions) -> int:
    jobs = select_jobs(node.get_rows(JobJson, "/jobs"), selection, has_time=options.moment is not None)
    zones = {choose_shown_zone(entry) for entry in jobs.values()}
    zone = zones.pop() if len(zones) == 1 else UTC
    requested = list_requested(node, jobs, options.moment, options.ran_on)
    code = OK
    shown = ""
    if options.shows_plan:
        answer = post_batch(node, requested, dry_run=True)
        shown = _format_batch(answer, jobs, "would rerun", zone)
        _show_plan(answer, shown, options)
        plans, code = _read_batch(answer)
        if not _confirm(plans, options):
            return code
        requested = [{"job": plan.get("job"), **select_again(plan)} for plan in plans]
    answer = post_batch(node, requested, dry_run=False)
    text = omit_shown(_format_batch(answer, jobs, "rerunning", zone), shown)
    _show_start(answer, to_rows(answer.get("reruns")), text, options)
    plans, start_code = _read_batch(answer)
    if options.wait:
        ended = [wait_for_ends(node, plan, zone) for plan in plans]
        code = _show_ends({**answer, "reruns": ended}, ended, zone, options) or code
    return code or start_code


def _read_batch(answer: RerunBatchJson) -> tuple[list[RerunsJson], int]:
    """Return the plans, and the exit code so far. A job that is left out for a passing fault is a failed request."""
    if not (plans := to_rows(answer.get("reruns"))):
        raise click.ClickException("none of these jobs can be rerun")
    has_passing_fault = any(each.get("temporary") for each in to_rows(answer.get("left_out")))
    return plans, FAILED if has_passing_fault else OK


def _format_batch(answer: RerunBatchJson, jobs: Mapping[str, JobJson], heading: str, zone: tzinfo | None) -> str:
    lines = [format_batch(answer, heading, zone)]
    rows = list_distinct(to_rows(answer.get("reruns")))
    repeated = Counter(row.get("job") for row in rows if row.get("standing") != "left_out")
    if left := [name for name, entry in jobs.items() if entry.get("to_repair", 0) > repeated[name]]:
        lines.append(sanitize(f"more is to repair, see `cronstable rerun --to-repair --dry-run`: {', '.join(left)}"))
    return "\n".join(lines)


def _show_plan(document: Answer, text: str, options: RerunOptions) -> None:
    if options.as_json and options.dry_run:
        show_json(document)
    else:
        click.echo(text, err=not options.dry_run)


def _confirm(plans: Sequence[RerunsJson], options: RerunOptions) -> bool:
    """Return False for a dry run. Raise ``Declined`` if the user declines."""
    _warn(plans)
    if not (options.dry_run or click.confirm("Rerun?", err=True)):
        raise Declined("nothing was rerun")
    return not options.dry_run


def _warn(plans: Sequence[RerunsJson]) -> None:
    for warning in dict.fromkeys(sanitize(plan["warning"]) for plan in plans if plan.get("warning")):
        click.echo(f"cronstable: warning: {warning}", err=True)


def _show_start(document: Answer, plans: Sequence[RerunsJson], text: str, options: RerunOptions) -> None:
    if not options.as_json:
        click.echo(text, err=options.wait)
    elif not (options.wait and plans):
        show_json(document)
    if not options.shows_plan:
        _warn(plans)


def _show_ends(document: object, plans: Sequence[RerunEnds], zone: tzinfo | None, options: RerunOptions) -> int:
    if options.as_json:
        show_json(document)
    else:
        click.echo("\n".join(f"{name_row(row, zone)}: {describe_status(row)}" for row in list_distinct(plans)))
    undone = (row for plan in plans for row in list_undone(list_distinct([plan])))
    if left := dict.fromkeys(name_row(row, zone) for row in undone):
        click.echo(f"cronstable: not done: {', '.join(left)}", err=True)
    return FAILED if left else OK
