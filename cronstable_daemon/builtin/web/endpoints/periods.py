"""The endpoints about a period of all jobs: its account, and its runs."""

import math
import re
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import partial
from itertools import pairwise
from typing import Any, Final

import anyio
from aiohttp import web

from cronstable.api import HostSnapshot, JobHistory, Json, RunLogs, RunRecord
from cronstable_daemon.builtin.web.documents.account.parents import ParentChecker
from cronstable_daemon.builtin.web.documents.account.period import AuditDocument, AuditRequest, list_differences
from cronstable_daemon.builtin.web.documents.account.to_repair import ToRepairDocument
from cronstable_daemon.builtin.web.documents.conditions import describe_left_out
from cronstable_daemon.builtin.web.documents.removed_jobs import add_removed
from cronstable_daemon.builtin.web.documents.run_list import (
    OUTCOMES,
    Position,
    RunFilter,
    RunListDocument,
    list_reaches,
)
from cronstable_daemon.builtin.web.endpoints.job_tags import TAG, echo_tags, resolve_tags
from cronstable_daemon.builtin.web.server.context import MAX_RUNS, NODE, RENDER_TIMEOUT, ApiContext, fail_unknown_job
from cronstable_daemon.builtin.web.server.responses import fail, parse_flag, parse_limit, parse_number, parse_time
from cronstable_daemon.builtin.web.server.routes import MAX_NUMBER, Query, allow_numbers, get
from cronstable_daemon.http_api.audit import (
    AuditJson,
    ConfirmPlanJson,
    RepairPlanJson,
    ToRepairJson,
    UnmatchedJson,
)
from cronstable_daemon.http_api.refusal_codes import Code
from cronstable_daemon.http_api.runs import RunListJson

DAY: Final = 86_400
MAX_DAYS: Final = 366
MAX_CUTS: Final = 200
MAX_CELLS: Final = 200_000
MAX_EACH: Final = 10_000
PLANNED_PER_JOB: Final = 1000
"""The most occurrences of one job in a plan. The next plan has the rest."""
DEFAULT_LIMIT: Final = 100
MAX_LIMIT: Final = 100_000
"""Each page reads the histories anew, so a long list must fit into one."""
JOBS_PER_READ: Final = 25
"""The rows of so many jobs are in memory at a time."""
READ_TIMEOUT: Final = 240.0
"""Seconds that a request may take, including its wait for others, before it fails with 504."""
READS_AT_ONCE: Final = 2
ERRORS_READ: Final = 20
"""The most failures whose error line an audit shows. It waits ``ERROR_TIMEOUT`` seconds for all of them."""
ERROR_TIMEOUT: Final = 2.0

_TEXT: Final = {"type": "string"}
_TEXTS: Final[dict[str, Json]] = {"type": "array", "items": {"type": "string"}}
_SINCE: Final = "Begin so many seconds before now"
_JOBS: Final = (Query("job", "A job's name or a glob pattern; may be repeated", _TEXTS), TAG)
_FROM: Final = Query("from", "Begin at this time, in RFC 3339 or Unix seconds", _TEXT)
_WITHOUT: Final = Query("without", "Leave out the job with this name; may be repeated", _TEXTS)
PERIOD: Final = (*_JOBS, _FROM, Query("to", "End with this time, in RFC 3339 or Unix seconds", _TEXT))
_OF_AUDIT: Final = (
    Query("since", _SINCE, allow_numbers(1, MAX_DAYS * DAY)),
    _WITHOUT,
    Query("cuts", "Add cells, which begin at these comma-separated Unix seconds", _TEXT),
    Query("each", "List up to N single occurrences of each job", allow_numbers(1, MAX_EACH)),
    Query("parents", "With `each`, judge the parents of each occurrence", {"type": "boolean"}),
)
ANY_SINCE: Final = Query("since", _SINCE, allow_numbers())
_OF_REPAIRS: Final = (ANY_SINCE, *_JOBS, _FROM, _WITHOUT)
_FILTERS: Final = (
    ANY_SINCE,
    Query("outcome", f"Only these, separated by commas: {', '.join(OUTCOMES)}", _TEXT),
    Query("run", "Only the run with this ID", _TEXT),
    Query("before", "The `next` of the previous page", _TEXT),
    Query("limit", "Return at most N finished runs", allow_numbers()),
    NODE,
)


