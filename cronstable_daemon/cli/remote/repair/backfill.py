"""``cronstable backfill``, which runs the occurrences of a range that have not succeeded."""

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import tzinfo
from typing import Final

import click
from msgspec import Struct
lazy from rich.console import Console
lazy from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn
lazy from rich.text import Text

from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.policies import read_retry_policy
from cronstable.model.printable import format_count
from cronstable.model.state_words import name_json_row
from cronstable.system.clock import SystemClock
from cronstable_daemon.cli.registry import FAILED, OK
from cronstable_daemon.cli.remote.client import NodeClient, NodeError, build_job_path
from cronstable_daemon.cli.remote.date_check import check_period
from cronstable_daemon.cli.remote.node_options import EPILOG, JOB, node_options, reason_option
from cronstable_daemon.cli.remote.param_options import check_params, param_options, read_params
from cronstable_daemon.cli.remote.repair.backfill_account import Account, Judged
from cronstable_daemon.cli.remote.repair.backfill_driver import Backfill, BackfillPlan, Event, Step
from cronstable_daemon.cli.remote.repair.backfill_plan import MAX_OCCURRENCES, Left, PastRuns, Planner, Times
from cronstable_daemon.cli.remote.repair.backfill_rules import RunTracker, find_horizon
from cronstable_daemon.cli.remote.start_options import LAST_TIME, read_node_time
from cronstable_daemon.cli.remote.time_of_day import choose_shown_zone, get_job_zone, parse_range
from cronstable_daemon.cli.schedule_tools import format_rfc3339
from cronstable_daemon.cli.terminal import (
    BAD,
    DIM,
    GOOD,
    convert_times,
    format_iso_time,
    format_table_time,
    format_time,
    is_terminal,
    sanitize,
)
from cronstable_daemon.http_api.jobs import JobJson

MAX_PARALLEL: Final = 100
INTERRUPTED: Final = 130
STOPPED: Final = -1
"""The result for a job whose backfill has ended early. No later job is begun."""

_STYLES: Final = {Step.SUCCEEDED: GOOD, Step.FAILED: BAD}
_ENDS: Final = (Step.SUCCEEDED, Step.SKIPPED, Step.FAILED, Step.FORGOTTEN)


class _Options(Struct, frozen=True):
    parallel: int
    dry_run: bool
    keep_going: bool
    force: bool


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
@reason_option
@click.option("--from", "first", metavar="T", required=True, help="The start of the range.")
@click.option("--to", "last", metavar="T", required=True, help="The end of the range, which is included.")
@param_options
@click.option("--parallel", metavar="N", type=click.IntRange(1, MAX_PARALLEL), default=1, help="Run N at a time.")
@click.option("--dry-run", is_flag=True, help="List the occurrences, and start nothing.")
@click.option("--keep-going", is_flag=True, help="Do not stop at a failure.")
@click.option("--with-children", is_flag=True, help="Then backfill the jobs that come after JOB, in order.")
@click.option("--force", is_flag=True, help="Also run times that were dismissed, may have succeeded, or lack a parent.")
def backfill_command(
    job: str,
    node: NodeClient,
    first: str,
    last: str,
    params: dict[str, str],
    sources: dict[str, str],
    parallel: int,
    dry_run: bool,
    keep_going: bool,
    with_children: bool,
    force: bool,
) -> int:
    """Run the occurrences of JOB in a range that have not succeeded, oldest first.

    T is a time such as 2026-11-30T02:30:00Z, a date, or 02:30 for today. The last two are in the job's time zone. The
    range may hold 5,000 occurrences. The same command continues after a failure or Ctrl-C. It needs a state store.

    \f
    The audit says which times were due, and which are done. A time before a child joined the chain needs --force. No
    run starts on a drained node.

    \b
    cronstable backfill export --from 2026-11-01 --to 2026-11-30 --dry-run
    cronstable backfill export --from 2026-11-01 --to 2026-11-30 --parallel 4

    Exit code: 0 if nothing is left to run, 1 if a run or a request fails, 2 for wrong usage, 130 after Ctrl-C.
    """
    entry = node.get(JobJson, build_job_path(job))
    timer = NodeTimer(node)
    params = read_params(entry, params, sources)
    has_own_params = bool(check_params(entry, params))
    if with_children and has_own_params:
        raise click.UsageError("no job follows a run with parameters of its own; leave out -p or --with-children")
    _check_hidden_descendants(job, entry, with_children=with_children)
    span = _parse_range(entry, (first, last), timer.now())
    check_period(node, job, get_job_zone(entry), (first, last), timer.now())
    planner = Planner(node, timer.now(), force=force)
    options = _Options(parallel, dry_run, keep_going, force)
    account = planner.open_account(job)
    times = _list_times(account, span, choose_shown_zone(entry))
    history = planner.read(job, tuple(sorted(params.items())))
    codes = [_fill(node, planner, history, times, options, timer, is_named=True)]
    descendants = planner.list_descendants(job, times, account.added_at) if times and not has_own_params else ()
    behind: list[str] = []
    for child, due in descendants:
        if INTERRUPTED in codes or (with_children and STOPPED in codes):
            break
        if with_children and len(due) <= MAX_OCCURRENCES:
            codes.append(_fill(node, planner, planner.read(child), due, options, timer, is_named=False))
        elif count := planner.find_left(planner.read(child), due, is_named=False).count:
            behind.append(f"{child} comes after {job}, and has {_count(count)} left")
    if behind:
        _note("\n".join(behind))
        _note("backfill that in shorter ranges" if with_children else "to run that too, add --with-children")
        if with_children:
            codes.append(FAILED)
    if INTERRUPTED in codes:
        return INTERRUPTED
    return OK if set(codes) == {OK} else FAILED


