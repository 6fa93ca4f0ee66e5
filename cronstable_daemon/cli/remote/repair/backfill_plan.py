"""Finds out from the audit what a backfill has to do for a job, and for the jobs that come after it."""

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from graphlib import CycleError, TopologicalSorter
from http import HTTPStatus
from typing import Final

from msgspec import Struct

from cronstable.model.account import MEMBER_LEFT, NO_HISTORY, Standing, has_joined_later
from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Json
from cronstable.model.policies import read_retry_policy
from cronstable.model.runs import INTERRUPTED, Params
from cronstable_daemon.cli.remote.client import ErrorResponse, NodeClient, NodeError, build_job_path, to_object, to_rows
from cronstable_daemon.cli.remote.param_options import read_param_options
from cronstable_daemon.cli.remote.repair.backfill_account import OTHER_SCHEDULE, Account, Judged
from cronstable_daemon.cli.remote.repair.backfill_driver import MAX_ROWS, fetch_rows
from cronstable_daemon.cli.remote.repair.backfill_rules import RunTracker
from cronstable_daemon.cli.remote.start_options import read_time
from cronstable_daemon.cli.terminal import sanitize
from cronstable_daemon.http_api.audit import ParentCheckJson
from cronstable_daemon.http_api.jobs import DefinitionsJson, JobJson
from cronstable_daemon.http_api.node import StateJson
from cronstable_daemon.http_api.parent_checks import HIDDEN, MET, NEEDLESS, judge_parent
from cronstable_daemon.http_api.runs import RunRowJson

MAX_OCCURRENCES: Final = 5000
"""The most occurrences in a range. Each run takes an idempotency key, and a store holds about 9,000."""

type Times = Mapping[EpochSeconds, Judged]
"""The times of a job in a range, oldest first."""


class PastRuns(Struct, frozen=True):
    """A job's ``entry`` and ``keys``, its ``rows`` (newest first), and the limit ``kept`` on their number."""

    name: str
    entry: JobJson
    keys: Mapping[str, Json]
    rows: Sequence[RunRowJson]
    kept: int | None
    tracker: RunTracker


class Left(Struct):
    """The times of a range that have not succeeded, and that no parent's success has made needless.

    ``covered``: the job had another schedule then. ``blocked``: each with a parent that has not succeeded.
    ``doubtful``: they may have succeeded. ``too_old``: those of ``todo`` that are older than the history.
    ``forced``: those of ``todo`` that the daemon starts only by force.
    ``before_joining``: the job was not yet part of the named job's chain.
    ``member_left``: their results have left with a node. The daemon refuses a backfill of them, even by force.
    """

    succeeded: int = 0
    todo: list[EpochSeconds] = []
    covered: list[EpochSeconds] = []
    before_joining: list[EpochSeconds] = []
    blocked: dict[EpochSeconds, str] = {}
    doubtful: list[EpochSeconds] = []
    dismissed: list[EpochSeconds] = []
    member_left: list[EpochSeconds] = []
    too_old: list[EpochSeconds] = []
    forced: set[EpochSeconds] = set()

    @property
    def count(self) -> int:
        """The number of times that are not known to be done."""
        return len(self.todo) + len(self.blocked) + len(self.doubtful) + len(self.member_left)


