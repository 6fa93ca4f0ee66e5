"""``cronstable logs``, which prints or follows the output of a run."""

from __future__ import annotations

import json
import sys
import threading
from collections import deque
from collections.abc import Collection, Generator, Iterable, Mapping, Sequence
from contextlib import closing
from datetime import UTC, datetime, tzinfo
from http import HTTPStatus
from typing import Final

import click
from msgspec import Struct

from cronstable.cli.registry import FAILED
from cronstable.cli.remote.client import (
    MAX_RECONNECTS,
    RECONNECT_INTERVAL,
    ConnectionLost,
    ErrorResponse,
    Message,
    NodeClient,
    NodeError,
    build_job_path,
    to_rows,
)
from cronstable.cli.remote.node_options import EPILOG, JOB, build_query, node_options, ran_on_option
from cronstable.cli.remote.run_ids import expand_run_id, require_run
from cronstable.cli.remote.time_of_day import find_zone
from cronstable.cli.remote.waiting import name_outcome
from cronstable.cli.terminal import convert_times, format_time, is_terminal, parse_time, sanitize, sanitize_output
from cronstable.model.clock import Seconds
from cronstable.model.job import Json

IDLE_TIMEOUT: Final[Seconds] = 1.0
"""Seconds without a new line after which ``logs`` without ``-f`` stops reading an active run."""
FETCH_TIMEOUT: Final[Seconds] = 4.0
"""The same for the first line in a cluster, where the node may have to fetch it from another."""
SAVED_LINE: Final = ":kept-"
"""Part of the id of a line that comes from a run's record or from the archive."""


class _JobRemoved(Exception):
    """The followed job is not in the node's configuration, and its last run has ended."""


class _RunPrinter(Struct, kw_only=True):
    """Prints the messages of one run's log stream. The fields without a comment are the command's arguments."""

    node: NodeClient
    job: str
    ran_on: str | None
    run_id: str | None
    follow: bool
    times: bool
    as_json: bool
    summary: Mapping[str, Json]  # the node's, or empty with ``follow``
    is_first: bool  # False for the later runs that ``follow`` shows
    shown: str = ""  # the id of the run, once the stream has named it
    zone: tzinfo | None = UTC  # for ``times``
    in_cluster: bool = False
    _cutoff: datetime | None = None

    def print_all(self, messages: Iterable[Message]) -> None:
        """Print the messages. Without ``follow``, stop at the first line that is newer than the command."""
        # The node's clock gives the time. Without this limit, a run that keeps writing would never let us exit.
        self._cutoff = parse_time(self.summary.get("generated_at"))
        for message in messages:
            if message.event == "line":
                written = parse_time(message.data.get("at"))
                if self._cutoff is not None and written is not None and written > self._cutoff:
                    return
                _show(message, self.times, self.zone, self.as_json)
            elif message.event == "run":
                self._begin(message.data)
            elif message.event == "gap":
                _print_notice(f"lines {message.data.get('from')} to {message.data.get('to')} are not kept any more")
            elif message.event == "end":
                self._end(message.data)

    def _begin(self, run: dict[str, Json]) -> None:
        self.shown, self.in_cluster = str(run.get("run_id") or ""), "node" in run
        if (note := run.get("note")) and self.is_first and not self.run_id:
            _print_notice(sanitize(note))
        other = None if run.get("node") == self.summary.get("node_name") else run.get("node")
        if self.shown:
            history = [] if self.follow else self.node.get_runs(self.job, build_query(node=self.ran_on))
            if heading := _format_heading(history, self.shown, other):
                in_zone = bool(history) and is_terminal()
                _print_notice(convert_times(heading, _fetch_zone(self.node, self.job)) if in_zone else heading)
        # The other node's clock may be ahead, which must not cut off a finished run.
        if other is not None and self._cutoff is not None and _is_over(self.node, self.job, self.shown):
            self._cutoff = None

    def _end(self, end: dict[str, Json]) -> None:
        if self.run_id and end.get("reason") == "no-output":
            require_run(self.node, self.job, self.run_id)
        _explain_end(end, self.shown)
        if self.shown and end.get("detail") and not self.follow:
            raise click.exceptions.Exit(FAILED)


