"""``cronstable dismiss --succeeded`` for several jobs or times, which carries out the node's plan step by step."""

from collections.abc import Iterator, Sequence
from datetime import tzinfo
from http import HTTPStatus
from itertools import chain
from typing import Final

import click

from cronstable.model.job import Json
from cronstable.model.printable import format_count
from cronstable_daemon.cli.registry import FAILED, OK
from cronstable_daemon.cli.remote.client import ErrorResponse, NodeClient, NodeError, build_job_path, to_rows
from cronstable_daemon.cli.remote.history.audit import INCOMPLETE
from cronstable_daemon.cli.remote.history.period import Query, find_common_zone
from cronstable_daemon.cli.remote.overlap import Declined
from cronstable_daemon.cli.remote.repair.listed_plans import choose_exit_code, fetch_plan, format_plan, name_span
from cronstable_daemon.cli.terminal import sanitize, show_json
from cronstable_daemon.http_api.actions import DismissedJson
from cronstable_daemon.http_api.audit import ConfirmPlanJson, PlannedConfirmationJson

PATH: Final = "/audit/confirm-plan"


def confirm_listed(node: NodeClient, query: Query, reason: str, *, dry_run: bool, asks: bool, as_json: bool) -> int:
    """Confirm what may have run of the jobs and the period in ``query``. Return the exit code.

    Only the first plan is carried out, because the user has seen no other.
    """
    plan = fetch_plan(node, ConfirmPlanJson, PATH, query)
    planned = [*chain.from_iterable(plan["queues"])]
    zone = find_common_zone([*planned, *plan["left_out"]])
    for line in _format_plan(plan, planned, zone):
        click.echo(line, err=as_json)
    if dry_run:
        if as_json:
            show_json(plan)
        return OK
    sender = _ConfirmationSender(node, reason, len(planned), zone, as_json=as_json)
    if planned:
        if asks and not click.confirm("Has all of this work succeeded?", err=True):
            raise Declined("nothing was confirmed")
        sender.carry_out(plan)
        plan = fetch_plan(node, ConfirmPlanJson, PATH, query)
    if as_json:
        show_json({**plan, "confirmed": sender.answers})
    else:
        click.echo("\n".join(_format_end(plan, sender.answers)))
    if len(sender.answers) < len(planned):
        return FAILED
    has_warned = any(each.get("warning") for each in sender.answers)
    return choose_exit_code(plan) or (INCOMPLETE if has_warned else OK)


def _format_plan(
    plan: ConfirmPlanJson, planned: Sequence[PlannedConfirmationJson], zone: tzinfo | None
) -> Iterator[str]:
    """The plan is never shortened, because the user vouches for each line."""
    if planned:
        yield f"the plan confirms {format_count(len(planned), 'occurrence')} that may have run, parents first:"
    else:
        yield "these jobs have nothing to confirm in that period"
    lines = ["  " + sanitize(f"{name_span(each, zone)} ({each['text']})") for each in planned]
    yield from format_plan(plan, lines, zone, is_whole=True)
    if planned:
        yield "blocked children in a run-all chain then start, unless they may have run"


def _format_end(plan: ConfirmPlanJson, answers: Sequence[DismissedJson]) -> Iterator[str]:
    children, handled = set[str](), set[str]()
    for answer in answers:
        children.update(answer["blocks"])
        handled.add(answer["job"])
        handled.update(_list_started(answer))
    if others := sorted(children - handled):
        yield sanitize(f"children that were neither confirmed nor started: {', '.join(others)}")
    total = f"{len(answers):,} confirmed; {plan['to_repair']:,} to repair of these jobs in that period"
    if plan["problems"]:
        total += ", but the list is incomplete"
    if plan["to_repair"] or others:
        total += "; see `cronstable audit --to-repair`"
    yield total


def _list_started(answer: DismissedJson) -> list[str]:
    return [*dict.fromkeys(row["job"] for row in to_rows(answer.get("started")))]


class _ConfirmationSender:
    """Sends the confirmations of a plan, and prints each result."""

    def __init__(self, node: NodeClient, reason: str, total: int, zone: tzinfo | None, *, as_json: bool) -> None:
        self._node = node
        self._reason = reason
        self._total = total
        self._zone = zone
        self._as_json = as_json
        self.answers: list[DismissedJson] = []

    def carry_out(self, plan: ConfirmPlanJson) -> None:
        """Work through the queues. A refusal ends its own queue, and any other error ends the command."""
        try:
            for queue in plan["queues"]:
                self._follow_queue(queue)
        except NodeError as error:
            count = f"{len(self.answers):,} of {self._total:,} confirmed"
            raise NodeError(f"{error.message}\n{count}; the same command goes on from there") from None

    def _follow_queue(self, queue: Sequence[PlannedConfirmationJson]) -> None:
        try:
            for occurrence in queue:
                self._confirm(occurrence)
        except ErrorResponse as error:
            if error.status not in (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT):
                raise
            click.echo(f"cronstable: {error.message}; the rest of that job or chain is not confirmed", err=True)

    def _confirm(self, occurrence: PlannedConfirmationJson) -> None:
        """Dismiss one occurrence as succeeded. The plan describes it as a span whose only time is ``first``."""
        body: dict[str, Json] = {"scheduledAt": occurrence["first"], "node": occurrence["node"], "reason": self._reason}
        body |= {"succeeded": True, "onlyUnknown": True}  # A rerun may have failed since the plan was made.
        answer = self._node.post(DismissedJson, build_job_path(occurrence["job"], "/dismiss"), body)
        self.answers.append(answer)
        line = f"[{len(self.answers):,}/{self._total:,}] {name_span(occurrence, self._zone)}: confirmed"
        if started := _list_started(answer):
            line += f"; starting {', '.join(started)}"
        click.echo(sanitize(line), err=self._as_json)
        if warning := answer.get("warning"):
            click.echo(f"cronstable: warning: {sanitize(warning)}", err=True)
