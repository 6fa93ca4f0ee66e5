"""``cronstable diff``, which compares a configuration with the jobs of a running node or of another one."""

import json
import os
import shlex
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import Final

import click
from msgspec import Struct

from cronstable.cron.exclusions import NamedCalendar
from cronstable.model.definition import Definition, define_calendars, definitions, get_default, seal, sealing_key
from cronstable.model.fingerprint import REDACTED
from cronstable.model.job import Job, Json, is_every_node
from cronstable.model.job_edits import WORK_KEYS
from cronstable.model.policies import read_retry_policy
from cronstable.model.printable import format_count, format_names
from cronstable_daemon.builtin.web.documents.definitions import add_sections, describe_jobs, describe_windows
from cronstable_daemon.builtin.web.limits.job_limit import JobLimit
from cronstable_daemon.cli.remote.client import NodeClient, to_object, to_rows
from cronstable_daemon.cli.remote.diff_moves import MAX_NAMES_ASKED, DiffWarning, list_moves, list_redated
from cronstable_daemon.cli.remote.diff_renames import (
    Successors,
    UnsetByJob,
    find_possible,
    find_successors,
    is_file_key,
    to_mapping,
)
from cronstable_daemon.cli.remote.diff_windows import WindowChange, compare_windows
from cronstable_daemon.cli.remote.history.audit import list_node_options
from cronstable_daemon.cli.remote.history.audit_text import Reach, format_command
from cronstable_daemon.cli.remote.history.period import DAY, Query, fetch_period
from cronstable_daemon.cli.remote.node_options import EPILOG, open_node, optional_node_options
from cronstable_daemon.cli.remote.start_options import read_node_time
from cronstable_daemon.cli.required_config import list_time_gaps, refuse_gaps, require_config
from cronstable_daemon.cli.schedule_tools import read_clock
from cronstable_daemon.cli.terminal import is_terminal, sanitize, show_json
from cronstable_daemon.http_api.audit import AuditJson
from cronstable_daemon.http_api.jobs import DefinitionJson, DefinitionsJson, JobJson
lazy from cronstable.config import Config
lazy from cronstable.config.model import Gap
lazy from cronstable_daemon.cli.remote.source_locations import KeyLocator

DIFFERENT: Final = 3
"""The exit code for a difference."""
MAX_DATES_SHOWN: Final = 10
MAX_NAMES_SHOWN: Final = 10
LONG_DIFF: Final = 10
"""From so many jobs and warnings on, the output ends with their totals."""
AUDITED_SECONDS: Final = 7 * DAY
_OWN_TOKEN: Final = "local"
"""Seals the hidden values of an older configuration. These seals never leave the process."""
_COLOURS: Final = {"+": "green", "-": "red", "~": "yellow"}
_DUE_KEYS: Final = frozenset(
    {"schedule", "timezone", "utc", "except", "onlyOn", "after", "onNodes", "clusterPolicy", "enabled"}
)


_Path = tuple[str, ...]


class KeyChange(Struct, frozen=True):
    """A changed key with its old and new value. If ``hidden`` is set, both values are masked."""

    path: _Path
    old: Json
    new: Json
    hidden: bool = False


class CalendarChange(Struct, frozen=True):
    """The dates that a calendar gains and loses. ``sign`` is + for a new calendar, - for a removed one, or ~."""

    sign: str
    added: list[str]
    removed: list[str]


class Difference(Struct, frozen=True):
    """The added, removed and changed jobs.

    ``not_compared`` lists each job's masked keys that could not be compared. ``other`` is set if only the job-set IDs
    differ. ``calendars`` holds those that are added, removed or have other dates. All of that goes by name.
    ``successors`` says which job gets the past of which. ``windows`` has the changed maintenance windows.
    """

    added: tuple[Job, ...]
    removed: tuple[str, ...]
    changed: tuple[tuple[Job, tuple[KeyChange, ...]], ...]
    not_compared: Mapping[str, tuple[str, ...]]
    other: bool
    calendars: Mapping[str, CalendarChange]
    successors: Successors
    windows: Mapping[str, WindowChange]

    def list_changed(self, is_relevant: Callable[[Job, KeyChange], bool]) -> list[str]:
        """Return the names of the jobs that have a relevant change."""
        return [job.name for job in _select_changed(self.changed, is_relevant)]

    def __bool__(self) -> bool:
        return bool(self.added or self.removed or self.changed or self.other or self.calendars or self.windows)