@click.command("logs", epilog=EPILOG)
@click.argument("job", type=JOB)
@node_options
@ran_on_option
@click.option("-f", "--follow", is_flag=True, help="Print new lines as they arrive.")
@click.option("--run", "run_id", metavar="ID", help="Show this run instead of the newest. A unique prefix is enough.")
@click.option("-t", "--times", is_flag=True, help="Prefix each line with its time, if that is still known.")
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object for each line of output.")
def logs_command(
    job: str, node: NodeClient, ran_on: str | None, follow: bool, run_id: str | None, times: bool, as_json: bool
) -> None:
    """Show the output of the active or most recent run of JOB, on whichever node it ran.

    Only captured output (captureStdout, captureStderr) is available. With -f, the command reconnects if needed and
    continues with later runs until Ctrl-C. Times are in the job's time zone on a terminal, and otherwise in UTC.

    \b
    cronstable logs nightly-backup --url http://node-a:8080
    cronstable logs -f charge-cards | grep -i error
    cronstable logs nightly-backup --run 9cc2b32 --json

    Exit code: 0 on success, 1 if the request fails, the job or run is unknown or the run's output cannot be fetched,
    2 for wrong usage, 130 after Ctrl-C.
    """
    run_id = run_id and expand_run_id(node, job, run_id)
    summary = {} if follow else node.get("/summary")
    zone = _fetch_zone(node, job) if times and is_terminal() else UTC
    wanted, earlier = run_id, deque[str](maxlen=100)
    while True:
        printer = _RunPrinter(
            node=node,
            job=job,
            ran_on=ran_on,
            run_id=run_id,
            follow=follow,
            times=times,
            zone=zone,
            as_json=as_json,
            summary=summary,
            is_first=not earlier,
        )
        with closing(_stream_log(node, job, wanted, ran_on, follow)) as messages:
            printer.print_all(messages)
        if not follow or run_id is not None:
            return
        earlier.append(printer.shown)
        try:
            newest = _wait_for_next(node, job, earlier, ran_on, printer.in_cluster)
        except _JobRemoved:
            _print_notice(sanitize(f"the job {job} was removed"))
            return
        # In a cluster, the default may be an older run that failed on another node.
        wanted = newest if printer.in_cluster else None


def _fetch_zone(node: NodeClient, job: str) -> tzinfo | None:
    return find_zone(node.get(build_job_path(job, "?removed=true")))


def _format_heading(history: Sequence[Mapping[str, Json]], run_id: str, other: Json) -> str:
    """Say which run is shown, unless it is this node's and nothing has happened to the job since."""
    at = next((i for i, row in enumerate(history) if row.get("run_id") == run_id), None)
    if other is None and not at:
        return ""
    text = f"run {run_id}{'' if other is None else f' on {other}'}"
    if at is not None:
        text += f", started {format_time(history[at].get('started_at'))}: {name_outcome(history[at])}"
    if at and history[0].get("skip_reason"):
        text += f"; the job was skipped later, at {format_time(history[0].get('finished_at'))}"
    return sanitize(text)


def _show(message: Message, times: bool, zone: tzinfo | None, as_json: bool) -> None:
    if as_json:
        click.echo(json.dumps(message.data))
        return
    # A saved line has only the time at which its run ended.
    when = f"{format_time(message.data.get('at'), zone)}  " if times and SAVED_LINE not in message.id else ""
    click.echo(
        f"{when}{sanitize_output(str(message.data.get('line', '')))}", err=message.data.get("stream") == "stderr"
    )


def _explain_end(end: dict[str, Json], shown: str) -> None:
    """Print why the output is missing or incomplete, if it is."""
    reason = end.get("reason")
    if detail := end.get("detail"):
        _print_notice(sanitize(f"run {shown}: output is missing: {detail}" if shown else f"no run is known: {detail}"))
    elif reason == "no-output":
        _print_notice("no run yet" if not shown else f"run {shown}: no output was kept")
    elif reason == "forgotten":
        _print_notice(f"run {shown}: the rest of the output is no longer kept")


