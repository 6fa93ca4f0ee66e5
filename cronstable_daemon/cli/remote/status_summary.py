"""Writes the verdict of ``cronstable status``: the sums of the jobs, the leader, and the node's problems."""

from collections import Counter
from collections.abc import Mapping, Sequence
from datetime import UTC

from cronstable.model.printable import format_count
from cronstable.model.state_words import State
from cronstable_daemon.builtin.answers.job_state import BAD_STATES
from cronstable_daemon.builtin.answers.jobs import JobJson
from cronstable_daemon.builtin.answers.summary import ClusterSummaryJson, NodeCountsJson, SummaryJson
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
    format_time,
    parse_time,
    sanitize,
)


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
    runs, cluster, reload = summary.get("runs"), summary.get("cluster"), summary.get("reload")
    totals = format_count(to_object(summary.get("jobs")).get("total", 0), "job")
    if by_state := _count_jobs(summary, entries):
        totals += f", {by_state}"
    lines = [_format_nodes(nodes, summary) for nodes in to_rows([summary.get("nodes")])]
    lines.append(Cell(f"{summary.get('node_name')}: {totals}", "bold"))
    if isinstance(count := summary.get("to_repair"), int):
        lines.append(Cell(f"{count:,} to repair, see `cronstable audit --to-repair`", BAD))
    conditions = {str(row.get("reason")): row.get("message") for row in to_rows(summary.get("conditions", []))}
    if isinstance(cluster, dict) and cluster.get("enabled") and "stopping" not in conditions:
        lines.append(_format_cluster(cluster, conditions))
    if location := summary.get("default_store"):
        lines.append(Cell(f"state store: {sanitize(location)}"))
    lines += [Cell(sanitize(text)) for text in format_pools(to_rows(summary.get("pools", [])))]
    for reason, text in _join_store_errors(conditions).items():
        is_warning = reason in ("stopping", "drained") or reason.endswith("-warning")
        lines.append(Cell(convert_times(sanitize(text), UTC), WARNING if is_warning else BAD))
    if isinstance(runs, dict) and runs.get("note"):
        lines.append(Cell(sanitize(runs["note"]), WARNING))
    if isinstance(reload, dict) and reload.get("ok") is False:
        beginning = "" if reload.get("faults") else "the configuration could not be reloaded: "
        lines.append(Cell(beginning + str(reload.get("error")), BAD))
    return lines


def _join_store_errors(conditions: Mapping[str, str | None]) -> Mapping[str, str | None]:
    """Return the conditions with one error for both stores, if they are one server."""
    cluster, state = (str(conditions.get(key, "")).partition(": ")[2] for key in ("cluster-store", "state-store"))
    if not cluster or cluster != state:
        return conditions
    joined = {**conditions, "cluster-store": f"the cluster's store fails, and so does the state store: {cluster}"}
    return {reason: text for reason, text in joined.items() if reason != "state-store"}


def _format_nodes(nodes: NodeCountsJson, summary: SummaryJson) -> Cell:
    parts = [f"{nodes.get('up')} of {format_count(nodes.get('total', 0), 'node')} up"]
    for row in to_rows(nodes.get("silent")):
        text = f"{row.get('node')} silent"
        if since := parse_time(row.get("since")):
            text += f" since {format_time(since.replace(second=0))}"
        parts.append(text)
    parts += [f"{name} drained" for name in nodes.get("drained") or ()]
    if any(row.get("reason") == "node-unreachable" for row in to_rows(summary.get("conditions"))):
        return Cell(sanitize("; ".join(["a peer cannot reach this node", *parts])), BAD)
    return Cell(sanitize("; ".join(parts)), GOOD if nodes.get("up") == nodes.get("total") else BAD)


def _format_cluster(cluster: ClusterSummaryJson, conditions: Mapping[str, str | None]) -> Cell:
    is_blocked = "blocked" in conditions or "conflict" in conditions
    if cluster.get("elect_leader") is False:
        return Cell("no election: every node runs every job", WARNING)
    if not cluster.get("quorate"):
        cause = "no contact with the cluster's store" if "cluster-store" in conditions else "no quorum"
        return Cell(f"{cause}: Leader jobs do not run on this node", BAD)
    if cluster.get("distribution") == "spread":
        return Cell("quorate; jobs are spread over the nodes", BAD if is_blocked else GOOD)
    if cluster.get("is_leader"):
        return Cell("this node leads, but is blocked", BAD) if is_blocked else Cell("this node leads", GOOD)
    leader = cluster.get("leader")
    return Cell(f"{sanitize(leader)} leads", GOOD) if leader else Cell("nobody leads", BAD)