class _Baseline(Struct, frozen=True):
    """What a configuration is compared with: a running ``node``, or an older ``config``."""

    definitions: DefinitionsJson
    read_now: Callable[[], float]
    reach: Reach
    node: NodeClient | None = None
    config: Config | None = None


@click.command("diff", epilog=EPILOG)
@click.argument("paths", metavar="[OLD] CONFIG", nargs=-1, required=True)
@optional_node_options
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
@click.pass_context
def diff_command(context: click.Context, paths: tuple[str, ...], as_json: bool, **named: str | None) -> int:
    """Show how the jobs of a running node, or those of the configuration OLD, would change with CONFIG.

    + marks an added job, - a removed job and ~ a changed job. > marks a job that counts as renamed, and so keeps
    its history and its hold. Each changed key is shown with its old value, new value and position in CONFIG.
    Values of variables and secrets are never shown. A node compares them only if the token has the scope `control`.
    Otherwise the output counts the jobs that could not be fully compared. So it does if CONFIG lacks variables or an
    env_file; it needs no secrets. Changed calendars and maintenance windows are shown too.

    \f
    A warning names each pending retry that the edit would end, each history that it would hide, the work that it would
    leave not done, and each new job that lacks the alerts of the others. It also names the day, week or month to
    which a moved schedule gives two runs or none, with the command that settles it, and each job whose next run gets
    another date from a new time zone. In a cluster, it names each @reboot job that would run again.

    With OLD, no node is asked, so the first three warnings are missing. Unset variables are compared by their names.
    Set those that decide when a job is due, as in its schedule or time zone.

    \b
    cronstable diff ./cronstable.yaml --url http://node-a:8080
    cronstable diff main/cronstable.d cronstable.d

    Exit code: 0 if no difference was found, 3 if there is one, 1 if the request fails or a configuration is invalid, 2
    for wrong usage.
    """
    match paths:
        case (path,):
            with open_node(**named) as node:
                config = _load(path)
                running = node.get(DefinitionsJson, "/definitions")
                baseline = _Baseline(running, partial(read_node_time, node), list_node_options(named, node), node=node)
                return _report(baseline, config, _compare_with_node(running, config, node.token), as_json=as_json)
        case (old_path, path) if not any(named.values()):
            old, config = _load(old_path), _load(path)
            baseline = _Baseline(_define(old), partial(read_clock, context), Reach({}, {}), config=old)
            return _report(baseline, config, _compare_files(baseline.definitions, old, config), as_json=as_json)
    raise click.UsageError("give one configuration and a node, or two configurations")


def _load(path: str) -> Config:
    config = require_config(path, offline=True)
    refuse_gaps(path, list_time_gaps(config, (job.name for job in config.jobs if job.options.enabled)))
    return config


def _define(config: Config) -> DefinitionsJson:
    """Return what a node with this configuration would answer to GET /definitions."""
    jobs = list(describe_jobs(config.jobs, sealing_key(_OWN_TOKEN.encode(), "")))
    head = DefinitionsJson(node_name="", job_set_id=config.job_set_id, nonce="", jobs=jobs)
    return add_sections(head, config.jobs, config.calendars)


def _compare_files(defined: DefinitionsJson, old: Config, new: Config) -> Difference:
    """Compare two configurations. Both lack the same variables, so a text with one is compared as it is written."""
    # A number or a switch with an unset variable has a stand-in, which says nothing unless both sides have it.
    before, after = _index_stand_ins(old), _index_stand_ins(new)
    gaps = [(before | after)[key] for key in before.keys() ^ after.keys()]
    # The job-set ID has the paths of secret files, so it differs between two copies of a folder.
    job_set_id = old.job_set_id
    return compare(
        defined, new.jobs, job_set_id, _OWN_TOKEN, new.calendars, gaps, (old.unset_variables, new.unset_variables)
    )


def _index_stand_ins(config: Config) -> dict[Hashable, Gap]:
    return {(gap.job, gap.path, gap.finding.variable): gap for gap in config.gaps if gap.is_guessed}


