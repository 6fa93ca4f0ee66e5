"""Collects what the whole cluster knows of the past of some jobs."""

import math
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace as replace_fields
from typing import Final, Literal, NamedTuple

import anyio
import anyio.lowlevel
from attrs import define
from msgspec import Struct
from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.model.account import RULED_OUT, JobHistory
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.cluster_runs import Member
from cronstable.model.decision import Reason
from cronstable.model.fingerprint import identify_schedule
from cronstable.model.job import Job, is_every_node
from cronstable.model.policies import ConcurrencyPolicy, OnMissed
from cronstable.model.results import is_done, select_period
from cronstable.model.runs import Outcome, RunRecord, merge_rows
from cronstable.plugin.contract.cluster_runs import MAX_HISTORY_ROWS, ClusterRuns, PeerExchange
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.engine.missed.catch_up import CatchUp
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.missed.rules.job_snapshot import identify_job
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.engine.state.queue_writer import BULK_TASKS
from cronstable_daemon.engine.state.rules.records import decode_run
from cronstable_daemon.engine.state.rules.versions import JobVersion
from cronstable_daemon.features.audit.known_rows import KnownRows
from cronstable_daemon.features.audit.own_history import OwnHistory, ReachedRows
from cronstable_daemon.features.audit.pause_watch import find_pause_start
from cronstable_daemon.features.audit.roster_keeper import RosterKeeper
from cronstable_daemon.features.audit.rules.messages import AskHistory, HistoryPage, HistoryPart
from cronstable_daemon.features.audit.rules.nodes import NodeShare, divide
from cronstable_daemon.features.audit.rules.rechecks import SETTLING_TIME
from cronstable_daemon.features.audit.undone import UndoneList
from cronstable_daemon.features.cluster_view.own_work import OwnWork
from cronstable_daemon.features.cluster_view.rules.merging import ROWS_KEPT
from cronstable_daemon.features.cluster_view.rules.messages import decode, describe_error, encode
from cronstable_daemon.features.cluster_view.runs.replica import Replica

READERS: Final = 4
MAX_PAGES_PER_JOB: Final = 200
"""More pages than the longest history needs. It ends the questions to a peer whose answers never end."""


class _Reading(Struct):
    """What one pass over some jobs has found. ``found`` is by job and then by node.

    ``version`` is that of the run table when the pass began. ``beginnings`` says when each peer's history begins.
    """

    request: AskHistory
    version: int
    members: Mapping[str, Member]
    found: dict[str, dict[str, ReachedRows]]
    problems: list[str] = []
    beginnings: list[EpochSeconds] = []


class _Link(Struct, frozen=True):
    """A version of a history, the ``names`` of the jobs that it needs, and the list that is its field ``parents``."""

    child: JobHistory
    names: Sequence[str]
    parents: list[JobHistory]


class _Need(NamedTuple):
    """A child that needs the rows of its parents from the time ``first`` on."""

    link: _Link
    first: EpochSeconds


