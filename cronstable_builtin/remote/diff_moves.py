"""Warns in ``diff`` of a moved schedule. The rule is in ``cronstable/model/schedule_moves.py``."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from cronstable.cli.terminal import convert_times
from cronstable.engine.state.rules.versions import list_counted
from cronstable.model.decoding import decode_as
from cronstable.model.schedule_moves import MAX_PAST, PAST_SECONDS, Move, PastOccurrence, format_utc, sort_checked
from cronstable_builtin.answers.audit import AuditJobJson, AuditJson
from cronstable_builtin.answers.jobs import DefinitionJson, DefinitionsJson
from cronstable_builtin.remote.client import NodeClient, to_object, to_rows
from cronstable_builtin.remote.diff_renames import read_old_schedule, to_mapping
from cronstable_builtin.remote.history.period import Query, fetch_period
from cronstable_builtin.remote.start_options import read_node_time, read_time

if TYPE_CHECKING:
    from cronstable.config import Config

MAX_NAMES_ASKED: Final = 20
"""A request has little room for names."""
MAX_PASTS_ASKED: Final = 200
"""With more moved jobs, each time of the old schedules counts as run."""


class DiffWarning(Struct, frozen=True):
    """A warning's ``text``, and the ``command`` with which it ends."""

    text: str
    command: str | None = None


def list_moves(
    node: NodeClient, running: DefinitionsJson, config: Config, new_names: Mapping[str, str]
) -> Iterator[DiffWarning]:
    """Yield a warning for each second or lost run, and for each new date of a next run.

    ``new_names`` has the running jobs that may be due at other times, each with its name in ``config``.
    """
    jobs = {job.name: job for job in config.jobs}
    rows: dict[str, DefinitionJson] = {}  # by the new name
    for row in to_rows(running.get("jobs")):
        name = new_names.get(str(row.get("name")), "")
        if name in jobs and to_mapping(row.get("keys")).get("enabled") is not False:
            rows[name] = row
    if not rows:
        return
    now = int(read_node_time(node))
    counted = set(list_counted(jobs, config.rules))
    entries = _fetch_pasts(node, [str(row.get("name")) for row in rows.values()])
    for job in sort_checked((jobs[name] for name in rows), config.rules):
        row = rows[job.name]
        used = decode_as(list[str], to_mapping(row.get("keys")).get("except")) or ()
        old = read_old_schedule(row).with_calendars([each for each in config.calendars if each.name in used])
        move = Move(job, old, now, needs_each=job.name in counted, known_after=now)
        if (entry := entries.get(str(row.get("name")))) is not None:
            move = _add_past(move, entry)
        moved_parents = [name for name in config.rules.list_parents(job.name) if name in rows]
        if (warning := _explain(move, moved_parents)) is not None:
            yield warning
        if text := move.explain_new_date():
            yield DiffWarning(f"{job.name}: if deployed now, {text}")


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


def _explain(move: Move, moved_parents: list[str]) -> DiffWarning | None:
    if (period := move.find_uneven()) is None:
        return None
    choices = []
    if move.is_even_after(period):
        choices.append(f"deploy just after {format_utc(period.last)}")
    remedy = move.find_remedy(period, moved_parents)
    choices.append(f"deploy now and {remedy.purpose}" if remedy else "settle that by hand")
    text = f"{move.job.name}: if deployed now, it {period.effect}; {', or '.join(choices)}"
    return DiffWarning(convert_times(text, move.job.schedule.zone), remedy.command if remedy else None)
