"""Predicts for ``diff`` which job gets the past of which. It applies the daemon's rules to the masked definitions."""

import os
from collections import Counter, deque
from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC
from functools import cache
from typing import Final

from msgspec import Struct

from cronstable.config.files import is_crontab
from cronstable.config.model import UnsetVariable
from cronstable.config.zones import find_local_zone, find_zone
from cronstable.cron.expression import Schedule, ScheduleError
from cronstable.cron.forms import parse_schedule_text
from cronstable.cron.lint import get_zone_name
from cronstable.model.crontab_lines import CrontabLines
from cronstable.model.definition import definitions, seal
from cronstable.model.fingerprint import dump_canonical
from cronstable.model.job import Job, JobOptions, Json
from cronstable.model.job_edits import WORK_KEYS, Work, find_renames, pair_by_work, reads_name
from cronstable_daemon.cli.remote.client import to_object
from cronstable_daemon.http_api.jobs import DefinitionJson

MAX_SEAL_TRIES: Final = 300_000
"""They take a few seconds. After that, a removed job that looks like an added one is doubtful."""
_LINE_OPTIONS: Final = JobOptions(from_crontab=True)

type _Hidden = tuple[tuple[str, bytes], ...]
"""The masked values of a job's work, by key."""
type UnsetByJob = Mapping[str, Sequence[UnsetVariable]]
type _Uses = frozenset[tuple[str, str]]
"""The keys of a job's work that use unset variables, each with such a variable."""


class PossibleRename(Struct, frozen=True):
    """The added ``jobs`` that may do a removed job's work, and the ``variables`` on which that depends."""

    jobs: list[str]
    variables: list[str]


class Successors(Struct):
    """``renamed``: the new name of each job that gets another. ``ended``: the jobs that no new job continues.

    ``doubtful``: the jobs for which that depends on hidden values that could not be compared.
    ``reused``: the job that gets the work of each changed job. That is no rename, because a name stays in use.
    ``moved``: the job that would be the new name of an ended one, but reads its name and has another schedule.
    ``possible``: the added jobs that may be the new name of an ended one, if this machine's unset variables fit.
    """

    renamed: dict[str, str] = {}
    ended: list[str] = []
    doubtful: list[str] = []
    reused: dict[str, str] = {}
    moved: dict[str, str] = {}
    possible: dict[str, PossibleRename] = {}


def to_mapping(value: Json) -> Mapping[str, Json]:
    """Return a JSON object, or an empty one for any other value."""
    return value if isinstance(value, dict) else {}


def is_file_key(name: str) -> bool:
    """Return True if the key names a file, whose path may have been written relative to the job's file."""
    return name == "env_file" or name.endswith("File")


def read_old_schedule(row: DefinitionJson) -> Schedule:
    """Return the schedule of a running job, without its calendars. One that cannot be read here has no times."""
    return _read_schedule(str(row.get("name")), to_mapping(row.get("keys")))


def _read_schedule(name: str, keys: Mapping[str, Json]) -> Schedule:
    written = to_mapping(keys.get("schedule")) or {"line": keys.get("schedule")}
    default = find_local_zone(os.environ) if keys.get("utc") is False else UTC
    zone = (find_zone(str(keys["timezone"])) if keys.get("timezone") else None) or default
    try:
        return parse_schedule_text(
            str(written["line"]), job_name=name, zone=zone, day_match="all" if written.get("dayMatch") else "any"
        )
    except ScheduleError:
        return Schedule.parse("@manual", job_name=name, zone=zone)


def find_successors(
    before: Mapping[str, DefinitionJson], jobs: Sequence[Job], changed: Iterable[Job], key: bytes | None
) -> Successors:
    """Return what becomes of the running jobs. ``key`` seals hidden values."""
    found = Successors()
    lines = _select_crontab_lines(before, jobs)
    _follow_lines(found, lines, jobs)
    accounted_for = {job.name for job in jobs} | lines.keys()
    gone = {name: row for name, row in before.items() if name not in accounted_for}
    yaml_jobs = (job for job in jobs if not job.options.from_crontab)
    added = [job for job in yaml_jobs if job.name not in before]
    _follow_work(found, gone, added, key)
    if not added:
        return found
    edited = [job for job in changed if job.name not in lines]
    if edited:
        # Follow the former work of the edited jobs as if those jobs were gone.
        moves = Successors()
        _follow_work(moves, {job.name: before[job.name] for job in edited}, [*added, *edited], key)
        found.reused = {old: new for old, new in moves.renamed.items() if old != new}
    return found


