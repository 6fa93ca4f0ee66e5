"""Collects what the whole cluster knows of the past of some jobs. See docs/design/audit.md."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final, Literal

import anyio
import anyio.lowlevel
from attrs import define
from msgspec import Struct
from msgspec.structs import replace

from cronstable.config.current import Current
from cronstable.engine.gate.gate import Gate
from cronstable.engine.missed.catch_up import CatchUp
from cronstable.engine.missed.job_snapshots import JobSetSnapshots
from cronstable.engine.missed.rules.job_snapshot import identify_job
from cronstable.engine.scope import JobScopes, is_every_node
from cronstable.engine.state.client import StateClient
from cronstable.engine.state.rules.records import decode_run
from cronstable.model.account import RULED_OUT, JobHistory
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.cluster_runs import Member
from cronstable.model.fingerprint import identify_schedule
from cronstable.model.job import ConcurrencyPolicy, Job, OnMissed
from cronstable.model.runs import RunRecord, merge_rows
from cronstable.plugin.contract.cluster_runs import MAX_HISTORY_ROWS, ClusterRuns, PeerExchange
from cronstable_builtin.audit.own_history import OwnHistory, ReachedRows
from cronstable_builtin.audit.rules.messages import AskHistory, HistoryPage, HistoryPart
from cronstable_builtin.cluster_view.own_work import OwnWork
from cronstable_builtin.cluster_view.rules.merging import ROWS_KEPT
from cronstable_builtin.cluster_view.rules.messages import decode, describe_error, encode
from cronstable_builtin.cluster_view.runs.replica import Replica

READERS: Final = 4
SETTLING_TIME: Final[Seconds] = 60.0
"""For so long an occurrence without a run or a row may still start, as after a failover."""
MAX_PAGES_PER_JOB: Final = 200
"""More pages than the longest history needs. It ends the questions to a peer whose answers never end."""


class _Reading(Struct):
    """What one pass over some jobs has found. ``found`` is by job and then by node.

    ``version`` is that of the run table when the pass began.
    """

    version: int
    members: Mapping[str, Member]
    found: dict[str, dict[str, ReachedRows]]
    problems: list[str] = []


@define(kw_only=True, eq=False, repr=False, slots=False)
class ClusterHistories:
    """Implements ``cronstable.api.Histories``, which documents the method."""

    _current: Current
    _state: StateClient
    _scopes: JobScopes
    _gate: Gate
    _snapshots: JobSetSnapshots
    _catch_up: CatchUp
    _own: OwnWork
    _own_history: OwnHistory
    _replica: Replica
    _runs: ClusterRuns
    _exchange: Callable[[], PeerExchange | None]
    _clock: Clock

    async def read(self, jobs: Sequence[str], since: EpochSeconds, limit: int = MAX_HISTORY_ROWS) -> list[JobHistory]:
        known = self._gate.configured
        wanted = await self._read_jobs([known[name] for name in jobs if name in known], since, limit)
        if limit >= MAX_HISTORY_ROWS:
            await self._add_ancestors(wanted)
        return [history for history, _ in wanted]

    async def _add_ancestors(self, children: list[tuple[JobHistory, list[JobHistory]]]) -> None:
        """Fill the list of parents of each history with a skip by an admission rule, one generation at a time."""
        known, rules = self._gate.configured, self._current.config.rules
        read: dict[str, list[JobHistory]] = {}
        reach: dict[str, EpochSeconds] = {}
        while children:
            links, missing = [], dict[str, EpochSeconds]()
            for child, parents in children:
                if (first := _find_first_skip(child.rows)) is None:
                    continue
                names = {name: None for scope in rules.scopes.get(child.job.name, ()) for name in scope.required}
                links.append((child, parents, names))
                for name in filter(known.__contains__, names):
                    since = _find_reach(known[name], first)
                    if since < reach.get(name, math.inf):
                        reach[name] = missing[name] = since
            children = await self._read_jobs([known[name] for name in missing], min(missing.values(), default=0))
            read |= {name: [each for each, _ in children if each.job.name == name] for name in missing}
            for child, parents, names in links:
                parents += (each for name in names for each in read.get(name, ()) if each.node in (None, child.node))

    async def _read_jobs(
        self, jobs: Sequence[Job], since: EpochSeconds, limit: int = MAX_HISTORY_ROWS
    ) -> list[tuple[JobHistory, list[JobHistory]]]:
        """Return the histories, each with the list that is its field ``parents``."""
        if not jobs:
            return []
        members = {each.name: each for each in self._runs.list_members()}
        reading = _Reading(self._runs.version, members, {job.name: {} for job in jobs})
        await self._read_own(jobs, since, limit, reading)
        coverage = self._runs.get_coverage()
        if coverage.source == "peers":
            await self._ask_peers(jobs, AskHistory(tuple(reading.found), since, limit), reading)
        elif coverage.source == "none":
            reading.problems.append(coverage.note or "")
        elif per_node := [job for job in jobs if self._is_per_node(job, reading)]:
            await self._read_starts(per_node, reading)
        histories = []
        for job in jobs:
            await anyio.lowlevel.checkpoint()
            for node in self._list_nodes(job, reading) if self._is_per_node(job, reading) else [None]:
                parents: list[JobHistory] = []
                histories.append((self._combine(job, node, reading, parents), parents))
        return histories

    # -- reading ------------------------------------------------------------------------------------------------------

    async def _read_own(self, jobs: Sequence[Job], since: EpochSeconds, limit: int, reading: _Reading) -> None:
        waiting, errors = iter(jobs), list[TimeoutError]()

        async def read() -> None:
            try:
                for job in waiting:
                    reading.found[job.name][self._replica.node] = await self._own_history.read(job, since, limit)
            except TimeoutError as error:  # The caller is not to get an exception group.
                errors.append(error)

        async with anyio.create_task_group() as tasks:
            for _ in range(READERS):
                tasks.start_soon(read)
        if errors:
            raise errors[0]

    async def _read_starts(self, jobs: Sequence[Job], reading: _Reading) -> None:
        """Add since when each other node has had the jobs. Its rows are among this node's, in the shared store."""
        for node in sorted(reading.members.keys() - {self._replica.node}):
            snapshot = await self._snapshots.read_node(node)
            for job in jobs:
                since = None if snapshot is None else snapshot.since.get(identify_job(job))
                found = reading.found[job.name]
                found[node] = replace(found[self._replica.node], rows=(), due_after=since)

    async def _ask_peers(self, jobs: Sequence[Job], request: AskHistory, reading: _Reading) -> None:
        exchange, view = self._exchange(), self._own.get_view()
        reached = () if exchange is None else exchange.list_peers()

        async def ask(node: str) -> None:
            try:
                if exchange is None or node not in reached:
                    raise OSError("it is not in contact")
                parts = await _fetch(exchange, node, request)
                found = [await _parse_part(job, node, part) for job, part in zip(jobs, parts, strict=True)]
            except (OSError, ValueError) as error:
                problem = f"{node} cannot be asked for its runs: {describe_error(error)}"
                found = [ReachedRows(problem=problem)] * len(jobs)
            for job, each in zip(jobs, found, strict=True):
                reading.found[job.name][node] = each

        nodes = sorted({*reading.members, *reached} - {self._replica.node})
        async with anyio.create_task_group() as tasks:
            for node in nodes:
                tasks.start_soon(ask, node)
        if view is not None and view.lease is None and view.cluster_size > len(nodes) + 1:
            reading.problems.append("a node cannot be asked for its runs: it has never been in contact")

    # -- combining ----------------------------------------------------------------------------------------------------

    def _is_per_node(self, job: Job, reading: _Reading) -> bool:
        """Return True if several nodes run the job, each for itself."""
        if self._scopes.is_elected(job) or (self._state.shared and not is_every_node(job)):
            return False
        return self._current.config.cluster is not None or sum(m.status == "up" for m in reading.members.values()) > 1

    def _list_nodes(self, job: Job, reading: _Reading) -> list[str]:
        with_rows = {row.node for each in reading.found[job.name].values() for row in each.rows if row.node}
        return sorted(with_rows | set(filter(job.options.runs_on, reading.members))) or [self._replica.node]

    def _combine(self, job: Job, node: str | None, reading: _Reading, parents: list[JobHistory]) -> JobHistory:
        found = reading.found[job.name]
        rows = [row for each in found.values() for row in each.rows]
        # A run may have ended while the other jobs were read.
        changed = [place for name, place in self._replica.table.list_changed(reading.version) if name == job.name]
        rows += (row for place in changed for row in self._replica.table.get_rows(job.name, place)[-ROWS_KEPT:])
        own = merge_rows(len(rows), (row for row in rows if node in (None, row.node)))
        sources = [each for name, each in sorted(found.items()) if node in (None, name)]
        problems = [*reading.problems, *(each.problem for each in sources if each.problem)]
        first = min((each for each in sources if each.due_after is not None), key=_get_due_after, default=None)
        active = dict(self._list_active(job, node, reading, {row.key.run_id for row in own}))
        has_left = node is not None and (node not in reading.members or reading.members[node].status == "stopped")
        return JobHistory(
            job,
            own,
            node,
            active,
            parents,
            due_after=math.inf if first is None else _get_due_after(first),
            due_until=max((row.key.scheduled_at or 0 for row in own), default=0) if has_left else math.inf,
            complete_after=math.inf if problems else max((each.complete_after for each in sources), default=math.inf),
            settled_until=self._find_settled_time(job, active),
            origin=_name_origin(job, first),
            problems=tuple(dict.fromkeys(problems)),
        )

    def _list_active(
        self, job: Job, node: str | None, reading: _Reading, ended: set[str]
    ) -> Iterator[tuple[EpochSeconds, str]]:
        """Yield the occurrences that have not ended. Of two entries for one time, the later is the better word."""
        name, me = job.name, self._replica.node
        others = [each for each in reading.members.values() if node in (None, each.name)]
        waits = [each.scheduled_at for member in others for each in member.waiting.get(name, ())]
        retries = [member.retries.get(name) for member in others]
        if node in (None, me):
            waits += [*self._own.list_times(name), *self._catch_up.list_backlog(job)]
            retries.append(self._own.retries.get(name))
        yield from ((at, "waiting") for at in waits if at is not None)
        yield from ((each.scheduled_at, "retrying") for each in retries if each and each.scheduled_at is not None)
        self._replica.copy_own_running()
        for place, run in self._replica.table.list_running(name):
            at = run.key.nominal_time
            if node in (None, place) and at is not None and not run.key.params and run.key.run_id not in ended:
                yield at, "running"

    def _find_settled_time(self, job: Job, active: Mapping[EpochSeconds, str]) -> float:
        """Only the node that owns a job knows its backlog and its queue. They are newer than its active run."""
        options = job.options
        settled = self._clock.now().wall - SETTLING_TIME - options.catch_up_jitter
        has_backlog = options.on_missed is not OnMissed.SKIP or options.concurrency_policy is ConcurrencyPolicy.QUEUE
        return min([settled, *active]) if has_backlog else settled