class PeriodEndpoints:
    """Handlers that read the histories of many jobs, a few at a time."""

    def __init__(self, context: ApiContext) -> None:
        self._context = context
        self._reads = anyio.Semaphore(READS_AT_ONCE)

    @get("/audit", "Say which occurrences of a period are done", AuditJson, 400, 404, 504, query=(*PERIOD, *_OF_AUDIT))
    async def _get_audit(self, request: web.Request) -> web.Response:
        first, last = parse_period(request, self._context.wall, DAY)
        cuts = _parse_cuts(request)
        each = parse_number(request, "each", 1, MAX_EACH)
        if last - first >= MAX_DAYS * DAY and each is None:
            fail(400, f"an audit covers at most {MAX_DAYS} days; choose a shorter period")
        names, unmatched = await self._select_with_removed(request, self._context.host.snapshot())
        cells_per_job = 0 if cuts is None else len(cuts) + 1
        if len(names) * max(cells_per_job, each or 0) > MAX_CELLS:
            fail(400, f"that would be more than {MAX_CELLS} cells; name fewer jobs or cuts")
        snapshot = await self._context.refresh_runs()
        document = AuditDocument(snapshot, names, AuditRequest(first, last, cuts, each))
        document.problems |= dict.fromkeys(_list_config_problems(request, snapshot))
        await self._read(request, names, first, MAX_RUNS, document.add)
        is_for_people = cuts is None and each is None
        year_ago = max(0, last - (MAX_DAYS - 1) * DAY)
        if is_for_people and "to" not in request.query and first > year_ago:
            owing = await self._select_owing(document.needing_each, last)
            await self._read(request, owing, year_ago, MAX_RUNS, partial(document.add_older, year_ago))
        if is_for_people and snapshot.run_logs is not None:
            document.undone.errors = await _read_errors(snapshot.run_logs, document.undone.list_failures())
        answer = await self._context.host.threads.run(document.describe, timeout=RENDER_TIMEOUT, lane="web")
        if parse_flag(request, "parents"):
            await self._check_parents(request, snapshot, answer)
        return await self._context.respond_from_thread(lambda: AuditJson(**answer, **unmatched))

    async def _select_owing(self, names: Collection[str], since: int) -> list[str]:
        """Return the jobs that may have undone work. The node keeps a list of that, so the others need no read."""
        host = self._context.host
        if names and (histories := host.snapshot().histories) is not None:
            await histories.refresh([*names], since=since)
        snapshot = host.snapshot()
        return [name for name in names if name in snapshot.undone or name in snapshot.unread_jobs]

    async def _check_parents(self, request: web.Request, snapshot: HostSnapshot, answer: AuditJson) -> None:
        prepare = partial(ParentChecker, snapshot, answer["jobs"])
        checker = await self._context.host.threads.run(prepare, timeout=RENDER_TIMEOUT, lane="web")
        await self._read(request, checker.to_read, 0, MAX_RUNS, checker.add)

    @get("/audit/to-repair", "List the work that needs a person", ToRepairJson, 400, 404, 504, query=_OF_REPAIRS)
    async def _get_to_repair(self, request: web.Request) -> web.Response:
        document, unmatched = await self._read_to_repair(request, each=None)
        if (logs := self._context.host.snapshot().run_logs) is not None:
            document.undone.errors = await _read_errors(logs, document.undone.list_failures())
        return await self._context.respond_from_thread(lambda: ToRepairJson(**document.describe(), **unmatched))

    @get("/audit/repair-plan", "Plan the reruns of what is to repair", RepairPlanJson, 400, 404, 504, query=_JOBS)
    async def _get_repair_plan(self, request: web.Request) -> web.Response:
        document, _ = await self._read_to_repair(request, PLANNED_PER_JOB)
        return await self._context.respond_from_thread(
            lambda: RepairPlanJson(**document.describe_plan(), **echo_tags(request))
        )

    @get("/audit/confirm-plan", "Plan to confirm what may have run", ConfirmPlanJson, 400, 404, 504, query=PERIOD)
    async def _get_confirm_plan(self, request: web.Request) -> web.Response:
        period = parse_period(request, self._context.wall, default_length=None)
        document, _ = await self._read_to_repair(request, PLANNED_PER_JOB, period)
        return await self._context.respond_from_thread(
            lambda: ConfirmPlanJson(**document.describe_confirmations(), **echo_tags(request))
        )

    async def _read_to_repair(
        self, request: web.Request, each: int | None, confirms: tuple[int, int] | None = None
    ) -> tuple[ToRepairDocument, UnmatchedJson]:
        """Read the newest row of each unsettled job, each listed job whole, and the period of each that can owe."""
        first, last = parse_period(request, self._context.wall, DAY)
        snapshot = await self._context.refresh_runs()
        names, unmatched = await self._select_with_removed(request, add_removed(snapshot))
        since = first if confirms is None else 0  # A confirmation follows a restore, which may have lost any row.
        if snapshot.histories is not None:
            await snapshot.histories.refresh(names, since=since)
            snapshot = self._context.host.snapshot()
        document = ToRepairDocument(snapshot, names, first, each, confirms)
        if confirms is not None and "from" in request.query:
            document.to_read |= dict.fromkeys(names)  # A job that has recovered may also have run in the period.
        document.problems |= dict.fromkeys(_list_config_problems(request, snapshot))
        await self._read(request, names, since=last, limit=1, add=document.add_newest, only_unsettled=True)
        # One of the other jobs shows whether the store and the other nodes answer.
        await self._read(request, [*document.unseen][:1], since=last, limit=1, add=document.add_newest)
        await self._read(request, [*document.to_read], since=0, limit=MAX_RUNS, add=document.add)
        await self._read(request, [*document.to_check], since=since, limit=MAX_RUNS, add=document.add)
        document.note_unread(names)
        return document, unmatched

    async def _select_with_removed(
        self, request: web.Request, snapshot: HostSnapshot
    ) -> tuple[list[str], UnmatchedJson]:
        """Return the jobs that the request selects, and the fields ``tags`` and ``unmatched``.

        The look-up of removed jobs also reads the other nodes' edits.
        """
        removed = () if snapshot.histories is None else await snapshot.histories.list_removed()
        jobs = dict.fromkeys((*snapshot.jobs, *removed))
        without = dict.fromkeys(request.query.getall("without", ()))
        unmatched = [name for name in without if name not in jobs]
        names = [name for name in _select_jobs(request, snapshot, jobs) if name not in without]
        fields = UnmatchedJson(**echo_tags(request))
        if unmatched:
            fields["unmatched"] = unmatched
        return names, fields

    @get("/runs", "List the runs and skips of all jobs", RunListJson, 400, 404, 504, query=(*PERIOD, *_FILTERS))
    async def _get_runs(self, request: web.Request) -> web.Response:
        first, last = parse_period(request, self._context.wall, default_length=None)
        wanted = RunFilter(
            first=first,
            end=last + 1 if "to" in request.query else math.inf,
            outcomes=_parse_outcomes(request),
            node=request.query.get("node"),
            run_id=request.query.get("run"),
            before=_parse_position(request),
        )
        limit = min(parse_limit(request) or DEFAULT_LIMIT, MAX_LIMIT)
        snapshot = await self._context.refresh_runs()
        names = _select_jobs(request, snapshot, snapshot.jobs)
        read = partial(self._read, request, limit=MAX_RUNS, outcomes=wanted.stored_outcomes)
        document = RunListDocument(snapshot, wanted, limit, wanted.first)
        with anyio.fail_after(READ_TIMEOUT):
            for since in list_reaches(snapshot, names, wanted, limit):
                document = RunListDocument(snapshot, wanted, limit, since)
                await read(names, int(since), add=document.add, having=document.choose_row_test(names))
                earlier = document.take_deferred()
                await read([*earlier], min(earlier.values(), default=0), add=document.add)
                if document.is_full:
                    break
        document.add_running(self._context.host.snapshot(), names)
        return await self._context.respond_from_thread(lambda: RunListJson(**document.describe(), **echo_tags(request)))

    async def _read(
        self,
        request: web.Request,
        names: Sequence[str],
        since: int,
        limit: int,
        add: Callable[[Sequence[JobHistory]], None],
        **keys: Any,
    ) -> None:
        """Pass the histories to ``add``, which runs in a thread. ``keys`` are for ``Histories.read``."""
        host = self._context.host
        if (histories := host.snapshot().histories) is None:
            fail(404, "this host keeps no histories", Code.WRONG_NODE)
        with anyio.fail_after(READ_TIMEOUT):
            for start in range(0, len(names), JOBS_PER_READ):
                async with self._reads:
                    if request.transport is None:  # aiohttp does not cancel the handler of a closed connection.
                        fail(408, "the client has closed the connection")
                    if found := await histories.read(names[start : start + JOBS_PER_READ], since, limit, **keys):
                        await host.threads.run(partial(add, found), timeout=RENDER_TIMEOUT, lane="web")


