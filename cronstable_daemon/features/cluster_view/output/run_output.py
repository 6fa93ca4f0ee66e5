"""Finds the most complete copy of a run's output: in the log store, on the node that ran it, or in the archive."""

from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Mapping, Sequence
from contextlib import aclosing
from dataclasses import replace
from functools import partial
from itertools import count, dropwhile
from typing import Final

import anyio
from anyio.abc import TaskGroup
from attrs import define
from msgspec import structs

from cronstable.model.clock import Seconds
from cronstable.model.job_names import JobNames
from cronstable.model.output import ADD_LOGS, NO_END, explain_inner_gap, explain_lost_output, explain_missing_output
from cronstable.model.printable import strip_controls
from cronstable.model.runs import Line
from cronstable.plugin.contract.cluster_runs import OutputPage, RunLog
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.log_store import StoredLog
from cronstable_daemon.engine.memory.log_stores import LogStores
from cronstable_daemon.engine.memory.recent_output import truncate_line
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.features.cluster_view.output.archive_reader import ArchiveReader
from cronstable_daemon.features.cluster_view.output.catalog import LogCatalog
from cronstable_daemon.features.cluster_view.output.log_copies import NO_LOG, NearCopies, is_known, pick, wrap_saved
from cronstable_daemon.features.cluster_view.output.messages import AskLogs, AskOutput, LogList
from cronstable_daemon.features.cluster_view.output.remote_copies import LINE_WAIT, RemoteCopies, continue_after
from cronstable_daemon.features.cluster_view.own_work import OwnWork
from cronstable_daemon.features.cluster_view.rules.messages import PAGE_BYTES, encode, take_page
from cronstable_daemon.features.cluster_view.runs.replica import Replica
from cronstable_daemon.system.bounded_dict import BoundedDict

FOLLOW_INTERVAL: Final[Seconds] = 0.3
COLLECT_TIME: Final[Seconds] = 0.02
"""The pause after a page of an active run, in which more lines arrive."""
STORE_WAIT: Final[Seconds] = 4.0
"""How long a reader waits for a working log store to get the lines that have left the live log."""
PAGE_TIME: Final[Seconds] = 0.7
"""The same for a page that another node waits for, and how long such a page is filled."""
LISTED_FOR_PEER: Final = 1_000
PAUSED_SEARCHES: Final = 4
PAUSE_TIME: Final[Seconds] = 10.0
"""How long the catalog of a search waits for its next request. A later request lists the stores again."""
SHORTENED_LINE: Final = 8_000
"""The characters kept of a line that does not fit a page. JSON takes up to twelve bytes for one."""
NAMED_NODES: Final = 3
_SILENT: Final = replace(NO_LOG, is_complete=True, hint="it wrote to no captured stream")


