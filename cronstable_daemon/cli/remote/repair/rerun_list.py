"""``cronstable rerun --to-repair``, which carries out the node's plan step by step."""

from collections.abc import Iterator, Sequence
from datetime import tzinfo
from itertools import chain, islice
from typing import Final

import click

from cronstable.model.printable import format_count, format_names
from cronstable_daemon.cli.registry import OK
from cronstable_daemon.cli.remote.client import NodeClient, NodeError
from cronstable_daemon.cli.remote.history.period import find_common_zone
from cronstable_daemon.cli.remote.overlap import Declined
from cronstable_daemon.cli.remote.polling import MIN_POLL, sleep
from cronstable_daemon.cli.remote.repair.listed_plans import choose_exit_code, fetch_plan, format_plan, name_span
from cronstable_daemon.cli.remote.repair.rerun_plans import (
    MAX_POLL,
    RerunWatch,
    describe_status,
    name_row,
)
from cronstable_daemon.cli.remote.repair.rerun_selection import MAX_JOBS
from cronstable_daemon.cli.remote.selection import Selection
from cronstable_daemon.cli.terminal import format_time, sanitize, show_json
from cronstable_daemon.http_api.actions import RerunRowJson
from cronstable_daemon.http_api.audit import PlannedRepairJson, RepairPlanJson, RerunKeyJson
from cronstable_daemon.http_api.requests import RerunOccurrenceJson, RerunStepJson

PATH: Final = "/audit/repair-plan"
QUEUES_AT_ONCE: Final = 20
MAX_NAMES: Final = 5

type _Key = tuple[str, str, str | None]
"""A job, a time and a node."""


def rerun_listed(node: NodeClient, selection: Selection, *, dry_run: bool, asks: bool, as_json: bool) -> int:
    """Rerun what is to repair of the jobs that match, or of all. Return the exit code."""
    plan = _fetch_plan(node, selection)
    zone = find_common_zone([*_list_planned(plan), *plan["left_out"]])
    for line in _format_plan(plan, zone, dry_run=dry_run):
        click.echo(line, err=as_json)
    selected = sanitize(selection.describe())
    if selected and plan["queues"]:
        click.echo("the jobs that these reruns unblock run too", err=as_json)
    sender = _PlanSender(node, plan["generated_at"], zone, as_json=as_json)
    if plan["queues"] and not dry_run:
        if asks and not click.confirm("Rerun?", err=True):
            raise Declined("nothing was rerun")
        # A repair can bring up another, as for a job with two parents. A long list also takes several plans.
        while sender.carry_out(plan):
            plan = _fetch_plan(node, selection)
    if as_json:
        show_json(plan if dry_run else {**plan, "occurrences": [*sender.ended.values()]})
    else:
        scope = f" in {_name_scope(selection, plan)}" if selected else ""
        verdict = f"{plan['to_repair']:,} to repair{scope}"
        if selected and not dry_run and (others := _count_others(node, plan)):
            verdict += f"; {others:,} more to repair in other jobs, see `cronstable audit --to-repair`"
        elif plan["to_repair"] and not dry_run:
            verdict += ", see `cronstable audit --to-repair`"
        click.echo(verdict)
    return OK if dry_run else choose_exit_code(plan)


def _name_scope(selection: Selection, plan: RepairPlanJson) -> str:
    """Return the selection in words. Of several names, return only those that still have work to repair."""
    if len(selection.patterns) <= 1 or selection.tags:
        return sanitize(selection.describe())
    left = dict.fromkeys(each["job"] for each in (*_list_planned(plan), *plan["left_out"]))
    return sanitize(format_names([*left], MAX_NAMES)) if left else "these jobs"


def _fetch_plan(node: NodeClient, selection: Selection) -> RepairPlanJson:
    return fetch_plan(node, RepairPlanJson, PATH, selection.to_query())


