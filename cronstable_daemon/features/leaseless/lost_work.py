"""Finds and reports the work that a cluster without a claim log has lost."""

import logging
import math
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

import anyio
from attrs import define

from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, Seconds, time_until_next_tick
from cronstable.model.cluster_view import ClusterView
from cronstable.model.decision import IN_CHANGE, Verdict
from cronstable.model.job import Job, is_every_node
from cronstable.model.job_names import restore_name
from cronstable.model.policies import ClusterPolicy
from cronstable.model.runs import Outcome, RunRecord
from cronstable.plugin.contract.cluster_runs import ClusterRuns, PeerExchange
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.missed.downtime.lost import LostTimes, LostTimesDecider
from cronstable_daemon.engine.missed.history_reader import HistoryReader, RunsSnapshot
from cronstable_daemon.engine.occurrences.ranges import subtract
from cronstable_daemon.engine.recovery.interruptions import InterruptionResolver
from cronstable_daemon.engine.retry.ends import RetryEnds
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.run_lists import DEAD_AFTER
from cronstable_daemon.features.cluster_view.rules.merging import ROWS_KEPT, list_known
from cronstable_daemon.features.cluster_view.rules.messages import decode, encode, take_page
from cronstable_daemon.features.cluster_view.runs.replica import Replica
from cronstable_daemon.features.cluster_view.runs.stop_notices import LAST_TIMEOUT, StopNotices
from cronstable_daemon.features.leaseless.former_owners import FormerOwners
from cronstable_daemon.features.leaseless.open_work import OpenWorkList
from cronstable_daemon.features.leaseless.other_owners import OtherOwners
from cronstable_daemon.features.leaseless.peer_runs import PeerRuns
from cronstable_daemon.features.leaseless.rules.losses import Losses, find_losses, intersect, name_members
from cronstable_daemon.features.leaseless.rules.messages import AskAboutWork, OpenWork, OrphanedRun, WorkAnswer
from cronstable_daemon.system.concurrency import for_each

CHECK_INTERVAL: Final[Seconds] = 5.0
"""How often the open work is checked. An occurrence must also be this old, because its run needs time to be shared."""
FOLLOWER_INTERVAL: Final[Seconds] = 15.0
"""How often a node asks about the jobs that it does not own."""
JOBS_PER_QUESTION: Final = 100
NODE_LOST: Final = "its node was lost"
UNCONFIRMED: Final = "it was due during a rolling edit or restart, and one node cannot rule out a start"