@define(kw_only=True, eq=False, repr=False, slots=False)
class RunOutput:
    """The reader of any run's output, for this node's clients and for the other nodes.

    It implements ``cronstable.api.RunLogs``, which documents ``explain``, ``open`` and ``open_all``.
    """

    _tasks: TaskGroup
    _host: Host
    _state: StateClient
    _names: JobNames
    _stores: LogStores
    _near: NearCopies
    _remote: RemoteCopies
    _replica: Replica
    _own: OwnWork

    def __attrs_post_init__(self) -> None:
        self._archive_lock = anyio.Lock()
        self._paused: dict[tuple[str, str], LogCatalog] = BoundedDict(PAUSED_SEARCHES)  # by job and last run

    def describe_faults(self) -> Mapping[str, str]:
        """Return the entries of ``HostSnapshot.output_faults`` for the log stores of this node and the others."""
        own, texts = self._stores.problem, []
        for update in filter(None, map(self._replica.get_update, self._replica.members)):
            if (problem := update.sender.log_problem) and problem != own:
                texts.append(f"logs are not being saved on {update.sender.name}: {problem}")
        faults = {
            "log-store": own and f"logs are not being saved: {own}",
            "peer-log-store": "; ".join(texts[:NAMED_NODES]),
        }
        return {reason: text for reason, text in faults.items() if text}

    # -- pages of this node's output ----------------------------------------------------------------------------------

    async def list_own(self, ask: AskLogs) -> LogList:
        """Return a page of the logs in this node's store."""
        try:
            return LogList(take_page(await self._stores.list_logs(ask.job, LISTED_FOR_PEER, ask.before))[0])
        except OSError as error:
            return LogList(problem=str(error))

    async def read_own(self, ask: AskOutput) -> OutputPage:
        """Return a page of this node's output."""
        node = self._replica.node
        log = await self._near.open_own(ask, partial(self._find_asked, ask), PAGE_TIME, saved=_choose_numbering(ask))
        detail = None if log.problem is None or log.is_complete else f"on {node}, {log.problem}"
        if not is_known(log):
            return OutputPage(problem=detail or f"{node} does not have it in memory", is_absent=detail is None)
        try:
            lines, more = await self._collect(log, ask)
        except OSError as error:
            return OutputPage(problem=f"on {node}, {error}")
        taken, is_cut = take_page(map(_shorten, lines))
        done, facts = not (more or is_cut or log.active), (log.total, log.kept, log.active, log.is_complete)
        return OutputPage(taken, log.saved, done, None, *facts, detail, tuple(log.unfinished))

    async def _find_asked(self, ask: AskOutput) -> StoredLog | None:
        is_settled = ask.listed is not None and ask.listed.is_complete
        return ask.listed if is_settled else await self._stores.find(ask.job, ask.run)

    async def _collect(self, log: RunLog, ask: AskOutput) -> tuple[list[Line], bool]:
        """Return the lines for a page, and whether more may follow."""
        lines: list[Line] = []
        size, deadline = 0, self._host.clock.now().boot + PAGE_TIME
        async with aclosing(log.read(ask.after, "")) as batches:
            async for batch in batches:
                after = lines[-1].number if lines else ask.after
                found = list(_skip_unwanted(batch, after, ask.wanted.casefold())) if ask.wanted else batch
                lines += found
                size += sum(len(line.text) + 1 for line in found)
                if size > PAGE_BYTES or self._host.clock.now().boot >= deadline:
                    return lines, batch[-1].number < log.total
        return lines, False

    async def wait_own(self, ask: AskOutput) -> OutputPage:
        """Return a page of this node's output, after a short wait for new lines. That saves many empty pages."""
        with anyio.move_on_after(0 if ask.saved or ask.is_probe else LINE_WAIT):
            async for _ in self._host.output(ask.run, ask.after):
                break
        return await self.read_own(ask)

    # -- any node's output --------------------------------------------------------------------------------------------

    def explain(self, job: str) -> str | None:
        found = self._own.find_job(job)
        return None if found is None else explain_missing_output(found.options, is_empty=False)

    async def open(self, job: str, run_id: str, node: str | None, *, saved: bool | None = None) -> RunLog:
        return await self._open(AskOutput(job, run_id), node, self._make_catalog(job, is_bulk=False), saved=saved)

    async def open_all(
        self, job: str, runs: Sequence[tuple[str, str | None]], first: str = ""
    ) -> AsyncGenerator[tuple[str, RunLog]]:
        given = dict(runs)
        is_single = list(given) == [first]
        paused = None if is_single else self._paused.pop((job, first), None)
        catalog = paused or self._make_catalog(job, is_bulk=not is_single)
        async with aclosing(self._list_runs(catalog, given, first)) as found:
            async for run_id, node in found:
                log = await self._open(AskOutput(job, run_id), node, catalog, saved=None)
                try:
                    yield run_id, log
                except GeneratorExit:
                    self._paused[job, run_id] = catalog
                    self._tasks.start_soon(self._forget, (job, run_id))
                    raise
        for problem in catalog.list_problems():
            yield "", replace(NO_LOG, problem=problem)
        for hint in (*catalog.list_unlisted(), *self._list_unreached(job)):
            yield "", replace(NO_LOG, hint=hint)

    def _make_catalog(self, job: str, *, is_bulk: bool) -> LogCatalog:
        return LogCatalog(
            job=job,
            is_bulk=is_bulk,
            host=self._host,
            stores=self._stores,
            remote=self._remote,
            replica=self._replica,
            archive=ArchiveReader(self._state, self._names, job),
            archive_lock=self._archive_lock,
        )

    async def _forget(self, key: tuple[str, str]) -> None:
        await self._host.clock.sleep(PAUSE_TIME)
        self._paused.pop(key, None)

    async def _list_runs(
        self, catalog: LogCatalog, given: Mapping[str, str | None], first: str
    ) -> AsyncGenerator[tuple[str, str | None]]:
        """Yield the ``given`` runs and then the other stored ones, from ``first`` on."""
        for run in dropwhile(lambda run: first not in ("", run[0]), given.items()):
            yield run
        start = await catalog.locate(first) if first and first not in given else 0
        # A job without a row in a shared history has not run, so it is not worth waking the other nodes.
        asks_peers = bool(given) or not self._state.shared
        for position in count(start):
            if (stored := await catalog.read_run(position, asks_peers=asks_peers)) is None:
                return
            if stored[0] not in given:
                yield stored

    def _list_unreached(self, job: str) -> Iterator[str]:
        """Name the places that may have more of a job's output, and that this node cannot ask."""
        members = self._replica.members
        found = self._own.find_job(job)
        view = self._own.get_view()
        if self._stores.section is not None:
            updates = filter(None, map(self._replica.get_last_update, members))
            is_shared = self._stores.place in {update.sender.log_place for update in updates}
            if view is not None and view.lease is None and view.cluster_size > len(members) + 1 and not is_shared:
                yield "a node that has never been in contact may have a log store of its own"
        elif members and found and found.options.archive_output and self._state.configured and not self._state.shared:
            yield f"each node has an archive of its own; search on {', '.join(sorted(members))} too"

    async def read(self, node: str, ask: AskOutput) -> AsyncIterator[OutputPage]:
        """Yield the pages of a run that ran on ``node``, until it ends. The last one has ``done`` set."""
        log = await self._open(ask, node, self._make_catalog(ask.job, is_bulk=False), saved=_choose_numbering(ask))
        page = OutputPage(saved=log.saved, done=False, problem=None if is_known(log) else log.problem or log.hint)
        try:
            async with aclosing(log.read(ask.after, "")) as batches:
                async for batch in batches:
                    page = OutputPage(tuple(batch), log.saved, not log.active and batch[-1].number >= log.total)
                    yield page
                    ask = continue_after(ask, page)
        except OSError as error:
            page = OutputPage(problem=str(error))
        while log.active and not page.done:
            await self._host.clock.sleep(COLLECT_TIME if page.lines else FOLLOW_INTERVAL)
            page = await (self.read_own(ask) if node == self._replica.node else self._remote.fetch_page(node, ask))
            if page.problem is None:
                yield page
                ask = continue_after(ask, page)
        if page.problem is not None or not page.done:
            yield OutputPage(saved=page.saved, problem=page.problem)

    async def _open(self, ask: AskOutput, node: str | None, catalog: LogCatalog, *, saved: bool | None) -> RunLog:
        """Try the copies from the cheapest to the dearest, until one is complete."""
        name = node or self._replica.node
        find = partial(catalog.find_stored, ask.run)
        archived = NO_LOG
        if name == self._replica.node:
            near = log = await self._near.open_own(ask, find, STORE_WAIT, saved=saved)
        else:
            near = log = await self._near.open_stored(find, saved=saved)
        if near.is_complete and near.total:
            return replace(near, problem=None, gap_hint=explain_inner_gap(self._stores.section))
        if not is_known(log) and await catalog.is_silent(ask.run):
            return _SILENT
        if name != self._replica.node:
            ask = structs.replace(ask, listed=await catalog.find_on_peer(name, ask.run))
            log = await self._remote.add_copy(near, name, ask, saved, wake=False)
        if node is None and self._stores.section is not None:
            log = await self._ask_around(log, ask, catalog, saved)
        # The archive has no more than the record, and its numbers cannot continue the live log.
        if not (log.is_complete or log.active or saved is False or (log.saved and log.total)):
            archived = await _open_archived(catalog, ask.run)
            log = pick(log, archived)
        if self._is_worth_waking(name, log):
            log = pick(await self._remote.add_copy(near, name, ask, saved, wake=True), archived)
        if self._stores.section is not None and log.is_complete and log.total and not (log.active or near.total):
            catalog.apart.add(name)
        log = self._explain_gaps(log, near, ask.job, name, is_sure=not (near.problem or archived.problem))
        known_cause = (log.problem or log.hint) if log.kept < log.total else None
        return replace(log, gap_hint=known_cause or explain_inner_gap(self._stores.section))

    async def _ask_around(self, log: RunLog, ask: AskOutput, catalog: LogCatalog, saved: bool | None) -> RunLog:
        """Look for a run whose row is gone on the other nodes. Only those with a log store of their own are woken."""
        apart = catalog.list_other_places()
        for node in list(self._replica.members):
            if not is_known(log) and (node in apart or self._replica.get_update(node) is not None):
                wake = node in apart and self._remote.can_wake(node)
                log = await self._remote.add_copy(log, node, ask, saved, wake=wake)
        return log

    def _is_worth_waking(self, node: str, log: RunLog) -> bool:
        """Return True if an idle node may have much more. Without a log store, it has little more than the archive."""
        has_enough = log.is_complete or (is_known(log) and self._stores.section is None)
        return log.problem is not None and not has_enough and self._remote.can_wake(node)

    def _is_gone(self, node: str, log: RunLog) -> bool:
        """Return True if ``log`` lacks the copy of another node, and that node is not in contact."""
        return log.problem is not None and node != self._replica.node and not self._remote.is_in_contact(node)

    def _explain_gaps(self, log: RunLog, near: RunLog, job: str, node: str, *, is_sure: bool) -> RunLog:
        """Add the hint to a copy.

        ``near`` is the copy that this node has itself. ``is_sure``: the log store and the archive have answered.
        """
        if log.is_complete or (log.active and not log.total):
            return replace(log, problem=None, hint=None if log.total or log.active else _SILENT.hint)
        if not is_sure:
            return log
        has_failed = self._is_gone(node, log) or (log.problem is not None and not is_known(log))
        if self._stores.section is not None and has_failed and not is_known(near):
            # Each node may have a log store of its own.
            hint = log.hint or ("this is the part that the archive has" if log.total else None)
            return replace(log, problem=f"{log.problem}, and may have the whole log", hint=hint)
        found, has_state = self._own.find_job(job), self._state.configured
        options = None if found is None else found.options
        hint = explain_lost_output(options, self._stores.section, has_state=has_state, is_absent=not is_known(log))
        if is_known(log):
            return self._explain_part(log, node, hint)
        if log.problem is None:
            return replace(log, hint=f"{node} does not have it in memory, and {hint}")
        return replace(log, problem=f"{log.problem}, and {hint}")

    def _explain_part(self, log: RunLog, node: str, hint: str) -> RunLog:
        """Say why a copy has only a part of the output. ``hint`` applies if no closer reason is known."""
        has_store, is_gone = self._stores.section is not None, self._is_gone(node, log)
        if has_store and log.problem is not None and not is_gone:
            return log  # The store or the node that has failed may have the rest.
        if log.hint is not None:
            hint = log.hint if has_store else f"{log.hint}; {ADD_LOGS}"
        elif has_store and log.kept == log.total and not (log.saved or log.active):
            hint = NO_END
        # A node that is gone will not send the rest.
        return replace(log, problem=None if is_gone else log.problem, hint=hint)


async def _open_archived(catalog: LogCatalog, run_id: str) -> RunLog:
    try:
        found = await catalog.find_archived(run_id)
    except OSError as error:
        return replace(NO_LOG, problem=str(error))
    return NO_LOG if found is None else wrap_saved(found)


def _skip_unwanted(lines: Sequence[Line], after: int, wanted: str) -> Iterator[Line]:
    """Replace the lines that a search does not need, as ``RunLog.read`` describes. They follow the number ``after``."""
    sent = after
    for line in lines:
        if line.number > after + 1 or line.cut_reason or wanted in strip_controls(line.text).casefold():
            if after > sent:
                yield Line(after, "", "", line.at)
            yield line
            sent = line.number
        after = line.number
    if after > sent:
        yield Line(after, "", "", lines[-1].at)


def _choose_numbering(ask: AskOutput) -> bool | None:
    """Return the argument ``saved`` of ``RunLogs.open``. A reader who has lines must keep their numbering."""
    return ask.saved or (False if ask.after else None)


def _shorten(line: Line) -> Line:
    fits = len(line.text) <= SHORTENED_LINE or len(encode(line.text)) <= PAGE_BYTES
    return line if fits else truncate_line(line, SHORTENED_LINE)
