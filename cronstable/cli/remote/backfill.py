"""``cronstable backfill``, which runs the occurrences of a range that have not succeeded."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import tzinfo
from http import HTTPStatus
from typing import Final

import click

from cronstable.cli.registry import FAILED, OK
from cronstable.cli.remote.backfill_driver import MAX_ROWS, Backfill, BackfillPlan, Event, Step, fetch_rows
from cronstable.cli.remote.backfill_rules import Row, SeenRuns, find_beginning, find_horizon
from cronstable.cli.remote.client import ErrorResponse, NodeClient, NodeError, build_job_path, to_rows
from cronstable.cli.remote.node_options import EPILOG, JOB, node_options
from cronstable.cli.remote.start_options import check_params, list_occurrences, param_option, read_node_time
from cronstable.cli.remote.time_of_day import get_job_zone, parse_day_or_moment
from cronstable.cli.schedule_tools import format_rfc3339
from cronstable.cli.terminal import BAD, DIM, GOOD, is_terminal, sanitize
from cronstable.engine.retry.rules.policy import read_retry_policy
from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.printable import format_count
from cronstable.system.clock import SystemClock

MAX_OCCURRENCES: Final = 5000
"""The most occurrences in a range. Each run takes an idempotency key, and a store holds about 9,000."""
MAX_PARALLEL: Final = 100
KEPT_BY_DEFAULT: Final = 1000
"""The ``maxRunsPerJob`` that is assumed for a node of version 2.1, which does not report it."""
INTERRUPTED: Final = 130

_STYLES: Final = {Step.SUCCEEDED: GOOD, Step.FAILED: BAD}
_ENDS: Final = (Step.SUCCEEDED, Step.FAILED, Step.FORGOTTEN)


class NodeTimer:
    """Continues the node's time with this machine's monotonic clock."""

    def __init__(self, node: NodeClient) -> None:
        self._clock = SystemClock()
        self._offset = read_node_time(node) - self._clock.now().boot

    def now(self) -> float:
        return self._offset + self._clock.now().boot

    def sleep(self, seconds: Seconds) -> None:
        threading.Event().wait(seconds)


@click.command("backfill", epilog=EPILOG)
@click.argument("job", type=JOB)
@node_options
@click.option("--from", "first", metavar="T", required=True, help="The start of the range.")
@click.option("--to", "last", metavar="T", required=True, help="The end of the range, which is included.")
@param_option
@click.option("--parallel", metavar="N", type=click.IntRange(1, MAX_PARALLEL), default=1, help="Run N at a time.")
@click.option("--dry-run", is_flag=True, help="List the occurrences, and start nothing.")
@click.option("--keep-going", is_flag=True, help="Do not stop at a failure.")
@click.option("--force", is_flag=True, help="Also run times that are older than the kept history.")
def backfill_command(
    job: str,
    node: NodeClient,
    first: str,
    last: str,
    params: dict[str, str],
    parallel: int,
    dry_run: bool,
    keep_going: bool,
    force: bool,
) -> int:
    """Run the occurrences of JOB in a range that have not succeeded, oldest first.

    T is a time such as 2026-11-30T02:30:00Z, a date, or 02:30 for today. The last two are in the job's time zone. The
    range may hold 5,000 occurrences. The same command continues after a failure or Ctrl-C. It needs a state store.

    \b
    cronstable backfill export --from 2026-11-01 --to 2026-11-30 --dry-run
    cronstable backfill export --from 2026-11-01 --to 2026-11-30 --parallel 4

    Exit code: 0 if nothing is left to run, 1 if a run or a request fails, 2 for wrong usage, 130 after Ctrl-C.
    """
    entry, timer = node.get(build_job_path(job)), NodeTimer(node)
    values = check_params(node, entry, params)
    times = _list_times(node, job, entry, (first, last), timer.now())
    rows, kept = _read_history(node, job, entry, force=force)
    definition = next(iter(to_rows(node.get(build_job_path(job, "/definition")).get("jobs"))), {}).get("keys")
    keys = definition if isinstance(definition, dict) else {}
    retries, policy = read_retry_policy(keys), keys.get("concurrencyPolicy", "Allow")
    evidence = SeenRuns(values, retries)
    evidence.add(entry, rows, timer.now())
    todo = [at for at in times if evidence.get_success(at) is None]
    horizon, beginning = find_horizon(rows, kept), find_beginning(rows)
    if not force and (unknown := [at for at in todo if at <= horizon or at < beginning]):
        raise click.ClickException(_explain_too_old(unknown, kept if unknown[0] <= horizon else None))
    _note(f"{job}: {_count(len(times))} in the range, {len(times) - len(todo)} succeeded, {len(todo)} left")
    if not todo:
        return OK
    if times[0] <= find_horizon(rows, kept, len(todo)):
        _warn(
            f"the history keeps {kept} rows, and will not cover this range; continuing after a stop then needs "
            "--force, which may repeat a scheduled run that has succeeded"
        )
    if parallel > 1 and policy != "Allow":
        _warn(f"the job's concurrencyPolicy is {policy}, so it runs one occurrence at a time")
        parallel = 1
    if parallel > 1 and retries.allows(1):
        _warn("a job has one retry sequence at a time, so a run that fails beside another may get no retry")
    if dry_run:
        for at in todo:
            click.echo(f"{format_rfc3339(at)}  {_describe_state(evidence, at, timer.now())}")
        return OK
    if entry.get("enabled") is False:
        raise NodeError(f"{node.label}: the job is disabled")
    plan = BackfillPlan(job, parallel, policy != "Allow", keep_going, horizon)
    return _execute(job, Backfill(node, plan, evidence, timer), todo)


def _list_times(node: NodeClient, job: str, entry: Row, bounds: tuple[str, str], now: float) -> list[EpochSeconds]:
    """Return the past occurrences of the range."""
    zone = get_job_zone(entry)
    first, last = _parse_span(bounds[0], now, zone)[0], _parse_span(bounds[1], now, zone)[1] - 1
    if last < first:
        raise click.UsageError("--to is before --from")
    if first > now:
        raise click.ClickException(f"{format_rfc3339(first)} is in the future; only past occurrences can be run")
    times = list_occurrences(node, job, first, min(last, int(now)), MAX_OCCURRENCES + 1)
    if len(times) > MAX_OCCURRENCES:
        end = format_rfc3339(times[MAX_OCCURRENCES - 1])
        raise click.ClickException(f"the range has more than {MAX_OCCURRENCES:,} occurrences; begin with --to {end}")
    return times


def _parse_span(text: str, now: float, zone: tzinfo | None) -> tuple[int, int]:
    """Return the first second that an argument covers, and the first after it."""
    spans = parse_day_or_moment(text).get_spans(now, zone)
    return spans[0][0], spans[-1][1]


def _read_history(node: NodeClient, job: str, entry: Row, *, force: bool) -> tuple[Sequence[Row], int | None]:
    """Return the job's stored rows, newest first, and the limit on their number. Refuse an unreliable history."""
    try:
        before = node.get("/state")
    except ErrorResponse as error:
        if error.status != HTTPStatus.NOT_FOUND:
            raise
        raise NodeError(
            f"{node.label} has no state store, so it cannot tell what has succeeded; add a `state` section, "
            "or run single times with `cronstable run --scheduled-at`"
        ) from None
    rows, has_more = fetch_rows(node, job, MAX_ROWS)
    state = node.get("/state")
    # Without its store, a node lists only the rows in its memory.
    if not (before.get("open") and state.get("open")) or _count_read_errors(state) > _count_read_errors(before):
        cause = state.get("error") or before.get("error") or "it did not answer"
        raise NodeError(f"{node.label} cannot read its state store: {sanitize(cause)}")
    if "runs_source" in entry and state.get("topology") != "shared" and not force:
        raise NodeError(
            f"{node.label} does not share its state store, so it may not know what has succeeded on other nodes; "
            "--force goes by the history of this node"
        )
    kept = state.get("max_runs_per_job", KEPT_BY_DEFAULT)
    return rows, min(kept, MAX_ROWS) if isinstance(kept, int) else MAX_ROWS if has_more else None