def _compare_with_node(running: DefinitionsJson, config: Config, token: str | None) -> Difference:
    """With a limited token, compare only its jobs and their calendars. The job-set ID covers the others too."""
    jobs, calendars, job_set_id = config.jobs, config.calendars, config.job_set_id
    if patterns := running.get("limited_to"):
        limit = JobLimit(tuple(patterns))
        jobs = tuple(job for job in jobs if job.name in limit)
        used = {name for job in jobs for name in job.calendar_names}
        calendars = tuple(each for each in calendars if each.name in used)
        job_set_id = running["job_set_id"]
        click.echo(f"cronstable: only the jobs of your token are compared: {sanitize(', '.join(patterns))}", err=True)
    return compare(running, jobs, job_set_id, token, calendars, config.gaps, ({}, config.unset_variables))


def _report(baseline: _Baseline, config: Config, difference: Difference, *, as_json: bool) -> int:
    """Print the difference and its warnings, and return the exit code."""
    locator = KeyLocator(config.section_files)
    warnings = _list_warnings(baseline, config, difference)
    if as_json:
        ids = {"running": baseline.definitions.get("job_set_id"), "configured": config.job_set_id}
        texts: list[Json] = [_format_warning(each, Reach({}, {})) for each in warnings]
        show_json({**ids, **_to_json(difference, locator), **({"warnings": texts} if texts else {})})
    else:
        _show(difference, locator, baseline.read_now)
        for warning in warnings:
            click.echo(f"cronstable: warning: {sanitize(_format_warning(warning, baseline.reach))}", err=True)
        _show_totals(difference, len(warnings))
    return DIFFERENT if difference else 0


def _list_warnings(baseline: _Baseline, config: Config, difference: Difference) -> list[DiffWarning]:
    node, running, renamed = baseline.node, baseline.definitions, difference.successors.renamed
    changes_job_set = bool(difference) and running.get("job_set_id") != config.job_set_id
    at_boot = _list_reboot_jobs(config.jobs) if changes_job_set else []
    redated = list_redated(config.jobs, difference.calendars)
    needs_entries = difference.removed or difference.changed or at_boot or redated
    entries = node.get_rows(JobJson, "/jobs") if node is not None and needs_entries else []
    losses = [*_list_losses(difference, entries), *_list_renamed_waits(renamed, entries)]
    losses += _list_repeated(set(at_boot), renamed, _list_elected(baseline.config, entries))
    if node is not None:
        losses += _list_left_behind(node, difference)
    losses += _list_unreported(difference.added, config.jobs)
    new_names = {name: name for name in (*_list_moved(difference), *redated)} | renamed
    return [*map(DiffWarning, losses), *list_moves(node, baseline.read_now, running, config, new_names, entries)]


def _list_elected(old: Config | None, entries: Iterable[JobJson]) -> list[str]:
    """Return the jobs of the older configuration or else of the node, if they are in an election."""
    if old is None:
        return [str(entry.get("name")) for entry in entries if "clusterPolicy" in entry]
    has_election = old.cluster is not None and old.cluster.elect_leader
    return [job.name for job in old.jobs] if has_election else []


def _show_totals(difference: Difference, warnings: int) -> None:
    counts = {"added": len(difference.added), "removed": len(difference.removed), "changed": len(difference.changed)}
    if sum(counts.values()) + warnings >= LONG_DIFF:
        jobs = ", ".join(f"{format_count(count, 'job')} {word}" for word, count in counts.items() if count)
        click.echo(f"in all: {jobs or 'no job changed'}; {format_count(warnings, 'warning')}")


def _format_warning(warning: DiffWarning, reach: Reach) -> str:
    if warning.command is None:
        return warning.text
    return f"{warning.text}: {format_command(warning.command, None, reach).lstrip()}"


