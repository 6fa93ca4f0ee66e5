"""Cancels a job's runs on whichever nodes have them.

A busy node is first asked to name the job's runs, and then to cancel those. A request that arrives late therefore
cannot reach a later run, whatever the clocks say. The leader of a job with admission rules is asked the same
through ``LeaderCalls``, because attempts may wait there while it is idle.
"""

import logging
from typing import Final

import anyio
from attrs import define

from cronstable.model.clock import Clock, Seconds
from cronstable.model.cluster_runs import Cancelled, describe_unended
from cronstable.plugin.contract.cluster_runs import ClusterRuns
from cronstable.plugin.contract.commands import CancelRun, CommandOutcome, Done, NoSuchJob, Refused
from cronstable_daemon.engine.retry.stored_cancel import StoredRetryCanceller
from cronstable_daemon.features.cluster_view.own_work import OwnWork
from cronstable_daemon.features.cluster_view.requests.handlers import RequestHandlers
from cronstable_daemon.features.cluster_view.requests.messenger import Messenger
from cronstable_daemon.features.cluster_view.rules.messages import describe_error
from cronstable_daemon.features.cluster_view.runs.replica import Replica
from cronstable_daemon.features.cluster_view.runs.store_feed import StoreFeed
from cronstable_daemon.features.cluster_view.statuses.leader_calls import LeaderCalls
from cronstable_daemon.features.control.cancellable_work import CancellableWork
from cronstable_daemon.features.control.rules.cancelling import (
    AskCancel,
    AskWork,
    CancelAnswers,
    Doubt,
    Work,
    may_start_again,
)
from cronstable_daemon.features.repairs.refusing import refuse
from cronstable_daemon.system.shared_call import MIN_INTERVAL

ANSWER_TIMEOUT: Final[Seconds] = 4.0
LOG_TIMEOUT: Final[Seconds] = 2.0
LOG_INTERVAL: Final[Seconds] = 0.02
UPDATE_DELAY: Final[Seconds] = 1.5 * MIN_INTERVAL
"""How long a node may take to publish a run that it has just started."""
NOT_CONNECTED: Final = (
    "this holds for this node only, because nothing connects the nodes; a shared `state` store is needed"
)
UNREAD_RETRY: Final = "the state store may have a waiting retry; repeat the command when the store answers"
ONLY_LEADER: Final = "only this node and the leader were asked; the others need a shared `state` store"