def find_possible(
    found: Successors, before: Mapping[str, DefinitionJson], added: Iterable[Job], old: UnsetByJob, new: UnsetByJob
) -> dict[str, PossibleRename]:
    """Pair the ended jobs with the ``added`` ones whose work differs only in keys that have unset variables.

    ``old`` and ``new`` have those variables. One that stands at the same place on both sides leaves no doubt.
    """
    taken = set(found.renamed.values())
    free = [job for job in added if job.name not in taken and not job.options.from_crontab]
    if not (free and found.ended and (old or new)):
        return {}
    names = [*WORK_KEYS, *{job.runner for job in free if job.runner}]
    folders = _list_folders((before[name] for name in found.ended), free)
    # Thousands of generated jobs have few distinct sets of variables, so no job is compared with each other one.
    groups: dict[_Uses, list[tuple[str, Mapping[str, Json]]]] = {}
    for job, definition in definitions(free):
        groups.setdefault(_list_uses(new.get(job.name, ()), names), []).append((job.name, definition.keys))

    @cache
    def index_by_work(uses: _Uses, unknown: _Uses) -> dict[str, list[str]]:
        by_work: dict[str, list[str]] = {}
        for name, keys in groups[uses]:
            by_work.setdefault(_describe_work(_hide_unknown(keys, unknown), names, folders), []).append(name)
        return by_work

    possible = {}
    for name in found.ended:
        own_uses = _list_uses(old.get(name, ()), names)
        for uses in groups.keys() - {own_uses}:
            unknown = own_uses ^ uses
            work = _describe_work(_hide_unknown(to_mapping(before[name].get("keys")), unknown), names, folders)
            if jobs := index_by_work(uses, unknown).get(work):
                possible[name] = PossibleRename(jobs, sorted({variable for _, variable in unknown}))
    return possible


def _list_uses(unset: Iterable[UnsetVariable], names: Container[str]) -> _Uses:
    return frozenset((str(each.path[0]), each.name) for each in unset if each.path and each.path[0] in names)


def _hide_unknown(keys: Mapping[str, Json], unknown: _Uses) -> Mapping[str, Json]:
    """Return the keys without those that use the variables. The names in ``environment`` stay, for they are known."""
    hidden: dict[str, Json] = {key: None for key, _ in unknown}
    if "environment" in hidden:
        hidden["environment"] = [*to_mapping(keys.get("environment"))]
    return {**keys, **hidden}


def _list_folders(rows: Iterable[DefinitionJson], jobs: Iterable[Job]) -> list[str]:
    """Return the folders of the files that define these jobs, longest first."""
    sources = [*(str(row.get("source")) for row in rows), *(job.source for job in jobs)]
    return sorted({os.path.join(os.path.dirname(each), "") for each in sources}, key=len, reverse=True)


def _select_crontab_lines(before: Mapping[str, DefinitionJson], jobs: Sequence[Job]) -> dict[str, DefinitionJson]:
    """Return the running jobs that are lines of a crontab, going by the names of their files."""
    crontabs = {_name_file(job.source) for job in jobs if job.options.from_crontab}
    lines = {}
    for name, row in before.items():
        file = _name_file(str(row.get("source")))
        if file in crontabs or is_crontab(file):
            lines[name] = row
    return lines


def _name_file(source: str) -> str:
    return os.path.basename(source).rpartition(":")[0]


def _follow_lines(found: Successors, rows: Mapping[str, DefinitionJson], jobs: Sequence[Job]) -> None:
    """Add to ``found`` what becomes of the running lines of crontabs, ``rows``.

    Variables are hidden, so the lines that differ only in their variables are taken in their order.
    """
    old = {}
    for name, row in rows.items():
        command = str(to_mapping(row.get("keys")).get("command"))
        old[name] = Job(name, command, read_old_schedule(row), _LINE_OPTIONS, str(row.get("source")))
    new = {job.name: replace(job, options=_LINE_OPTIONS) if job.options.from_crontab else job for job in jobs}
    lines = CrontabLines()
    lines.load(old, 0)
    lines.load(new, 1)
    old_count, new_count = (Counter((job.command, job.schedule.text) for job in each.values()) for each in (old, new))
    for name, job in old.items():
        if (owner := lines.moves.get(name, name)) is None or owner not in new:
            found.ended.append(name)
        elif owner != name:
            found.renamed[name] = owner
        visible = job.command, job.schedule.text
        # If lines that look the same have come or gone, their hidden variables decide which of them is this one.
        if rows[name].get("hidden") and new_count[visible] not in (0, old_count[visible]):
            found.doubtful.append(name)