def _print_notice(text: str) -> None:
    click.echo(f"cronstable: {text}", err=True)


def _stream_log(
    node: NodeClient, job: str, run_id: str | None, ran_on: str | None, follow: bool
) -> Generator[Message, None, None]:
    """Yield the events of a run's log. Without ``follow``, stop once an active run has no more output.

    Close the generator explicitly. A close by the garbage collector would swallow a Ctrl-C.
    """
    last, failures, received, in_cluster = "", 0, False, False
    idle_timeout = None if follow else IDLE_TIMEOUT
    while True:
        query = build_query(run=run_id, node=ran_on)
        try:
            with closing(node.stream(build_job_path(job, f"/logs{query}"), last, idle_timeout)) as stream:
                for message in stream:
                    failures, received = 0, True
                    last = message.id or last
                    if message.event == "run" and not follow:
                        if in_cluster:
                            continue  # The event is repeated after a reconnect.
                        in_cluster = "node" in message.data
                        run_id = str(message.data.get("run_id") or "") or run_id
                    yield message
                    if message.event == "end":
                        return
        except TimeoutError:
            if idle_timeout is not None and received:
                if _is_over(node, job, run_id):
                    idle_timeout = None  # The node is only slow. Wait for the "end" event.
                elif in_cluster and not last and idle_timeout < FETCH_TIMEOUT:
                    idle_timeout = FETCH_TIMEOUT
                else:
                    return
            elif not follow:
                raise NodeError(f"{node.label} stopped responding before the end of the log") from None
        except ConnectionLost:
            failures += 1
            if not follow or (not last and failures == 1) or failures > MAX_RECONNECTS:
                raise
        _pause(RECONNECT_INTERVAL)


def _is_over(node: NodeClient, job: str, run_id: str | None) -> bool:
    """Return True if the run is in the history, or if its job is neither running nor queued."""
    if any(row.get("run_id") == run_id for row in node.get_runs(job)):
        return True
    try:
        entry = _fetch_job(node, job, None)
    except _JobRemoved:
        return True
    return not any(entry.get(key) for key in ("running", "running_on", "queued"))


def _fetch_job(node: NodeClient, job: str, ran_on: str | None) -> dict[str, Json]:
    try:
        return node.get(build_job_path(job, build_query(node=ran_on, removed="true")))
    except ErrorResponse as error:
        if error.status == HTTPStatus.NOT_FOUND and str(error.document.get("error")).startswith("there is no job"):
            raise _JobRemoved from None
        raise


def _wait_for_next(node: NodeClient, job: str, shown: Collection[str], ran_on: str | None, in_cluster: bool) -> str:
    """Wait until a run that is not in ``shown`` has begun, and return its id."""
    failures, kinds = 0, "started,remote" if in_cluster else "started"
    while True:
        try:
            with closing(node.stream(f"/events?kinds={kinds}")) as stream:
                for message in stream:
                    failures, concerns_job = 0, message.data.get("job") == job
                    # The next run may have started before the stream opened.
                    if message.event in ("hello", "reset") or (in_cluster and concerns_job):
                        newest = _fetch_newest_run_id(node, job, ran_on, in_cluster)
                    else:
                        newest = str(message.data.get("run_id")) if concerns_job else ""
                    if newest and newest not in shown:
                        return newest
        except (ConnectionLost, TimeoutError) as error:
            failures += 1
            if failures > MAX_RECONNECTS:
                raise NodeError(str(error)) from None
        _pause(RECONNECT_INTERVAL)


def _fetch_newest_run_id(node: NodeClient, job: str, ran_on: str | None, in_cluster: bool) -> str:
    entry = _fetch_job(node, job, ran_on)
    rows = to_rows(entry.get("running_on") if in_cluster else None)[-1:] or node.get_runs(
        job, build_query(limit=5, node=ran_on)
    )
    return next((str(row["run_id"]) for row in rows if row.get("run_id")), "")


def _pause(seconds: Seconds) -> None:
    sys.stdout.flush()
    threading.Event().wait(seconds)