def _check_hidden_descendants(job: str, entry: JobJson, *, with_children: bool) -> None:
    """Warn of descendants that the caller's token does not reach. Refuse ``--with-children`` then."""
    hidden = ", ".join(map(sanitize, entry.get("hidden_descendants", ())))
    if not hidden:
        return
    text = f"your token does not reach {hidden}, which must run after {job}; `cronstable rerun --to-repair` runs all"
    if with_children:
        raise click.ClickException(text)
    _warn(text)


def _fill(
    node: NodeClient,
    planner: Planner,
    history: PastRuns,
    times: Times,
    options: _Options,
    timer: NodeTimer,
    *,
    is_named: bool,
) -> int:
    """Run the ``times`` of one job that are left. Return an exit code or ``STOPPED``."""
    job, rows, kept, tracker = history.name, history.rows, history.kept, history.tracker
    left = planner.find_left(history, times, is_named=is_named)
    todo = left.todo
    zone = choose_shown_zone(history.entry)
    horizon = find_horizon(rows, kept)
    trimmed = {at for at in todo if at <= horizon}
    unknown = sorted(trimmed.union(left.too_old))
    if unknown and not options.force:
        raise click.ClickException(_explain_too_old(unknown, kept if unknown[0] <= horizon else None, zone))
    due = len(times) - len(left.covered) - len(left.before_joining)
    _note(f"{job}: {_count(due)} in the range, {left.succeeded} ok, {left.count} left")
    _explain_left_out(left, times, zone, can_force=not options.force)
    leaves_work_undone = left.count > len(todo)
    code = FAILED if leaves_work_undone and not options.dry_run else OK
    if not todo:
        return code
    if min(times) <= find_horizon(rows, kept, len(todo)):
        _warn(
            f"the history keeps {kept} rows, and will not cover this range; continuing after a stop then needs "
            "--force, which may repeat a scheduled run that has succeeded"
        )
    parallel = options.parallel
    policy = history.keys.get("concurrencyPolicy", "Allow")
    if parallel > 1 and policy != "Allow":
        _warn(f"the job's concurrencyPolicy is {policy}, so it runs one occurrence at a time")
        parallel = 1
    if parallel > 1 and read_retry_policy(history.keys).allows(1):
        _warn("a job has one retry sequence at a time, so a run that fails beside another may get no retry")
    if options.dry_run:
        planner.planned[job] = {*todo}
        for at in todo:
            click.echo(f"{format_table_time(at, zone)}  {_describe_state(tracker, at, times[at], timer.now())}")
        return code
    if history.entry.get("enabled") is False:
        raise NodeError(f"{job} is disabled")
    can_drain = history.entry.get("clusterPolicy") is not None
    plan = BackfillPlan(
        job,
        parallel,
        exclusive=policy != "Allow",
        keep_going=options.keep_going,
        horizon=horizon,
        can_drain=can_drain,
        forced=frozenset(left.forced),
    )
    return _execute(job, Backfill(node, plan, tracker, timer), todo, zone) or code


def _explain_left_out(left: Left, judged: Times, zone: tzinfo | None, *, can_force: bool) -> None:
    if left.covered:
        _warn(
            f"{_name_times(left.covered, zone)} not started, because {sanitize(judged[left.covered[0]].text)}; "
            "`cronstable audit` lists what is not done"
        )
    if left.before_joining:
        _warn(
            f"{_name_times(left.before_joining, zone)} not started, because the job has joined the chain later, and "
            "another may have done its work; to run that, name the job or use --force"
        )
    if left.dismissed:
        _warn(f"{_name_times(left.dismissed, zone)} dismissed; to run that, name the job and use --force")
    if left.member_left:
        _warn(
            f"{_name_times(left.member_left, zone)} not started, because a removed or reinstalled node may have done "
            "the work; check that, and use `cronstable rerun --force JOB --scheduled-at T` for a time that is not done"
        )
    if left.doubtful:
        _warn(
            f"{_name_times(left.doubtful, zone)} not started, because it was interrupted or may have run; "
            "check its work, and use --force if it is not done"
        )
    for why in dict.fromkeys(left.blocked.values()):
        times = [at for at, each in left.blocked.items() if each == why]
        remedy = "backfill the parent with --with-children" + (", or use --force" if can_force else "")
        _warn(f"{_name_times(times, zone)} not started, because {convert_times(sanitize(why), zone)}; {remedy}")