@define(kw_only=True, eq=False, repr=False, slots=False)
class ClusterHistories:
    """Implements ``cronstable.api.Histories``, which documents the methods."""

    _loaded: LoadedConfig
    _state: StateClient
    _scopes: JobScopes
    _pauses: PauseTracker | None  # with None, each pause counts as over
    _versions: JobVersions
    _snapshots: JobSetSnapshots
    _catch_up: CatchUp
    _own: OwnWork
    _own_history: OwnHistory
    _known: KnownRows
    _roster: RosterKeeper
    _undone: UndoneList
    _replica: Replica
    _runs: ClusterRuns
    _exchange: Callable[[], PeerExchange | None]
    _clock: Clock

    async def refresh(self, jobs: Sequence[str] = (), *, since: EpochSeconds = 0) -> None:
        await self._undone.refresh(jobs, since)

    async def list_removed(self) -> list[str]:
        await self._versions.refresh()
        return [each.job for each in self._versions.index.list_removed(self._loaded.jobs)]

    async def read(
        self,
        jobs: Sequence[str],
        since: EpochSeconds,
        limit: int = MAX_HISTORY_ROWS,
        *,
        only_unsettled: bool = False,
        outcomes: Collection[Outcome] = (),
        having: Callable[[RunRecord], bool] | None = None,
        peer_timeout: Seconds | None = None,
        until: EpochSeconds | None = None,
    ) -> list[JobHistory]:
        """A peer that takes longer than ``peer_timeout`` counts as one that cannot be asked.

        With ``until``, the histories can only judge the times from ``since`` to ``until``.
        """
        await self._versions.wait_current()
        jobs = self._select_unsettled(jobs) if only_unsettled else jobs
        if having is not None:
            jobs = await self._known.select(jobs, since, having)
        links: list[_Link] = []
        request = AskHistory((), since, limit, until=until)
        wanted = await self._read_jobs(jobs, request, peer_timeout, links, outcomes)
        if limit >= MAX_HISTORY_ROWS and not outcomes:
            await self._add_ancestors(links, since, until, peer_timeout)
        return wanted

    def is_per_node(self, name: str) -> bool:
        """Return True if the job has a history for each node."""
        job = self._versions.find_job(name)
        return job is not None and self._is_per_node(job, self._runs.list_members())

    def _select_unsettled(self, names: Sequence[str]) -> list[str]:
        """Return the jobs that need each occurrence or once did, or whose last result a restart may have lost."""
        may_forget = not self._state.is_lasting or self._runs.get_coverage().source == "peers"
        members = self._runs.list_members() if may_forget else ()
        index = self._versions.index

        def is_unsettled(job: Job) -> bool:
            name = job.name
            if name in self._versions.counted or any(each.needs_each for each in index.list_former(name)):
                return True
            rows = self._replica.table.list_newest(name)
            return may_forget and (self._is_per_node(job, members) or not rows)

        return [job.name for job in filter(None, map(self._versions.find_job, names)) if is_unsettled(job)]

    async def _add_ancestors(
        self, links: list[_Link], since: EpochSeconds, until: EpochSeconds | None, peer_timeout: Seconds | None
    ) -> None:
        """Fill the lists of parents that a skip or an edit calls for, one generation at a time."""
        read: dict[str, list[JobHistory]] = {}
        reach: dict[str, EpochSeconds] = {}  # by parent: how far back it has been read
        while children := _list_needs(links, since):
            links = []  # The read below adds the links of the next generation.
            missing: dict[str, EpochSeconds] = {}
            for link, first in children:
                for parent in filter(None, map(self._versions.find_past_job, link.names)):
                    if (start := self._find_reach(parent, first)) < reach.get(parent.name, math.inf):
                        reach[parent.name] = missing[parent.name] = start
            request = AskHistory((), min(missing.values(), default=0), MAX_HISTORY_ROWS, until=until)
            found = await self._read_jobs(list(missing), request, peer_timeout, links)
            for name in missing:
                read[name] = [each for each in found if each.job.name == name]
            for link, _ in children:
                candidates = (each for name in link.names for each in read.get(name, ()))
                link.parents.extend(each for each in candidates if each.node in (None, link.child.node))

    def _find_reach(self, parent: Job, child_time: EpochSeconds) -> EpochSeconds:
        """Return how far back to read a parent. Under an unknown schedule, its time may be a little earlier."""
        schedule = parent.schedule
        for version in self._versions.index.list_former(parent.name):
            if child_time <= (version.until or 0):
                schedule = self._versions.make_job(version).schedule
                break
        newest = schedule.prev_before(child_time + 1) or child_time
        return schedule.prev_before(newest) or newest

    async def _read_jobs(
        self,
        names: Sequence[str],
        request: AskHistory,
        peer_timeout: Seconds | None,
        links: list[_Link],
        outcomes: Collection[Outcome] = (),
    ) -> list[JobHistory]:
        """Return the histories of the jobs that are known, and add the ``links`` to their parents."""
        if not (jobs := [*filter(None, map(self._versions.find_past_job, names))]):
            return []
        request = replace(request, roster=await self._roster.refresh())
        members = {each.name: each for each in self._runs.list_members()}
        reading = _Reading(request, self._runs.version, members, {job.name: {} for job in jobs})
        if not self._versions.is_read:
            reading.problems.append("the state store does not answer")
        if self._runs.get_coverage().source == "peers":
            outcomes = ()  # Any of this node's rows may outrank a wanted row of a peer.
        await self._read_own(jobs, outcomes, reading)
        coverage = self._runs.get_coverage()
        if coverage.source == "peers":
            await self._ask_peers(jobs, self._make_question(jobs, reading), peer_timeout, reading)
        elif coverage.source == "none":
            reading.problems.append(coverage.note or "")
        else:
            await self._read_starts([job for job in jobs if self._is_per_node(job, members.values())], reading)
        histories = []
        for job in jobs:
            await anyio.lowlevel.checkpoint()
            for node, share in self._divide(job, reading):
                histories.append(self._add_versions(self._combine(job, node, share, reading), share, reading, links))
        return histories

    # -- reading ------------------------------------------------------------------------------------------------------

    async def _read_own(self, jobs: Sequence[Job], outcomes: Collection[Outcome], reading: _Reading) -> None:
        """Short histories share their calls. Many long ones at once would wait too long for the store and a thread."""
        takes_bulk = self._state.takes_bulk_calls
        short = {job.name: job for job in jobs if takes_bulk and self._known.has_short_history(job.name)}
        if short:
            await self._read_each([*short.values()], min(len(short), BULK_TASKS), outcomes, reading)
        if others := [job for job in jobs if job.name not in short]:
            await self._read_each(others, READERS, outcomes, reading)

    async def _read_each(
        self, jobs: Sequence[Job], readers: int, outcomes: Collection[Outcome], reading: _Reading
    ) -> None:
        request = reading.request
        waiting = iter(jobs)  # The readers share this iterator, so each job is read once.
        errors: list[TimeoutError] = []

        async def read() -> None:
            try:
                for job in waiting:
                    rows = await self._own_history.read(job, request.since, request.limit, outcomes)
                    reading.found[job.name][self._replica.node] = rows
            except TimeoutError as error:  # The caller is not to get an exception group.
                errors.append(error)

        async with anyio.create_task_group() as tasks:
            for _ in range(readers):
                tasks.start_soon(read)
        if errors:
            raise errors[0]

    async def _read_starts(self, jobs: Sequence[Job], reading: _Reading) -> None:
        """Add since when each other node has had the jobs. Its rows are among this node's, in the shared store."""
        if not jobs:
            return
        for node in sorted(reading.members.keys() - {self._replica.node}):
            snapshot = await self._snapshots.read_node(node)
            for job in jobs:
                since = None if snapshot is None else snapshot.since.get(identify_job(job))
                found = reading.found[job.name]
                found[node] = replace(found[self._replica.node], rows=(), due_after=since)

    def _make_question(self, jobs: Sequence[Job], reading: _Reading) -> AskHistory:
        former_names = {}
        for job in jobs:
            if names := self._loaded.names.list_former(job.name):
                former_names[job.name] = [*names]
        question = replace(reading.request, jobs=tuple(reading.found), former_names=former_names)
        if any(self._is_per_node(job, reading.members.values()) for job in jobs):
            return replace(question, until=None)  # A node's later rows tell for how long the job was due there.
        return question

    async def _ask_peers(
        self, jobs: Sequence[Job], request: AskHistory, timeout: Seconds | None, reading: _Reading
    ) -> None:
        """Add each peer's rows to ``reading``, and a problem for each node that cannot be asked."""
        exchange = self._exchange()
        view = self._own.get_view()
        reached = () if exchange is None else exchange.list_peers()
        listed: set[str] = set()  # the members that the peers have

        async def ask(node: str) -> None:
            try:
                if exchange is None or node not in reached:
                    raise OSError("it is not in contact")
                with anyio.fail_after(timeout):
                    page = await _fetch(exchange, node, request)
                if page.roster is not None:
                    self._roster.learn(page.roster)
                    listed.update(page.roster.seen)
                if page.beginning is not None:
                    reading.beginnings.append(page.beginning)
                found = [await self._parse_part(job, node, part) for job, part in zip(jobs, page.parts, strict=True)]
            except (OSError, ValueError) as error:
                problem = f"{node} cannot be asked for its runs: {describe_error(error)}"
                found = [ReachedRows(problem=problem)] * len(jobs)
            for job, each in zip(jobs, found, strict=True):
                reading.found[job.name][node] = each

        nodes = sorted({*reading.members, *reached} - {self._replica.node})
        async with anyio.create_task_group() as tasks:
            for node in nodes:
                tasks.start_soon(ask, node)
        if view is None or view.lease is not None:
            return
        if view.cluster_size > len(nodes) + 1:
            reading.problems.append("a node cannot be asked for its runs: it has never been in contact")
        else:
            for node in sorted(listed - {self._replica.node, *nodes}):
                reading.problems.append(f"{node} cannot be asked for its runs: only other nodes list it as a peer")

    async def _parse_part(self, job: Job, node: str, part: HistoryPart) -> ReachedRows:
        await anyio.lowlevel.checkpoint()  # The rows of many jobs at once would delay the start of runs.
        decoded = (decode_run(job.name, data) for data in part.rows)
        rows: Sequence[RunRecord] = [row for row in decoded if row is not None]
        rows = self._loaded.names.select(job.name, job.name, rows)  # The peer may have another job under this name.
        complete_after = -math.inf if part.complete_after is None else part.complete_after
        if not part.schedule and (former := self._versions.index.list_former(job.name)):
            complete_after = former[-1].until or 0  # The peer does not know this name, but may have run the job.
        due_after = part.due_after if part.schedule == identify_schedule(job) else None
        problem = part.problem and f"{node}: {part.problem}"
        return ReachedRows(rows, complete_after, due_after, part.is_volatile, problem, part.edited_at)

    # -- combining ----------------------------------------------------------------------------------------------------

    def _is_per_node(self, job: Job, members: Iterable[Member]) -> bool:
        """Return True if several nodes run the job, each for itself."""
        if self._scopes.is_elected(job) or (self._state.shared and not is_every_node(job)):
            return False
        return self._loaded.config.cluster is not None or sum(m.status == "up" for m in members) > 1

    def _divide(self, job: Job, reading: _Reading) -> Iterable[tuple[str | None, NodeShare]]:
        """Return the job's rows by node, or under None if they are one history."""
        found = reading.found[job.name]
        rows = [row for each in found.values() for row in each.rows]
        # A run may have ended while the other jobs were read.
        changed = [place for name, place in self._replica.table.list_changed(reading.version) if name == job.name]
        late = [row for place in changed for row in self._replica.table.get_rows(job.name, place)[-ROWS_KEPT:]]
        rows += late
        if not self._is_per_node(job, reading.members.values()):
            return [(None, NodeShare(rows, -math.inf, math.inf))]
        nodes_with_rows = {row.node for row in rows if row.node}
        nodes = sorted(nodes_with_rows.union(filter(job.options.runs_on, reading.members)))
        starts = {node: found.get(node, ReachedRows()).due_after or math.inf for node in nodes}
        if not starts and job.options.on_nodes:
            starts = {job.options.on_nodes[0]: self._versions.index.get_start(job.name) or math.inf}
        members = (each for each in reading.members.values() if each.status != "stopped")
        left = starts.keys() - {each.name for each in members if job.options.runs_on(each.name)}
        return divide(job, rows, starts or {self._replica.node: math.inf}, left).items()

    def _combine(self, job: Job, node: str | None, share: NodeShare, reading: _Reading) -> JobHistory:
        """Build the job's history on ``node``, or for None in the whole cluster, from what the nodes have answered."""
        found = reading.found[job.name]
        rows = merge_rows(len(share.rows), select_period(share.rows, reading.request.since, reading.request.until))
        sources = [each for name, each in sorted(found.items()) if node in (None, name)]
        if not sources and self._state.shared:
            sources = [replace(found[self._replica.node], due_after=None)]
        problems = [*reading.problems, *(each.problem for each in sources if each.problem)]
        oldest_source = _find_oldest_source(sources)
        due_after = math.inf if oldest_source is None else _get_due_after(oldest_source)
        if oldest_source is None and node is not None and job.options.on_nodes and job.options.enabled:
            # The node has left, and may not have seen the last edit.
            due_after = max(share.after, self._versions.index.get_start(job.name) or math.inf)
        lost_until = self._roster.lost_until if node is None else 0
        if (since := self._versions.index.get_start(job.name)) is not None:
            due_after = _include_former_members(due_after, since + 1, lost_until)
        active = dict(self._list_active(job, node, reading, {row.key.run_id for row in share.rows}))
        added_at, joined_at = self._versions.index.find_beginnings(job.name)
        complete_after = max((each.complete_after for each in sources), default=math.inf)
        if problems:
            complete_after = math.inf  # A store or a node that has not answered may have rows of any time.
        now = self._clock.now().wall
        paused_after = math.inf if self._pauses is None else find_pause_start(self._pauses, job.name, now)
        return JobHistory(
            job,
            rows,
            node,
            active,
            due_after=due_after,
            due_until=share.until,
            complete_after=complete_after,
            settled_until=self._find_settled_time(job, active),
            origin=_name_origin(job, has_lost_rows=oldest_source is not None and oldest_source.is_volatile),
            problems=tuple(dict.fromkeys(problems)),
            needs_each=job.name in self._versions.counted,
            added_at=added_at,
            joined_at=joined_at,
            repairs_paused_after=self._versions.index.get_repairs_paused_after(job.name),
            paused_after=paused_after,
            lost_until=lost_until,
            may_begin_unknown=not (self._roster.is_in_use or self._own_history.get_cluster_beginning(job)),
            dates_known_from=self._versions.calendars.find_known_from(job.schedule),
        )

    def _add_versions(self, history: JobHistory, share: NodeShare, reading: _Reading, links: list[_Link]) -> JobHistory:
        """Return the history with its former versions. That of a removed job is its last version."""
        name = history.job.name
        former = None
        versions = list(self._versions.index.list_former(name))
        if versions:
            # A node that was down has seen the edit later than the others.
            seen = (each.edited_at or 0 for each in reading.found[name].values())
            until = min((at for at in seen if at > versions[-1].since), default=versions[-1].until)
            versions[-1] = replace(versions[-1], until=until)
        for version in versions:
            former = _link(self._make_former(history, version, share, reading), former, version.parents, links)
        if former is not None and name not in self._loaded.jobs:
            return former
        scopes = self._loaded.config.rules.scopes.get(name, ())
        return _link(history, former, [*dict.fromkeys(each for scope in scopes for each in scope.required)], links)

    def _make_former(self, history: JobHistory, version: JobVersion, share: NodeShare, reading: _Reading) -> JobHistory:
        """Return ``history`` with the same rows, as a former ``version`` of its job judges them.

        ``share`` says from when and until when the history's node has had the job.
        """
        job = self._versions.make_job(version)
        until = version.until or 0  # Only the present version has None.
        # A job that ran on one node at a time was due on none of them in particular.
        is_its_node = history.node is None or (is_every_node(job) and job.options.runs_on(history.node))
        if job.options.enabled and is_its_node:
            # An elected job was not due before its cluster began. For any other job, that beginning is 0.
            # A member that came later has a later beginning, so the earliest counts.
            beginning = min([self._own_history.get_cluster_beginning(job), *reading.beginnings])
            due_after = max(version.since, share.after, beginning)
            due_after = _include_former_members(due_after, version.since, history.lost_until)
        else:
            due_after = math.inf  # never due
        return replace_fields(
            history,
            job=job,
            due_after=due_after,
            due_until=min(until, share.until),
            in_force_until=until,
            needs_each=version.needs_each,
            repairs_paused_after=version.repairs_paused_after,
            dates_known_from=self._versions.calendars.find_known_from(job.schedule),
            # A restart that has lost the rows has lost those of each version.
            origin="restart" if history.origin == "restart" else _name_origin(job, has_lost_rows=False),
        )

    def _list_active(
        self, job: Job, node: str | None, reading: _Reading, ended: set[str]
    ) -> Iterator[tuple[EpochSeconds, str]]:
        """Yield the time and the state of each occurrence that has not ended. For a time, the last state counts."""
        name = job.name
        others = [each for each in reading.members.values() if node in (None, each.name)]
        waits = [each.scheduled_at for member in others for each in member.waiting.get(name, ())]
        retries = [member.retries.get(name) for member in others]
        if node in (None, self._replica.node):
            waits += [*self._own.list_times(name), *self._catch_up.list_waiting(job)]
            retries.append(self._own.retries.get(name))
        yield from ((at, "waiting") for at in waits if at is not None)
        yield from ((each.scheduled_at, "retrying") for each in filter(None, retries) if each.scheduled_at is not None)
        self._replica.copy_own_running()
        for place, run in self._replica.table.list_running(name):
            at = run.key.nominal_time
            if node in (None, place) and at is not None and not run.key.params and run.key.run_id not in ended:
                yield at, "running"

    def _find_settled_time(self, job: Job, active: Mapping[EpochSeconds, str]) -> float:
        """Return the time up to which an occurrence without a row is no longer expected to start.

        Only the node that owns a job knows its backlog and its queue. Their times are later than its active run.
        """
        options = job.options
        settled = self._clock.now().wall - SETTLING_TIME - options.catch_up_jitter
        for at in (self._clock.now().wall, settled):
            if (window := job.windows.pausing.find_span(at)) is not None:
                settled = min(settled, window.start - 1)  # Its times wait in the backlog.
        has_backlog = options.on_missed is not OnMissed.SKIP or options.concurrency_policy is ConcurrencyPolicy.QUEUE
        return min([settled, *active]) if has_backlog or job.windows.pausing else settled