class Planner:
    """Reads the histories of jobs through ``node``. With ``force``, it accepts a store that is not shared."""

    def __init__(self, node: NodeClient, now: float, *, force: bool) -> None:
        self._node = node
        self._now = now
        self._force = force
        self._needless: dict[str, set[EpochSeconds]] = {}
        self._before_joining: dict[str, set[EpochSeconds]] = {}
        self.planned: dict[str, set[EpochSeconds]] = {}
        """The times of each job that count as successes, because a dry run would have run them."""

    def read(self, job: str, params: Params = ()) -> PastRuns:
        """Read a job's history for the ``params`` that a caller has named. Refuse an unreliable history."""
        node = self._node
        entry = node.get(JobJson, build_job_path(job))
        rows, kept = self._read_rows(job, entry)
        definitions = to_rows(node.get(DefinitionsJson, build_job_path(job, "/definition")).get("jobs"))
        keys = to_object(definitions[0].get("keys") if definitions else None)
        defaults = tuple((str(each.get("name")), str(each.get("default"))) for each in to_rows(entry.get("params")))
        fails_when = keys.get("failsWhen")
        retries_stderr = isinstance(fails_when, dict) and fails_when.get("producesStderr") is True
        policy = read_retry_policy(keys, retries_stderr=retries_stderr)
        tracker = RunTracker(read_param_options(entry).mask_params(params), defaults, policy)
        tracker.values = params
        tracker.add(entry, rows, self._now)
        return PastRuns(job, entry, keys, rows, kept, tracker)

    def _read_rows(self, job: str, entry: JobJson) -> tuple[Sequence[RunRowJson], int | None]:
        node = self._node
        try:
            before = node.get(StateJson, "/state")
        except ErrorResponse as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise
            raise NodeError(
                f"{node.label} has no state store, so it cannot tell what has succeeded; add a `state` section, "
                "or repeat single times with `cronstable rerun --scheduled-at`"
            ) from None
        rows, has_more = fetch_rows(node, job, MAX_ROWS)
        state = node.get(StateJson, "/state")
        # Without its store, a node lists only the rows in its memory.
        if not (before.get("open") and state.get("open")) or _count_read_errors(state) > _count_read_errors(before):
            cause = state.get("error") or before.get("error") or "it did not answer"
            raise NodeError(f"{node.label} cannot read its state store: {sanitize(cause)}")
        if entry.get("runs_source") and state.get("topology") != "shared" and not self._force:
            raise NodeError(
                f"{node.label} does not share its state store, so it may not know what has succeeded on other nodes; "
                "--force goes by the history that this node can reach"
            )
        kept = state.get("max_runs_per_job")
        if isinstance(kept, int):
            return rows, min(kept, MAX_ROWS)
        return rows, MAX_ROWS if has_more else None

    def open_account(self, job: str) -> Account:
        """Return the job's account as it is now."""
        return Account(self._node, job, self._now)

    def find_left(self, job: PastRuns, times: Times, *, is_named: bool) -> Left:
        """Sort the ``times`` of a job by the audit's judgement. Force skips the parents only if it ``is_named``."""
        left = Left()
        skips_parents = is_named and self._force
        for at, judged in times.items():
            if _is_done(job, at, judged):
                left.succeeded += 1
            elif at in self._before_joining.get(job.name, ()) and not self._force:
                left.before_joining.append(at)
            elif judged.cause == OTHER_SCHEDULE and not self._force:
                left.covered.append(at)
            elif self._stays_dismissed(job, judged, is_named=is_named):
                left.dismissed.append(at)
            elif judged.cause == MEMBER_LEFT and not job.tracker.params:
                left.member_left.append(at)
            else:
                checks = [] if skips_parents else judged.parents
                self._sort_by_parents(left, job, at, judged, checks)
        return left

    def _stays_dismissed(self, job: PastRuns, judged: Judged, *, is_named: bool) -> bool:
        """Force overrides the dismissal of the named job, but not a child's own dismissal."""
        if not _is_dismissed(job, judged):
            return False
        if not self._force:
            return True
        return judged.has_own_dismissal and not is_named

    def _sort_by_parents(
        self, left: Left, job: PastRuns, at: EpochSeconds, judged: Judged, checks: Sequence[ParentCheckJson]
    ) -> None:
        verdicts = [*map(self._read_verdict, checks)]
        unmet = [check for check, verdict in zip(checks, verdicts, strict=True) if verdict != MET]
        if NEEDLESS in verdicts:
            self._needless.setdefault(job.name, set()).add(at)
        elif unmet:
            result = "failed" if unmet[0]["when"] == "failure" else "succeeded"
            left.blocked[at] = f"its parent {unmet[0]['job']} has not {result}"
        else:
            self._sort_unblocked(left, job, at, judged)

    def _read_verdict(self, check: ParentCheckJson) -> str:
        """Return the node's verdict, unless this backfill has planned or left out the parent's time."""
        parent, at = check["job"], read_time(check["scheduled_at"])
        if check["verdict"] == HIDDEN:
            remedy = "`cronstable rerun --to-repair` leaves that check to the node"
            raise NodeError(f"the parent {parent} is not among your token's jobs; {remedy}")
        if at in self._needless.get(parent, ()):
            return NEEDLESS
        if at in self.planned.get(parent, ()):
            return judge_parent(check["when"], Standing.DONE)
        return check["verdict"]

    def _sort_unblocked(self, left: Left, job: PastRuns, at: EpochSeconds, judged: Judged) -> None:
        is_interrupted, may_have_run = _find_doubt(job, at, judged)
        if may_have_run and not self._force:
            left.doubtful.append(at)
            return
        left.todo.append(at)
        if judged.cause == NO_HISTORY:
            left.too_old.append(at)
        if is_interrupted or _is_dismissed(job, judged):  # Such a time gets here only by force.
            left.forced.add(at)

    def list_descendants(self, job: str, times: Times, added_at: EpochSeconds) -> Iterator[tuple[str, Times]]:
        """Yield the enabled jobs that come after ``job``, parents first, each with its times that wait for ``times``.

        ``added_at`` is when ``job`` was added. A list is cut after one more than ``MAX_OCCURRENCES``.
        """
        entries = (each for each in self._node.get_rows(JobJson, "/jobs") if each.get("enabled") is not False)
        parents = {str(each.get("name")): each.get("parents") or () for each in entries}
        try:
            order = list(TopologicalSorter(parents).static_order())
        except CycleError:  # Only a third party's rule can have one.
            order = []
        spans = {job: self._find_span(job, times)}
        for name in order:
            parent_spans = [spans[parent] for parent in parents.get(name, ()) if parent in spans]
            if name == job or not parent_spans:
                continue
            firsts, lasts = zip(*parent_spans, strict=True)
            account = self.open_account(name)
            if found := account.fetch(min(firsts), max(lasts), MAX_OCCURRENCES + 1):
                is_early = partial(has_joined_later, joined_at=account.joined_at, ancestor_added_at=added_at)
                self._before_joining[name] = set(filter(is_early, found))
                spans[name] = self._find_span(name, found)
                yield name, found

    def _find_span(self, job: str, times: Times) -> tuple[EpochSeconds, EpochSeconds]:
        """Return the past time in which one of the ``times`` is the job's newest occurrence."""
        following = self.open_account(job).find_next(max(times))
        return min(times), int(self._now) if following is None else following - 1


def _is_dismissed(job: PastRuns, judged: Judged) -> bool:
    return judged.dismissed and job.tracker.is_scheduled_work


def _is_done(job: PastRuns, at: EpochSeconds, judged: Judged) -> bool:
    """The audit judges the work of the schedule. Runs with named parameters, or for other times, are not in it."""
    if job.tracker.params or judged.standing is None:
        return job.tracker.get_success(at) is not None
    return judged.standing is Standing.DONE


def _find_doubt(job: PastRuns, at: EpochSeconds, judged: Judged) -> tuple[bool, bool]:
    """Return whether a time's run was interrupted, and whether it may have succeeded. A job may be safe to repeat."""
    if job.keys.get("onUnfinishedClaim") == "rerun":
        return False, False
    is_judged = job.tracker.is_scheduled_work and judged.standing is not None
    is_interrupted = judged.cause == INTERRUPTED if is_judged else job.tracker.is_interrupted(at)
    return is_interrupted, is_interrupted or (is_judged and judged.may_have_run and judged.cause != NO_HISTORY)


def _count_read_errors(state: StateJson) -> int:
    operations = to_object(state.get("operations"))
    return to_object(operations.get("read")).get("errors") or 0
