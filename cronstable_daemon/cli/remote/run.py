"""``cronstable run``, which starts a job on a running node."""

from datetime import UTC
from functools import partial
from http import HTTPStatus
from typing import Final, cast

import click

from cronstable.model.decision import Reason
from cronstable.model.job import Json
from cronstable.system.clock import SystemIds
from cronstable_daemon.cli.registry import FAILED, OK
from cronstable_daemon.cli.remote.client import ErrorResponse, NodeClient, NodeError, build_job_path, to_object, to_rows
from cronstable_daemon.cli.remote.node_options import EPILOG, JOB, build_query, node_options, reason_option
from cronstable_daemon.cli.remote.overlap import can_ask, start_with_consent
from cronstable_daemon.cli.remote.param_options import check_params, param_options, read_params
from cronstable_daemon.cli.remote.polling import poll
from cronstable_daemon.cli.remote.repair.rerun_plans import format_batch, post_batch
from cronstable_daemon.cli.remote.rerun_offer import offer_rerun
from cronstable_daemon.cli.remote.run_time import choose_run_time
from cronstable_daemon.cli.remote.time_of_day import TimeArgument, choose_shown_zone, parse_moment
from cronstable_daemon.cli.remote.waiting import format_result
from cronstable_daemon.cli.schedule_tools import format_rfc3339
from cronstable_daemon.cli.terminal import format_time, show_json
from cronstable_daemon.http_api.actions import RerunsJson, StartedJson
from cronstable_daemon.http_api.common import Answer
from cronstable_daemon.http_api.jobs import JobJson
from cronstable_daemon.http_api.runs import RunRowJson, RunsJson

POLLS_PER_CHECK: Final = 5
"""How often ``--wait`` reads the history between two checks that the run still exists."""
MAX_MISSES: Final = 2
"""The checks in a row after which a single daemon has lost the run."""
MAX_CLUSTER_MISSES: Final = 24
"""The same in a cluster. The row of a lost node's run arrives within two minutes."""
MAX_NODES: Final = 9
"""How many requests in a row are taken to reach each node behind a load balancer."""


@click.command("run", epilog=EPILOG)
@click.argument("job", type=JOB)
@node_options
@reason_option
@param_options
@click.option("--scheduled-at", "when", metavar="T", help="Run the job for this scheduled time.")
@click.option("--force", is_flag=True, help="Start even into a full pool or beside a retry, and accept any T.")
@click.option("--repair", is_flag=True, help="Refuse a T that has succeeded, wait, and rerun the blocked children.")
@click.option("--wait", is_flag=True, help="Wait for the run to finish and print its outcome.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask, and start even beside a run on another node.")
@click.option("--json", "as_json", is_flag=True, help="Print the response as JSON, or with --wait the run's record.")
def run_command(
    job: str,
    node: NodeClient,
    params: dict[str, str],
    sources: dict[str, str],
    when: str | None,
    force: bool,
    repair: bool,
    wait: bool,
    yes: bool,
    as_json: bool,
) -> int:
    """Start JOB now on the given node, even if that node is not the leader.

    If another node runs a job whose concurrencyPolicy is not Allow, a terminal asks first, and a script needs --yes.
    A start into a full pool is refused. If the job has a pending retry, the run takes its place.

    A new run does not repair a failed occurrence, or start its children. So a terminal offers `cronstable rerun`
    instead, and a script gets a warning.

    \f
    The job gets T in CRONSTABLE_SCHEDULED_AT. A future T is refused, and so is one whose run was interrupted. If T has
    or may have succeeded, or the job was not due then, a terminal asks first, and a script gets a warning.

    \b
    cronstable run nightly-backup --url http://node-a:8080
    cronstable run nightly-backup --wait && echo fine
    cronstable run export --scheduled-at 02:30 -p REGION=us
    cronstable run unlock --param-from PASSPHRASE=prompt

    Exit code: 0 if the job started, 1 if the request fails, 2 for wrong usage. With --wait, it is also 1 if the run
    does not succeed or the node loses track of it. One of `skipExitCodes` gives 0. --wait needs the scope `view`.
    """
    if repair and when is None:
        raise click.UsageError("--repair needs the time of the occurrence in --scheduled-at")
    moment = None if when is None else parse_moment(when)
    ask = not yes and can_ask()
    needs_view = _name_reading_option(moment, wait=wait, repair=repair)
    uses_entry = any((needs_view, params, sources, moment, ask))
    seen = _fetch_entry(node, job, needs_view) if uses_entry else None
    # Without the scope `view`, only the node can check the parameters.
    entry = seen or cast("JobJson", {"params": [{"name": name} for name in (*params, *sources)]})
    params = read_params(entry, params, sources)
    is_plain_start = moment is None and not params
    if ask and is_plain_start:
        rerun_code = offer_rerun(node, job, entry, wait=wait, as_json=as_json)
        if rerun_code is not None:
            return rerun_code
    body: dict[str, Json] = {}
    if params:
        check_params(entry, params)
        body["params"] = {**params}
    key = None
    started = f"started {job}"
    if moment is not None:
        at = format_rfc3339(choose_run_time(node, job, seen, moment, force=force, ask=ask, has_params=bool(params)))
        body["scheduledAt"] = at
        # Without a key of its own, a second start for the same time would count as a repeated delivery.
        key = SystemIds().token(16)
        started += f" for {format_time(at, choose_shown_zone(entry))}"
    post = partial(_post_start, node, job, body, key, force=force)
    response = start_with_consent(post, yes=yes, once=repair, zone=choose_shown_zone(entry))
    run_id = response.get("run_id")
    if not (wait or repair):
        _print_result(response, as_json, f"{started}, run {run_id}" if run_id else started)
        return OK
    code = _follow_run(node, job, run_id, started, as_json=as_json)
    if repair and code == OK:
        _rerun_children(node, job, body["scheduledAt"])
    return code


