"""Resolves and checks the time of ``cronstable run --scheduled-at``."""

from datetime import UTC

import click

from cronstable.model.account import MEMBER_LEFT, NO_HISTORY
from cronstable.model.runs import INTERRUPTED
from cronstable.system.clock import SystemClock
from cronstable_daemon.cli.remote.client import NodeClient, to_object
from cronstable_daemon.cli.remote.date_check import resolve_moment
from cronstable_daemon.cli.remote.overlap import Declined
from cronstable_daemon.cli.remote.repair.backfill_account import OTHER_SCHEDULE, Account, Judged
from cronstable_daemon.cli.remote.start_options import read_node_time
from cronstable_daemon.cli.remote.time_of_day import TimeArgument, choose_shown_zone
from cronstable_daemon.cli.remote.why_not_due import fetch_not_due_reason, format_not_due
from cronstable_daemon.cli.terminal import convert_times, format_time, sanitize
from cronstable_daemon.http_api.jobs import JobJson


def choose_run_time(
    node: NodeClient, job: str, entry: JobJson | None, moment: TimeArgument, *, force: bool, ask: bool, has_params: bool
) -> int:
    """Return the Unix time that ``moment`` stands for. Warn or refuse if a run for that time may be a mistake.

    Without an ``entry``, ``moment`` has an offset, and the node is not asked.
    """
    if entry is None:
        now = SystemClock().now().wall
        at = moment.get_first_second(now, UTC)
        is_due = True
    else:
        now = read_node_time(node)
        at, is_due = resolve_moment(node, job, entry, moment, now)
    if force:
        return at
    zone = choose_shown_zone(to_object(entry))
    shown = format_time(at, zone)
    if at > now:
        today = f"{moment.text} means today, and " if (moment.instant or moment.on or moment.day) is None else ""
        raise click.ClickException(
            f"{today}{shown} is in the future; give a past time, or --force to run it ahead of time"
        )
    if not is_due:
        if (reason := fetch_not_due_reason(node, job, at, at + 1)) is not None:
            lines = map(sanitize, format_not_due(job, shown, reason, in_gap=False))
            _warn(convert_times("\n".join(lines), zone), ask=ask)
        return at
    if entry is None or has_params:  # With parameters, the run may be other work than the occurrence.
        return at
    if (judged := Account(node, job, now).try_fetch(at, at, 1).get(at)) is not None:
        _check_judgement(judged, shown, is_date=moment.day is not None, ask=ask)
    return at


def _check_judgement(judged: Judged, shown: str, *, is_date: bool, ask: bool) -> None:
    """Warn of a time whose work may be done. Refuse a date that has selected another time than its occurrence."""
    text = sanitize(judged.text)
    if judged.cause == OTHER_SCHEDULE:
        if is_date:
            raise click.ClickException(f"not started: {shown} was never due: {text}; give a full time")
        _warn(f"{shown} was never due: {text}", ask=ask)
    # The node itself objects to the first two causes. A time before the history is usual for a manual run.
    elif judged.may_have_run and judged.cause not in (INTERRUPTED, MEMBER_LEFT, NO_HISTORY):
        _warn(f"{shown} may have succeeded: {text}", ask=ask)


def _warn(text: str, *, ask: bool) -> None:
    click.echo(f"cronstable: warning: {text}", err=True)
    if ask and not click.confirm("Run it for that time?", err=True):
        raise Declined("not started")