def _count_read_errors(state: Row) -> int:
    operations = state.get("operations")
    totals = operations.get("read") if isinstance(operations, dict) else None
    errors = totals.get("errors") if isinstance(totals, dict) else None
    return errors if isinstance(errors, int) else 0


def _explain_too_old(unknown: Sequence[EpochSeconds], kept: int | None) -> str:
    limit = "" if kept is None else f" (it keeps {kept} rows)"
    return (
        f"{_count(len(unknown))} from {format_rfc3339(unknown[0])} to {format_rfc3339(unknown[-1])} may have "
        f"succeeded, but the history does not reach back that far{limit}; "
        "choose a later --from, or --force to run them"
    )


def _describe_state(evidence: SeenRuns, at: EpochSeconds, now: float) -> str:
    if evidence.get_running(at) is not None or evidence.expects_retry(at, now):
        return "would wait: already in progress"
    latest = evidence.get_latest(at)
    return f"would run: {'no run yet' if latest is None else sanitize(latest.row.get('outcome'))}"


def _execute(job: str, backfill: Backfill, todo: Sequence[EpochSeconds]) -> int:
    """Run the backfill, and show its steps and its result."""
    ends: dict[EpochSeconds, Step] = {}
    try:
        with _show_progress(job, len(todo)) as show:
            for event in backfill.run(todo):
                if event.step in _ENDS:
                    ends[event.at] = event.step
                show(event, len(ends))
    except KeyboardInterrupt:
        _note("interrupted; runs that have started go on")
        return INTERRUPTED
    finally:
        steps = list(ends.values())
        counts = [f"{steps.count(Step.SUCCEEDED)} succeeded", f"{steps.count(Step.FAILED)} failed"]
        counts += [f"{steps.count(Step.FORGOTTEN)} not repeated"] if Step.FORGOTTEN in steps else []
        _note(f"{job}: {', '.join(counts)}, {len(todo) - len(ends)} left")
        if rest := [at for at in todo if ends.get(at, Step.FAILED) is Step.FAILED]:
            _note(f"the same command continues at {format_rfc3339(rest[0])}")
    return FAILED if rest else OK