@define(kw_only=True, eq=False, repr=False, slots=False)
class LostWork:
    """The task that asks the peers what became of the open work in ``OpenWorkList``.

    If no node knows, the job's owner records and reports the loss.
    """

    _state: StateClient
    _gate: Gate
    _cluster: ClusterManager
    _exchange: Callable[[], PeerExchange | None]
    _runs: ClusterRuns
    _replica: Replica
    _notices: StopNotices
    _open: OpenWorkList
    _former_owners: FormerOwners
    _other_owners: OtherOwners
    _history_reader: HistoryReader
    _decider: LostTimesDecider
    _interruptions: InterruptionResolver
    _retry_ends: RetryEnds
    _peer_runs: PeerRuns
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._woken = EventWakeup()
        self._asked_at = -math.inf  # about the jobs of other nodes

    def wake(self) -> None:
        """Check the open work now."""
        self._woken.set()

    async def restore(self) -> None:
        """Fetch this node's interrupted runs that a peer has reported, so that a restart does not report them again.

        Call this before the run lists of a local store are resolved.
        """
        if self._cluster.has_peers and not self._state.shared:
            await self._runs.refresh()
            table, node = self._replica.table, self._replica.node
            rows = (row for job in self._gate.jobs for row in table.get_rows(job, node))
            await self._interruptions.accept([row for row in rows if row.interrupted])

    async def run(self) -> None:
        """Check until cancelled."""
        while True:
            self._woken.clear()
            try:
                await self._check()
            except Exception:  # noqa: BLE001 - a bug delays the news of a loss, but must not stop the daemon
                self._log.exception("cluster: the check for lost work failed")
            delay = time_until_next_tick(CHECK_INTERVAL, self._clock.now())
            await self._woken.wait(delay if self._cluster.has_peers else None)

    async def hand_over(self) -> None:
        """At the stop, leave the durable runs to the peers, if one of them answers."""
        exchange, orphans = self._notices.exchange, self._peer_runs.list_to_leave()
        if exchange is None or not orphans:
            return
        for question in _split([OpenWork(each.key.job, "", (), (each,)) for each in orphans]):
            if not await _collect(exchange, question, LAST_TIMEOUT):
                return
            self._peer_runs.leave(each.key.run_id for work in question.work for each in work.orphans)

    async def finish(self) -> None:
        """At the stop, pass the open work on to the peers."""
        if (exchange := self._notices.exchange) is not None:
            with anyio.move_on_after(LAST_TIMEOUT):
                for question in _split(await self._list_work(0.0, 0.0)):
                    await self._ask(exchange, AskAboutWork(question.work, self._open.find_ended_absences()))

    async def _check(self) -> None:
        """Ask the other nodes about the open work, and settle it. Other owners' jobs are asked about less often."""
        if not self._cluster.has_peers:
            return
        self._open.follow_formation()
        await self._former_owners.prepare()
        await self._other_owners.follow()
        if (view := self._open.find_quorum()) is None:
            return
        boot = self._clock.now().boot
        work = await self._list_work(CHECK_INTERVAL, DEAD_AFTER)
        if not work:
            return
        is_follower_turn = boot >= self._asked_at + FOLLOWER_INTERVAL
        if is_follower_turn:
            self._asked_at = boot
        elif not any(self._find_owned(each.job) for each in work):
            return
        await self._runs.refresh()
        work = await self._list_work(CHECK_INTERVAL, DEAD_AFTER)
        if not is_follower_turn:
            work = [each for each in work if self._find_owned(each.job)]
        for question in _split(work):
            exchange = self._exchange()
            if exchange is None or (answers := await self._ask(exchange, question)) is None:
                break
            await self._settle(question, answers, view)
        self._decider.end_lost()

    async def _list_work(self, occurrence_age: Seconds, orphan_age: Seconds) -> list[OpenWork]:
        """Return the open occurrences and orphans that are at least so many seconds old."""
        now, found = self._clock.now(), []

        async def visit(name: str) -> None:
            self._open.update(name)
            found.append(self._open.describe(name, int(now.wall - occurrence_age), now.boot - orphan_age))

        await for_each(self._open.list_jobs(), visit)
        return [work for work in found if work is not None]

    def _find_owned(self, name: str) -> Job | None:
        """Return the job if this node reports its losses, or else None. For an ``EveryNode`` job, the leader does."""
        if (job := self._gate.find_job(name)) is None:
            return None
        led = (
            replace(job, options=replace(job.options, cluster_policy=ClusterPolicy.LEADER))
            if is_every_node(job)
            else job
        )
        return restore_name(job, name) if self._gate.check_leadership(led).verdict is Verdict.RUN else None

    async def _ask(self, exchange: PeerExchange, question: AskAboutWork) -> list[WorkAnswer] | None:
        """Ask all peers, and close the work that one of them knows. Return the answers, or None if one is missing."""
        names, answers = exchange.list_peers(), await _collect(exchange, question)
        for answer in answers:
            for name, job_answer in answer.jobs.items():
                self._open.close(name, job_answer.known, job_answer.over)
        return answers if len(answers) == len(names) else None

    # -- the owner ----------------------------------------------------------------------------------------------------

    async def _settle(self, question: AskAboutWork, answers: Sequence[WorkAnswer], asked_in: ClusterView) -> None:
        """Record the losses of this node's jobs, unless the election has changed since the view ``asked_in``."""
        owned = tuple(work for work in question.work if self._find_owned(work.job))
        if owned and self._state.shared and self._state.is_open:
            runs = await self._history_reader.read_runs()
            read: list[OpenWork] = []
            await for_each(owned, partial(self._read_store, runs, read))
            owned = tuple(read)
        if any(work.orphans for work in owned):
            await self._interruptions.find_orphans()
        for work in owned:
            view, job = self._open.find_quorum(), self._find_owned(work.job)
            if view is None or view.since != asked_in.since or job is None:
                continue
            self._open.update(job.name)
            own = self._open.tell(AskAboutWork((work,)), is_own=True)
            members = name_members(own.node, view.peers, answers)
            if (losses := find_losses(self._open.narrow(work), (own, *answers), members)) is not None:
                self._report_missed(job, losses, is_in_change=work.circumstances.is_in_change)
                for orphan in losses.orphans:
                    self._report_orphan(job, orphan)

    async def _read_store(self, runs: RunsSnapshot, read: list[OpenWork], work: OpenWork) -> None:
        """Close the work for which the store has a row or a run. Add ``work`` to ``read`` if the store has answered."""
        job = self._gate.jobs.get(work.job)
        rows = await self._history_reader.read_rows(job.name, ROWS_KEPT) if job and runs.has_lists else None
        if rows is not None:
            self._open.close(work.job, list_known(rows, (run.key for run in runs.listed.get(work.job, ()))))
            read.append(work)

    def _report_missed(self, job: Job, losses: Losses, *, is_in_change: bool) -> None:
        is_orderly = is_in_change and all(each.status != "silent" for each in self._runs.list_members())
        times = (*losses.unstarted, *losses.unknown)
        lost = LostTimes(
            unstarted=subtract(losses.unstarted, losses.early),
            # After a change of the schedule, the majority may have done the same work at the old time.
            only_missed=intersect(losses.unstarted, losses.early),
            unknown=losses.unknown,
            detail=IN_CHANGE if is_in_change else None,
            unknown_detail=UNCONFIRMED if is_orderly else None,
        )
        if times and self._decider.decide_lost(job, lost):
            self._open.close(job.name, subtract(times, self._open.list_pending(job.name)))

    def _report_orphan(self, job: Job, orphan: OrphanedRun) -> None:
        key = orphan.key
        self._open.close(job.name, (), [orphan])
        if orphan.has_failed:
            rows = (row for row in self._replica.table.list_rows(job.name) if row.key.run_id == key.run_id)
            bare = RunRecord(
                key,
                Outcome.FAILURE,
                exit_code=None,
                started_at=orphan.started_at,
                finished_at=orphan.seen_at,
                duration=None,
                node=orphan.node,
            )
            self._retry_ends.abandon(job.name, key.scheduled_at, key.attempt + 1, NODE_LOST)
            self._retry_ends.give_up(job, next(rows, bare))
        else:
            self._peer_runs.resolve(job, orphan)


async def _collect(exchange: PeerExchange, question: AskAboutWork, timeout: Seconds = math.inf) -> list[WorkAnswer]:
    """Ask all peers, and return the answers that come in time."""
    answers, message = list[WorkAnswer](), encode(question)

    async def ask(name: str) -> None:
        with anyio.move_on_after(timeout), suppress(OSError, ValueError):
            answers.append(decode(await exchange.ask(name, message), WorkAnswer))

    async with anyio.create_task_group() as tasks:
        for name in exchange.list_peers():
            tasks.start_soon(ask, name)
    return answers


def _split(work: Sequence[OpenWork]) -> list[AskAboutWork]:
    """Return questions that fit into a message, as do their answers."""
    questions: list[AskAboutWork] = []
    start = 0
    while start < len(work):
        page, _ = take_page(work[start : start + JOBS_PER_QUESTION])
        questions.append(AskAboutWork(page))
        start += len(page)
    return questions