def _name_times(times: Sequence[EpochSeconds], zone: tzinfo | None) -> str:
    first, last = format_time(times[0], zone), format_time(times[-1], zone)
    return f"{first} is" if len(times) == 1 else f"{_count(len(times))} from {first} to {last} are"


def _parse_range(entry: JobJson, bounds: tuple[str, str], now: float) -> tuple[EpochSeconds, EpochSeconds]:
    """Return the first and the last second of the range."""
    first, last = parse_range(*bounds, now, get_job_zone(entry))
    shown = choose_shown_zone(entry)
    if first > now:
        raise click.ClickException(f"{format_time(first, shown)} is in the future; only past occurrences can be run")
    if not 0 < first <= LAST_TIME:
        raise click.UsageError("a time must be after 1970-01-01T00:00:00Z and before 2100")
    return first, last


def _list_times(account: Account, span: tuple[EpochSeconds, EpochSeconds], zone: tzinfo | None) -> Times:
    """Return the past occurrences of the range."""
    times = account.fetch(*span, MAX_OCCURRENCES + 1)
    if len(times) > MAX_OCCURRENCES:
        end = format_iso_time([*times][MAX_OCCURRENCES - 1], zone)
        raise click.ClickException(f"the range has more than {MAX_OCCURRENCES:,} occurrences; begin with --to {end}")
    return times


def _explain_too_old(unknown: Sequence[EpochSeconds], kept: int | None, zone: tzinfo | None) -> str:
    limit = "" if kept is None else f" (it keeps {kept} rows)"
    return (
        f"{_count(len(unknown))} from {format_time(unknown[0], zone)} to {format_time(unknown[-1], zone)} may have "
        f"run, but the history does not reach back that far{limit}; "
        "choose a later --from, or --force to run them"
    )


def _describe_state(tracker: RunTracker, at: EpochSeconds, judged: Judged, now: float) -> str:
    if tracker.get_running(at) is not None or tracker.expects_retry(at, now):
        return "would wait: already in progress"
    if judged.standing is not None and not tracker.params:
        return f"would run: {sanitize(judged.text)}"
    latest = tracker.get_latest(at)
    return f"would run: {'no run yet' if latest is None else sanitize(name_json_row(latest.row))}"


def _execute(job: str, backfill: Backfill, todo: Sequence[EpochSeconds], zone: tzinfo | None) -> int:
    """Run the backfill, and show its steps and its result."""
    ends: dict[EpochSeconds, Step] = {}
    try:
        with _show_progress(job, len(todo), zone) as show:
            for event in backfill.run(todo):
                if event.step in _ENDS:
                    ends[event.at] = event.step
                show(event, len(ends))
    except KeyboardInterrupt:
        _note("stopped; runs that have started go on")
        return INTERRUPTED
    finally:
        steps = list(ends.values())
        counts = [f"{steps.count(Step.SUCCEEDED)} ok", f"{steps.count(Step.FAILED)} failed"]
        if Step.SKIPPED in steps:
            counts.append(f"{steps.count(Step.SKIPPED)} skipped")
        if Step.FORGOTTEN in steps:
            counts.append(f"{steps.count(Step.FORGOTTEN)} not repeated")
        verdict = f"{job}: {', '.join(counts)}, {len(todo) - len(ends)} left"
        rest = [at for at in todo if ends.get(at) in (None, Step.FAILED)]
        if rest:
            verdict += f"; the same command continues at {format_time(rest[0], zone)}"
        _note(verdict)
    if backfill.is_stopped:
        return STOPPED
    return FAILED if rest else OK


@contextmanager
def _show_progress(job: str, total: int, zone: tzinfo | None) -> Iterator[Callable[[Event, int], None]]:
    """Yield a function that shows an event and the number of ended occurrences."""
    if not is_terminal():
        yield lambda event, done: click.echo(f"[{done}/{total}] {_format_event(event)}")
        return

    columns = TextColumn("{task.description}", markup=False), BarColumn(), MofNCompleteColumn(), TimeRemainingColumn()
    with Progress(*columns, console=Console(highlight=False)) as progress:
        task = progress.add_task(sanitize(job), total=total)

        def show(event: Event, done: int) -> None:
            if event.step is Step.STARTED:
                progress.update(task, description=f"{sanitize(job)} {format_time(event.at, zone)}")
            else:
                line = convert_times(_format_event(event), zone)
                progress.console.print(Text(line, _STYLES.get(event.step, DIM)), soft_wrap=True)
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