def _list_losses(difference: Difference, entries: Iterable[JobJson]) -> Iterator[str]:
    """Yield the pending retries that the edit would end, and the histories that it would hide or give to other work."""
    edited = {job.name: job for job, _ in difference.changed}
    successors = difference.successors
    for old, new in successors.reused.items():
        effect = f"{old} keeps its past and any active run, which {new} can overlap"
        remedy = "rename it first, and reuse the name in a later edit, when the run has ended"
        yield f"{old}: its work moves to {new}, but that is no rename while the name is in use; {effect}; {remedy}"
    for old, new in successors.moved.items():
        effect = f"{new} reads its own name and has another schedule or zone, so it gets no pause or history from it"
        yield f"{old}: {effect}; if both are one job, rename it first, and move it in a later edit"
    removed, ended = set(difference.removed), set(successors.ended)
    for entry in entries:
        name = str(entry.get("name"))
        retry = entry.get("retry")
        if isinstance(retry, dict) and (name in removed or _ends_retry(edited.get(name), retry["attempt"])):
            yield f"{name}: the edit ends its pending retry {retry.get('attempt')}, so the failure becomes permanent"
        condition = "unless it counts as renamed, " if name in successors.possible else ""
        if name in ended and entry.get("last_run"):
            yield f"{name}: {condition}the edit hides its history from all commands but `audit`"
        is_held = "onlyIfLastSucceeded" in entry.get("health_note", "")
        if is_held and (name in ended or name in successors.reused):
            effect = "onlyIfLastSucceeded holds it, but not another job that gets its work"
            yield f"{name}: {condition}{effect}; repair it first"


def _list_renamed_waits(renamed: Mapping[str, str], entries: Iterable[JobJson]) -> Iterator[str]:
    """Yield a warning for each renamed job that has a waiting attempt."""
    for entry in entries:
        if (name := str(entry.get("name"))) in renamed and entry.get("waiting"):
            effect = f"the rename turns that into a rerun of {renamed[name]} if it can, or else into a missed run"
            yield f"{name}: it waits to start; {effect}; to be sure, rename it after the run"


def _list_reboot_jobs(jobs: Iterable[Job]) -> list[str]:
    """Return the @reboot jobs that an election would run once for each job set."""
    return [job.name for job in jobs if job.schedule.reboot and job.options.enabled and not is_every_node(job)]


def _list_repeated(at_boot: Collection[str], renamed: Mapping[str, str], elected: Iterable[str]) -> Iterator[str]:
    """Yield a warning for each of the jobs ``at_boot`` that already exists in an election."""
    for old_name in elected:
        if (name := renamed.get(old_name, old_name)) in at_boot:
            effect = "this @reboot job runs again when a node that was started after the edit leads"
            yield f"{name}: the edit changes the job set, so {effect}"


def _list_moved(difference: Difference) -> list[str]:
    """Return the changed jobs that may be due at other times or on other nodes."""
    return difference.list_changed(lambda _, change: change.path[0] in _DUE_KEYS)


def _list_left_behind(node: NodeClient, difference: Difference) -> Iterator[str]:
    """Yield a warning for each job with work that is not done, if the edit removes or moves the job."""
    if not (names := {*difference.successors.ended, *difference.successors.doubtful, *_list_moved(difference)}):
        return
    query: Query = [("job", name) for name in sorted(names)] if len(names) <= MAX_NAMES_ASKED else []
    account = fetch_period(node, AuditJson, "/audit", [*query, ("since", AUDITED_SECONDS)])
    period = f"--since {AUDITED_SECONDS // DAY}d"  # The present time would make each node's warning differ.
    for older in to_rows([account.get("older")]):
        account = fetch_period(node, AuditJson, "/audit", [*query, ("from", str(older.get("first")))])
        period = f"--from {account.get('from')}"
    counts = Counter[str]()
    for entry in to_rows(account.get("jobs")):
        counts[str(entry.get("name"))] += entry.get("not_done") or 0
    for name in sorted(name for name in names if counts[name]):
        work = format_count(counts[name], "occurrence")
        remedy = f"repair or dismiss that first; see `cronstable audit {shlex.quote(name)} {period}`"
        condition = "unless it counts as renamed, " if name in difference.successors.possible else ""
        yield f"{name}: {condition}the edit leaves {work} behind as not done; {remedy}"