class _SealSearch(Struct):
    """Finds the hidden values that fit a job's seals. A seal is bound to the job's name, so each must be tried."""

    key: bytes | None
    tries: int = 0

    @property
    def is_exhausted(self) -> bool:
        return self.tries >= MAX_SEAL_TRIES

    def find(self, job: str, seals: Mapping[str, object], candidates: deque[_Hidden]) -> _Hidden | None:
        """Go on after the last match, because generated jobs that are all renamed keep their order."""
        if self.key is None:
            return candidates[0]
        for _ in range(len(candidates)):
            if self.is_exhausted:
                break
            self.tries += 1
            hidden = candidates[0]
            candidates.rotate(-1)
            if all(seal(self.key, job, name, value) == seals.get(name) for name, value in hidden):
                return hidden
        return None


def _follow_work(
    found: Successors, gone: Mapping[str, DefinitionJson], added: Sequence[Job], key: bytes | None
) -> None:
    """Add each job that is ``gone`` to ``found``: as renamed if an ``added`` job takes over its work, or as ended."""
    names = [*WORK_KEYS, *{job.runner for job in added if job.runner}]
    folders = _list_folders(gone.values(), added)
    old, new = dict[str, Work](), dict[str, Work]()
    candidates: dict[str, deque[_Hidden]] = {}  # the hidden values, by the visible ones
    for job, definition in definitions(added):
        visible = _describe_work(definition.keys, names, folders)
        comparable = definition.hidden if key else {}
        hidden = tuple((name, comparable[name]) for name in names if name in comparable)
        schedule = _describe_schedule(job.name, definition.keys) if reads_name(job) else ""
        new[job.name] = Work(ascii((visible, hidden)), schedule)
        candidates.setdefault(visible, deque()).append(hidden)
    search = _SealSearch(key)
    for old_name, row in gone.items():
        visible = _describe_work(to_mapping(row.get("keys")), names, folders)
        seals = to_object(row.get("hidden"))
        if visible not in candidates:
            continue
        if (match := search.find(old_name, seals, candidates[visible])) is not None:
            old[old_name] = Work(ascii((visible, match)), _describe_schedule(old_name, to_mapping(row.get("keys"))))
        elif search.is_exhausted:
            found.doubtful.append(old_name)
        if key is None and old_name in old and not seals.keys().isdisjoint(names):
            found.doubtful.append(old_name)
    found.renamed |= find_renames(old, new)
    found.moved |= {name: other for name, other in pair_by_work(old, new).items() if name not in found.renamed}
    found.ended += (name for name in gone if name not in found.renamed)


def _describe_schedule(name: str, keys: Mapping[str, Json]) -> str:
    """Return a text that is equal for jobs with the same schedule, calendars and zone."""
    zone = get_zone_name(_read_schedule(name, keys))
    return dump_canonical([keys.get("schedule"), keys.get("except"), keys.get("onlyOn"), zone])


def _describe_work(keys: Mapping[str, Json], names: Iterable[str], folders: Sequence[str]) -> str:
    """Return the visible values of the keys ``names`` as a text that is equal for jobs with the same work."""
    work = {name: _strip_folders(name, keys.get(name), folders) for name in names}
    # The daemon compares only the defaults of the parameters, which are the values that a scheduled run gets.
    params = to_mapping(keys.get("params"))
    work["params"] = {name: to_mapping(param).get("default", "") for name, param in params.items()}
    return dump_canonical(work)


def _strip_folders(name: str, value: Json, folders: Sequence[str]) -> Json:
    """Remove the first matching folder from each path in a key's value, because ``diff`` may read a copy elsewhere."""
    if isinstance(value, dict):
        return {key: _strip_folders(key, nested, folders) for key, nested in value.items()}
    if isinstance(value, str) and is_file_key(name):
        for folder in folders:
            if value.startswith(folder):
                return value.removeprefix(folder)
    return value
