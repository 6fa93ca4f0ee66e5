"""Fetches and formats a node's plan for what is to repair. ``rerun`` and ``dismiss`` each carry one out."""

from collections.abc import Iterator, Sequence
from datetime import tzinfo
from typing import Final

from cronstable_daemon.cli.registry import FAILED, OK
from cronstable_daemon.cli.remote.client import NodeClient, NodeError
from cronstable_daemon.cli.remote.history.audit import INCOMPLETE
from cronstable_daemon.cli.remote.history.period import Query, fetch_period
from cronstable_daemon.cli.terminal import convert_times, format_time, sanitize
from cronstable_daemon.http_api.audit import ConfirmPlanJson, PlanJson, RepairPlanJson, SpanJson

MAX_LINES: Final = 40
"""The most lines of each part of a plan that is not shown whole."""


def fetch_plan[P: (RepairPlanJson, ConfirmPlanJson)](node: NodeClient, kind: type[P], path: str, query: Query) -> P:
    """Return a plan, or raise ``NodeError``."""
    plan = fetch_period(node, kind, path, query)
    if not plan.keys() >= {*PlanJson.__required_keys__, "queues"}:
        raise NodeError(f"{node.label} has sent no plan: is this the API of cronstable 3?")
    return plan


def choose_exit_code(plan: PlanJson) -> int:
    """Return the exit code of a command after which this plan is left."""
    if plan["to_repair"]:
        return FAILED
    return INCOMPLETE if plan["problems"] else OK


def name_span(span: SpanJson, zone: tzinfo | None) -> str:
    """Return the job, the times and the node in words."""
    until = f" to {format_time(span['last'], zone)}" if span["count"] > 1 else ""
    place = f" on {span['node']}" if span["node"] else ""
    return f"{span['job']} for {format_time(span['first'], zone)}{until}{place}"


def format_plan(plan: PlanJson, steps: Sequence[str], zone: tzinfo | None, *, is_whole: bool) -> Iterator[str]:
    """Yield the lines of the ``steps``, what the plan leaves out, and what the node could not read."""
    left_out = []
    for each in plan["left_out"]:
        reason = convert_times(each["reason"], zone)
        left_out.append(sanitize(f"not in the plan: {name_span(each, zone)} ({reason})"))
    for lines in steps, left_out:
        shown = lines if is_whole else lines[:MAX_LINES]
        yield from shown
        if len(shown) < len(lines):
            yield f"  and {len(lines) - len(shown):,} more; --dry-run lists them"
    yield from (f"the list is incomplete: {sanitize(each)}" for each in plan["problems"])


def omit_shown(text: str, shown: str) -> str:
    """Return an answer without the lines that the user has just seen in its plan."""
    seen = set(shown.splitlines())
    heading, *lines = text.splitlines() or [""]
    new = [line for line in lines if line not in seen]
    return "\n".join([heading, *new]) if new else heading.removesuffix(":")