@define(kw_only=True, eq=False, repr=False, slots=False)
class CancelCommands:
    """The handler of ``CancelRun``, on the node that was asked and on the others.

    Its outcome names only what a node or the state store has confirmed.
    """

    _own: OwnWork
    _work: CancellableWork
    _stored_retries: StoredRetryCanceller
    _cluster_runs: ClusterRuns
    _replica: Replica
    _store: StoreFeed
    _messenger: Messenger
    _requests: RequestHandlers
    _leader: LeaderCalls
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._requests.serve(AskWork, self.answer)
        self._requests.serve(AskCancel, self.answer)
        self._leader.serve(AskWork, self.answer, acts=False)
        self._leader.serve(AskCancel, self.answer, acts=True)

    async def answer(self, request: AskWork | AskCancel) -> Work | Cancelled:
        """Name a job's runs on this node, or cancel those that were named, for another node."""
        if isinstance(request, AskWork):
            return self._work.describe(request.job)
        cancelled = await self._cancel_here(request.job, frozenset(request.ids), request.by)
        self._log.info("job %s: %s cancels it through another node: %s", request.job, request.by, cancelled)
        return cancelled

    async def _cancel_here(self, job: str, ids: frozenset[str] | None, by: str) -> Cancelled:
        """Cancel, and wait briefly until the dropped attempts are logged. Otherwise the next leader starts them."""
        cancelled, deadline = self._work.cancel(job, ids, by), self._clock.now().boot + LOG_TIMEOUT
        while cancelled.waiting and self._work.has_unlogged_skips(job) and self._clock.now().boot < deadline:
            await self._clock.sleep(LOG_INTERVAL)
        return cancelled

    async def cancel(self, command: CancelRun, by: str) -> CommandOutcome:
        """Cancel here at once, and then on the other nodes. ``by`` is the caller's label."""
        job = command.job
        found = CancelAnswers()
        is_unsure = False
        is_per_node = self._own.is_per_node(job)
        repeating = self._list_repeating(job)
        found.add(await self._cancel_here(job, self._select_own(command), by))
        is_known = self._own.find_job(job) is not None
        if is_per_node and not command.all_nodes:
            if not found.confirmed:
                await self._cluster_runs.refresh()
                found.spared += self._replica.table.list_running_nodes(job) - {self._replica.node}
                found.silent = self._list_silent(job)
        elif self._cluster_runs.get_coverage().source != "local":
            await self._cancel_elsewhere(command, by, found, may_spare=is_per_node is None and not command.all_nodes)
            if self._leader.is_remote(job) or (self._can_ask_leader(job) and self._may_miss_leaders_run(job, found)):
                await self._cancel_on_leader(command, by, found)
            covered = {*found.answered, *(doubt.node for doubt in found.doubts)}
            found.silent = [node for node in self._list_silent(job) if node not in covered]
            is_unsure = bool(found.doubts or found.silent) or found.gap not in (None, NOT_CONNECTED, ONLY_LEADER)
        await self._doubt_unstored(job, found, repeating)
        if command.runs is None or command.pending:
            await self._settle_retries(job, found, on_each_node=bool(is_per_node) and command.all_nodes)
        if found.confirmed:
            found.stuck = self._describe_stuck(job, {each.node for each in found.confirmed})
            return Done(sum(each.runs for each in found.confirmed), cancelled=found.to_report())
        if not (is_known or found.spared or any(doubt.has_run for doubt in found.doubts)):
            return NoSuchJob(job)
        return await self._refuse(job, found, is_unsure=is_unsure)

    def _select_own(self, command: CancelRun) -> frozenset[str] | None:
        """Return the ids of this node's work that the command covers, or None for all."""
        if command.runs is None:
            return None
        return frozenset(self._work.describe(command.job).select(command.runs, pending=command.pending))

    async def _settle_retries(self, job: str, found: CancelAnswers, *, on_each_node: bool) -> None:
        """Cancel or doubt the retries that no node has answered for."""
        if on_each_node:
            await self._doubt_retries_elsewhere(job, found)
        if not found.confirmed:
            await self._cancel_stored_retries(job, found)

    async def _refuse(self, job: str, found: CancelAnswers, *, is_unsure: bool) -> Refused:
        """Say why nothing was cancelled. The refusal is temporary if a run or a retry may exist all the same."""
        if await self._may_have_unread_retry(job):
            found.doubts.append(Doubt(self._replica.node, UNREAD_RETRY, has_run=False))
            is_unsure = True
        return refuse(found.explain_refusal(self._replica.node, is_unsure=is_unsure), temporary=is_unsure)

    def _list_repeating(self, name: str) -> set[str]:
        """Return the nodes with a run of the job whose work a restart may start again."""
        if (job := self._own.find_job(name)) is None:
            return set()
        running = self._cluster_runs.get_job(job).running
        return {node for node, run in running if may_start_again(job, run)}

    async def _may_have_unread_retry(self, name: str) -> bool:
        """Return True if the state store may have a retry of this node that this daemon has not resumed."""
        job = self._own.find_job(name)
        if job is None or not job.options.has_retries:
            return False
        return bool(await self._stored_retries.wait_until_closed(name, {self._replica.node}))

    async def _doubt_unstored(self, job: str, found: CancelAnswers, repeating: set[str]) -> None:
        """Add a doubt for each node whose cancel a restart could undo, because the state store lacks it.

        ``repeating`` is the result of ``_list_repeating`` from before the cancel.
        """
        dropped_waiting = {each.node for each in found.confirmed if each.retry}
        ended_running = repeating.intersection(each.node for each in found.confirmed)
        nodes = dropped_waiting | ended_running
        for node in sorted(await self._stored_retries.wait_until_closed(job, nodes)):
            text = f"the state store has not confirmed that, so an attempt can still start if {node} stops first"
            found.doubts.append(Doubt(node, text, has_run=True))

    async def _doubt_retries_elsewhere(self, job: str, found: CancelAnswers) -> None:
        """Doubt each node that has not answered, and that has a retry of a job that each node runs for itself."""
        holders = {*self._replica.list_last_retrying(job), *await self._stored_retries.list_holders(job)}
        for node in sorted(holders - {self._replica.node, *found.answered}):
            found.replace_doubt(Doubt(node, f"{node} was not reached, and may still start its retry", has_run=True))

    async def _cancel_stored_retries(self, job: str, found: CancelAnswers) -> None:
        """Cancel a retry that a node has left in the state store. That is unconfirmed if the node is unreached."""
        unreached = {*found.silent, *(doubt.node for doubt in found.doubts)}
        view = self._own.get_view()
        if view is not None and view.leader in unreached:
            return  # If the leader returns within its term, it would still show the retry, and accept a rerun of it.
        for node in await self._stored_retries.cancel(job):
            if node in unreached:
                # The node may only be frozen or cut off. Without the store, it does not learn of the cancellation.
                text = f"no other node will take over the waiting retry, but {node} may still start it"
                found.doubts.append(Doubt(node, text, has_run=True))
            else:
                found.add(Cancelled(node, runs=0, retry=True))

    def _describe_stuck(self, name: str, nodes: set[str]) -> list[str]:
        """Describe the job's runs on ``nodes`` that a cancel cannot end."""
        job = self._own.find_job(name)
        running = () if job is None else self._cluster_runs.get_job(job).running
        return [describe_unended(run) for node, run in running if node in nodes and run.stuck_since is not None]

    def _list_silent(self, name: str) -> list[str]:
        """Return the nodes that could have started the job without this node's knowledge."""
        job = self._own.find_job(name)
        view = self._own.get_view()
        nodes = []
        for member in self._cluster_runs.list_members():
            is_silent = member.status == "silent" or self._replica.is_overdue(member.name)
            if is_silent and (job is None or job.options.runs_on(member.name)):
                nodes.append(member.name)
        if view is not None:
            # A peer that has never answered is known only by its address.
            nodes += [peer.host for peer in view.peers if peer.node_name is None]
        return nodes

    def _may_miss_leaders_run(self, job: str, found: CancelAnswers) -> bool:
        """Return True if the leader may have a run that it could not publish."""
        if found.gap == NOT_CONNECTED:
            return True
        return not (found.confirmed or found.doubts) and self._store.awaits_report(job)

    def _can_ask_leader(self, name: str) -> bool:
        """Return True if another node leads, and a call through the lease store may reach it."""
        return self._leader.is_connected and not self._leader.is_here(name)

    async def _cancel_elsewhere(self, command: CancelRun, by: str, found: CancelAnswers, *, may_spare: bool) -> None:
        """Ask each node that listens. If none confirms, look once more, because a new run may not be published yet.

        Stopping nodes are asked last. The end of their runs would start the attempts that wait for them.
        """
        job = command.job
        members = self._replica.members
        asked: set[str] = set()
        stopping: list[str] = []
        async with anyio.create_task_group() as tasks:
            for delay in (0.0, UPDATE_DELAY):
                if delay:
                    up = {name for name, member in members.items() if member.status == "up"}
                    if found.confirmed or asked.issuperset(up):
                        break
                    await self._clock.sleep(delay)
                await self._cluster_runs.refresh()
                for node in sorted(members.keys() - asked):
                    update = self._replica.get_update(node)
                    if update is not None and (update.busy or self._messenger.is_listening(node)):
                        asked.add(node)
                        if update.sender.is_stopping:
                            stopping.append(node)
                        else:
                            tasks.start_soon(self._cancel_on, node, command, by, found, may_spare)
        async with anyio.create_task_group() as tasks:
            for node in stopping:
                tasks.start_soon(self._cancel_on, node, command, by, found, may_spare)
        found.doubts += map(self._doubt_unasked, sorted(self._replica.list_last_running(job) - asked))
        coverage = self._cluster_runs.get_coverage()
        found.gap = NOT_CONNECTED if coverage.source == "none" else coverage.note

    async def _cancel_on(self, node: str, command: CancelRun, by: str, found: CancelAnswers, may_spare: bool) -> None:
        """Ask one node to name the runs, and then to cancel them.

        ``may_spare`` is set if this node does not know the job. The runs then stay if each node runs it for itself.
        """
        job = command.job
        try:
            work = await self._messenger.ask(node, AskWork(job), Work, ANSWER_TIMEOUT)
        except OSError as error:
            has_run = node in self._replica.list_last_running(job)
            known = "was last seen running the job" if has_run else "may have a run or a retry of the job"
            found.doubts.append(Doubt(node, f"{node} {known}, and was not reached ({describe_error(error)})", has_run))
            return
        ids = work.select(command.runs, pending=command.pending)
        if ids and work.is_per_node and may_spare:
            found.spared.append(node)
        elif ids:
            try:
                found.add(await self._messenger.ask(node, AskCancel(job, ids, by), Cancelled, ANSWER_TIMEOUT))
            except OSError as error:
                text = f"{node} has not confirmed the request ({describe_error(error)}), which may still take effect"
                found.doubts.append(Doubt(node, text, has_run=True))
                return
        found.answered.append(node)

    async def _cancel_on_leader(self, command: CancelRun, by: str, found: CancelAnswers) -> None:
        job = command.job
        if (leader := self._leader.find_name()) in found.answered:
            return
        try:
            work = await self._leader.ask(AskWork(job), Work)
            if ids := work.select(command.runs, pending=command.pending):
                found.add(await self._leader.ask(AskCancel(job, ids, by), Cancelled))
        except OSError as error:
            text = f"attempts of the job may still wait or run, because {describe_error(error)}"
            found.doubts.append(Doubt(leader or "the leader", text, has_run=True))
            return
        if leader is not None and leader == self._leader.find_name():
            found.answered.append(leader)
            found.doubts = [doubt for doubt in found.doubts if doubt.node != leader]
        elif leader is not None and all(doubt.node != leader for doubt in found.doubts):
            found.doubts.append(Doubt(leader, f"{leader} has just lost the lease, and may have a run", has_run=False))
        found.gap = ONLY_LEADER if found.gap == NOT_CONNECTED else found.gap

    def _doubt_unasked(self, node: str) -> Doubt:
        if self._replica.get_update(node) is not None:
            return Doubt(node, f"{node} has just started a run, which the request did not cover", True)
        address = self._replica.members[node].address
        where = f"; cancel it at {address}" if address else ""
        return Doubt(node, f"{node} was last seen running the job, and is out of contact{where}", True)