async def _fetch(exchange: PeerExchange, node: str, request: AskHistory) -> list[HistoryPart]:
    """Return a peer's answer for each job, from as many pages as it takes."""
    parts: list[HistoryPart] = []
    begun: tuple[dict[str, object], ...] = ()
    for _ in range(MAX_PAGES_PER_JOB * len(request.jobs)):
        question = replace(request, jobs=request.jobs[len(parts) :], skip=len(begun))
        page: HistoryPage = decode(await exchange.ask(node, encode(question)), HistoryPage)
        parts += [replace(part, rows=(*begun, *part.rows)) for part in page.parts[:1]] + [*page.parts[1:]]
        begun = parts.pop().rows if page.more and parts else ()
        if len(parts) >= len(request.jobs):
            return parts
    raise ValueError("its answer does not end")


async def _parse_part(job: Job, node: str, part: HistoryPart) -> ReachedRows:
    await anyio.lowlevel.checkpoint()  # The rows of many jobs at once would delay the start of runs.
    rows = [row for data in part.rows if (row := decode_run(job.name, data)) is not None]
    complete_after = -math.inf if part.complete_after is None else part.complete_after
    due_after = part.due_after if part.schedule == identify_schedule(job) else None
    return ReachedRows(rows, complete_after, due_after, part.is_volatile, part.problem and f"{node}: {part.problem}")


def _get_due_after(history: ReachedRows) -> EpochSeconds:
    return history.due_after or 0


def _name_origin(job: Job, first: ReachedRows | None) -> Literal["new", "restart", "disabled"]:
    if not job.options.enabled:
        return "disabled"
    return "restart" if first is not None and first.is_volatile else "new"


def _find_first_skip(rows: Sequence[RunRecord]) -> EpochSeconds | None:
    return min((at for row in rows if row.skip_reason in RULED_OUT and (at := row.key.scheduled_at)), default=None)


def _find_reach(parent: Job, child_time: EpochSeconds) -> EpochSeconds:
    """Return how far back a parent must be read. Under an earlier schedule, its time may have been a little earlier."""
    newest = parent.schedule.prev_before(child_time + 1) or child_time
    return parent.schedule.prev_before(newest) or newest
