"""Parses the options that select a period, and asks a node for its audit or its runs."""

import math
from collections import Counter
from collections.abc import Callable, Sequence
from datetime import tzinfo
from typing import Final
from urllib.parse import urlencode

import click

from cronstable.cron.lengths import parse_seconds
from cronstable.model.clock import Seconds
from cronstable_daemon.cli.remote.client import NodeClient
from cronstable_daemon.cli.remote.selection import Selection
from cronstable_daemon.cli.remote.start_options import read_node_time
from cronstable_daemon.cli.remote.time_of_day import TimeArgument, get_job_zone, parse_moment
from cronstable_daemon.http_api.common import Answer, ZonedJson
from cronstable_daemon.http_api.jobs import JobJson

DAY: Final = 86_400
MAX_LENGTH: Final = 999_999_999
TIMEOUT: Final[Seconds] = 250.0
"""The node itself gives up after 240 s."""

type Bound = int | TimeArgument
"""An end of a period: the seconds before now, or a time."""
type Query = list[tuple[str, str | int]]


def _parse_bound(context: click.Context, option: click.Parameter, text: str | None) -> Bound | None:
    if text is None:
        return None
    if (seconds := parse_seconds(text)) is None:
        try:
            return parse_moment(text)
        except click.UsageError as error:
            raise click.BadParameter(f"{error.message}; a length is written like 12h or 7d") from None
    if not 0 < seconds <= MAX_LENGTH:
        raise click.BadParameter(f"{text!r} is not a length from a second to 30 years")
    return math.ceil(seconds)


def period_options[F: Callable[..., object]](command: F) -> F:
    """Add the options ``first`` and ``last`` to a click command."""
    for names, text in (
        (("--until", "--to", "last"), "End so long ago, or with this time. The default is now."),
        (("--since", "--from", "first"), "Begin so long ago, such as 7d, or at this time."),
    ):
        command = click.option(*names, metavar="LENGTH|T", callback=_parse_bound, help=text)(command)
    return command


def build_period_query(node: NodeClient, selection: Selection, first: Bound | None, last: Bound | None) -> Query:
    """Return the parameters for these jobs and this period. A time without an offset is in the zone of most jobs."""
    query = selection.to_query()
    if isinstance(first, int):
        query.append(("since", first))
    if last is None and not isinstance(first, TimeArgument):
        return query
    is_local = any(isinstance(each, TimeArgument) and each.instant is None for each in (first, last))
    entries = selection.filter(node.get_rows(JobJson, "/jobs")) if is_local else []
    now = read_node_time(node)
    zone = find_common_zone(entries)
    if isinstance(first, TimeArgument):
        start = first.get_first_second(now, zone)
        if start > now:  # In the morning, 22:00 means last night.
            start = first.get_first_second(now - DAY, zone)
        query.append(("from", max(0, start)))
    if last is not None:
        end = int(now) - last if isinstance(last, int) else last.get_last_second(now, zone)
        query.append(("to", max(0, min(end, int(now)))))
    return query


def find_common_zone(entries: Sequence[ZonedJson]) -> tzinfo | None:
    """Return the time zone that most of the jobs have, or None for local time."""
    names = (entry.get("timezone") for entry in entries)
    counts = Counter(name if isinstance(name, str) else None for name in names)
    return get_job_zone({"timezone": max(counts, key=lambda name: counts[name], default="UTC")})


def fetch_period[A: Answer](node: NodeClient, kind: type[A], path: str, query: Query) -> A:
    """Fetch a document about a period. The node may take minutes to read it."""
    return node.get(kind, f"{path}?{urlencode(query, errors='replace')}", TIMEOUT)
