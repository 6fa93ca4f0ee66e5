"""Selects the jobs to compare with cron's lines, and describes the duplicates. No text quotes a command."""

from collections.abc import Iterable, Sequence
from typing import Final

from cronstable.model.job import Job, is_every_node
from cronstable.model.printable import escape_line, format_count, format_names
from cronstable_daemon.system_cron.duplicates import Duplicate, may_be_imported

NAMED_LINES: Final = 5
NAMED_CRONTABS: Final = 5


def select_jobs(jobs: Iterable[Job], node: str) -> list[Job]:
    """Return the jobs that may have come from cron, and that this node may run."""
    imported = (job for job in jobs if job.options.enabled and may_be_imported(job))
    # `find_duplicates` knows the server of a job with `importedFrom`.
    return [job for job in imported if job.options.imported_from or job.options.runs_on(node)]


def group_by_crontab(duplicates: Iterable[Duplicate]) -> dict[str, list[Duplicate]]:
    """Return the duplicates of each crontab, in the order of its lines."""
    groups: dict[str, list[Duplicate]] = {}
    for each in sorted(duplicates, key=lambda each: (each.crontab, each.number)):
        groups.setdefault(each.crontab, []).append(each)
    return groups


def can_skip(job: Job, *, elects: bool) -> bool:
    """Return True if the daemon leaves the job's times to an active line."""
    fails_over = elects and not is_every_node(job)
    return "host" in job.options.imported_from and job.schedule.timed and not fails_over


def describe_crontab(lines: Sequence[Duplicate], *, elects: bool) -> str:
    """Describe the duplicates of one crontab. The text is true before the switch from cron too."""
    named = format_names([f"line {each.number} (job {each.job.name})" for each in lines], NAMED_LINES)
    jobs = "that job" if len(lines) == 1 else "those jobs"
    doubled = list(dict.fromkeys(each.job.name for each in lines if not can_skip(each.job, elects=elects)))
    if not doubled:
        effect = f"the daemon skips the times that cron certainly takes, and {jobs} can run twice at any other"
    else:
        subject = jobs if len(doubled) == len(lines) else format_names(doubled, NAMED_LINES)
        effect = f"{subject} {'runs' if len(doubled) == 1 else 'run'} twice while the daemon runs"
    return escape_line(f"cron runs {named} of {lines[0].crontab}, so {effect}")


def describe_remedy(lines: Sequence[Duplicate]) -> str:
    """Say how to end the duplicates."""
    line, job = ("the line", "the job") if len(lines) == 1 else ("the lines", "the jobs")
    can_switch = all(each.job.options.imported_from for each in lines)
    command = " (`cronstable switch from-cron`)" if can_switch else ""
    return f"remove {line} from cron{command} and from any deployment that writes the crontab, or else remove {job}"


def describe_all(duplicates: Sequence[Duplicate], separator: str, *, elects: bool) -> str:
    """Describe the duplicates of several crontabs, and end with the remedy."""
    parts = [describe_crontab(lines, elects=elects) for lines in group_by_crontab(duplicates).values()]
    if rest := parts[NAMED_CRONTABS:]:
        parts[NAMED_CRONTABS:] = [f"`cronstable --validate-config` names {format_count(len(rest), 'more crontab')}"]
    return separator.join([*parts, describe_remedy(duplicates)])


def describe_failure(error: Exception) -> str:
    """Say that the comparison has failed. The error's text could quote a command."""
    return f"cron's lines could not be compared with the jobs: {type(error).__name__}"