def _list_unreported(added: Sequence[Job], jobs: Sequence[Job]) -> Iterator[str]:
    """Yield a warning for each added job without a reporter for failures, if most other jobs have one."""
    new = {job.name for job in added}
    others = [_is_reported(job) for job in jobs if job.name not in new]
    if others.count(True) > len(others) / 2:
        for name in (job.name for job in added if not _is_reported(job)):
            yield f"{name}: it has no alert, unlike most other jobs; put `alert` under `sharedDefaults`"


def _is_reported(job: Job) -> bool:
    hooks = (to_mapping(job.options.raw.get(key)) for key in ("alert", "onFailure", "onPermanentFailure"))
    return any(hook.get("report") for hook in hooks)


def _ends_retry(edited: Job | None, number: int) -> bool:
    """Return True if an edited job is disabled, or has a limit below the ``number`` of its pending retry."""
    if edited is None:
        return False
    limit = read_retry_policy(edited.options.raw).attempts
    return not edited.options.enabled or (limit is not None and limit < number)


def _select_changed(
    changed: Iterable[tuple[Job, Sequence[KeyChange]]], is_relevant: Callable[[Job, KeyChange], bool]
) -> Iterator[Job]:
    for job, changes in changed:
        if any(is_relevant(job, change) for change in changes):
            yield job


def compare(
    running: DefinitionsJson,
    wanted: tuple[Job, ...],
    job_set_id: str,
    token: str | None,
    defined: Iterable[NamedCalendar] = (),
    gaps: Iterable[Gap] = (),
    unset: tuple[UnsetByJob, UnsetByJob] = ({}, {}),
) -> Difference:
    """Compare ``running``, the response to GET /definitions with ``token``, with these jobs and calendars.

    ``unset`` has the variables that this machine lacks for the old jobs, and for the new ones.
    """
    nonce, rows = running.get("nonce"), running.get("jobs")
    key = sealing_key(token.encode(), nonce) if token is not None and isinstance(nonce, str) else None
    before = {str(row.get("name")): row for row in to_rows(rows)}
    changed: list[tuple[Job, tuple[KeyChange, ...]]] = []
    not_compared: dict[str, tuple[str, ...]] = {}
    lacking = defaultdict[str | None, list[Gap]](list)
    for gap in gaps:
        if gap.job is not None and (gap.is_unset or gap.path == ("env_file",)):
            lacking[gap.job].append(gap)
    for job, definition in definitions(job for job in wanted if job.name in before):
        changes, unknown = _compare_job(before[job.name], job, definition, key, lacking.get(job.name, ()))
        if changes:
            changed.append((job, tuple(changes)))
        if unknown:
            not_compared[job.name] = tuple(unknown)
    names = {job.name for job in wanted}
    added = tuple(job for job in wanted if job.name not in before)
    removed = tuple(name for name in before if name not in names)
    other = running.get("job_set_id") != job_set_id and not (added or removed or changed or lacking)
    calendars = dict(_compare_calendars(to_mapping(running.get("calendars")), define_calendars(defined)))
    reworked = _select_changed(changed, lambda job, change: change.path[0] in (*WORK_KEYS, job.runner))
    successors = find_successors(before, wanted, reworked, key)
    successors.possible = find_possible(successors, before, added, *unset)
    windows = dict(compare_windows(running.get("maintenance", {}), describe_windows(wanted), names & before.keys()))
    return Difference(added, removed, tuple(changed), not_compared, other, calendars, successors, windows)


def _compare_job(
    running: DefinitionJson, job: Job, definition: Definition, key: bytes | None, gaps: Collection[Gap]
) -> tuple[list[KeyChange], list[str]]:
    """Return the job's changed keys, and the keys that cannot be compared.

    ``key`` seals masked values. ``gaps`` has the job's values that need a variable or a file that this machine lacks.
    """
    old, seals = to_mapping(running.get("keys")), to_object(running.get("hidden"))
    old_source = str(running.get("source"))
    lacking = {str(gap.path[0]) for gap in gaps}
    guessed = {tuple(map(str, gap.path)) for gap in gaps if gap.is_guessed}
    changes = []
    for change in _find_changes(old, definition.keys):
        has_unset_variable = change.path[0] in lacking and "${" in str(change.new)
        if not (has_unset_variable or change.path in guessed or _is_copied(change, old_source, job.source)):
            changes.append(change)
    unknown = sorted(lacking)
    for name in definition.hidden:
        if name not in seals or name in lacking:
            continue
        previous = seals[name]
        if previous is None or key is None or _find_masked(old, name) != _find_masked(definition.keys, name):
            unknown.append(name)
        elif previous != seal(key, job.name, name, definition.hidden[name]):
            changes.append(KeyChange((name,), REDACTED, REDACTED, hidden=True))
    return changes, unknown


