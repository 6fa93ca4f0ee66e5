"""Orders the alerts of a group, and writes the one command that repairs its jobs."""

import glob
import shlex
from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Final

from cronstable.messages.group_text import list_undone_descendants
from cronstable.messages.report_text import find_own_node
from cronstable.model.account import judge_row
from cronstable.model.decision import STUCK
from cronstable.model.repairs import Repair, advise_alone
from cronstable.plugin.contract.notifier import AlertGroup, Report
from cronstable_daemon.engine.reporting.group_window import is_new_failure

MAX_SELECTION: Final = 900
"""The most characters of job names in a command. A chat may cut a longer message, and a URL holds only so many."""
SHORT_SELECTION: Final = 400
"""With so many, the command and an error fit into the 1,000 characters of Teams or Pushover."""


def make_group(
    reports: Sequence[Report], earlier: Sequence[str], *, own: Collection[str], configured: Collection[str]
) -> Report:
    """Return the message for several alerts. Its command also covers the ``earlier`` failures of the same outage.

    ``own``: those of the ``configured`` jobs that have this destination. The command selects no other.
    """
    latest = {report.job.name: report for report in reports}
    ranked = sorted(latest.values(), key=_rank)
    places = {report.job.name: index for index, report in enumerate(ranked)}
    ordered = sorted(reports, key=lambda report: places[report.job.name])
    failing = [each for each in ranked if each.event != "onSuccess"]
    others = []
    if failing:  # A group of recoveries has no command.
        others = [name for name in earlier if name not in latest]
    selected = dict.fromkeys(others)
    left_out = []
    for report in failing:
        repairs = _list_repairs(report)
        safe = [each for each in repairs if _is_safe(each) and each.job in own]
        selected |= dict.fromkeys(each.job for each in safe)
        if not safe or len(safe) < len(repairs):
            descendants = [each.job.name for each in list_undone_descendants(report) if each.repair not in safe]
            left_out += descendants or [report.job.name]
    if not (command := format_repair([*selected], own=own, configured=configured)):
        left_out = [each.job.name for each in failing]
    group = AlertGroup(tuple(ordered), tuple(others), command, tuple(dict.fromkeys(left_out)))
    return replace(ranked[0], group=group)


def _rank(report: Report) -> tuple[bool, int, bool, str]:
    """A job blocks more jobs than any of its descendants does, so this puts causes first."""
    return report.event == "onSuccess", -len(report.blocked), not is_new_failure(report), report.job.name


def _list_repairs(report: Report) -> list[Repair]:
    alert, record = report.alert, report.record
    if alert is None or record.skip_reason == STUCK:
        return []
    if alert.to_repair:
        return [each.repair for each in alert.to_repair]
    if record.key.scheduled_at is None:
        return []
    return [alert.repair or advise_alone(report.job, find_own_node(report), judge_row(record))]


def _is_safe(repair: Repair) -> bool:
    """Return True if ``rerun --to-repair`` would carry the repair out."""
    return repair.action in ("rerun", "backfill") and not (repair.force or repair.confirm)


def format_repair(jobs: Sequence[str], *, own: Collection[str], configured: Collection[str]) -> str:
    """Return ``rerun --to-repair`` for the ``jobs``, or an empty string if it would be too long.

    Patterns replace a long list. If need be, they also match the destination's ``own`` other jobs.
    """
    selection = jobs
    for allowed in jobs, own:
        if _measure(selection) > SHORT_SELECTION:
            selection = _find_patterns(jobs, set(configured).difference(allowed))
    if not jobs or _measure(selection) > MAX_SELECTION:
        return ""
    separator = ["--"] if any(each.startswith("-") for each in selection) else []
    return shlex.join(["cronstable", "rerun", "--to-repair", *separator, *selection])


def _measure(selection: Sequence[str]) -> int:
    return len(shlex.join(selection))


def _find_patterns(jobs: Sequence[str], others: Collection[str]) -> list[str]:
    """Return names and patterns that match all ``jobs``, and none of the ``others``."""
    taken = {prefix for name in others for prefix in _list_prefixes(name)}
    families: dict[str, list[str]] = {}
    for name in jobs:
        free = (prefix for prefix in _list_prefixes(name) if prefix not in taken)
        families.setdefault(next(free, name), []).append(name)
    return [_name_family(names) for names in families.values()]


def _list_prefixes(name: str) -> list[str]:
    return [name[:length] for length in range(1, len(name) + 1)]


def _name_family(names: Sequence[str]) -> str:
    """Use the longest common prefix, which is the least likely to match a job that is added later."""
    if len(names) == 1:
        return names[0]
    last = max(names)
    common = [prefix for prefix in _list_prefixes(min(names)) if last.startswith(prefix)]
    return f"{glob.escape(common[-1])}*"
