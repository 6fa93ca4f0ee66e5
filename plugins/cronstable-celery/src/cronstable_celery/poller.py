"""Waits for the results of all tasks of one app, and decides when a task is lost."""

from collections.abc import Callable, Coroutine, Mapping
from typing import Final

import anyio
from anyio.abc import TaskGroup
from msgspec import Struct, field

from cronstable.api import Clock, RunEnd, RunnerUnavailable, Seconds
from cronstable_celery.messages import Locate, Read, Record, Reply, Request, Revoke

POLL_INTERVAL: Final[Seconds] = 0.5
LOCATE_INTERVAL: Final[Seconds] = 10.0
REVOKE_INTERVAL: Final[Seconds] = 2.0
READ_SIZE: Final = 100
MISSES: Final = 2
"""The workers are asked this often before a task counts as lost, because a reconnecting worker misses a question."""
LOSS_CAUSES: Final = (
    "its worker died or is draining for a shutdown, a rate limit delays it, it is still queued or never reached "
    "the queue, it raised a bare Ignore, or its result was not stored"
)


class _Watch(Struct, eq=False):
    """One follower. From ``overdue_at`` on, the workers are asked for its task."""

    id: str
    lost_after: Seconds
    overdue_at: float
    revoked: Mapping[str, Revoke]
    done: anyio.Event = field(default_factory=anyio.Event)
    has_record: bool = True
    misses: int = 0
    revoke_at: float | None = None
    outcome: Record | str = "polling has stopped"


class Question(Struct, eq=False):
    """A question to the workers, which all callers of that moment share."""

    ids: list[str] = field(default_factory=list)
    done: anyio.Event = field(default_factory=anyio.Event)
    reply: Reply = field(default_factory=lambda: Reply("polling has stopped"))


class Poller:
    """Polls the result backend while any task is followed."""

    def __init__(self, call: Callable[[Request], Coroutine[None, None, Reply]], clock: Clock, tasks: TaskGroup) -> None:
        self._call = call
        self._clock = clock
        self._tasks = tasks
        self._watches: set[_Watch] = set()
        self._running = False
        self._next_locate = 0.0
        self._question: Question | None = None
        self._asking = anyio.Lock()

    def ask_for(self, task_id: str) -> Question:
        """Add a task to the next question to the workers. It is answered even if the caller stops waiting."""
        if self._question is None:
            self._question = Question()
            self._tasks.start_soon(self._ask, self._question)
        self._question.ids.append(task_id)
        return self._question

    async def _ask(self, question: Question) -> None:
        try:
            async with self._asking:
                self._question = None
                question.reply = await self._call(Locate(question.ids))
        finally:
            question.done.set()

    async def wait(self, task_id: str, lost_after: Seconds, overdue_at: float, revoked: Mapping[str, Revoke]) -> Record:
        """Return a record with the task's end, or raise ``RunnerUnavailable``. ``overdue_at`` is a boot time.

        Once the caller has put the task into ``revoked``, that request is repeated until the task ends.
        """
        watch = _Watch(task_id, lost_after, overdue_at, revoked)
        self._watches.add(watch)
        if not self._running:
            self._running = True
            self._tasks.start_soon(self._run)
        try:
            await watch.done.wait()
        finally:
            self._watches.discard(watch)
        if isinstance(watch.outcome, str):
            raise RunnerUnavailable(watch.outcome)
        return watch.outcome

    async def _run(self) -> None:
        try:
            while self._watches:
                await self._clock.sleep(POLL_INTERVAL)
                # The results are read second, because a worker forgets a task when it ends.
                await self._ask_workers()
                await self._read_results()
                await self._repeat_revocations()
        finally:
            self._running = False
            for watch in self._watches:
                watch.done.set()

    async def _repeat_revocations(self) -> None:
        """Send revocations again, because a worker that is reconnecting misses a broadcast."""
        now = self._clock.now().boot
        async with anyio.create_task_group() as calls:
            for watch in self._watches:
                if watch.id not in watch.revoked:
                    continue
                if watch.revoke_at is None:
                    watch.revoke_at = now + REVOKE_INTERVAL
                elif now >= watch.revoke_at:
                    watch.revoke_at = now + REVOKE_INTERVAL
                    calls.start_soon(self._call, watch.revoked[watch.id])

    async def _ask_workers(self) -> None:
        now, watches = self._clock.now().boot, list(self._watches)
        if now < self._next_locate or all(now < watch.overdue_at for watch in watches):
            return
        reply = await self._call(Locate([watch.id for watch in watches]))
        self._next_locate = self._clock.now().boot + LOCATE_INTERVAL
        located = set(reply.located)
        for watch in watches:
            if watch.id in located:
                watch.overdue_at, watch.misses = now + watch.lost_after, 0
            elif reply.error is None and now >= watch.overdue_at:
                watch.misses += 1

    async def _read_results(self) -> None:
        watches, reply = list(self._watches), Reply()
        for first in range(0, len(watches), READ_SIZE):
            part = watches[first : first + READ_SIZE]
            if reply.error is None:
                reply = await self._call(Read([watch.id for watch in part]))
            for watch in part:
                if outcome := reply.error or _judge(watch, reply.records.get(watch.id)):
                    watch.outcome = outcome
                    watch.done.set()
                    self._watches.discard(watch)


def _judge(watch: _Watch, record: Record | None) -> Record | None:
    """Return the end of a task, or None to keep waiting. A record that vanishes makes the task overdue."""
    if record is not None and record.end is not None:
        return record
    if record is None and watch.has_record:
        watch.has_record, watch.overdue_at = False, 0.0
    if watch.misses < MISSES:
        return None
    if record is None:
        finding, causes = "is not in the result backend", f"its record expired or was deleted, {LOSS_CAUSES}"
    else:
        finding, causes = f"has no result after {watch.lost_after:g} s", LOSS_CAUSES
    return Record(end=RunEnd(1, f"task {watch.id} {finding}, and no worker has it: {causes}", lost=True))