def _compare_calendars(old: Mapping[str, Json], new: Mapping[str, Json]) -> Iterator[tuple[str, CalendarChange]]:
    """Yield the calendars that differ. Dates from the earlier horizon on are ignored: only one side has them."""
    for name in sorted(old.keys() | new.keys()):
        sides = to_mapping(old.get(name)), to_mapping(new.get(name))
        end = min((str(side["horizon"]) for side in sides if side.get("horizon")), default="9999-99")
        before, after = (_read_dates(side, end) for side in sides)
        if name not in old:
            sign = "+"
        elif name not in new:
            sign = "-"
        elif before != after:
            sign = "~"
        else:
            continue
        yield name, CalendarChange(sign, added=sorted(after - before), removed=sorted(before - after))


def _read_dates(calendar: Mapping[str, Json], end: str) -> set[str]:
    """Return the calendar's dates before ``end``. Dates in ISO format compare as text."""
    dates = calendar.get("dates")
    if not isinstance(dates, list):
        return set()
    return {date for date in map(str, dates) if date < end}


def _find_changes(old: Mapping[str, Json], new: Mapping[str, Json]) -> Iterator[KeyChange]:
    """Yield the values that differ, in the key order of ``new`` and then of ``old``."""
    previous, current = dict(_flatten(old)), dict(_flatten(new))
    for path in dict.fromkeys([*current, *previous]):
        before, after = previous.get(path, get_default(path)), current.get(path, get_default(path))
        if before != after:
            yield KeyChange(path, before, after)


def _is_copied(change: KeyChange, old_source: str, new_source: str) -> bool:
    """Return True if a relative path differs only because the job's file is in another directory."""
    if not is_file_key(change.path[-1]):
        return False
    old, new = (os.path.join(os.path.dirname(source), "") for source in (old_source, new_source))
    return str(change.old).startswith(old) and change.new == new + str(change.old).removeprefix(old)


def _flatten(value: Json | Mapping[str, Json], path: _Path = ()) -> Iterator[tuple[_Path, Json]]:
    if isinstance(value, Mapping):
        for key, below in value.items():
            yield from _flatten(below, (*path, key))
    else:
        yield path, value


def _find_masked(keys: Mapping[str, Json], name: str) -> set[_Path]:
    return {path for path, value in _flatten(keys.get(name)) if value == REDACTED}


def _to_json(difference: Difference, locator: KeyLocator) -> dict[str, Json]:
    changed: dict[str, Json] = {}
    for job, changes in difference.changed:
        rows: dict[str, Json] = {}
        for change in changes:
            file, line = locator.locate(job, change.path)
            rows[".".join(change.path)] = {"old": change.old, "new": change.new, "file": file, "line": line}
        changed[job.name] = rows
    calendars: dict[str, Json] = {
        name: {"added": [*each.added], "removed": [*each.removed]} for name, each in difference.calendars.items()
    }
    document: dict[str, Json] = {
        "added": [job.name for job in difference.added],
        "removed": list(difference.removed),
        "changed": changed,
        # Scripts read this key, so it keeps its spelling.
        "untold": {name: list(keys) for name, keys in difference.not_compared.items()},
        "other": difference.other,
    }
    if renamed := difference.successors.renamed:
        document["renamed"] = {**renamed}
    if possible := difference.successors.possible:
        document["maybe_renamed"] = {old: [*each.jobs[:MAX_NAMES_SHOWN]] for old, each in possible.items()}
    if calendars:
        document["calendars"] = calendars
    if difference.windows:
        document["maintenance"] = {name: change.to_json() for name, change in difference.windows.items()}
    return document


