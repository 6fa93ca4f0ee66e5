"""Warns in ``diff`` of a moved schedule. The rule is in ``cronstable_daemon/model/schedule_moves.py``."""

import math
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from typing import Final

from msgspec import Struct

from cronstable.model.job import Job
from cronstable.model.job_edits import list_counted, list_repairing
from cronstable_daemon.cli.remote.client import NodeClient, build_job_path, to_object, to_rows
from cronstable_daemon.cli.remote.diff_calendars import OldCalendars
from cronstable_daemon.cli.remote.diff_renames import read_old_schedule, to_mapping
from cronstable_daemon.cli.remote.history.period import Query, fetch_period
from cronstable_daemon.cli.remote.start_options import read_time
from cronstable_daemon.cli.terminal import convert_times
from cronstable_daemon.http_api.audit import AuditJobJson, AuditJson
from cronstable_daemon.http_api.jobs import DefinitionJson, DefinitionsJson, JobJson, PauseStateJson
from cronstable_daemon.model.move_advice import Advice, MoveAdvisor
from cronstable_daemon.model.schedule_moves import (
    MAX_PAST,
    PAST_SECONDS,
    Move,
    PastOccurrence,
    Stop,
    format_utc,
    is_rare,
    sort_checked,
)
lazy from cronstable.config import Config

MAX_NAMES_ASKED: Final = 20
"""A request has little room for names."""
MAX_PASTS_ASKED: Final = 200
"""With more moved jobs, each time of the old schedules counts as run."""


class DiffWarning(Struct, frozen=True):
    """A warning's ``text``, and the ``command`` with which it ends."""

    text: str
    command: str | None = None


def list_redated(jobs: Iterable[Job], changed: Container[str]) -> list[str]:
    """Return the names of the jobs that have one of the ``changed`` calendars."""
    return [job.name for job in jobs if any(each.name in changed for each in job.schedule.named_calendars)]


def list_moves(
    node: NodeClient | None,
    read_now: Callable[[], float],
    running: DefinitionsJson,
    config: Config,
    new_names: Mapping[str, str],
    statuses: Sequence[JobJson],
) -> Iterator[DiffWarning]:
    """Yield a warning for each second or lost run, and for each new date of a next run.

    ``new_names`` has the running jobs that may be due at other times, each with its name in ``config``.
    ``statuses`` is the node's list of jobs, which has their pauses. Without a ``node``, each old time counts as run.
    """
    jobs = {job.name: job for job in config.jobs}
    rows: dict[str, DefinitionJson] = {}  # by the new name
    for row in to_rows(running.get("jobs")):
        name = new_names.get(str(row.get("name")), "")
        if name in jobs and to_mapping(row.get("keys")).get("enabled") is not False:
            rows[name] = row
    if not rows:
        return
    now = int(read_now())
    counted = set(list_counted(jobs, config.rules))
    repairing = list_repairing(jobs, config.rules)
    entries = {} if node is None else _fetch_pasts(node, [str(row.get("name")) for row in rows.values()])
    calendars = OldCalendars(to_mapping(running.get("calendars")))
    moves = {}
    for job in sort_checked((jobs[name] for name in rows), config.rules):
        row = rows[job.name]
        old = read_old_schedule(row).with_calendars(calendars.select(to_mapping(row.get("keys"))))
        move = Move(
            job, old, now, needs_each=job.name in counted, known_after=now, inherits_repair=job.name in repairing
        )
        if move.has_new_dates and not is_rare(old, now):
            continue
        if (entry := entries.get(str(row.get("name")))) is not None:
            move = _add_past(move, entry)
        moves[job.name] = move
    if node is not None and running.get("limited_to"):
        children = [str(row.get("name")) for name, row in rows.items() if config.rules.list_required([name])]
        # Only the answer for a single job has the pauses of the ancestors that the token does not reach.
        statuses = [*statuses, *(node.get(JobJson, build_job_path(name)) for name in children[:MAX_PASTS_ASKED])]
    advisor = MoveAdvisor(jobs, config.rules, moves, _read_pauses(statuses, new_names))
    for name, move in moves.items():
        if (advice := advisor.advise(name)) is not None:
            yield _explain(advice)
        if text := move.explain_new_date() or move.explain_new_months():
            yield DiffWarning(f"{name}: if deployed now, {text}")


def _fetch_pasts(node: NodeClient, names: list[str]) -> dict[str, AuditJobJson]:
    """Return the recent occurrences of each job. Of a job that each node runs for itself, any node's will do."""
    entries: dict[str, AuditJobJson] = {}
    if len(names) > MAX_PASTS_ASKED:
        return entries
    for start in range(0, len(names), MAX_NAMES_ASKED):
        query: Query = [("job", name) for name in names[start : start + MAX_NAMES_ASKED]]
        account = fetch_period(node, AuditJson, "/audit", [*query, ("since", PAST_SECONDS), ("each", MAX_PAST)])
        entries |= {str(entry.get("name")): entry for entry in to_rows(account.get("jobs"))}
    return entries


def _add_past(move: Move, entry: AuditJobJson) -> Move:
    occurrences = to_rows(entry.get("occurrences"))
    if "occurrences" not in entry or len(occurrences) >= MAX_PAST:
        return move
    found = [
        PastOccurrence(int(read_time(each["scheduled_at"]) or 0), standing, each["cause"], each["may_have_run"])
        for each in occurrences
        if (standing := each.get("standing"))
    ]
    beginning = to_object(entry.get("history"))
    lost_until = read_time(beginning.get("begins")) if beginning.get("reason") == "restart" else None
    return move.with_past(found, known_after=int(lost_until or 0))


def _read_pauses(entries: Sequence[JobJson], new_names: Mapping[str, str]) -> dict[str, Stop]:
    """Return the present pauses by the jobs' new names."""
    pauses: dict[str, PauseStateJson] = {}
    for entry in entries:
        for inherited in to_rows(entry.get("paused_ancestors")):
            pauses |= dict.fromkeys(inherited["jobs"], inherited)
        if own := entry.get("paused"):
            pauses[str(entry.get("name"))] = own
    stops = {}
    for name, pause in pauses.items():
        start = int(read_time(pause.get("since")) or 0)
        stops[new_names.get(name, name)] = Stop(start, read_time(pause.get("until")) or math.inf)
    return stops


def _explain(advice: Advice) -> DiffWarning:
    move, period, remedy = advice.move, advice.period, advice.remedy
    choices = []
    if move.is_even_after(period):
        choices.append(f"deploy just after {format_utc(period.last)}")
    if remedy is not None:
        choices.append(f"deploy now and {remedy.purpose}")
    elif not (choices and advice.caution):
        choices.append("settle that by hand")
    text = f"{move.job.name}: if deployed now, it {period.effect}; {', or '.join(choices)}"
    if advice.caution:
        text += f"; {advice.caution}"
    return DiffWarning(convert_times(text, move.job.schedule.zone), remedy.command if remedy else None)