async def _fetch(exchange: PeerExchange, node: str, request: AskHistory) -> HistoryPage:
    """Return a peer's answer for each job, from as many pages as it takes."""
    parts: list[HistoryPart] = []
    begun: tuple[dict[str, object], ...] = ()  # the rows so far of a job that continues on the next page
    for _ in range(MAX_PAGES_PER_JOB * len(request.jobs)):
        question = replace(request, jobs=request.jobs[len(parts) :], skip=len(begun))
        page: HistoryPage = decode(await exchange.ask(node, encode(question)), HistoryPage)
        if page.parts:
            first, *others = page.parts
            parts += [replace(first, rows=(*begun, *first.rows)), *others]
        begun = parts.pop().rows if page.more and parts else ()
        if len(parts) >= len(request.jobs):
            return replace(page, parts=tuple(parts), more=False)
    raise ValueError("its answer does not end")


def _find_oldest_source(sources: Sequence[ReachedRows]) -> ReachedRows | None:
    """Return the node that has had the job's schedule for longest, unless it has only missed the job's removal."""
    scheduling = [each for each in sources if each.due_after is not None]
    removals = (each.edited_at or 0 for each in filter(_has_seen_removal, scheduling))
    removed_at = min(removals, default=-math.inf)
    return min((each for each in scheduling if _get_due_after(each) >= removed_at), key=_get_due_after, default=None)


