"""Executes the commands to rerun, on the node that receives them. ``rerun_planner.py`` plans and adds the attempts."""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final

import anyio
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.account import Standing
from cronstable.model.admission import OccurrenceStatus
from cronstable.model.runs import MAX_LABEL
from cronstable.plugin.contract.cluster_runs import ClusterRuns
from cronstable.plugin.contract.commands import (
    CommandOutcome,
    Done,
    NoSuchJob,
    Refused,
    Rerun,
    RerunJobs,
    RerunOccurrence,
)
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.features.cluster_view.output.remote_copies import WAKE_TIMEOUT
from cronstable_daemon.features.cluster_view.requests.handlers import RequestHandlers
from cronstable_daemon.features.cluster_view.requests.messenger import Messenger
from cronstable_daemon.features.repairs.batches import combine, merge
from cronstable_daemon.features.repairs.occurrence_judge import OccurrenceJudge
from cronstable_daemon.features.repairs.planned_reruns import describe_occurrence, get_key
from cronstable_daemon.features.repairs.rerun_planner import AskPlan, AskRerun, RerunPlan, RerunPlanner
from cronstable_daemon.features.repairs.rules.reruns import MAX_RERUNS

CONCURRENT_REQUESTS: Final = 20


@define(kw_only=True, eq=False, repr=False, slots=False)
class RerunCommands:
    """Asks for a plan and then for its attempts: the job's owner, or the node that the command names."""

    _loaded: LoadedConfig
    _gate: Gate
    _scopes: JobScopes
    _rerun_planner: RerunPlanner
    _judge: OccurrenceJudge
    _runs: ClusterRuns
    _messenger: Messenger
    _handlers: RequestHandlers

    def __attrs_post_init__(self) -> None:
        self._handlers.serve(AskPlan, self._ask_here)
        self._handlers.serve(AskRerun, self._ask_here)

    async def do(self, command: RerunOccurrence | RerunJobs, by: str) -> CommandOutcome:
        """Return once the attempts wait or run. With a claim log, the next leader then knows them."""
        if isinstance(command, RerunJobs):
            return await self._do_batch(command, by)
        if command.job not in self._loaded.jobs:
            return NoSuchJob(command.job)
        plan = await self._plan(command)
        if command.dry_run and plan.reruns:
            return Done(
                reruns=plan.reruns,
                message=plan.refusal,
                repeats=plan.needs_force,
                spared=plan.spared,
                refusal=_convert_refusal(plan),
            )
        refused = _convert_refusal(plan) or await self._add(plan.reruns, command.node, by)
        return refused or Done(reruns=plan.reruns, spared=plan.spared)

    # -- one rerun ----------------------------------------------------------------------------------------------------

    async def _plan(self, command: RerunOccurrence) -> RerunPlan:
        job = self._loaded.jobs.get(command.job)
        is_elected = job is not None and self._scopes.is_elected(job)
        if is_elected and command.node is not None:
            return RerunPlan(refusal="the cluster chooses the node of this job, so leave out --node")
        try:
            plan = await self._ask(command.node, AskPlan(command.job, command.scheduled_at, command.force))
            return plan if is_elected or command.node or not plan.reruns else await self._check_node(plan)
        except OSError as error:
            return RerunPlan(refusal=f"nothing is rerun, because {error}", is_temporary=True)

    async def _check_node(self, plan: RerunPlan) -> RerunPlan:
        """Refuse a plan that repairs nothing here, if the occurrence needs a repair on another node."""
        root, me = plan.reruns[0], self._loaded.node
        if root.standing is Standing.NOT_DONE or root.status is OccurrenceStatus.PENDING:
            return plan
        nodes = await self._judge.list_failed_nodes(*get_key(root))
        if not nodes or me in nodes:
            return plan
        fact = f"{describe_occurrence(root)} is not done on {', '.join(nodes)}, but this is {me}"
        return RerunPlan(plan.reruns, f"{fact}; name the node, as in --node {nodes[0]}", spared=plan.spared)

    async def _add(self, reruns: Sequence[Rerun], node: str | None, by: str) -> Refused | None:
        try:
            return _convert_refusal(await self._ask(node, AskRerun(tuple(reruns), by[:MAX_LABEL])))
        except OSError as error:
            return Refused(f"the rerun is not confirmed, because {error}; it may still take effect", temporary=True)

    async def _ask(self, node: str | None, request: AskPlan | AskRerun) -> RerunPlan:
        """Raise ``OSError`` without an answer."""
        if node is None or node == self._loaded.node:
            return await self._ask_here(request)
        await self._runs.refresh()
        member = next((each for each in self._runs.list_members() if each.name == node), None)
        if member is None or member.status != "up":
            fact = f"{self._loaded.node} is not in contact with a node {node}"
            return RerunPlan(refusal=f"nothing is rerun, because {fact}; send the command to that node")
        try:
            return await self._messenger.ask(node, request, RerunPlan, WAKE_TIMEOUT)
        except OSError as error:
            address = f" (--url {member.address})" if member.address else ""
            raise OSError(f"node {node}{address} cannot be asked: {error}") from error

    async def _ask_here(self, request: AskPlan | AskRerun) -> RerunPlan:
        job = self._loaded.jobs.get(request.job)
        if job is None or job.name in self._gate.elsewhere:
            return RerunPlan(refusal=f"nothing is rerun, because the job does not run on {self._loaded.node}")
        return await self._rerun_planner.ask(job, request)

    # -- several reruns -----------------------------------------------------------------------------------------------

    async def _do_batch(self, batch: RerunJobs, by: str) -> CommandOutcome:
        commands = batch.occurrences
        if not 0 < len(commands) <= MAX_RERUNS:
            return Refused(f"a command reruns 1 to {MAX_RERUNS} jobs, not {len(commands)}", invalid=True)
        if any(each.force or each.dry_run for each in commands):
            return Refused("one of several reruns cannot be forced, or be a dry run", invalid=True)
        for each in commands:
            if each.job not in self._loaded.jobs:
                return NoSuchJob(each.job)
        by_node: dict[str, list[RerunOccurrence]] = {}
        for each in dict.fromkeys(commands):
            by_node.setdefault(each.node or self._loaded.node, []).append(each)
        # A node that does not answer must not delay the reruns on the others.
        parts = await _map(partial(self._do_on_node, by=by, dry_run=batch.dry_run), list(by_node.values()))
        outcomes = {command: outcome for part in parts for command, outcome in part.items()}
        # A command that the batch repeats has been executed once, so only its first copy gets the outcome.
        return Done(outcomes=tuple(outcomes.pop(each, Done()) for each in commands))

    async def _do_on_node(
        self, commands: Sequence[RerunOccurrence], *, by: str, dry_run: bool
    ) -> dict[RerunOccurrence, CommandOutcome]:
        """Return the outcomes, without those of the commands that another one includes."""
        plans = await _map(self._plan, commands)
        groups, omitted = combine(plans)

        async def add(group: Sequence[int]) -> Refused | None:
            reruns = merge([plans[number] for number in group])
            return None if dry_run else await self._add(reruns, commands[group[0]].node, by)

        outcomes: dict[int, CommandOutcome] = {**omitted}
        for group, refused in zip(groups, await _map(add, groups), strict=True):
            outcomes |= {n: refused or Done(reruns=plans[n].reruns, spared=plans[n].spared) for n in group}
        return {commands[number]: outcome for number, outcome in outcomes.items()}


def _convert_refusal(plan: RerunPlan) -> Refused | None:
    if plan.refusal is None:
        return None
    return Refused(plan.refusal, plan.is_temporary, repeats=plan.needs_force, code=plan.code, values=plan.values)


async def _map[T, R](request: Callable[[T], Awaitable[R]], items: Sequence[T]) -> list[R]:
    """Return the answer for each item. The requests overlap, because each can wait seconds for another node."""
    waiting, answers = enumerate(items), dict[int, R]()

    async def work() -> None:
        for number, item in waiting:
            answers[number] = await request(item)

    async with anyio.create_task_group() as tasks:
        for _ in range(CONCURRENT_REQUESTS):
            tasks.start_soon(work)
    return [answers[number] for number in range(len(items))]
