"""Writes the verdict of ``cronstable status``: the sums of the jobs, the leader, and the node's problems."""

from collections import Counter
from collections.abc import Collection, Sequence
from datetime import UTC

from cronstable.model.printable import format_count
from cronstable.model.state_words import State
from cronstable_daemon.cli.remote.client import to_object, to_rows
from cronstable_daemon.cli.remote.state_table import format_sums, name_job
from cronstable_daemon.cli.remote.waiting import (
    format_pools,
)
from cronstable_daemon.cli.terminal import (
    BAD,
    GOOD,
    WARNING,
    Cell,
    convert_times,
    sanitize,
)
from cronstable_daemon.http_api.job_state import BAD_STATES
from cronstable_daemon.http_api.jobs import JobJson
from cronstable_daemon.http_api.summary import ClusterSummaryJson, SummaryJson, TroubleJson
from cronstable_daemon.http_api.troubles import LEADER, NODES, format_nodes


def _count_jobs(summary: SummaryJson, entries: Sequence[JobJson]) -> str:
    """Return how many jobs are in each state that is worth a word. A job in trouble may also run or be paused."""
    counts = Counter(name_job(entry) for entry in entries if entry["state"] in BAD_STATES)
    del counts[State.TO_REPAIR]  # The next line counts the occurrences of those jobs.
    jobs = to_object(summary.get("jobs"))
    active = summary.get("runs") or jobs
    counts[State.RUNNING] = active.get("running") or 0
    counts[State.WAITING] = jobs.get("waiting") or 0
    counts[State.PAUSED] = jobs.get("paused") or 0
    counts[State.DISABLED] = jobs.get("disabled") or 0
    text = format_sums(counts)
    if runs := active.get("active_runs"):
        text = text.replace(State.RUNNING, f"{State.RUNNING} ({runs} runs)")
    late = sum(1 for entry in entries if to_object(entry.get("sla")).get("state") == "late")
    muted = sum(1 for entry in entries if entry.get("muted"))
    others = [f"{count:,} {word}" for count, word in ((late, "late"), (muted, "muted")) if count]
    return ", ".join(filter(None, [text, *others]))


def format_summary(summary: SummaryJson, entries: Sequence[JobJson]) -> list[Cell]:
    troubles = {each["reason"]: _format_trouble(each) for each in summary.get("troubles", ())}
    if standby := troubles.pop("standby", None) or troubles.pop("standby-overdue", None):
        return [standby, *troubles.values()]  # It has no jobs to count yet.
    lines = []
    if nodes := summary.get("nodes"):
        text = sanitize(format_nodes(nodes))
        usual = Cell(text) if nodes.get("unknown") else Cell(text, GOOD)
        lines.append(troubles.pop(NODES, usual))
    totals = format_count(to_object(summary.get("jobs")).get("total", 0), "job")
    if by_state := _count_jobs(summary, entries):
        totals += f", {by_state}"
    lines.append(Cell(f"{summary.get('node_name')}: {totals}", "bold"))
    if isinstance(count := summary.get("to_repair"), int):
        lines.append(Cell(f"{count:,} to repair, see `cronstable audit --to-repair`", BAD))
    cluster = summary.get("cluster")
    if LEADER in troubles:
        lines.append(troubles.pop(LEADER))
    elif cluster and cluster.get("enabled") and "stopping" not in troubles:
        lines.append(_format_role(cluster, troubles))
    if location := summary.get("default_store"):
        lines.append(Cell(f"state store: {sanitize(location)}"))
    lines += [Cell(sanitize(text)) for text in format_pools(to_rows(summary.get("pools", [])))]
    return [*lines, *troubles.values()]


def _format_trouble(trouble: TroubleJson) -> Cell:
    if trouble["reason"] == "reload":
        return Cell(trouble["message"], BAD)  # It quotes the files, on several lines.
    text = convert_times(sanitize(trouble["message"]), UTC)
    if trouble["severity"] == "note":
        return Cell(text)
    return Cell(text, WARNING if trouble["severity"] == "warning" else BAD)


def _format_role(cluster: ClusterSummaryJson, reasons: Collection[str]) -> Cell:
    is_blocked = "blocked" in reasons or "conflict" in reasons
    if cluster.get("elect_leader") is False:
        return Cell("no election: every node runs every job", WARNING)
    if cluster.get("distribution") == "spread":
        return Cell("quorate; jobs are spread over the nodes", BAD if is_blocked else GOOD)
    if cluster.get("is_leader"):
        return Cell("this node leads, but is blocked", BAD) if is_blocked else Cell("this node leads", GOOD)
    return Cell(f"{sanitize(cluster.get('leader'))} leads", GOOD)
