"""Describes the changes of moved crontabs. No text quotes a command or a variable."""

from collections.abc import Iterable, Sequence
from typing import Final

from cronstable.model.printable import escape_line, format_count, format_names
from cronstable_daemon.features.cron_lines.duplicates import NAMED_CRONTABS, NAMED_LINES
from cronstable_daemon.system_cron.changes import Change, ChangeKind

_TEXTS: Final = {
    ChangeKind.EDITED: "a marked line of {crontab} was edited ({lines}), which has no effect on {jobs}",
    ChangeKind.REPLACED: "a marked line of {crontab} was replaced ({lines}), so cron runs the new line beside {jobs}",
    ChangeKind.VARIABLE: "a variable of {crontab} has changed (above {lines}), which has no effect on {jobs}",
    ChangeKind.DELETED: "{crontab} is gone, but the daemon still runs {jobs}",
    ChangeKind.TIDIED: "a marked line has left {crontab}, but the daemon still runs {jobs}",
}
_REMEDIES: Final = {
    ChangeKind.EDITED: "undo the edit, or have root make it in {files} and then delete the marked line",
    ChangeKind.REPLACED: (
        "remove the new line, or have root delete the old job in {files}; to keep both, delete `crontabChecksum` there"
    ),
    ChangeKind.VARIABLE: "undo the change, or have root make it in {files} and run `cronstable switch from-cron`",
    ChangeKind.DELETED: "to stop that, have root delete {files}; to go on, delete `crontabChecksum` there",
    ChangeKind.TIDIED: "if that is wanted, do nothing; otherwise have root edit {files}",
}


def select_lasting(changes: Iterable[Change]) -> list[Change]:
    """Return the changes that need a warning until somebody acts."""
    return [each for each in changes if each.kind is not ChangeKind.TIDIED]


def group_changes(changes: Iterable[Change]) -> list[list[Change]]:
    """Return the changes of each crontab and kind."""
    groups: dict[tuple[str, ChangeKind], list[Change]] = {}
    for each in sorted(changes, key=lambda each: (each.crontab, each.number)):
        groups.setdefault((each.crontab, each.kind), []).append(each)
    return list(groups.values())


def describe_group(group: Sequence[Change], *, in_cluster: bool) -> tuple[str, str]:
    """Return what has happened to one of the groups, and the remedy."""
    lines = format_names(list(dict.fromkeys(f"line {each.number}" for each in group)), NAMED_LINES)
    names = format_names([each.job.name for each in group], NAMED_LINES)
    jobs = f"job {names}" if len(group) == 1 else f"jobs {names}"
    files = " and ".join(sorted({each.job.source.rpartition(":")[0] for each in group}))
    text = _TEXTS[group[0].kind].format(crontab=group[0].crontab, lines=lines, jobs=jobs)
    if in_cluster:
        files = f"the site's copy of {files}"  # The next deployment would undo an edit on one node.
    return escape_line(text), escape_line(_REMEDIES[group[0].kind].format(files=files))


def describe_changes(changes: Iterable[Change], separator: str, *, in_cluster: bool) -> str:
    """Describe the changes of several crontabs, each with its remedy."""
    parts = ["; ".join(describe_group(group, in_cluster=in_cluster)) for group in group_changes(changes)]
    if rest := parts[NAMED_CRONTABS:]:
        parts[NAMED_CRONTABS:] = [f"and {format_count(len(rest), 'more such change')}"]
    return separator.join(parts)