def _count_others(node: NodeClient, selected: RepairPlanJson) -> int:
    """Return how much is to repair outside a selection. The command of a group covers only one outage."""
    try:
        everything = _fetch_plan(node, Selection((), ()))
    except NodeError:  # The reruns have ended, so this must not change the exit code.
        return 0
    return max(0, everything["to_repair"] - selected["to_repair"])


def _list_planned(plan: RepairPlanJson) -> list[PlannedRepairJson]:
    steps = chain.from_iterable(plan["queues"])
    return sorted(chain.from_iterable(steps), key=lambda each: each["rerun"]["scheduledAt"])


def _format_plan(plan: RepairPlanJson, zone: tzinfo | None, *, dry_run: bool) -> Iterator[str]:
    planned = _list_planned(plan)
    lines = []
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


class _PlanSender:
    """Sends each rerun at most once, and only for the times up to ``until``. So the command comes to an end.

    The node decides what a step waits for, and when it has ended.
    """

    def __init__(self, node: NodeClient, until: str, zone: tzinfo | None, *, as_json: bool) -> None:
        self._node = node
        self._until = until
        self._zone = zone
        self._as_json = as_json
        self._tried: set[_Key] = set()
        self._expected: set[_Key] = set()
        self.ended: dict[_Key, RerunRowJson] = {}

    def carry_out(self, plan: RepairPlanJson) -> bool:
        """Work through the queues side by side. Return False if they had nothing new."""
        self._expected |= _collect_keys(plan)
        waiting = (self._send_queue(queue, plan) for queue in plan["queues"])
        active: list[Iterator[bool]] = []
        pause = MIN_POLL
        tried_at_first = len(self._tried)
        while True:
            active += islice(waiting, QUEUES_AT_ONCE - len(active))
            if not active:
                break
            tried_before = len(self._tried)
            # Advance each queue to its next wait, and drop the queues that have ended.
            active = [queue for queue in active if next(queue, False)]
            if len(self._tried) > tried_before:
                pause = MIN_POLL
            if active:
                pause = sleep(pause, MAX_POLL)
        return len(self._tried) > tried_at_first

    def _send_queue(self, queue: Sequence[Sequence[PlannedRepairJson]], plan: RepairPlanJson) -> Iterator[bool]:
        """Yield True whenever the queue must wait."""
        watch = RerunWatch(self._node, self._zone)
        for step in queue:
            new = self._take_new(step)
            while batch := [*islice(new, MAX_JOBS)]:
                paused = {each["job"]: plan["paused"].get(each["job"], []) for each in batch}
                yield from self._send_step(watch, {"occurrences": batch, "paused": paused})

    def _take_new(self, step: Sequence[PlannedRepairJson]) -> Iterator[RerunOccurrenceJson]:
        for each in step:
            key = _get_key(each["rerun"])
            if key not in self._tried and each["rerun"]["scheduledAt"] <= self._until:
                self._tried.add(key)
                yield {**each["rerun"]}

    def _send_step(self, watch: RerunWatch, step: RerunStepJson) -> Iterator[bool]:
        requests = [step]
        while requests:
            progress = watch.send(requests[0])
            requests[:1] = progress["next"]
            self._show(progress["ended"])
            if progress["next"]:
                yield True

    def _show(self, ended: Sequence[RerunRowJson]) -> None:
        rows: dict[_Key, RerunRowJson] = {}
        for row in ended:
            # `--json` always has the field `node`.
            rows[row["job"], row["scheduled_at"], row.get("node")] = {**row, "node": row.get("node", "")}
        self._expected.update(rows)
        for key, row in rows.items():
            if self.ended.get(key) == row:
                continue
            self.ended[key] = row
            if row["status"] != "skipped":  # A skipped child may still get a rerun of its own.
                self._tried.add(key)
            count = f"[{len(self.ended):,}/{len(self._expected):,}]"
            click.echo(f"{count} {name_row(row, self._zone)}: {describe_status(row)}", err=self._as_json)
