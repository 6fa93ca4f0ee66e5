"""Starts the occurrences that a rollout has left open, after asking the peers. See ``rollout.py``."""

import logging
import math
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from operator import itemgetter
from typing import Final

import anyio
import anyio.lowlevel
import msgspec
from attrs import define

from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, Seconds
from cronstable.model.decision import SILENT_SKIPS, Verdict
from cronstable.model.job import Job, is_every_node
from cronstable.model.policies import ClusterPolicy
from cronstable.plugin.contract.cluster_runs import PeerExchange
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.occurrences.due import DueQueue
from cronstable_daemon.engine.occurrences.ranges import TimeRange, subtract
from cronstable_daemon.engine.schedule.scheduler import LAUNCH_BATCH_SIZE, Scheduler
from cronstable_daemon.features.cluster_view.rules.messages import decode, encode
from cronstable_daemon.features.leaseless.rollout import OpenOccurrence, Rollout
from cronstable_daemon.features.leaseless.rules.rollout import (
    MAX_LISTED,
    RESTART_WAIT,
    Answer,
    OccurrenceId,
    Question,
    is_accounted_for,
)

CHECK_INTERVAL: Final[Seconds] = 0.2
CHECKS_PER_SECOND: Final = 10_000
"""A longer list of open occurrences is checked less often."""
CHECK_BATCH_SIZE: Final = 256
STOP_NOTICE_TIMEOUT: Final[Seconds] = 1.0


class _AskedRound(msgspec.Struct, frozen=True):
    """The result of asking the peers about some open occurrences."""

    answers: Sequence[Answer]  # including this node's own
    decided: set[OccurrenceId]  # this node knows that they have been decided
    free: set[OccurrenceId]  # no node has decided them or is busy with them, and all that ask for them have answered


