"""Offers a rerun to a person who types ``cronstable run`` for a job with work to repair. A new run repairs nothing."""

from datetime import tzinfo
from functools import partial

import click

from cronstable.model.job import Json
from cronstable.model.printable import format_count
from cronstable_daemon.cli.remote.client import ErrorResponse, NodeClient, build_job_path, to_object, to_rows
from cronstable_daemon.cli.remote.overlap import Declined
from cronstable_daemon.cli.remote.repair.rerun import RerunOptions, rerun_one
from cronstable_daemon.cli.remote.repair.rerun_list import rerun_listed
from cronstable_daemon.cli.remote.selection import Selection
from cronstable_daemon.cli.remote.time_of_day import choose_shown_zone, parse_moment
from cronstable_daemon.cli.terminal import convert_times, format_time, sanitize
from cronstable_daemon.http_api.actions import RerunsJson
from cronstable_daemon.http_api.audit import AuditSeriesJson, RepairJson
from cronstable_daemon.http_api.jobs import JobJson


def offer_rerun(node: NodeClient, job: str, entry: JobJson, *, wait: bool, as_json: bool) -> int | None:
    """Ask what to do if the job has work to repair. Return the exit code of a rerun, or None for the new run.

    The default answer is yes only for the job's own work that has certainly not been done. In each other case, the
    default answers start nothing, and ``Declined`` says so.
    """
    undone = to_rows(to_object(entry.get("undone")).get("series"))
    series = to_object(entry.get("next_repair") or next(iter(undone), None))
    repair = to_object(series.get("repair"))
    if not repair.get("command"):
        return None
    plan = _fetch_plan(node, repair)
    if plan is None and not undone:
        return None  # A job that does not need each time gets only the node's warning.
    fact = _describe(job, series, plan, choose_shown_zone(entry))
    rerun = partial(_rerun, node, repair, wait=wait, as_json=as_json)
    is_doubtful = bool(repair.get("force") or repair.get("confirm"))
    is_own_work = repair.get("job") == job and repair.get("action") in ("rerun", "backfill")
    if is_own_work and not is_doubtful:
        if (count := entry.get("to_repair", 1)) > 1 and undone:
            if not _ask(f"{fact} In all, {count:,} times are to repair. Rerun them instead?", default=True):
                return None
            # That command shows its plan, asks again, and leaves out each time that may have run.
            return rerun_listed(node, Selection([job], ()), dry_run=False, asks=True, as_json=as_json)
        if plan is not None:
            return rerun() if _ask(f"{fact} Rerun it instead?", default=True) else None
    click.echo(fact, err=True)
    if plan is None:
        click.echo(f"To repair it: {sanitize(repair.get('command'))}", err=True)
    elif _ask(_word_question(repair, is_doubtful=is_doubtful), default=False):
        return rerun()
    if not _ask(f"Start a new run of {job}?", default=False):
        raise Declined(f"{job} was not started")
    return None


def _fetch_plan(node: NodeClient, repair: RepairJson) -> RerunsJson | None:
    """Return what the repair would rerun, or None if it is no rerun or would be refused."""
    if repair.get("action") != "rerun":
        return None
    body: dict[str, Json] = {"scheduledAt": repair.get("from"), "force": repair.get("force"), "dryRun": True}
    if repair.get("node"):
        body["node"] = repair["node"]
    try:
        plan = node.post(RerunsJson, build_job_path(repair["job"], "/rerun"), body)
    except ErrorResponse:
        return None  # The token may only start jobs, or does not reach the parent.
    return None if plan.get("refusal") else plan


def _describe(job: str, series: AuditSeriesJson, plan: RerunsJson | None, zone: tzinfo | None) -> str:
    """Return a sentence such as ``export for 2027-01-04 05:09 UTC is to repair (failed: exit 2).``"""
    cause = convert_times(sanitize(series.get("text")), zone)
    text = f"{job} for {format_time(series.get('first'), zone)} is to repair ({cause})"
    if plan is not None and plan.get("job") == job:
        waiting = {row.get("job") for row in to_rows(plan.get("occurrences")) if row.get("standing") == "not_done"}
        if children := waiting - {job}:
            text += f", and blocks {format_count(len(children), 'job')}"
    return f"{text}."


def _word_question(repair: RepairJson, *, is_doubtful: bool) -> str:
    question = f"Rerun {sanitize(repair.get('job'))} instead?"
    return f"A rerun can do the work twice, so check that first. {question}" if is_doubtful else question


def _ask(question: str, *, default: bool) -> bool:
    return click.confirm(question, default=default, err=True)


def _rerun(node: NodeClient, repair: RepairJson, *, wait: bool, as_json: bool) -> int:
    options = RerunOptions(
        moment=parse_moment(str(repair.get("from"))),
        ran_on=repair.get("node"),
        to_repair=False,
        dry_run=False,
        force=bool(repair.get("force")),
        wait=wait,
        yes=True,
        as_json=as_json,
    )
    return rerun_one(node, repair["job"], options)
