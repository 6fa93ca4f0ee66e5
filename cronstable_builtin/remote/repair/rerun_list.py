"""``cronstable rerun --to-repair``, which carries out the node's plan step by step."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from datetime import tzinfo
from typing import Final, TypeAlias

import click

from cronstable.cli.registry import OK
from cronstable.cli.terminal import format_time, sanitize, show_json
from cronstable.model.job import Json
from cronstable.model.printable import format_count
from cronstable_builtin.answers.actions import RerunsJson
from cronstable_builtin.answers.audit import PlannedRepairJson, RepairPlanJson, RerunKeyJson
from cronstable_builtin.remote.client import ErrorResponse, NodeClient, build_job_path, to_rows
from cronstable_builtin.remote.history.period import find_common_zone
from cronstable_builtin.remote.polling import MIN_POLL, sleep
from cronstable_builtin.remote.repair.listed_plans import choose_exit_code, fetch_plan, format_plan, name_span
from cronstable_builtin.remote.repair.rerun_plans import (
    MAX_FAILURES,
    MAX_POLL,
    RerunEnds,
    RerunRow,
    RerunWatch,
    describe_status,
    format_batch,
    list_distinct,
    name_row,
    post_batch,
)
from cronstable_builtin.remote.repair.rerun_selection import MAX_JOBS

PATH: Final = "/audit/repair-plan"
QUEUES_AT_ONCE: Final = 20

_Key: TypeAlias = tuple[str, str, str | None]
"""A job, a time and a node."""


def rerun_listed(node: NodeClient, patterns: Sequence[str], *, dry_run: bool, asks: bool, as_json: bool) -> int:
    """Rerun what is to repair of the jobs that match, or of all. Return the exit code."""
    plan = _fetch_plan(node, patterns)
    zone = find_common_zone([*_list_planned(plan), *plan["left_out"]])
    for line in _format_plan(plan, zone, dry_run=dry_run):
        click.echo(line, err=as_json)
    if patterns and plan["queues"]:
        click.echo("the jobs that these reruns unblock run too", err=as_json)
    progress = _Progress(node, plan["generated_at"], zone, as_json=as_json)
    if plan["queues"] and not dry_run:
        if asks and not click.confirm("Rerun?", err=True):
            raise click.ClickException("nothing was rerun")
        # A repair can bring up another, as for a job with two parents. A long list also takes several plans.
        while progress.carry_out(plan):
            plan = _fetch_plan(node, patterns)
    if as_json:
        show_json(plan if dry_run else {**plan, "occurrences": [*progress.ended.values()]})
    else:
        hint = ", see `cronstable audit --to-repair`" if plan["to_repair"] and not dry_run else ""
        scope = f" in {sanitize(', '.join(patterns))}" if patterns else ""
        click.echo(f"{plan['to_repair']:,} to repair{scope}{hint}")
    return OK if dry_run else choose_exit_code(plan)


def _fetch_plan(node: NodeClient, patterns: Sequence[str]) -> RepairPlanJson:
    return fetch_plan(node, RepairPlanJson, PATH, [("job", each) for each in patterns], too_old="older than 2.7")


def _list_planned(plan: RepairPlanJson) -> list[PlannedRepairJson]:
    entries = (each for queue in plan["queues"] for step in queue for each in step)
    return sorted(entries, key=lambda each: each["rerun"]["scheduledAt"])


def _format_plan(plan: RepairPlanJson, zone: tzinfo | None, *, dry_run: bool) -> Iterator[str]:
    planned, lines = _list_planned(plan), []
    listed = {(each["job"], each["first"]) for each in planned}
    for each in planned:
        job, at, _ = _get_key(each["rerun"])
        first = "" if (job, at) in listed else f", after a rerun of {job} for {format_time(at, zone)}"
        lines.append("  " + sanitize(f"{name_span(each, zone)} ({each['text']}){first}"))
    if planned:
        yield f"the plan has {format_count(len(_collect_keys(plan)), 'occurrence')}, oldest first:"
    yield from format_plan(plan, lines, zone, is_whole=dry_run)


def _get_key(rerun: RerunKeyJson) -> _Key:
    return rerun["job"], rerun["scheduledAt"], rerun["node"]


def _collect_keys(plan: RepairPlanJson) -> set[_Key]:
    """Return the occurrences that a plan runs. That includes a parent that is not to repair itself."""
    planned = _list_planned(plan)
    own = {(each["job"], each["first"], each["rerun"]["node"]) for each in planned}
    return own | {_get_key(each["rerun"]) for each in planned}


class _Progress:
    """Sends each rerun at most once, and only for the times up to ``until``. So the command comes to an end."""

    def __init__(self, node: NodeClient, until: str, zone: tzinfo | None, *, as_json: bool) -> None:
        self._node, self._until, self._zone, self._as_json = node, until, zone, as_json
        self._tried: set[_Key] = set()
        self._expected: set[_Key] = set()
        self.ended: dict[_Key, RerunRow] = {}

    def carry_out(self, plan: RepairPlanJson) -> bool:
        """Work through the queues side by side. Return False if they had nothing new."""
        self._expected |= _collect_keys(plan)
        waiting = deque(self._follow_queue(queue, plan) for queue in plan["queues"])
        active, pause, tried = list[Iterator[bool]](), MIN_POLL, len(self._tried)
        while waiting or active:
            active += [waiting.popleft() for _ in range(min(len(waiting), QUEUES_AT_ONCE - len(active)))]
            before = len(self._tried)
            if active := [queue for queue in active if next(queue, False)]:
                pause = sleep(pause if len(self._tried) == before else MIN_POLL, MAX_POLL)
        return len(self._tried) > tried

    def _follow_queue(self, queue: Sequence[Sequence[PlannedRepairJson]], plan: RepairPlanJson) -> Iterator[bool]:
        """Yield True whenever the queue must wait."""
        for step in queue:
            keys = [*dict.fromkeys(_get_key(each["rerun"]) for each in step)]
            for start in range(0, len(keys), MAX_JOBS):
                new = [
                    key for key in keys[start : start + MAX_JOBS] if key not in self._tried and key[1] <= self._until
                ]
                self._tried.update(new)
                yield from self._follow_step(new, plan)

    def _follow_step(self, keys: Sequence[_Key], plan: RepairPlanJson) -> Iterator[bool]:
        """A passing refusal, as in a failover, is tried again. A newer time would otherwise come first."""
        for _ in range(MAX_FAILURES):
            if not keys:
                return
            answer = post_batch(self._node, [{"job": job, "scheduledAt": at, "node": node} for job, at, node in keys])
            refused = to_rows(answer.get("left_out"))
            names = {each["job"] for each in refused if not each.get("temporary")}
            under_way = [found for key in keys if key[0] in names and (found := self._find_under_way(key))]
            if refused := [each for each in refused if all(each["job"] != other["job"] for other in under_way)]:
                click.echo(format_batch({**answer, "reruns": [], "left_out": refused}, "", self._zone), err=True)
            yield True
            for response in (*to_rows(answer.get("reruns")), *under_way):
                watch = RerunWatch(self._node, response, self._zone)
                while (ends := watch.poll(plan["paused"].get(response["job"], ()))) is None:
                    yield True
                self._show(ends)
            keys = [key for key in keys if any(each.get("temporary") and each["job"] == key[0] for each in refused)]

    def _find_under_way(self, key: _Key) -> RerunsJson | None:
        """Return the statuses of a rerun that was refused because an earlier one has not ended."""
        job, at, node = key
        body: dict[str, Json] = {"scheduledAt": at, "node": node, "dryRun": True}
        try:
            found = self._node.post(RerunsJson, build_job_path(job, "/rerun"), body)
        except ErrorResponse:
            return None
        return found if found["occurrences"][0]["status"] == "pending" else None

    def _show(self, ends: RerunEnds) -> None:
        rows = {(row["job"], row["scheduled_at"], row.get("node") or None): row for row in list_distinct([ends])}
        self._expected.update(rows)
        for key, row in rows.items():
            if self.ended.get(key) == row:
                continue
            self.ended[key] = row
            if row["status"] != "skipped":
                self._tried.add(key)
            count = f"[{len(self.ended):,}/{len(self._expected):,}]"
            click.echo(f"{count} {name_row(row, self._zone)}: {describe_status(row)}", err=self._as_json)
