"""Prints the occurrences of a schedule, for ``explain`` and ``next``."""

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime, tzinfo

import click
from msgspec import Struct

from cronstable.cron.expression import ClockMark, Schedule
from cronstable_daemon.cli.postponed import format_postponement
from cronstable_daemon.cli.terminal import format_iso_time, format_time, is_terminal
lazy from cronstable_daemon.http_api.maintenance import PostponedJson

_MARKS = {
    ClockMark.NONE: "",
    ClockMark.MOVED: "DST: this wall time is missing today, moved to the end of the gap",
    ClockMark.FIRST_PASS: "DST: this wall time occurs twice, first time",
    ClockMark.SECOND_PASS: "DST: this wall time occurs twice, second time",
}


class Fire(Struct, frozen=True):
    """One occurrence, with its Unix time, its local time (None for UTC) and the effect of a clock change on it."""

    t: int
    local: datetime | None
    mark: ClockMark
    postponed: PostponedJson | None = None


def localize_times(schedule: Schedule, zone: tzinfo, times: Iterable[int]) -> list[Fire]:
    """Add the local time in the zone ``zone`` and the clock-change mark to each of ``times``."""
    return [Fire(t, None if zone is UTC else datetime.fromtimestamp(t, zone), schedule.mark_at(t)) for t in times]


def print_fires(fires: Sequence[Fire], resolved: str) -> None:
    """Print each occurrence of the schedule ``resolved`` with the effect of a clock change."""
    if resolved == "@manual":
        click.echo("  never due; `cronstable run` starts it")
    elif "@reboot" in resolved and not fires:
        click.echo("  only when the daemon starts")
    elif not fires:
        click.echo("  no occurrence")
    for fire in fires:
        notes = [_MARKS[fire.mark]]
        if fire.postponed is not None:
            notes.append(format_postponement(fire.postponed, UTC if fire.local is None else fire.local.tzinfo))
        click.echo("  " + "  ".join([*_format_fire(fire), *filter(None, notes)]).rstrip())


def _format_fire(fire: Fire) -> list[str]:
    """Return the columns of an occurrence. A terminal gets its time once. A pipe gets UTC, and then the local time."""
    if is_terminal():
        moment = fire.local or datetime.fromtimestamp(fire.t, UTC)
        return [f"{moment:%a} {format_time(moment, moment.tzinfo)}"]
    local = [] if fire.local is None else [fire.local.strftime("%a %Y-%m-%d %H:%M:%S %Z")]
    return [format_iso_time(fire.t), *local]