@define(kw_only=True, eq=False, repr=False, slots=False)
class RolloutStarts:
    """Tries the open occurrences again until they are decided or their wait is over."""

    _rollout: Rollout
    _cluster: ClusterManager
    _gate: Gate
    _due: DueQueue
    _scheduler: Scheduler
    _clock: Clock
    _log: logging.Logger

    async def run(self) -> None:
        """Follow the rollouts until cancelled."""
        rollout = self._rollout
        self.load()  # The first jobs were loaded before the election started.
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._greet_after_edits)
            while True:
                rollout.woken.clear()
                try:
                    await self._try_open()
                except Exception:  # noqa: BLE001 - a plugin's view or exchange must not stop the daemon
                    self._log.exception("cluster: internal error while starting the occurrences of a rollout")
                await self._clock.sleep(len(rollout.open) / CHECKS_PER_SECOND)
                is_busy = rollout.is_active or any(each.is_deferred for each in rollout.open.values())
                await rollout.woken.wait(CHECK_INTERVAL if is_busy else None)

    async def announce_stop(self) -> None:
        """Tell the peers which occurrences this node has decided, so that they can start the others."""
        exchange = self._rollout.exchange()
        if self._rollout.can_ask_peers and exchange is not None and exchange.list_peers():
            with anyio.move_on_after(STOP_NOTICE_TIMEOUT):
                await self._send(self._rollout.make_stop_notices())

    def load(self) -> None:
        """Open the occurrences of the last seconds before this node had their job. The peers may be waiting for it."""
        oldest = int(self._clock.now().wall - RESTART_WAIT)
        if not self._cluster.has_peers:
            return
        for job in self._gate.jobs.values():
            if job.name not in self._due or is_every_node(job):
                continue
            loaded_at = self._due.get_loaded_at(job.name)
            at = job.schedule.next_after(oldest) if loaded_at > oldest else None
            while at is not None and at <= loaded_at:
                if subtract([TimeRange.of(at)], self._due.list_handled(job.name)):
                    self._rollout.inherit(job, at)
                at = job.schedule.next_after(at)

    async def _greet_after_edits(self) -> None:
        edited_at = -math.inf
        while True:
            edited_at = await self._cluster.wait_for_edit(edited_at)
            self._rollout.woken.set()
            await self._send([self._rollout.make_question(())])

    async def _try_open(self) -> None:
        rollout = self._rollout
        boot = self._clock.now().boot
        wanted: list[tuple[OccurrenceId, set[OccurrenceId]]] = []
        is_active = rollout.is_active
        for i, key in enumerate(sorted(rollout.open, key=itemgetter(0)), start=1):
            if i % CHECK_BATCH_SIZE == 0:
                await anyio.lowlevel.checkpoint()
            if (each := rollout.open.get(key)) is None:
                continue
            job = self._get_job(each)
            if boot >= each.deadline:
                if each.is_deferred:  # Under a new name it is not open, and could start without asking the peers.
                    self._scheduler.start(job if job.name == each.job.name else each.job, key[0], is_last_try=True)
                rollout.open.pop(key, None)
            elif is_active or each.is_deferred:
                decision = self._gate.check_ownership(job)
                if decision.verdict is Verdict.RUN:
                    wanted.append((key, rollout.list_ids(job.name, key[0])))
                elif each.is_deferred and decision.reason in SILENT_SKIPS:
                    each.is_deferred = False
                    self._scheduler.start(job, key[0], is_last_try=True)
        size = max(1, MAX_LISTED // max((len(ids) for _, ids in wanted), default=1))
        for first in range(0, len(wanted), size):
            await self._ask_and_start({key: ids for key, ids in wanted[first : first + size] if key in rollout.open})

    async def _ask_and_start(self, asked: Mapping[OccurrenceId, set[OccurrenceId]]) -> None:
        """``asked`` has the open occurrences, each with its ids under all names of its job."""
        ready = self._pick_ready(asked, await self._ask(sorted({each for ids in asked.values() for each in ids})))
        for i, (job, at) in enumerate(ready, start=1):
            self._scheduler.start(job, at, is_last_try=True)
            if i % LAUNCH_BATCH_SIZE == 0:
                await anyio.lowlevel.checkpoint()

    async def _ask(self, asked: Sequence[OccurrenceId]) -> _AskedRound:
        """Ask the peers what they know of the occurrences."""
        rollout = self._rollout
        rollout.asking = set(asked)
        try:
            answers = [*await self._send([rollout.make_question(asked)]), own := rollout.describe(asked)]
            free = rollout.asking.difference(own.decided, *(answer.busy for answer in answers))
            answered = {answer.sender for answer in answers}
            free = {key for key in free if rollout.has_heard_askers(key, answered)}
        finally:
            rollout.asking = set()
        return _AskedRound(answers, set(own.decided), free)

    def _pick_ready(self, asked: Mapping[OccurrenceId, set[OccurrenceId]], found: _AskedRound) -> list[tuple[Job, int]]:
        """Return the occurrences to pass to the scheduler.

        These are the ones that this node may start, and the deferred ones that have been decided meanwhile.
        """
        rollout, is_known = self._rollout, self._make_account_check(found.answers)
        waiting = {key for answer in found.answers for key in answer.waiting}
        ready: list[tuple[Job, int]] = []
        for key, ids in asked.items():
            if (each := rollout.open.get(key)) is None:
                continue
            job = self._get_job(each)
            if ids & found.decided:
                del rollout.open[key]
                ready += [(job, key[0])] if each.is_deferred else []
            elif ids <= found.free and ids & waiting and (self._is_own(each, key[0]) or is_known(key[0])):
                rollout.grant(key)
                ready.append((job, key[0]))
        return ready

    def _make_account_check(self, answers: Sequence[Answer]) -> Callable[[int], bool]:
        """Return a function that is True for a time if all peers have answered, and their answers account for it."""
        view, exchange = self._cluster.view(), self._rollout.exchange()
        is_complete = exchange is not None and {each.sender.node for each in answers} >= set(exchange.list_peers())
        if view is None or not is_complete:
            return lambda at: False
        return cache(lambda at: is_accounted_for(at, answers, view.cluster_size))

    def _get_job(self, each: OpenOccurrence) -> Job:
        return self._gate.find_job(each.job.name) or each.job

    def _is_own(self, each: OpenOccurrence, at: int) -> bool:
        """Return True if this node has owned the occurrence since it was due. It then needs no answer from anyone."""
        job = self._get_job(each)
        if job.options.cluster_policy is ClusterPolicy.LEADER:
            return self._gate.check_leadership(job, at).verdict is Verdict.RUN
        return each.was_own

    async def _send(self, questions: Sequence[Question]) -> list[Answer]:
        """Send the questions to each peer in order. Return the last answer of each peer that has answered all."""
        answers: list[Answer] = []

        async def ask(exchange: PeerExchange, node: str) -> None:
            try:
                for question in questions:
                    answer: Answer = decode(await exchange.ask(node, encode(question)), Answer)
                self._rollout.learn(answer.sender, answer.decided)
                answers.append(answer)
            except (OSError, ValueError) as error:  # The peer is gone, or its plugin carries no messages.
                self._log.debug("cluster: %s does not say which occurrences it has started: %s", node, error)
            except Exception:  # noqa: BLE001 - a plugin's exchange must not stop the daemon
                self._log.exception("cluster: the exchange with %s failed", node)

        if self._rollout.can_ask_peers and (exchange := self._rollout.exchange()) is not None:
            async with anyio.create_task_group() as tasks:
                for node in exchange.list_peers():
                    tasks.start_soon(ask, exchange, node)
        return answers