def _post_start(
    node: NodeClient, job: str, body: dict[str, Json], key: str | None, query: dict[str, str], *, force: bool
) -> StartedJson:
    """Send a start with the idempotency ``key``."""
    path = build_job_path(job, "/start") + build_query(**query, force="true" if force else None)
    return node.post(StartedJson, path, body or None, key)


def _name_reading_option(moment: TimeArgument | None, *, wait: bool, repair: bool) -> str:
    """Return an option that needs the scope ``view``, or "" if none is given."""
    if repair or wait:
        return "--repair" if repair else "--wait"
    return "--scheduled-at without an offset" if moment is not None and moment.instant is None else ""


def _fetch_entry(node: NodeClient, job: str, needed_by: str) -> JobJson | None:
    """Return a job's entry, or None if the token may only start jobs. The option ``needed_by`` cannot do without it."""
    try:
        return node.get(JobJson, build_job_path(job))
    except ErrorResponse as error:
        if error.status != HTTPStatus.FORBIDDEN:
            raise
        if needed_by:
            raise NodeError(f"{job} was not started, as {needed_by} needs the scope `view`: {error.message}") from None
    return None


def _rerun_children(node: NodeClient, job: str, at: Json) -> None:
    """Rerun the descendants of an occurrence that are not done."""
    plan = node.post(RerunsJson, build_job_path(job, "/rerun"), {"scheduledAt": at, "dryRun": True})
    rows = (row for row in to_rows(plan.get("occurrences"))[1:] if row.get("standing") == "not_done")
    wanted: list[Json] = [{"job": row.get("job"), "scheduledAt": row.get("scheduled_at")} for row in rows]
    if wanted:
        click.echo(format_batch(post_batch(node, wanted), "rerunning", UTC), err=True)


def _follow_run(node: NodeClient, job: str, run_id: str | None, started: str, *, as_json: bool) -> int:
    """Print the text ``started``, wait for the run, and print how it has ended. Return the exit code."""
    if not isinstance(run_id, str):
        raise NodeError(f"{node.label} started {job!r} but returned no run ID")
    if not as_json:
        click.echo(f"{started}, run {run_id}; waiting for it to finish", err=True)
    run = _wait_for_run(node, job, run_id)
    _print_result(run, as_json, f"{job}: {format_result(run)}")
    has_ended_well = run.get("outcome") == "success" or run.get("skip_reason") == Reason.NOTHING_TO_DO
    return OK if has_ended_well else FAILED


def _wait_for_run(node: NodeClient, job: str, run_id: str) -> RunRowJson:
    """Wait for a run to finish and return its record. Raise ``NodeError`` if it is lost or cannot be followed."""
    try:
        return poll(_RunWatch(node, job, run_id).look)
    except NodeError as error:
        raise NodeError(f"the result of the run {run_id} is unknown: {error.message}") from None


class _RunWatch:
    """Looks for a run in the history, and notices when a restart has lost it."""

    def __init__(self, node: NodeClient, job: str, run_id: str) -> None:
        self._node = node
        self._job = job
        self._run_id = run_id
        self._polls = self._misses = 0
        self._in_cluster = False

    def look(self) -> RunRowJson | None:
        """Return the run's record, or None while it may still come."""
        self._polls += 1
        is_check = self._polls % POLLS_PER_CHECK == 0
        if (found := self._find_row(20)) is not None or not is_check:
            return found
        # Only the node of a queued run knows of it.
        self._misses = 0 if any(self._may_be_active() for _ in range(MAX_NODES)) else self._misses + 1
        # The runs of a frequent job may have pushed it down the history.
        if self._misses and (found := self._find_row(1000)) is not None:
            return found
        if self._misses >= (MAX_CLUSTER_MISSES if self._in_cluster else MAX_MISSES):
            raise NodeError(f"{self._node.label} forgot the run of {self._job!r}, probably in a restart")
        return None

    def _find_row(self, limit: int) -> RunRowJson | None:
        rows = to_rows(self._fetch(RunsJson, f"/runs?limit={limit}").get("runs"))
        return next((row for row in rows if row.get("run_id") == self._run_id), None)

    def _may_be_active(self) -> bool:
        entry = self._fetch(JobJson, "?removed=true")
        self._in_cluster |= "runs_source" in entry
        active = [row.get("run_id") for row in to_rows(entry.get("running_on"))]
        if entry.get("queued"):
            return True
        return self._run_id in active if active else bool(entry.get("running"))

    def _fetch[A: Answer](self, kind: type[A], rest: str) -> A:
        """Return an empty answer if this node lacks the job, as it may during a deployment."""
        try:
            return self._node.get(kind, build_job_path(self._job, rest))
        except ErrorResponse as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise
        return to_object(None)


def _print_result(response: Answer, as_json: bool, text: str) -> None:
    if as_json:
        show_json(response)
    else:
        click.echo(text)
