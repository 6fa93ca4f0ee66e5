"""Says what else a pause does: which jobs come after the paused one, and which needed occurrences it skips."""

import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from cronstable.model.policies import OnMissed
from cronstable.model.printable import format_count, format_names
from cronstable_daemon.cli.remote.client import NodeClient, build_job_path, to_object, to_rows
from cronstable_daemon.cli.remote.node_options import build_query
from cronstable_daemon.cli.remote.selection import Selection
from cronstable_daemon.cli.remote.start_options import read_time
from cronstable_daemon.cli.remote.time_of_day import choose_shown_zone, find_zone
from cronstable_daemon.cli.terminal import format_iso_time, format_time
from cronstable_daemon.http_api.actions import ChangeJson, PausedJson
from cronstable_daemon.http_api.jobs import DefinitionsJson, JobJson, PauseStateJson
from cronstable_daemon.http_api.schedules import PreviewJson

MAX_JOBS_NAMED: Final = 20
MAX_JOBS_ASKED: Final = 3
"""The most jobs that get a request of their own."""
MAX_PAUSES_NAMED: Final = 5
MAX_TIMES_NAMED: Final = 10


def name_kept(answer: ChangeJson, *, remedy: str | None) -> str | None:
    """Return the note on what a command for all jobs has kept, if anything. The command ``remedy`` would end that."""
    if not (pauses := to_rows(answer.get("keeps"))):
        return None
    text = "kept " + format_names([str(each.get("text")) for each in pauses], MAX_PAUSES_NAMED)
    if remedy is None:
        return text
    jobs = [job for each in pauses for job in each.get("jobs", ())]
    arguments = jobs if len(jobs) <= MAX_PAUSES_NAMED else ["--all", "--yes"]
    return f"{text}; to end that too: `{shlex.join(['cronstable', remedy, *arguments])}`"


def name_blocked(answer: PausedJson) -> str | None:
    """Return the note on the descendants that a pause stops, if it stops any."""
    parts = []
    if names := answer.get("blocks"):
        parts.append(format_names(names, MAX_JOBS_NAMED))
    if hidden := answer.get("hidden_blocks"):
        parts.append(f"{format_count(hidden, 'job')} that your token does not reach")
    subject = "it" if answer.get("count", 1) == 1 else "them"
    return f"the pause also stops the jobs that come after {subject}: {', and '.join(parts)}" if parts else None


def list_effects(node: NodeClient, selection: Selection, pause: PauseStateJson) -> Iterator[str]:
    """Yield the notes on a ``pause`` of the selected jobs."""
    entries = {str(row.get("name")): row for row in node.get_rows(JobJson, "/jobs")}
    parents, children = _link_jobs(entries)
    paused = [str(each.get("name")) for each in selection.filter([*entries.values()])]
    affected = _follow(paused, children)
    length = (read_time(pause.get("until")) or 0) - (read_time(pause.get("since")) or 0)
    soon = [name for name in affected if _may_be_due(entries[name], length)]
    keys = dict(_fetch_keys(node, _follow(soon, parents)))
    needing_each = set(_follow((name for name in keys if keys[name].get("onMissed") == OnMissed.RUN_ALL), children))
    due = {name: None for name in soon if name in needing_each}
    firsts = [name for name in due if due.keys().isdisjoint(parents.get(name, ()))]
    repairing = _list_repairing(keys, children)
    repaired = [name for name in firsts if name in repairing]
    if repaired:
        names = format_names(repaired, MAX_JOBS_NAMED)
        yield f"the skipped times of {names} are to repair after the pause; then use `cronstable rerun --to-repair`"
    skipped = sorted(set(firsts).difference(repaired))
    for name in skipped[:MAX_JOBS_ASKED]:
        yield from _warn_of_skips(node, entries[name], pause, is_paused=name in paused, has_children=name in children)
    if rest := skipped[MAX_JOBS_ASKED:]:
        names = format_names(rest, MAX_JOBS_NAMED)
        yield f"warning: the pause can also skip needed times of {names}; `cronstable audit` lists them afterwards"


def _list_repairing(keys: Mapping[str, Mapping[str, object]], children: Mapping[str, Sequence[str]]) -> set[str]:
    """Return the jobs that have ``onPaused: repair``: as a key, by ``onMissed: run-all``, or from a parent."""
    skipping = {name for name, own in keys.items() if own.get("onPaused") == "skip"}
    roots = [name for name, own in keys.items() if "onPaused" in own or own.get("onMissed") == OnMissed.RUN_ALL]
    heirs = {name: [child for child in each if child not in skipping] for name, each in children.items()}
    return set(_follow((name for name in roots if name not in skipping), heirs))


def _link_jobs(entries: Mapping[str, JobJson]) -> tuple[dict[str, list[str]], dict[str, list[str]]]:
    """Return the parents and the children of each job that has some."""
    parents, children = dict[str, list[str]](), dict[str, list[str]]()
    for name, row in entries.items():
        for parent in row.get("parents") or ():
            parents.setdefault(name, []).append(parent)
            children.setdefault(parent, []).append(name)
    return parents, children


def _follow(names: Iterable[str], links: Mapping[str, Sequence[str]]) -> list[str]:
    """Return the names, and then all that the links lead to."""
    found = dict.fromkeys(names)
    queue = list(found)
    for name in queue:  # It grows during the loop.
        for linked in links.get(name, ()):
            if linked not in found:
                found[linked] = None
                queue.append(linked)
    return queue


def _fetch_keys(node: NodeClient, names: Sequence[str]) -> Iterator[tuple[str, Mapping[str, object]]]:
    is_few = len(names) <= MAX_JOBS_ASKED
    paths = [build_job_path(name, "/definition") for name in names] if is_few else ["/definitions"]
    for path in paths:
        for row in to_rows(node.get(DefinitionsJson, path).get("jobs")):
            yield str(row.get("name")), to_object(row.get("keys"))


def _may_be_due(entry: JobJson, within: float) -> bool:
    wait = entry.get("scheduled_in")
    return bool(entry.get("enabled")) and not (isinstance(wait, int | float) and wait > within)


def _warn_of_skips(
    node: NodeClient, entry: JobJson, pause: PauseStateJson, *, is_paused: bool, has_children: bool
) -> Iterator[str]:
    """Yield a warning if the job is due during the pause. Unless it ``is_paused``, its rules decide whether it runs."""
    job, zone = str(entry.get("name")), choose_shown_zone(entry)
    query = build_query(job=job, after=str(pause.get("since")), count=str(MAX_TIMES_NAMED + 1))
    end = read_time(pause.get("until")) or 0
    times = []
    for coming in to_rows(node.get(PreviewJson, f"/schedule/preview{query}").get("next")):
        if (read_time(coming.get("at")) or 0) < end:
            times.append(str(coming.get("local")))
    if not times:
        return
    if len(times) > MAX_TIMES_NAMED:
        named = f"all from {format_time(times[0], zone)} until it ends"
        last = format_iso_time(pause.get("until"), find_zone(entry))
    else:
        named = ", ".join(format_time(each, zone) for each in times)
        last = times[-1]
    command = shlex.join(["cronstable", "backfill", job, "--from", times[0], "--to", last])
    if has_children:
        command += " --with-children"
    skips = f"the pause {'skips' if is_paused else 'can skip'} {named}"
    yield f"warning: {job} needs each occurrence, but {skips}; to catch that up afterwards, use `{command}`"