@contextmanager
def _show_progress(job: str, total: int) -> Iterator[Callable[[Event, int], None]]:
    """Yield a function that shows an event and the number of ended occurrences."""
    if not is_terminal():
        yield lambda event, done: click.echo(f"[{done}/{total}] {_format_event(event)}")
        return
    from rich.console import Console
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn
    from rich.text import Text

    columns = TextColumn("{task.description}", markup=False), BarColumn(), MofNCompleteColumn(), TimeRemainingColumn()
    with Progress(*columns, console=Console(highlight=False)) as progress:
        task = progress.add_task(sanitize(job), total=total)

        def show(event: Event, done: int) -> None:
            if event.step is Step.STARTED:
                progress.update(task, description=f"{sanitize(job)} {format_rfc3339(event.at)}")
            else:
                progress.console.print(Text(_format_event(event), _STYLES.get(event.step, DIM)), soft_wrap=True)
                progress.update(task, completed=done)

        yield show


def _format_event(event: Event) -> str:
    return f"{format_rfc3339(event.at)}  {sanitize(event.text)}"


def _count(number: int) -> str:
    return format_count(number, "occurrence")


def _note(text: str) -> None:
    click.echo(text, err=True)


def _warn(text: str) -> None:
    _note(f"cronstable: warning: {text}")