def _show(difference: Difference, locator: KeyLocator, read_now: Callable[[], float]) -> None:
    colours = is_terminal()

    def print_line(text: str, colour: str) -> None:
        if colours:
            click.secho(text, fg=colour)
        else:
            click.echo(text)

    for name in difference.removed:
        print_line(f"- {sanitize(name)}", "red")
    for job in difference.added:
        print_line(f"+ {sanitize(job.name)}  [{sanitize(job.source)}]", "green")
    for job, changes in difference.changed:
        print_line(f"~ {sanitize(job.name)}", "yellow")
        for change in changes:
            file, line = locator.locate(job, change.path)
            if change.hidden:
                detail = "a hidden value changes"
            else:
                detail = f"{_format_value(change.old)} -> {_format_value(change.new)}"
            click.echo(f"    {sanitize('.'.join(change.path))}: {detail}  [{sanitize(file)}:{line}]")
    for text in _describe_renames(difference.successors):
        print_line(f"> {sanitize(text)}", "cyan")
    for name, calendar in difference.calendars.items():
        print_line(f"{calendar.sign} calendar {sanitize(name)}", _COLOURS[calendar.sign])
        if calendar.sign == "~":
            _show_dates("-", calendar.removed, read_now)
            _show_dates("+", calendar.added, read_now)
    for name, window in difference.windows.items():
        print_line(f"{window.sign} maintenance window {sanitize(name)}", _COLOURS[window.sign])
        if window.sign != "-":
            _show_window(window)
    _show_rest(difference)


def _show_window(window: WindowChange) -> None:
    for key, (old, new) in window.keys.items():
        values = [_format_value(each) for each in (old, new) if each is not None]
        click.echo(f"    {key}: {' -> '.join(values)}")
    for sign, jobs in (("-", window.removed), ("+", window.added)):
        if jobs:
            click.echo(f"    {sign} {sanitize(format_names(jobs, MAX_NAMES_SHOWN))}")


def _show_rest(difference: Difference) -> None:
    """Say what differs outside the definitions, and what was not compared."""
    if difference.other and difference.not_compared:
        click.echo("the job-set IDs differ: a hidden value such as a URL changes, or the names in an env_file do")
    elif difference.other:
        examples = "env_file names, or the folder in which a runner's relative path begins"
        click.echo(f"the job-set IDs differ: something outside the job definitions changes, such as {examples}")
    elif not difference:
        click.echo("no job would change; other sections, such as `web` and `cluster`, are not compared")
    if difference.not_compared:
        keys = ", ".join(sorted({key for names in difference.not_compared.values() for key in names}))
        count = format_count(len(difference.not_compared), "job")
        click.echo(f"not compared: hidden values of {count} under {sanitize(keys)}")


def _show_dates(sign: str, dates: Sequence[str], read_now: Callable[[], float]) -> None:
    first = 0
    if len(dates) > MAX_DATES_SHOWN:
        # Holidays and working days begin in 1970. Those from this month on matter.
        month = f"{datetime.fromtimestamp(read_now(), UTC):%Y-%m}"
        first = min(bisect_left(dates, month), len(dates) - MAX_DATES_SHOWN)
    for text in dates[first : first + MAX_DATES_SHOWN]:
        click.echo(f"    {sign} {sanitize(text)}")
    if len(dates) > MAX_DATES_SHOWN:
        click.echo(f"    {sign} and {len(dates) - MAX_DATES_SHOWN} more; --json shows all")


def _describe_renames(successors: Successors) -> Iterator[str]:
    doubtful = set(successors.doubtful)
    for old, new in successors.renamed.items():
        condition = " if their hidden values are equal" if old in doubtful else ""
        yield f"{old} -> {new}: counts as a rename{condition}, so {new} gets its past occurrences"
    for old in (each for each in successors.doubtful if each not in successors.renamed):
        yield f"{old}: may count as renamed; that depends on hidden values"
    for old, possible in successors.possible.items():
        jobs, variables = (format_names(names, MAX_NAMES_SHOWN) for names in (possible.jobs, possible.variables))
        yield f"{old} -> {jobs}: may be a rename, which keeps the history; that depends on the unset {variables}"


def _format_value(value: Json) -> str:
    if value is None:
        return "(none)"
    return sanitize(value) if isinstance(value, str) else sanitize(json.dumps(value, ensure_ascii=False))