def _include_former_members(due_after: float, since: EpochSeconds, lost_until: EpochSeconds) -> float:
    """Return the time after which a version of a job was due.

    The remaining members say ``due_after``. If a member has left since then, that member may have had the job for
    longer. The version's own start, ``since``, counts in that case.
    """
    return min(due_after, since) if due_after <= lost_until else due_after


def _has_seen_removal(source: ReachedRows) -> bool:
    """Return True if time has passed between the end of the job's former version and the start of its schedule."""
    return source.edited_at is not None and 0 < source.edited_at < _get_due_after(source) - 1


def _get_due_after(history: ReachedRows) -> EpochSeconds:
    return history.due_after or 0


def _name_origin(job: Job, *, has_lost_rows: bool) -> Literal["new", "restart", "disabled"]:
    """Return why nothing is known of the job's schedule up to ``due_after``.

    ``has_lost_rows``: the node that has had the schedule for longest lost its older rows at its last start.
    """
    if not job.options.enabled:
        return "disabled"
    return "restart" if has_lost_rows else "new"


def _link(history: JobHistory, former: JobHistory | None, names: Sequence[str], links: list[_Link]) -> JobHistory:
    """Return the history with its ``former`` version, and with an empty list of parents.

    If the job needs the parents ``names``, append an entry to ``links``. ``_add_ancestors`` fills the list through it.
    """
    parents: list[JobHistory] = []
    linked = replace_fields(history, former=former, parents=parents)
    if names:
        links.append(_Link(linked, names, parents))
    return linked


def _list_needs(links: Iterable[_Link], since: EpochSeconds) -> list[_Need]:
    firsts = ((link, _find_first_need(link, since)) for link in links)
    return [_Need(link, first) for link, first in firsts if first is not None]


def _find_first_need(link: _Link, since: EpochSeconds) -> EpochSeconds | None:
    """Return the first time for which a job needs its parents: for a skip, a miss, or a repair after an edit."""
    child = link.child
    is_edited = child.former is not None and since <= child.former.in_force_until
    reasons = (*RULED_OUT, Reason.PAUSED) if child.repairs_paused_after < math.inf else RULED_OUT
    times = []
    for row in child.rows:
        at = row.key.scheduled_at
        if not at or at > child.in_force_until or is_done(row):
            continue
        if is_edited or row.missed or row.skip_reason in reasons:
            times.append(at)
    return min(times, default=None)