async def _read_errors(logs: RunLogs, failures: Sequence[RunRecord]) -> dict[str, str]:
    """Return the error lines of the first failures whose output is at hand, by run id."""
    errors = {row.key.run_id: row.error_line for row in failures if row.error_line}
    unread = [row for row in failures if not row.error_line]

    async def read(row: RunRecord) -> None:
        with suppress(OSError):
            log = await logs.open(row.key.job, row.key.run_id, row.node)
            errors[row.key.run_id] = await log.read_error_line()

    with anyio.move_on_after(ERROR_TIMEOUT):
        async with anyio.create_task_group() as tasks:
            for row in unread[:ERRORS_READ]:
                tasks.start_soon(read, row)
    return errors


def _list_config_problems(request: web.Request, snapshot: HostSnapshot) -> Iterator[str]:
    """Yield why this node's configuration may lack some of the selected jobs, or their latest edit."""
    patterns = request.query.getall("job", ["*"])
    yield from list_differences(snapshot, patterns)
    # Any pattern or tag may select a job that is left out, because its name and its tags can be unknown.
    names_only_loaded = all(pattern in snapshot.jobs for pattern in patterns)
    if not names_only_loaded and (left_out := describe_left_out(snapshot)):
        yield left_out


def _select_jobs(request: web.Request, snapshot: HostSnapshot, jobs: Collection[str]) -> list[str]:
    """Return the ``jobs`` that the request's names, patterns or tags select, in their order, or fail with 404."""
    patterns = resolve_tags(request, snapshot)
    if not patterns:
        return [*jobs]
    chosen: set[str] = set()
    for pattern in dict.fromkeys(patterns):
        if pattern in jobs:
            chosen.add(pattern)
            continue
        found = [name for name in jobs if fnmatchcase(name, pattern)]
        if not found:
            fail_unknown_job(pattern[:200], snapshot, f"no job matches {pattern[:200]!r}")
        chosen.update(found)
    return [name for name in jobs if name in chosen]


def parse_period(request: web.Request, now: float, default_length: int | None) -> tuple[int, int]:
    """Return the first and the last second of the period, which ends now at the latest. Fail with 400."""
    since = parse_number(request, "since", 1, MAX_NUMBER)
    first, last = parse_time(request, "from"), parse_time(request, "to")
    if since is not None and first is not None:
        fail(400, "give since or from, not both")
    last = int(now) if last is None else min(max(0, last), int(now))
    if since is not None:
        first = int(now) - since + 1
    elif first is None:
        first = 0 if default_length is None else last - default_length + 1
    if first > last:
        fail(400, "the period begins in the future" if first > now else "the period ends before it begins")
    return max(0, first), last


def _parse_cuts(request: web.Request) -> list[int] | None:
    if (text := request.query.get("cuts")) is None:
        return None
    parts = text.split(",") if text else []
    cuts = [int(part) for part in parts if _is_unix_time(part)]
    is_ascending = all(earlier < later for earlier, later in pairwise(cuts))
    if len(cuts) != len(parts) or len(cuts) > MAX_CUTS or not is_ascending:
        fail(400, f"cuts must be up to {MAX_CUTS} ascending Unix seconds, separated by commas")
    return cuts


def _is_unix_time(text: str) -> bool:
    return text.isdecimal() and len(text) <= 10


def _parse_outcomes(request: web.Request) -> frozenset[str]:
    found = frozenset(word for text in request.query.getall("outcome", ()) for word in text.split(","))
    if unknown := sorted(found - set(OUTCOMES)):
        fail(400, f"outcome must be one of {', '.join(OUTCOMES)}, not {unknown[0][:80]!r}")
    return found


def _parse_position(request: web.Request) -> Position | None:
    if (text := request.query.get("before")) is None:
        return None
    if (found := re.fullmatch(r"(\d{1,12}\.\d{1,20})_(\w+)", text, re.ASCII)) is None:
        fail(400, "before must be the `next` of an earlier answer")
    return float(found[1]), found[2]
